//! Access to the routes: without a key, with an invalid key, and with the key of an organisation.

use http::{Method, StatusCode, header};
use pangolin_wire::*;
use serde_json::json;

use crate::{Server, catalog::create_objects};

/// Replaces the parameters of a path with values.
fn fill_parameters(path: &str) -> String {
    let segments = path.split('/').map(|segment| match segment {
        "{orgId}" => "lab",
        "{niceId}" => "home",
        "{apiKeyId}" => "abcdefghijklmno",
        "{tokenId}" => "0011223344556677",
        number if number.starts_with('{') => "1",
        fixed => fixed,
    });
    segments.collect::<Vec<_>>().join("/")
}

#[tokio::test]
async fn all_routes_except_the_public_ones_need_a_valid_key() {
    let server = Server::start().await;
    for endpoints::Declaration { method, path, .. } in server.api.routes() {
        if ["/health", "/openapi.json", "/org/{orgId}/status-page"].contains(path) {
            continue;
        }
        let path = fill_parameters(path);
        for credentials in [None, Some("Bearer a.b"), Some("Basic YTpi"), Some("Bearer"), Some("\u{e9}")] {
            let headers: Vec<_> = credentials.iter().map(|value| ("authorization", *value)).collect();
            let response = server.send_as_client(&headers, method.clone(), &path, "").await;
            response.assert_error(Code::Unauthorized, "");
            assert!(response.headers.contains_key(header::WWW_AUTHENTICATE), "{method} {path}");
        }
    }
}

#[tokio::test]
async fn org_keys_can_manage_their_org() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let request = json!({"name": "lab", "scope": {"org": "lab"}});
    let key: CreatedApiKey = server.operator().put("/api-key", &request).await.expect("a key");
    let key_client = server.client_with_key(&key.key.expect("the key"));
    assert_eq!(key_client.get::<OrgList>("/orgs").await.expect("orgs").orgs.len(), 1);
    for path in ["/org/lab", "/org/lab/sites", "/org/lab/users", "/org/lab/roles", "/org/lab/domains"] {
        key_client.get::<serde_json::Value>(path).await.expect(path);
    }
    let site: CreatedSite = key_client.put("/org/lab/site", &json!({"name": "Shed"})).await.expect("a site");
    let path = format!("/site/{}", site.site.site_id);
    let _: CreatedInvitation =
        key_client.put(&format!("{path}/invitation"), &json!({})).await.expect("invited");
    key_client.delete(&path).await.expect("deleted");
    key_client.delete(&format!("/target/{}", objects.target.target_id)).await.expect("deleted");
    let second: CreatedApiKey = key_client.put("/api-key", &request).await.expect("a second key");
    assert_eq!(key_client.get::<ApiKeyList>("/api-keys").await.expect("keys").api_keys.len(), 2);
    key_client.delete(&format!("/api-key/{}", second.api_key.api_key_id)).await.expect("deleted");
}

#[tokio::test]
async fn org_keys_have_no_access_to_other_orgs() {
    let server = Server::start().await;
    let _ = create_objects(&server, "lab").await;
    let other = create_objects(&server, "other").await;
    let operator = server.operator();
    let scope = |org: &str| json!({"name": "key", "scope": {"org": org}});
    let key: CreatedApiKey = operator.put("/api-key", &scope("lab")).await.expect("a key");
    let foreign: CreatedApiKey = operator.put("/api-key", &scope("other")).await.expect("a key");
    let role = operator.get::<RoleList>("/org/other/roles").await.expect("roles").roles[0].role_id;
    let bearer = format!("Bearer {}", key.key.expect("the key"));
    let path = format!("/resource/{}/access", other.resource.resource_id);
    let _: ResourceAccess = operator.post(&path, &json!({"pin": "123456"})).await.expect("protected");
    let link: CreatedAccessKey =
        operator.put(&format!("{path}-key"), &json!({"kind": "link"})).await.expect("a share link");
    let before = server.cluster.state();
    let org = other.org;
    let site = format!("/site/{}", other.site.site.site_id);
    let resource = format!("/resource/{}", other.resource.resource_id);
    let target = format!("/target/{}", other.target.target_id);
    let send = |method: Method, path: String, body: &'static str| {
        let server = &server;
        let bearer = &bearer;
        async move {
            let response =
                server.send_as_client(&[("authorization", bearer)], method.clone(), &path, body).await;
            assert_eq!(response.status, StatusCode::NOT_FOUND, "{method} {path}: {}", response.body);
        }
    };
    for (method, path, body) in [
        (Method::GET, format!("/org/{org}"), ""),
        (Method::GET, format!("/org/{org}/sites"), ""),
        (Method::GET, format!("/org/{org}/site/home"), ""),
        (Method::PUT, format!("/org/{org}/site"), r#"{"name":"x"}"#),
        (Method::GET, format!("/org/{org}/domains"), ""),
        (Method::PUT, format!("/org/{org}/domain"), r#"{"baseDomain":"x.example.net"}"#),
        (Method::GET, format!("/org/{org}/resources"), ""),
        (Method::PUT, format!("/org/{org}/resource"), r#"{"fullDomain":"x.other.example.org"}"#),
        (Method::GET, format!("/org/{org}/users"), ""),
        (Method::GET, format!("/org/{org}/roles"), ""),
        (Method::PUT, format!("/org/{org}/role"), r#"{"name":"x"}"#),
        (Method::GET, format!("/role/{role}"), ""),
        (Method::DELETE, format!("/role/{role}"), ""),
        (Method::GET, site.clone(), ""),
        (Method::POST, site.clone(), r#"{"name":"x"}"#),
        (Method::POST, format!("{site}/secret"), ""),
        (Method::PUT, format!("{site}/invitation"), ""),
        (Method::DELETE, site, ""),
        (Method::GET, format!("/domain/{}", other.domain.domain_id), ""),
        (Method::DELETE, format!("/domain/{}", other.domain.domain_id), ""),
        (Method::GET, resource.clone(), ""),
        (Method::POST, resource.clone(), r#"{"name":"x"}"#),
        (Method::GET, format!("{resource}/targets"), ""),
        (Method::GET, format!("{resource}/access"), ""),
        (Method::PUT, format!("{resource}/access"), ""),
        (Method::POST, format!("{resource}/access"), r#"{"access":"public"}"#),
        (Method::DELETE, format!("{resource}/access"), ""),
        (Method::GET, format!("{resource}/access/explain?from=192.0.2.1"), ""),
        (Method::PUT, format!("{resource}/access-key"), r#"{"kind":"token"}"#),
        (Method::GET, format!("{resource}/access-keys"), ""),
        (Method::GET, format!("/access-key/{}", link.access_key.access_key_id), ""),
        (Method::DELETE, format!("/access-key/{}", link.access_key.access_key_id), ""),
        (Method::PUT, format!("{resource}/target"), r#"{"siteId":1,"ip":"a","port":1}"#),
        (Method::DELETE, resource, ""),
        (Method::GET, target.clone(), ""),
        (Method::POST, target.clone(), r#"{"port":1}"#),
        (Method::DELETE, target, ""),
        (Method::GET, format!("/api-key/{}", foreign.api_key.api_key_id), ""),
        (Method::DELETE, format!("/api-key/{}", foreign.api_key.api_key_id), ""),
    ] {
        send(method, path, body).await;
    }
    assert_eq!(before.revision(), server.cluster.state().revision(), "nothing was proposed");
}

#[tokio::test]
async fn targets_cannot_use_sites_of_other_orgs() {
    let server = Server::start().await;
    let own = create_objects(&server, "lab").await;
    let other = create_objects(&server, "other").await;
    let body = json!({"siteId": other.site.site.site_id, "ip": "a", "port": 1}).to_string();
    let path = format!("/resource/{}/target", own.resource.resource_id);
    server.send(Method::PUT, &path, body).await.assert_error(Code::NotFound, "there is no site");
}

#[tokio::test]
async fn org_keys_cannot_administer_the_cluster() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let request = json!({"name": "lab", "scope": {"org": "lab"}});
    let key: CreatedApiKey = server.operator().put("/api-key", &request).await.expect("a key");
    let bearer = format!("Bearer {}", key.key.expect("the key"));
    for (method, path, body) in [
        (Method::GET, "/cluster/status", ""),
        (Method::GET, "/cluster/settings", ""),
        (Method::GET, "/node/journal", ""),
        (Method::POST, "/cluster/leave", ""),
        (Method::POST, "/cluster/leader/transfer", ""),
        (Method::PUT, "/cluster/token", ""),
        (Method::GET, "/cluster/tokens", ""),
        (Method::DELETE, "/cluster/token/0011223344556677", ""),
        (Method::GET, "/nodes", ""),
        (Method::GET, "/node/1", ""),
        (Method::POST, "/node/1", r#"{"admin":"drained"}"#),
        (Method::DELETE, "/node/1", ""),
        (Method::POST, "/node/1/promote", ""),
        (Method::PUT, "/node/1/replacement", ""),
        (Method::POST, "/node/1/capacity", r#"{"weight":2}"#),
        (Method::PUT, "/node/service", ""),
        (Method::GET, "/node/backups", ""),
        (Method::PUT, "/node/backup", ""),
        (Method::POST, "/node/backups/verify", ""),
        (Method::GET, "/cluster/autopilot", ""),
        (Method::POST, "/cluster/autopilot", ""),
        (Method::POST, "/cluster/disband", r#"{"cluster":"lab"}"#),
        (Method::POST, "/cluster/upgrade", r#"{"action":"start"}"#),
        (Method::POST, "/cluster/upgrade", r#"{"action":"finish"}"#),
        (Method::POST, "/cluster/restore", ""),
        (Method::POST, "/cluster/recovery-key", ""),
        (Method::GET, "/cluster/keyring", ""),
        (Method::POST, "/cluster/keyring/rotate", ""),
        (Method::POST, "/cluster/keyring/retire", ""),
        (Method::POST, "/cluster/keyring/escrow", ""),
        (Method::POST, "/cluster/keyring/replace-authority", ""),
        (Method::GET, "/identity-providers", ""),
        (Method::PUT, "/identity-provider", ""),
        (Method::GET, "/mail-server", ""),
        (Method::PUT, "/mail-server", ""),
        (Method::POST, "/mail-server/test", ""),
        (Method::PUT, "/org", r#"{"orgId":"x"}"#),
        (Method::POST, "/org/lab", r#"{"name":"x"}"#),
        (Method::DELETE, "/org/lab", ""),
        (Method::PUT, "/user", ""),
        (Method::GET, "/users", ""),
        (Method::GET, "/user/1", ""),
        (Method::POST, "/user/1", ""),
        (Method::DELETE, "/user/1", ""),
        (Method::POST, "/org/lab/user/1", ""),
        (Method::DELETE, "/org/lab/user/1", ""),
        (Method::PUT, "/api-key", r#"{"name":"x","scope":"cluster"}"#),
        (Method::PUT, "/api-key", r#"{"name":"x","scope":{"org":"other"}}"#),
    ] {
        let response = server.send_as_client(&[("authorization", &bearer)], method.clone(), path, body).await;
        assert_eq!(response.status, StatusCode::FORBIDDEN, "{method} {path}: {}", response.body);
        response.assert_error(Code::Forbidden, "");
    }
}
