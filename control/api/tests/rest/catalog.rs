//! Organisations, users, roles, keys, sites, domains, resources and targets: all methods, and invalid requests.

use http::{Method, StatusCode};
use pangolin_core::model::record::{KeyScope, Method as TargetMethod};
use pangolin_wire::*;
use serde_json::{Value, json};

use crate::Server;

/// An organisation with a domain, a site, a resource and a target.
pub(crate) struct TestObjects {
    pub(crate) org: &'static str,
    pub(crate) site: CreatedSite,
    pub(crate) domain: Domain,
    pub(crate) resource: Resource,
    pub(crate) target: Target,
}

/// Creates one object of each kind.
pub(crate) async fn create_objects(server: &Server, org: &'static str) -> TestObjects {
    let client = server.operator();
    let _: Org = client.put("/org", &json!({"orgId": org})).await.expect("an org");
    let site = client.put(&format!("/org/{org}/site"), &json!({"name": "Home"})).await.expect("a site");
    let base = format!("{org}.example.org");
    let domain: Domain =
        client.put(&format!("/org/{org}/domain"), &json!({"baseDomain": base})).await.expect("a domain");
    let resource: Resource = client
        .put(
            &format!("/org/{org}/resource"),
            &json!({"fullDomain": format!("app.{base}"), "access": "public"}),
        )
        .await
        .expect("a resource");
    let site: CreatedSite = site;
    let body = json!({"siteId": site.site.site_id, "ip": "10.0.0.5", "port": 80});
    let target =
        client.put(&format!("/resource/{}/target", resource.resource_id), &body).await.expect("a target");
    TestObjects { org, site, domain, resource, target }
}

#[tokio::test]
async fn an_org_is_created_listed_shown_renamed_and_deleted() {
    let server = Server::start().await;
    let created = server.send(Method::PUT, "/org", r#"{"orgId":"lab","name":"The Lab"}"#).await;
    assert_eq!(created.status, StatusCode::CREATED);
    assert!(created.headers.contains_key(REVISION_HEADER));
    assert_eq!(created.data()["name"], "The Lab");
    let listed = server.send(Method::GET, "/orgs", "").await.data();
    assert_eq!(listed["orgs"][0]["orgId"], "lab");
    assert_eq!(listed["pagination"], json!({"total": 1, "limit": 1000, "offset": 0}));
    let renamed = server.send(Method::POST, "/org/lab", r#"{"name":"Lab 2"}"#).await.data();
    assert_eq!(renamed["name"], "Lab 2");
    assert_eq!(server.send(Method::GET, "/org/lab", "").await.data(), renamed);
    assert_eq!(server.send(Method::DELETE, "/org/lab", "").await.data(), Value::Null);
    server.send(Method::GET, "/org/lab", "").await.assert_error(Code::NotFound, "there is no org lab");
}

#[tokio::test]
async fn invalid_orgs_are_rejected_with_a_reason() {
    let server = Server::start().await;
    for (body, text) in [
        ("", "missing field `orgId`"),
        (r#"{"orgId":"Not Good"}"#, "at orgId: invalid short name"),
        (r#"{"orgId":"lab","name":""}"#, "cannot be empty"),
        (r#"{"orgId":"lab","nam":"x"}"#, "unknown field `nam`"),
        (r#"{"orgId":7}"#, "at orgId: invalid type: integer `7`, expected a string"),
        (r#"{"orgId":"lab""#, "is not valid JSON"),
        (r#"{"orgId":"lab"} trailing"#, "more than one JSON value"),
    ] {
        server.send(Method::PUT, "/org", body).await.assert_error(Code::Invalid, text);
    }
    create_objects(&server, "lab").await;
    server
        .send(Method::PUT, "/org", r#"{"orgId":"lab"}"#)
        .await
        .assert_error(Code::Conflict, "org lab exists");
    server.send(Method::DELETE, "/org/lab", "").await.assert_error(Code::Conflict, "still used by");
    server.send(Method::DELETE, "/org/none", "").await.assert_error(Code::NotFound, "there is no org none");
    server.send(Method::POST, "/org/none", r#"{"name":"x"}"#).await.assert_error(Code::NotFound, "org none");
    server.send(Method::GET, "/org/NO%20", "").await.assert_error(Code::Invalid, "invalid orgId");
}

#[tokio::test]
async fn a_user_gets_roles_in_an_org_and_loses_them() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let client = server.operator();
    let user: User = client
        .put(
            "/user",
            &CreateUser {
                email: "Ada@Example.com".into(),
                name: "Ada".into(),
                administrator: false,
                settings: None,
            },
        )
        .await
        .expect("a user");
    assert_eq!(user.email, "ada@example.com");
    let role: Role = client
        .put("/org/lab/role", &CreateRole { name: "Readers".into(), viewers: false })
        .await
        .expect("a role");
    let path = format!("/org/lab/user/{}", user.user_id);
    let member: User =
        client.post(&path, &SetMembership { role_ids: vec![role.role_id] }).await.expect("a member");
    assert_eq!(member.memberships[0].role_ids, [role.role_id]);
    let members: UserList = client.get("/org/lab/users").await.expect("members");
    assert_eq!(members.users, [User { settings: None, ..member }]);
    let roles: RoleList = client.get("/org/lab/roles").await.expect("roles");
    assert_eq!(roles.roles.len(), 2);
    let shown: Role = client.get(&format!("/role/{}", role.role_id)).await.expect("a role");
    assert_eq!(Role { settings: None, ..shown }, role);
    let admin = roles.roles.iter().find(|role| role.is_admin).expect("the administrators' role");
    server
        .send(Method::DELETE, &format!("/role/{}", admin.role_id), "")
        .await
        .assert_error(Code::Invalid, "exactly one role for administrators");
    client.delete(&format!("/role/{}", role.role_id)).await.expect("the role is deleted");
    client.delete(&path).await.expect("the membership is deleted");
    let update = json!({ "name": "Ada L.", "administrator": true });
    let path = format!("/user/{}", user.user_id);
    let updated: User = client.post(&path, &update).await.expect("an update");
    assert!(updated.administrator && updated.memberships.is_empty() && updated.name == "Ada L.");
    assert_eq!(User { account: None, ..client.get::<User>(&path).await.expect("the user") }, updated);
    assert_eq!(
        client.get::<UserList>("/users").await.expect("users").users,
        [User { settings: None, ..updated }]
    );
    server.send(Method::POST, &path, "{}").await.assert_error(Code::Invalid, "nothing to change");
    let again = r#"{"email":"ada@example.com","name":"B"}"#;
    server.send(Method::PUT, "/user", again).await.assert_error(Code::Conflict, "taken by user");
    let bad = r#"{"email":"ada","name":"B"}"#;
    server.send(Method::PUT, "/user", bad).await.assert_error(Code::Invalid, "such as ada@example.com");
    client.confirming(["last_administrator"]).delete(&path).await.expect("the user is deleted");
    server.send(Method::GET, &path, "").await.assert_error(Code::NotFound, "there is no user");
}

#[tokio::test]
async fn a_site_is_created_with_credentials_shown_once() {
    let server = Server::start().await;
    let created = create_objects(&server, "lab").await.site;
    assert_eq!(created.secret.as_ref().map(String::len), Some(SECRET_LEN));
    assert_eq!(created.site.newt_id.len(), CREDENTIAL_ID_LEN);
    assert_eq!(created.endpoint, "https://control.lab.example.com:8443");
    let client = server.operator();
    let path = format!("/site/{}", created.site.site_id);
    let shown = server.send(Method::GET, &path, "").await.data();
    assert!(shown.get("secret").is_none());
    let shown: Site = client.get("/org/lab/site/home").await.expect("the site");
    assert_eq!(Site { settings: None, ..shown }, created.site);
    assert_eq!(client.get::<SiteList>("/org/lab/sites").await.expect("sites").sites[0], created.site);
    let update = json!({ "enabled": false });
    let updated: Site = client.post(&path, &update).await.expect("an update");
    assert!(!updated.enabled && updated.name == "Home");
    let fresh: CreatedSite = client.post(&format!("{path}/secret"), &json!({})).await.expect("a secret");
    assert!(fresh.secret.is_some() && fresh.secret != created.secret);
    let next: CreatedSite =
        client.post(&format!("{path}/secret?inactive=true"), &json!({})).await.expect("a secret");
    assert!(next.secret.is_some() && next.secret != fresh.secret);
    let active = server.cluster.state().sites().get(&created.site.site_id).map(|site| site.connector_secret);
    assert_eq!(
        active,
        fresh.secret.as_deref().map(pangolin_core::access::principal::digest),
        "the previous one"
    );
    server.send(Method::DELETE, &path, "").await.assert_error(Code::Conflict, "still used by target");
}

#[tokio::test]
async fn invalid_sites_are_rejected_with_a_reason() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    for (body, text) in [
        (json!({}), "missing field `name`"),
        (json!({"name": "x".repeat(200)}), "128 are allowed"),
        (json!({"name": "x", "niceId": "home"}), "taken by another site"),
        (json!({"name": "x", "type": "wireguard"}), "at type: unknown variant `wireguard`"),
        (json!({"name": "x", "newtId": "a"}), "go together"),
        (json!({"name": "x", "newtId": "a", "secret": "b"}), "15 letters and digits"),
        (json!({"name": "x", "newtId": "abcdefghijklmno", "secret": "short"}), "32 to 128"),
    ] {
        let response = server.send(Method::PUT, "/org/lab/site", body.to_string()).await;
        let code = if text.contains("taken") { Code::Conflict } else { Code::Invalid };
        response.assert_error(code, text);
    }
    server
        .send(Method::PUT, "/org/none/site", r#"{"name":"x"}"#)
        .await
        .assert_error(Code::NotFound, "org none");
    server.send(Method::GET, "/site/abc", "").await.assert_error(Code::Invalid, "invalid siteId \"abc\"");
    server.send(Method::GET, "/site/4711", "").await.assert_error(Code::NotFound, "there is no site 4711");
    server
        .send(Method::GET, "/org/lab/site/none", "")
        .await
        .assert_error(Code::NotFound, "no site none in org lab");
    server
        .send(Method::POST, "/site/4711", r#"{"name":"x"}"#)
        .await
        .assert_error(Code::NotFound, "site 4711");
    server.send(Method::DELETE, "/site/4711", "").await.assert_error(Code::NotFound, "site 4711");
    server.send(Method::POST, "/site/4711/secret", "").await.assert_error(Code::NotFound, "site 4711");
}

#[tokio::test]
async fn a_resource_is_published_by_its_full_name_or_below_a_domain() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    assert_eq!(objects.resource.domain_id, objects.domain.domain_id);
    assert_eq!(objects.resource.subdomain.as_deref(), Some("app"));
    let client = server.operator();
    let below =
        json!({"name": "Wiki", "http": true, "domainId": objects.domain.domain_id, "subdomain": "wiki"});
    let wiki: Resource = client.put("/org/lab/resource", &below).await.expect("a resource");
    assert_eq!(wiki.full_domain.as_str(), "wiki.lab.example.org");
    let apex: Resource = client
        .put("/org/lab/resource", &json!({"domainId": objects.domain.domain_id}))
        .await
        .expect("the apex");
    assert_eq!((apex.full_domain.as_str(), apex.subdomain), ("lab.example.org", None));
    let path = format!("/resource/{}", wiki.resource_id);
    let update = json!({ "enabled": false });
    let updated: Resource = client.post(&path, &update).await.expect("an update");
    assert!(!updated.enabled && updated.name == "Wiki");
    assert_eq!(client.get::<Resource>(&path).await.expect("the resource"), updated);
    let listed: ResourceList = client.get("/org/lab/resources?limit=1&offset=1").await.expect("resources");
    assert_eq!(listed.resources, [Resource { settings: None, ..updated }]);
    assert_eq!(
        listed.pagination,
        Pagination { total: 3, limit: 1, offset: 1, next: listed.pagination.next.clone() }
    );
    client.delete(&path).await.expect("the resource is deleted");
    for (body, code, text) in [
        (json!({"name": "x"}), Code::Invalid, "set fullDomain"),
        (json!({"fullDomain": "a.example.net"}), Code::Invalid, "not in a domain of org lab"),
        (json!({"fullDomain": "app.lab.example.org"}), Code::Conflict, "taken by resource"),
        (json!({"fullDomain": "a b"}), Code::Invalid, "at fullDomain: invalid host name"),
        (json!({"domainId": 4711, "subdomain": "x"}), Code::NotFound, "domain 4711"),
        (json!({"domainId": objects.domain.domain_id, "subdomain": "-"}), Code::Invalid, "invalid subdomain"),
        (json!({"fullDomain": "b.lab.example.org", "subdomain": "x"}), Code::Invalid, "exclude each other"),
        (
            json!({"fullDomain": "b.lab.example.org", "http": false}),
            Code::Invalid,
            "invalid value false of http",
        ),
    ] {
        server.send(Method::PUT, "/org/lab/resource", body.to_string()).await.assert_error(code, text);
    }
    server.send(Method::GET, "/resource/4711", "").await.assert_error(Code::NotFound, "resource 4711");
    server.send(Method::POST, "/resource/4711", "{}").await.assert_error(Code::NotFound, "resource 4711");
    server.send(Method::DELETE, "/resource/4711", "").await.assert_error(Code::NotFound, "resource 4711");
}

#[tokio::test]
async fn a_domain_is_created_shown_and_deleted_when_nothing_uses_it() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    let path = format!("/domain/{}", objects.domain.domain_id);
    assert_eq!(client.get::<Domain>(&path).await.expect("the domain"), objects.domain);
    assert_eq!(
        client.get::<DomainList>("/org/lab/domains").await.expect("domains").domains,
        [objects.domain]
    );
    server
        .send(Method::DELETE, &path, "")
        .await
        .assert_error(Code::Conflict, "still used by the application app.lab.example.org");
    client.delete(&format!("/resource/{}", objects.resource.resource_id)).await.expect("deleted");
    client.delete(&path).await.expect("deleted");
    server.send(Method::DELETE, &path, "").await.assert_error(Code::NotFound, "there is no domain");
    let bad = r#"{"baseDomain":"*.example.org"}"#;
    server.send(Method::PUT, "/org/lab/domain", bad).await.assert_error(Code::Invalid, "use example.org");
}

#[tokio::test]
async fn a_target_is_created_changed_checked_and_deleted() {
    let server = Server::start().await;
    let objects = create_objects(&server, "lab").await;
    let client = server.operator();
    assert_eq!((objects.target.method, objects.target.internal_port), (TargetMethod::Http, 40_000));
    let path = format!("/target/{}", objects.target.target_id);
    let checked: Target = client
        .post(&path, &json!({"port": 8080, "healthCheck": {"path": "/up", "interval": 5}}))
        .await
        .expect("an update");
    assert_eq!((checked.port, checked.ip.as_str()), (8080, "10.0.0.5"));
    assert_eq!(checked.health_check.as_ref().map(|check| check.interval), Some(5));
    let kept: Target = client.post(&path, &json!({"enabled": false})).await.expect("an update");
    assert!(!kept.enabled && kept.health_check.is_some());
    let unchecked: Target = client.post(&path, &json!({"healthCheck": null})).await.expect("an update");
    assert_eq!(unchecked.health_check, None);
    assert_eq!(client.get::<Target>(&path).await.expect("the target"), unchecked);
    let list = format!("/resource/{}/targets", objects.resource.resource_id);
    assert_eq!(
        client.get::<TargetList>(&list).await.expect("targets").targets,
        [Target { settings: None, ..unchecked }]
    );
    let site = objects.site.site.site_id;
    let put = format!("/resource/{}/target", objects.resource.resource_id);
    for (body, code, text) in [
        (json!({"siteId": site, "ip": "10.0.0.6"}), Code::Invalid, "missing field `port`"),
        (json!({"siteId": site, "ip": "10.0.0.6", "port": 70000}), Code::Invalid, "at port: invalid value"),
        (json!({"siteId": site, "ip": "a b", "port": 1}), Code::Invalid, "neither an IP address nor"),
        (json!({"siteId": 4711, "ip": "a", "port": 1}), Code::NotFound, "site 4711"),
        (json!({"siteId": site, "ip": "a", "port": 1, "method": "sctp"}), Code::Invalid, "unknown variant"),
        (
            json!({"siteId": site, "ip": "a", "port": 1, "healthCheck": {"interval": "x"}}),
            Code::Invalid,
            "at healthCheck.interval: invalid type",
        ),
    ] {
        server.send(Method::PUT, &put, body.to_string()).await.assert_error(code, text);
    }
    server.send(Method::POST, &path, "{}").await.assert_error(Code::Invalid, "nothing to change");
    client.delete(&path).await.expect("deleted");
    for method in [Method::GET, Method::DELETE] {
        server.send(method, &path, "").await.assert_error(Code::NotFound, "there is no target");
    }
    server
        .send(Method::POST, &path, r#"{"port":1}"#)
        .await
        .assert_error(Code::NotFound, "there is no target");
    server
        .send(Method::PUT, "/resource/4711/target", "{}")
        .await
        .assert_error(Code::NotFound, "resource 4711");
    server
        .send(Method::GET, "/resource/4711/targets", "")
        .await
        .assert_error(Code::NotFound, "resource 4711");
}

#[tokio::test]
async fn an_api_key_works_until_it_is_deleted() {
    let server = Server::start().await;
    let client = server.operator();
    let request = json!({"name": "automation", "scope": "cluster"});
    let created: CreatedApiKey = client.put("/api-key", &request).await.expect("a key");
    assert_eq!(created.api_key.scope, KeyScope::Cluster);
    let key_client = server.client_with_key(&created.key.expect("the key is shown"));
    let listed: ApiKeyList = key_client.get("/api-keys").await.expect("keys");
    assert_eq!(listed.api_keys[0], created.api_key);
    let path = format!("/api-key/{}", created.api_key.api_key_id);
    assert_eq!(key_client.get::<ApiKey>(&path).await.expect("the key"), created.api_key);
    client.delete(&path).await.expect("the key is deleted");
    let error = key_client.get::<OrgList>("/orgs").await.expect_err("a deleted key");
    assert!(matches!(&error, ClientError::Refused(failure) if failure.code == Code::Unauthorized), "{error}");
    server.send(Method::GET, &path, "").await.assert_error(Code::NotFound, "there is no API key");
    server.send(Method::DELETE, &path, "").await.assert_error(Code::NotFound, "there is no API key");
    let bad = r#"{"name":"x","scope":{"org":"none"}}"#;
    server.send(Method::PUT, "/api-key", bad).await.assert_error(Code::NotFound, "there is no org none");
    server
        .send(Method::PUT, "/api-key", r#"{"name":"x"}"#)
        .await
        .assert_error(Code::Invalid, "field `scope`");
}

#[tokio::test]
async fn the_records_of_a_deleted_domain_do_not_return_with_its_next_owner() {
    let server = Server::start().await;
    let client = server.operator();
    create_objects(&server, "lab").await;
    let mut ids = Vec::new();
    for name in ["gone.test", "inner.lab.example.org"] {
        let domain: Domain =
            client.put("/org/lab/domain", &json!({"baseDomain": name})).await.expect("a domain");
        let record = json!({"name": format!("mx.{name}"), "kind": "A", "value": "192.0.2.1"});
        let _: Value = client.put("/dns/record", &record).await.expect("a record");
        ids.push(domain.domain_id);
    }
    for (id, is_deleted) in ids.into_iter().zip([true, false]) {
        let response = server.send_confirmed(Method::DELETE, &format!("/domain/{id}"), "").await;
        assert_eq!(
            response.body.to_string().contains("deleted record sets: 1"),
            is_deleted,
            "{}",
            response.body
        );
    }
    let names: Vec<String> =
        server.cluster.state().record_sets().keys().map(|(name, _)| name.to_string()).collect();
    assert_eq!(names, ["mx.inner.lab.example.org"], "the outer domain still serves it");
}
