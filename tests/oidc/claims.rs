//! What tokens say, and that other signed values don't pass as tokens.

use pangolin_wire::{CreateTarget, ResourceAccess, Target};
use serde_json::{Value, json};

use super::{
    application::{assert_error, content, key_id},
    lab::{Lab, ctl},
};
use crate::hosts::{browser::origin, shared};

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_the_roles_in_the_organisation_of_the_application() {
    let cluster = &shared("oidc-groups").await;
    let lab = Lab::shared(cluster).await;
    let other_lab = Lab::shared(&shared("oidc-groups-other").await).await;
    let photos = lab.application("photos").await;
    let foreign = other_lab.application("photos").await;
    let mut ada = lab.person(cluster, "ada").await;
    lab.set_roles(&ada.user, &["editors"]).await;
    other_lab.set_roles(&ada.user, &["owners"]).await;
    let tokens = ada.tokens(&photos).await;
    assert_eq!(tokens.claims["groups"], json!(["editors"]));
    assert_eq!(ada.tokens(&foreign).await.claims["groups"], json!(["owners"]));

    lab.set_roles(&ada.user, &["readers"]).await;
    assert_eq!(content(&photos.user_info(&tokens.access).await)["groups"], json!(["readers"]));
    assert_eq!(photos.refresh(&tokens).await.claims["groups"], json!(["readers"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_of_an_invited_account_is_not_verified() {
    let cluster = &shared("oidc-invited").await;
    let lab = Lab::shared(cluster).await;
    let photos = lab.application("photos").await;
    let confirmed = lab.person(cluster, "ada").await.tokens(&photos).await;
    assert_eq!(confirmed.claims["email_verified"], true);

    // An invitation by the organisation sets the same field, but needs a setting of the whole cluster.
    let eve = lab.member("eve").await;
    ctl(cluster, &format!("user update {} --only-org {}", eve.email, lab.owner.org));
    let invited = lab.activate(cluster, eve.clone()).await.tokens(&photos).await;
    assert_eq!(invited.claims["email_verified"], false);
    assert_eq!(content(&photos.user_info(&invited.access).await)["email_verified"], false);
    assert_ne!(invited.claims["sub"], confirmed.claims["sub"]);

    // Anyone could have opened the invitation, so the owner of the address does not inherit that account in the application.
    ctl(cluster, &format!("user update {} --only-org=", eve.email));
    photos.assert_ended(&invited).await;
    let owner = lab.activate(cluster, eve).await.tokens(&photos).await;
    assert_eq!(owner.claims["email_verified"], true);
    assert_ne!(owner.claims["sub"], invited.claims["sub"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn assertions_and_tokens_do_not_pass_as_each_other() {
    let cluster = &shared("oidc-assertion").await;
    let lab = Lab::shared(cluster).await;
    let site = cluster.publish_site("oidc-assertion", Some(1)).await;
    let resource = lab.resource("wiki").await;
    let at = site.backend_at;
    let target = CreateTarget {
        site_id: site.id,
        ip: at.ip().to_string(),
        port: at.port(),
        ..CreateTarget::default()
    };
    let _: Target = lab.client.put(&format!("/resource/{resource}/target"), &target).await.expect("a target");
    let members = json!({ "signIn": { "members": true } });
    let _: ResourceAccess =
        lab.client.post(&format!("/resource/{resource}/access"), &members).await.expect("access");
    let wiki = lab.configure(resource, &json!({ "redirects": ["/callback"] })).await;
    let mut ada = lab.person(cluster, "ada").await;
    let code = ada.code(&wiki).await;
    let tokens = wiki.redeem(&code).await;

    let headers = format!("https://{}:{}/headers", wiki.client.full_domain, wiki.nodes[0].port());
    let page = ada.browser.open_until(&headers, |page| page.text.contains("\"remote-assertion\"")).await;
    let assertion = page.text.split("\"remote-assertion\":\"").nth(1).and_then(|rest| rest.split('"').next());
    let assertion = assertion.expect("an assertion");
    let assertion_keys = wiki.keys(&format!("{}/.well-known/jwks.json", origin(&wiki.client.issuer))).await;
    assert!(assertion_keys.find(&key_id(assertion)).is_some());
    assert!(assertion_keys.find(&key_id(&tokens.id)).is_none());
    assert!(wiki.verify(assertion).await.is_none());
    let asserted: Value = jsonwebtoken::dangerous::insecure_decode_claims(assertion).expect("claims");
    for claim in ["iss", "aud", "sub"] {
        assert_ne!(asserted[claim], tokens.claims[claim], "{claim}");
    }

    for value in [assertion, tokens.id.as_str(), tokens.refresh.as_str(), code.as_str()] {
        assert_error(&wiki.user_info(value).await, 401, "invalid_token");
    }
    for value in [assertion, tokens.id.as_str(), tokens.access.as_str()] {
        assert_error(&wiki.try_refresh(value).await, 400, "invalid_grant");
        assert_error(&wiki.try_redeem(value, &[]).await, 400, "invalid_grant");
        let bearer = format!("Bearer {value}");
        let fields = [("authorization", bearer.as_str()), ("remote-assertion", value)];
        let response = wiki.send("GET", &headers, &fields, "").await;
        assert!(response.header("x-backend").is_none(), "it opens the protected resource: {response:?}");
    }
}
