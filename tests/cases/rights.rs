//! A person signs in at the control host, and calls the API with the login cookie.

mod manifests;

use std::time::{SystemTime, UNIX_EPOCH};

use pangolin_chaos::cluster::Cluster;
use pangolin_wire::{CreatedAccountLink, RoleList, User};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};

use crate::hosts::{
    TIMEOUT,
    browser::{Browser, origin},
    create_org, shared, wait_until_served,
};

/// Sends a request of a script at `from` to a node, and returns the whole response.
async fn fetch(
    cluster: &Cluster,
    (control, cookies): (&str, &str),
    from: &str,
    line: &str,
    body: &str,
) -> String {
    let authority = control.trim_start_matches("https://");
    let host = authority.split(':').next().expect("a host");
    let request = format!(
        "{line} HTTP/1.1\r\nhost: {authority}\r\nconnection: close\r\norigin: {from}\r\ncookie: {cookies}\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let https = cluster.https_client().await.expect("the authority");
    let mut stream = https.connect(cluster.nodes[1].https(), host).await.expect("a connection");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut text = Vec::new();
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut text)).await.expect("a response");
    crate::hosts::response_text(&text)
}

#[tokio::test]
async fn an_administrator_of_an_organisation_calls_the_api_with_the_login_cookie() {
    let cluster = &shared("cookies").await;
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    create_org(&client, "other-cookies").await;
    let roles: RoleList = client.get("/org/cookies/roles").await.expect("roles");
    let user: User =
        client.put("/user", &json!({ "email": "cookies@example.com", "name": "Ada" })).await.expect("a user");
    let member = format!("/org/cookies/user/{}", user.user_id);
    let _: User =
        client.post(&member, &json!({ "roleIds": [roles.roles[0].role_id] })).await.expect("a member");
    let link: CreatedAccountLink =
        client.put(&format!("/user/{}/link", user.user_id), &json!({})).await.expect("a link");
    let control = origin(&link.url);
    let mut browser = Browser::new(cluster).await;
    browser.expect_at_each_node(&link.url, |page| page.status == 200).await;
    browser.send("POST", &link.url, "password=correct-horse").await;
    let cookies = |browser: &Browser| {
        browser
            .cookies
            .values()
            .flatten()
            .map(|(name, value)| format!("{name}={value}; "))
            .collect::<String>()
    };
    let create = "PUT /api/v1/org/cookies/role";
    let role = r#"{"name": "staff"}"#;
    let refused = fetch(cluster, (control, &cookies(&browser)), control, create, role).await;
    assert!(refused.starts_with("HTTP/1.1 403") && refused.contains("needs_second_factor"), "{refused}");

    let action = format!("{control}/account/second-factor");
    let hidden = browser.open(&action).await.hidden();
    let secret = hidden.split("secret=").nth(1).expect("a secret").split('&').next().expect("a value");
    let secret = pangolin_identity::totp::read_secret(secret).expect("a secret");
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs();
    let code = totp_rs::Builder::new().with_secret(secret).build().expect("a secret").generate(seconds);
    let page = browser.send("POST", &action, &format!("{hidden}&code={code}")).await;
    assert!(page.text.contains("recovery codes"), "{page:?}");
    let cookies = cookies(&browser);
    let call = async |from: &str, line: &str, body: &str| {
        fetch(cluster, (control, &cookies), from, line, body).await
    };
    wait_until_served(&client).await;
    let caller = call(control, "GET /api/v1/whoami", "").await;
    assert!(caller.contains("administer"), "{caller}");
    let created = call(control, create, role).await;
    assert!(
        created.starts_with("HTTP/1.1 201") && created.contains("strict-transport-security"),
        "{created}"
    );
    for (from, line, status) in [
        ("https://wiki.cookies.test", create, 403),
        (control, "GET /api/v1/users", 403),
        (control, "GET /api/v1/org/other-cookies", 404),
    ] {
        let response = call(from, line, "").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{line}: {response}");
    }
    let wrong_secret = cookies.replace("; ", "x; ");
    let refused = fetch(cluster, (control, &wrong_secret), control, "GET /api/v1/whoami", "").await;
    assert!(refused.starts_with("HTTP/1.1 401"), "{refused}");

    client.delete(&format!("/user/{}/sessions", user.user_id)).await.expect("ended");
    let ended = call(control, "GET /api/v1/whoami", "").await;
    assert!(ended.starts_with("HTTP/1.1 401"), "{ended}");
}
