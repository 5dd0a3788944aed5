//! Identity providers keep control of their sessions, and operators see why a sign-in has failed.

use std::{collections::BTreeMap, time::Instant};

use pangolin_chaos::{cluster::Cluster, site::Site};
use pangolin_wire::{IdentityProviderInfo, Role, TransferredLeader, User};
use serde_json::{Value, json};

use super::{
    accounts::Lab,
    destinations::{PASSWORD, start},
};
use crate::hosts::{
    TIMEOUT,
    browser::{Browser, Page, origin},
    external_services::{CLIENT, IdentityProvider, SECRET},
    pangolinctl, test_options, wait_for,
};

/// Adds a provider whose group `editors` gives a role.
async fn add(lab: &Lab, id: &str) -> IdentityProvider {
    let provider = IdentityProvider::start().await;
    let role: Role = lab.client.put("/org/demo/role", &json!({ "name": id })).await.expect("a role");
    let set = json!({
        "providerId": id, "issuer": provider.issuer, "clientId": CLIENT, "clientSecret": SECRET, "roots": provider.roots,
        "domains": ["example.com"], "orgId": "demo", "checkSeconds": 5,
        "roles": [{ "claim": "groups", "value": "editors", "roleId": role.role_id }],
    });
    let _: IdentityProviderInfo = lab.client.put("/identity-provider", &set).await.expect("a provider");
    provider
}

async fn sign_in(browser: &mut Browser, start: &str, provider: &IdentityProvider, user: &Value) -> Page {
    let at_provider = browser.follow(start, &provider.issuer).await;
    browser.open(&provider.sign_in(&at_provider, user)).await
}

fn query(address: &str) -> BTreeMap<String, String> {
    form_urlencoded::parse(address.split_once('?').expect("a query").1.as_bytes()).into_owned().collect()
}

#[tokio::test]
async fn sessions_follow_their_provider_across_a_leader_change_and_outlast_its_failure() {
    let cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut lab = Lab::new(&cluster, "wiki").await;
    let corp = add(&lab, "corp").await;
    let other = add(&lab, "other").await;
    let service = format!("{}/", lab.service);
    let page = lab.browser.open(&service).await;
    let start = |id: &str| format!("{}/sign-in/with/{id}?{}", origin(&page.url), page.hidden());
    let mut eve = Browser::new(&cluster).await;
    eve.cookies = lab.browser.cookies.clone();
    let ada = json!({ "sub": "1", "email": lab.user.email, "email_verified": true, "groups": ["editors"] });
    assert_eq!(sign_in(&mut lab.browser, &start("corp"), &corp, &ada).await.url, service);
    let claims = json!({ "sub": "2", "email": "eve@example.com", "email_verified": true });
    assert_eq!(sign_in(&mut eve, &start("other"), &other, &claims).await.url, service);
    let path = format!("/user/{}", lab.user.user_id);
    let user = async || lab.client.get::<User>(&path).await.expect("the user");
    assert_eq!(user().await.memberships[0].role_ids.len(), 1);

    // The leader changes while the provider's answer with the next token is on its way.
    let renamed =
        json!({ "sub": "1", "email": "lovelace@example.com", "email_verified": true, "name": "Ada L." });
    corp.state().users.insert("1".to_owned(), renamed);
    other.state().is_down = true;
    corp.state().delays_tokens = true;
    wait_for("the first check", || async { (corp.state().issued == 2).then_some(()) }).await;
    let _: TransferredLeader =
        lab.client.post("/cluster/leader/transfer", &json!({})).await.expect("a new leader");
    corp.state().delays_tokens = false;
    let changed =
        wait_for("the new address", || async { Some(user().await).filter(|user| user.name == "Ada L.") })
            .await;
    assert_eq!((changed.email.as_str(), changed.memberships[0].role_ids.len()), ("lovelace@example.com", 0));

    corp.state().users.clear();
    // A request to the application would be cut off when the session ends.
    let disabled = Instant::now();
    let account = format!("{}/account", origin(&page.url));
    while lab.browser.request("GET", &account, "").await.0.status == 200 {
        assert!(disabled.elapsed() < TIMEOUT, "the session continues");
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    assert_eq!(corp.state().reused, 0, "the new leader has used the new token");

    wait_for("status shows the failure", || async {
        let remarks = cluster.status().await.ok()?.remarks;
        remarks
            .iter()
            .any(|remark| remark.contains("provider other failed") && remark.contains("503"))
            .then_some(())
    })
    .await;
    assert_eq!(eve.request("GET", &service, "").await.0.status, 200);
}

// Commands block a thread, while the provider needs another one.
#[tokio::test(flavor = "multi_thread")]
async fn sign_ins_adapt_to_the_provider_and_record_what_is_missing() {
    let (cluster, mut lab, control) = start().await;
    let provider = add(&lab, "corp").await;
    let start = format!("{control}/sign-in/with/corp");
    let account = format!("{control}/account");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let set = async |mut change: Value| {
        change["providerId"] = json!("corp");
        client.put::<Value, Value>("/identity-provider", &change).await.map_err(|error| error.to_string())
    };
    assert!(
        set(json!({ "clientSecret": "wrong" }))
            .await
            .is_err_and(|error| error.contains("secret is not accepted"))
    );

    // A provider can list scopes that this client must not use.
    let mut address = lab.browser.follow(&format!("{start}?fresh=1"), &provider.issuer).await;
    for scopes in ["email groups offline_access openid profile", "email groups openid profile"] {
        let sent = query(&address);
        assert_eq!((sent["scope"].as_str(), sent["prompt"].as_str()), (scopes, "login"));
        let refusal = format!("{}?error=invalid_scope&state={}", sent["redirect_uri"], sent["state"]);
        address = lab.browser.follow(&refusal, &provider.issuer).await;
    }
    provider.state().replace_key();
    let info = json!({ "sub": "1", "email": "thin@example.com", "email_verified": true });
    let thin = json!({ "sub": "1", "email": "thin@example.com", "info": info });
    let page = lab.browser.open(&provider.sign_in(&address, &thin)).await;
    assert!(page.text.contains("thin@example.com") && !page.url.contains("/sign-in"), "{page:?}");

    lab.browser.cookies.clear();
    let unverified = json!({ "sub": "2", "email": "new@example.com", "email_verified": false, "groups": [] });
    let page = sign_in(&mut lab.browser, &start, &provider, &unverified).await;
    assert!(page.text.contains("has not confirmed an email address"), "{page:?}");
    wait_for("the journal names the claims", || async {
        let journal = pangolinctl(&cluster, 0, &["journal"]).stdout;
        let expected = ["without the claim groups", "email_verified is false", "--emails-verified true"];
        expected.iter().all(|text| journal.contains(text)).then_some(())
    })
    .await;
    set(json!({ "emailsVerified": true })).await.expect("changed");
    let page = sign_in(&mut lab.browser, &start, &provider, &unverified).await;
    assert!(page.text.contains("new@example.com") && !page.url.contains("/sign-in"), "{page:?}");

    // Only a signed-in user can link an account, whatever its address is.
    lab.browser.cookies.clear();
    let link = format!("{start}?link=1");
    assert_eq!(lab.browser.request("GET", &link, "").await.1, Some(account.clone()));
    let form = format!("email={}&password={PASSWORD}", lab.user.email);
    lab.browser.send("POST", &format!("{control}/sign-in"), &form).await;
    let page = sign_in(&mut lab.browser, &link, &provider, &unverified).await;
    assert!(page.status == 409 && page.text.contains("linked to another user"), "{page:?}");
    let own = json!({ "sub": "3" });
    let unfinished = lab.browser.follow(&link, &provider.issuer).await;
    assert_eq!(sign_in(&mut lab.browser, &link, &provider, &own).await.url, account);
    lab.browser.send("POST", &format!("{control}/sign-out"), "").await;
    let back = provider.sign_in(&unfinished, &json!({ "sub": "4" }));
    assert_eq!(lab.browser.request("GET", &back, "").await.1, Some(account), "the session has ended");
    let page = sign_in(&mut lab.browser, &start, &provider, &own).await;
    assert!(page.text.contains(&lab.user.email) && !page.url.contains("/sign-in"), "{page:?}");
}
