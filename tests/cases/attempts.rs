//! What a client without an account can cause: wrong secrets, mails, records and warnings all have limits.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use futures_util::future::join_all;
use pangolin_chaos::cluster::Cluster;
use pangolin_core::state::USER_SESSIONS_MAX;
use pangolin_wire::{CreatedAccountLink, Health, MailServerInfo, User};
use serde_json::json;

use super::{
    access::ask,
    accounts::Lab,
    destinations::{PASSWORD, PIN, add_pin, add_provider, start},
};
use crate::hosts::{TIMEOUT, browser::Browser, external_services::MailServer, pangolinctl, wait_for};

#[tokio::test]
async fn clients_without_an_account_cause_only_limited_work() {
    let (mut cluster, mut lab, control) = start().await;
    wrong_secrets_are_limited_and_recorded_with_their_number(&mut cluster, &mut lab, &control).await;
    a_token_in_place_of_a_user_name_is_not_recorded(&cluster, &lab).await;
    strangers_can_neither_end_an_invitation_nor_choose_the_address_of_a_link(&mut lab, &control).await;
    requests_in_the_name_of_a_provider_fill_no_log(&cluster, &mut lab, &control).await;
    simultaneous_sign_ins_with_the_right_secret_all_succeed(&cluster, &lab, &control).await;
}

/// Sends a form from all browsers at once, and expects that each is signed in.
async fn sign_in_together(browsers: &mut [Browser], url: &str, form: &str) {
    for (page, _) in join_all(browsers.iter_mut().map(|browser| browser.request("POST", url, form))).await {
        assert_eq!(page.status, 303, "{page:?}");
    }
}

async fn simultaneous_sign_ins_with_the_right_secret_all_succeed(
    cluster: &Cluster,
    lab: &Lab,
    control: &str,
) {
    let mut browsers = join_all((0..USER_SESSIONS_MAX + 20).map(|_| Browser::new(cluster))).await;
    let account = format!("{control}/sign-in");
    let form = format!("email={}&password={PASSWORD}", lab.user.email);
    sign_in_together(&mut browsers[..20], &account, &form).await;
    // The first browsers replace their sessions, and the last ones exceed the limit for sessions.
    sign_in_together(&mut browsers, &account, &form).await;
    let pin = format!("{}/.pangolin/sign-in", lab.service);
    sign_in_together(&mut browsers[..20], &pin, &format!("pin={PIN}")).await;
}

/// Counts all refusals in the journal, so it is the first step.
async fn wrong_secrets_are_limited_and_recorded_with_their_number(
    cluster: &mut Cluster,
    lab: &mut Lab,
    control: &str,
) {
    add_pin(lab).await;
    let pin = format!("{}/.pangolin/sign-in", lab.service);
    let account = format!("{control}/sign-in");
    let mut post = async |url: &str, form: &str| lab.browser.request("POST", url, form).await.0;
    assert_eq!(post(&pin, &format!("pin={PIN}")).await.status, 303);
    for guess in 0..10 {
        assert_eq!(post(&pin, &format!("pin=00000{guess}")).await.status, 401);
    }
    for guess in ["000000", PIN] {
        assert_eq!(post(&pin, &format!("pin={guess}")).await.status, 429, "{guess}");
    }

    // One person's wrong passwords do not block a colleague at the same address.
    for guess in 0..11 {
        let page = post(&account, &format!("email=x%1B%5B31m%0Aroot+signed+in&password={guess}")).await;
        assert_eq!(page.text.contains("Too many wrong attempts"), guess == 10, "{page:?}");
    }
    assert_eq!(post(&account, &format!("email=wiki@example.com&password={PASSWORD}")).await.status, 303);

    // A node also records the counts when it stops.
    cluster.nodes[0].terminate(TIMEOUT).expect("stopped");
    cluster.nodes[0].start_ready().await.expect("started");
    let journal = pangolinctl(cluster, 0, &["journal"]).stdout;
    let wrong_pin = format!("wrong PIN for {}", lab.resource.full_domain);
    assert!(journal.contains(&format!("{wrong_pin}, from ")), "{journal}");
    assert!(journal.contains(&format!("{wrong_pin}, the last of 9 such refusals")), "{journal}");
    assert!(journal.contains("u{1b}[31m") && !journal.contains('\u{1b}'), "{journal}");
    assert!(journal.matches("was refused").count() <= 12, "{journal}");
}

async fn strangers_can_neither_end_an_invitation_nor_choose_the_address_of_a_link(
    lab: &mut Lab,
    control: &str,
) {
    lab.browser.cookies.clear();
    let server = MailServer::start().await;
    let set =
        json!({ "host": "127.0.0.1", "port": server.port, "encryption": "none", "from": "lab@example.com" });
    let _: MailServerInfo = lab.client.put("/mail-server", &set).await.expect("a mail server");
    let user = json!({ "email": "new@example.com", "name": "New" });
    let user: User = lab.client.put("/user", &user).await.expect("a user");
    let invitation: CreatedAccountLink =
        lab.client.put(&format!("/user/{}/link", user.user_id), &json!({})).await.expect("a link");

    let (without_port, _) = control.rsplit_once(':').expect("a port");
    let reset = format!("{without_port}:1/sign-in/reset");
    let others = (0..9).map(|number| format!("{number}@example.com"));
    for (number, email) in [user.email, lab.user.email.clone()].into_iter().chain(others).enumerate() {
        let page = lab.browser.send("POST", &reset, &format!("email={email}")).await;
        assert_eq!(page.status, if number < 10 { 200 } else { 429 }, "{page:?}");
    }
    let message = server.message("new@example.com").await.replace("=\n", "");
    assert!(message.contains("an administrator") && !message.contains("https://"), "{message}");
    assert_eq!(lab.browser.open(&invitation.url).await.status, 200);
    let message = server.message(&lab.user.email).await.replace("=\n", "");
    let link = message.split_whitespace().find(|word| word.starts_with(&format!("{control}/set-password/")));
    assert_eq!(lab.browser.open(link.expect(&message)).await.status, 200);
}

async fn log_index(lab: &Lab) -> u64 {
    let health: Health = lab.client.get("/health").await.expect("health");
    health.revision.index
}

async fn requests_in_the_name_of_a_provider_fill_no_log(cluster: &Cluster, lab: &mut Lab, control: &str) {
    lab.browser.cookies.clear();
    let (provider, user) = add_provider(lab).await;
    let at_provider = lab.browser.follow(&format!("{control}/sign-in/with/example"), &provider.issuer).await;
    let back = provider.sign_in(&at_provider, &user);
    assert!(lab.browser.open(&back).await.text.contains("Your applications"));

    let logout = format!("{control}/sign-in/logout/example");
    let before = log_index(lab).await;
    for _ in 0..20 {
        let page = lab.browser.open(&format!("{back}&error={}", "x".repeat(30_000))).await;
        assert!(page.text.contains("did not sign you in"), "{}", page.text);
        assert_eq!(lab.browser.send("POST", &logout, "logout_token=x").await.status, 400);
        assert_eq!(lab.browser.send("POST", &logout, &provider.logout("first")).await.status, 200);
    }
    assert!(lab.browser.open(&format!("{control}/account")).await.url.ends_with("/sign-in"));
    assert!(log_index(lab).await - before < 10, "only the first logout changes the state");
    let log = std::fs::read_to_string(cluster.nodes[0].log()).expect("the log");
    for warning in ["has refused a sign-in", "refused a logout"] {
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(warning)).collect();
        assert!((1..=2).contains(&lines.len()) && lines[0].len() < 1000, "{warning}: {lines:?}");
    }
}

async fn a_token_in_place_of_a_user_name_is_not_recorded(cluster: &Cluster, lab: &Lab) {
    let host = lab.resource.full_domain.as_str();
    let https = cluster.https_client().await.expect("the authority");
    let basic = json!({ "basic": { "ci": PASSWORD } });
    let path = format!("/resource/{}/access", lab.resource.resource_id);
    let _: serde_json::Value = lab.client.post(&path, &basic).await.expect("a user");
    let field = format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode("secret-token:"));
    let journal = wait_for("the attempt is recorded", || async {
        ask(&https, cluster.nodes[0].https(), (host, "GET /"), &field, "").await;
        let journal = pangolinctl(cluster, 0, &["journal"]).stdout;
        journal.contains("wrong Basic credentials").then_some(journal)
    })
    .await;
    assert!(!journal.contains("secret-token"), "{journal}");
}
