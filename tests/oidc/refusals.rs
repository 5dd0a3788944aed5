//! Requests that get no code and no token.

use serde_json::json;

use super::{
    application::{assert_error, content},
    lab::Lab,
};
use crate::hosts::shared;

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_address_verifier_client_or_organisation_gets_nothing() {
    let cluster = &shared("oidc-wrong").await;
    let lab = Lab::shared(cluster).await;
    let other_lab = Lab::shared(&shared("oidc-wrong-other").await).await;
    let photos = lab.application("photos").await;
    let wiki = lab.application("wiki").await;
    let foreign = other_lab.application("photos").await;
    let mut ada = lab.person(cluster, "ada").await;

    let own = &photos.client.redirects[0];
    let addresses = [format!("{own}/more"), format!("{own}?a=1"), wiki.client.redirects[0].clone()];
    for address in &addresses {
        ada.authorize(&photos, &[("redirect_uri", address.as_str())]).await.page(400, "not registered");
    }
    ada.authorize(&photos, &[("client_id", "nobody")]).await.page(400, "client ID is unknown");
    let misled = json!({ "redirects": [foreign.client.redirects[0]], "signIn": { "members": true } });
    let misled = lab.configure(lab.resource("misled").await, &misled).await;
    ada.authorize(&misled, &[]).await.page(400, "belongs to another organisation");
    ada.authorize(&foreign, &[]).await.page(403, "have access to");
    ada.authorize(&foreign, &[("prompt", "none")]).await.assert_error(&foreign, "access_denied");

    let code = ada.code(&photos).await;
    let altered = code.replacen('.', ".A", 1);
    for change in [
        ("redirect_uri", addresses[0].as_str()),
        ("code_verifier", "another-verifier-that-has-43-characters-too"),
        ("code_verifier", ""),
        ("code", altered.as_str()),
    ] {
        assert_error(&photos.try_redeem(&code, &[change]).await, 400, "invalid_grant");
    }
    for secret in [None, Some("wrong"), wiki.client.client_secret.as_deref()] {
        assert_error(&photos.with_secret(secret).try_redeem(&code, &[]).await, 401, "invalid_client");
    }
    for other in [&wiki, &foreign] {
        assert_error(&other.try_redeem(&code, &[("redirect_uri", own.as_str())]).await, 400, "invalid_grant");
    }

    // None of this has used up the code, and other clients can neither use nor end its session.
    let tokens = photos.redeem(&code).await;
    for other in [&wiki, &foreign] {
        assert_error(&other.try_refresh(&tokens.refresh).await, 400, "invalid_grant");
        for token in [&tokens.refresh, &tokens.access] {
            assert_eq!(other.revoke(token).await.status, 200);
        }
    }
    photos.refresh(&tokens).await;

    // A verifier without a challenge means that the challenge was removed on the way.
    let code = ada.authorize(&photos, &[("code_challenge", "")]).await.code(&photos);
    assert_error(&photos.try_redeem(&code, &[]).await, 400, "invalid_grant");
}

#[tokio::test(flavor = "multi_thread")]
async fn other_flows_and_registration_are_refused() {
    let cluster = &shared("oidc-flows").await;
    let lab = Lab::shared(cluster).await;
    let photos = lab.application("photos").await;
    let mut ada = lab.person(cluster, "ada").await;
    for (change, error) in [
        (("response_type", "token"), "unsupported_response_type"),
        (("response_type", "id_token"), "unsupported_response_type"),
        (("response_type", "code id_token"), "unsupported_response_type"),
        (("response_mode", "fragment"), "invalid_request"),
        (("code_challenge_method", "plain"), "invalid_request"),
        (("scope", "email"), "invalid_scope"),
        (("request", "a.b.c"), "request_not_supported"),
        (("registration", "{}"), "registration_not_supported"),
    ] {
        ada.authorize(&photos, &[change]).await.assert_error(&photos, error);
        let for_stranger = photos.get(&photos.request(&[change])).await;
        assert_eq!(for_stranger.status, 400, "strangers are not redirected: {for_stranger:?}");
    }
    for grant in ["password", "client_credentials"] {
        assert_error(
            &photos.post("token", &format!("grant_type={grant}")).await,
            400,
            "unsupported_grant_type",
        );
    }
    assert_error(&photos.post("register", "client_name=new").await, 404, "invalid_request");
    let discovery = content(&photos.get(&photos.client.discovery_url).await);
    assert_eq!(discovery["response_types_supported"], json!(["code"]));
    assert!(discovery["registration_endpoint"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_secret_replaces_the_former_one_and_keeps_the_sessions() {
    let cluster = &shared("oidc-secret").await;
    let lab = Lab::shared(cluster).await;
    let former = lab.application("photos").await;
    let tokens = lab.person(cluster, "ada").await.tokens(&former).await;
    let current = lab.configure(former.client.resource_id, &json!({ "newSecret": true })).await;
    assert_eq!(current.client.client_id, former.client.client_id);
    for node in 0..former.nodes.len() {
        assert_error(&former.at(node).try_refresh(&tokens.refresh).await, 401, "invalid_client");
    }
    current.refresh(&tokens).await;
}
