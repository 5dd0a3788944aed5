//! Pangolin's routes, for a public resource that is a client of OpenID Connect.

use super::*;

#[tokio::test]
async fn the_list_for_tokens_is_not_sso_and_outlasts_the_switches() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let update = format!("POST {resource}");
    script.data(200, &update, json!({ "sso": false })).await;
    let own = resource.replace("/public-resource", "/resource");
    let client = json!({ "redirects": ["/callback"], "signIn": { "members": true } });
    script.server.ok(&format!("POST {own}/oidc"), client).await;
    let id = own.rsplit('/').next().and_then(|id| id.parse().ok()).expect("an ID");
    let access = || script.server.cluster.state().access_of(pangolin_core::ResourceId(id)).clone();
    let first = access();
    assert!(first.public && first.oidc.is_some() && first.sign_in.is_some());

    for body in [json!({ "sso": false }), json!({ "name": "Docs", "emailWhitelistEnabled": false })] {
        script.data(200, &update, body).await;
        assert_eq!(script.get(&resource).await["sso"], false);
        assert_eq!(access(), first);
    }
    script.data(200, &update, json!({ "sso": true })).await;
    assert_eq!(script.get(&resource).await["sso"], true);
    script.data(200, &update, json!({ "sso": false })).await;
    assert_eq!(access(), first);
}
