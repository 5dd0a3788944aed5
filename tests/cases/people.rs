//! The credentials of a person: adding them, seeing them, and losing them.

use pangolin_wire::{CreatedAccountLink, ResourceAccess};
use serde_json::json;

use super::accounts::Lab;
use crate::hosts::{browser::origin, pangolinctl, passkey::Passkey, shared};

#[tokio::test(flavor = "multi_thread")]
async fn the_control_host_shows_applications_and_signs_people_out() {
    let mut lab = Lab::shared(&shared("portal").await).await;
    let path = format!("/user/{}/link", lab.user.user_id);
    let link: CreatedAccountLink = lab.client.put(&path, &json!({})).await.expect("a link");
    lab.browser.expect(&link.url, |page| page.status == 200).await;
    let obvious = lab.browser.send("POST", &link.url, "password=Password1").await;
    assert!(obvious.status == 400 && obvious.text.contains("too easy"), "{obvious:?}");
    let control = origin(&lab.set_password("correct-horse").await.url).to_owned();

    lab.browser.cookies.clear();
    let page = lab.browser.open(&format!("{control}/")).await;
    assert!(page.text.contains("name=\"password\""), "{page:?}");
    let form = format!("email={}&password=correct-horse", lab.user.email);
    let page = lab.browser.send("POST", &format!("{control}/sign-in"), &form).await;
    let service = format!("{}/", lab.service);
    assert!(
        page.url == format!("{control}/") && page.text.contains(&format!("href=\"{service}\"")),
        "{page:?}"
    );
    assert_eq!(lab.browser.open(&service).await.status, 200);

    for (character, is_changed) in [("%E2%80%AE", false), ("%E2%80%A8", false), ("%D7%90%E2%80%8F", true)] {
        let page = lab
            .browser
            .send("POST", &format!("{control}/account/name"), &format!("name=A{character}b"))
            .await;
        let expected = if is_changed { "Your name was changed" } else { "contains an invisible character" };
        assert!(page.text.contains(expected), "{page:?}");
    }

    // Signing in again replaces the session, so that signing out ends all access of this browser.
    let page = lab.browser.send("POST", &format!("{control}/sign-in"), &form).await;
    assert_eq!(page.text.matches("name=\"session\"").count(), 2, "this one, and that of the link: {page:?}");
    let page = lab.browser.open(&format!("{control}/sign-out?host={}", lab.resource.full_domain)).await;
    assert_eq!(lab.browser.open(&service).await.status, 200, "opening the page changes nothing");
    let page = lab.browser.send("POST", &format!("{control}/sign-out"), &page.hidden()).await;
    assert!(page.text.contains("Sign in to portal.portal.test"), "{page:?}");
    crate::hosts::wait_until_served(&lab.client).await;
    lab.browser.expect_at_each_node(&service, |page| page.text.contains("name=\"password\"")).await;
    let page =
        lab.browser.send("POST", &format!("{control}/sign-in"), &format!("{}&{form}", page.hidden())).await;
    assert_eq!((page.status, &page.url), (200, &service), "{page:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_passkey_is_the_second_factor_until_an_administrator_removes_it() {
    let cluster = &shared("phone").await;
    let mut lab = Lab::shared(cluster).await;
    let ctl = |line: &str| {
        let output = pangolinctl(cluster, 0, &line.split(' ').collect::<Vec<_>>());
        assert!(output.success, "{line}: {output:?}");
        output.stdout
    };
    let page = lab.set_password("correct-horse").await;
    let passkey = Passkey::new();
    let control = origin(&page.url).to_owned();
    let service = format!("{}/", lab.service);
    let add = format!("{control}/account/passkey");
    let sign_in = format!("{control}/sign-in/passkey");
    let second = Passkey::new().creation(&page).expect("a form");
    let page = lab.browser.send("POST", &add, &passkey.creation(&page).expect("a form")).await;
    assert!(page.text.contains("The passkey was added"), "{page:?}");
    let shown = ctl("user show phone@example.com");
    let id = shown.split_whitespace().find(|word| word.starts_with("passkey-")).expect(&shown);
    assert!(shown.contains("phone.phone.test") && shown.contains("with a password"), "{shown}");
    assert!(ctl("events --object phone@example.com").contains(id));

    // The password alone neither opens the application, nor changes the credentials.
    let access = format!("/resource/{}/access", lab.resource.resource_id);
    let members = json!({ "signIn": { "members": true, "secondFactor": true } });
    let _: ResourceAccess = lab.client.post(&access, &members).await.expect("access with a second factor");
    lab.browser.expect_at_each_node(&service, |page| page.text.contains("Use your passkey")).await;
    for (action, form) in [
        ("passkey", second),
        ("remove-credential", format!("id={id}")),
        ("token", "name=git&days=30".to_owned()),
        ("password", "current=correct-horse&password=another-horse".to_owned()),
    ] {
        let page = lab.browser.send("POST", &format!("{control}/account/{action}"), &form).await;
        assert!(
            page.status == 400 && page.text.contains("first sign in with your passkey"),
            "{action}: {page:?}"
        );
    }
    let page = lab.browser.open(&format!("{control}/account/second-factor")).await;
    assert!(page.text.contains("Use your passkey") && !page.text.contains("name=\"secret\""), "{page:?}");
    let answer = passkey.signature(&lab.browser.open(&service).await).expect("a form");
    let page = lab.browser.send("POST", &sign_in, &answer).await;
    assert_eq!((page.status, &page.url), (200, &service), "{page:?}");

    // A copy of the form, and an earlier link, do not outlast a sign-out.
    let link = ctl("user invite phone@example.com");
    assert!(ctl("user link list").contains("phone@example.com"));
    ctl("user sign-out phone@example.com");
    lab.browser.cookies.clear();
    let page = lab.browser.send("POST", &sign_in, &answer).await;
    assert!(page.status == 401 && page.text.contains("has changed"), "{page:?}");
    assert_eq!(lab.browser.send("POST", link.trim(), "password=another-horse").await.status, 404);
    let page = lab.browser.send("POST", &sign_in, &passkey.signature(&page).expect("a form")).await;
    assert_eq!(page.status, 200, "{page:?}");

    // The phone is lost.
    ctl(&format!("user credential remove phone@example.com {id} --yes"));
    lab.browser.expect_at_each_node(&service, |page| page.text.contains("name=\"password\"")).await;
    let page = lab.browser.send("POST", &sign_in, &answer).await;
    assert!(page.text.contains("This passkey was not accepted"), "{page:?}");
    assert!(lab.sign_in("correct-horse").await.text.contains("requires a second factor"));
}
