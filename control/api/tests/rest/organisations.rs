//! What one organisation can take from the cluster, or leave behind for another one.

use pangolin_core::values::feature;
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

#[tokio::test]
async fn an_imported_certificate_ends_in_the_same_step_as_its_domain() {
    let server = Server::start().await;
    server.ok("PUT /org", json!({ "orgId": "lab" })).await;
    let domain = server.ok("PUT /org/lab/domain", json!({ "baseDomain": "shop.example" })).await;
    server.ok("PUT /certificate", json!({ "chain": "www.shop.example", "key": "" })).await;
    let line = format!("DELETE /domain/{}", domain["domainId"]);
    let deleted = TestCaller::operator().confirming_all().call(&server, &line, Value::Null).await;
    assert!(deleted.body["warnings"].to_string().contains("imported certificates: 1"), "{}", deleted.body);
    // This node has no leader tasks, which would also remove it.
    assert!(server.cluster.state().certificates().is_empty());
}

#[tokio::test]
async fn an_imported_certificate_ends_with_any_of_its_domains() {
    let server = Server::start().await;
    server.ok("PUT /org", json!({ "orgId": "lab" })).await;
    server.ok("PUT /org/lab/domain", json!({ "baseDomain": "blog.example" })).await;
    let domain = server.ok("PUT /org/lab/domain", json!({ "baseDomain": "shop.example" })).await;
    server.ok("PUT /certificate", json!({ "chain": "www.blog.example www.shop.example", "key": "" })).await;
    server.confirmed(&format!("DELETE /domain/{}", domain["domainId"]), Value::Null).await;
    assert!(server.cluster.state().certificates().is_empty());
}

#[tokio::test]
async fn private_ports_count_and_the_port_of_the_vpn_is_reserved() {
    let server = Server::start().await;
    let line =
        format!("POST /resource/{}/settings", create_objects(&server, "lab").await.resource.resource_id);
    server.ok("POST /org/lab/limits", json!({ "ports": 2 })).await;
    let key = server.key(json!({ "scope": { "org": "lab" } })).await;
    let vpn = key.call(&server, &line, json!({ "ports": { "51821/udp": {} } })).await;
    assert!(vpn.status.is_client_error() && vpn.body.to_string().contains("51821/udp"), "{}", vpn.body);
    key.ok(&server, &line, json!({ "privatePorts": { "22/tcp": {}, "23/tcp": {} } })).await;
    let third = key.call(&server, &line, json!({ "privatePorts": { "24/tcp": {} } })).await;
    assert_eq!(third.body["field"], "ports", "{}", third.body);
}

#[tokio::test]
async fn fields_with_an_unexpected_effect_get_a_warning() {
    let server = Server::start().await;
    let resource = format!("POST /resource/{}", create_objects(&server, "lab").await.resource.resource_id);
    server.ok(&format!("{resource}/access"), json!({ "pin": "123456" })).await;
    for (line, body, expected) in [
        (
            format!("{resource}/settings"),
            json!({ "access": { "signIn": {} } }),
            "switches the sign-in with accounts on",
        ),
        (resource, json!({ "name": "A", "settings": { "name": "B" } }), "name has no effect"),
    ] {
        let response = TestCaller::operator().call(&server, &line, body).await;
        assert!(response.body["warnings"].to_string().contains(expected), "{}", response.body);
    }
}

#[tokio::test]
async fn names_can_not_end_a_line_or_reverse_the_text_around_them() {
    let server = Server::start().await;
    let resource = create_objects(&server, "lab").await.resource.resource_id;
    let user = server.user("ada", json!({})).await;
    for (line, field) in [
        (format!("POST /resource/{resource}"), "name"),
        ("POST /org/lab".to_owned(), "statusNote"),
        (format!("PUT /user/{user}/token"), "name"),
    ] {
        for (text, expected) in [("a\u{202e}b", "U+202E"), ("a\u{2028}b", "U+2028"), ("a\nb", r#""a\nb""#)] {
            let response = TestCaller::operator().call(&server, &line, json!({ field: text })).await;
            let message = response.body["message"].as_str().unwrap_or_default();
            assert!(response.status == 400 && message.contains(expected), "{line}: {}", response.body);
        }
    }
}

/// Returns the organisations that have `trustChecks`.
fn trusted_orgs(server: &Server) -> Vec<String> {
    let state = server.cluster.state();
    let trusted = state.orgs().keys().filter(|org| state.org_spec(org).is_some_and(|spec| spec.trust_checks));
    trusted.map(ToString::to_string).collect()
}

fn manifest(org: &str) -> Value {
    json!({ "version": 1, "manifest": "shop", "org": org, "sites": { "a": {} } })
}

#[tokio::test]
async fn every_writer_of_a_second_organisation_keeps_the_trust_in_the_first() {
    for (line, body) in
        [("PUT /org", json!({ "orgId": "acme" })), ("PUT /org/acme/manifest/shop", manifest("acme"))]
    {
        let server = Server::start().await;
        server.ok("PUT /org", json!({ "orgId": "lab" })).await;
        assert!(trusted_orgs(&server).is_empty());
        let response = TestCaller::operator().call(&server, line, body).await;
        assert!(response.status.is_success(), "{line}: {}", response.body);
        assert!(!response.body["warnings"].to_string().contains("trustChecks"), "{}", response.body);
        assert_eq!(trusted_orgs(&server), ["lab"], "{line}");

        let key = server.key(json!({ "scope": { "org": "lab" } })).await;
        let mut own = manifest("lab");
        own["org_rules"] = json!(["deny path /admin"]);
        key.ok(&server, "PUT /org/lab/manifest/shop", own).await;
        assert_eq!(trusted_orgs(&server), ["lab"], "a manifest does not contain the setting");

        server.ok("POST /settings/org:lab", json!({ "trustChecks": false })).await;
        server.ok("PUT /org", json!({ "orgId": "third" })).await;
        assert!(trusted_orgs(&server).is_empty(), "the operator has decided");
    }
}

#[tokio::test]
async fn the_trust_in_the_first_organisation_outlasts_a_deadline() {
    let server = Server::start().await;
    server.ok("PUT /org", json!({ "orgId": "lab" })).await;
    let mut document = manifest("acme");
    document["domains"] = json!({ "acme.example": {} });
    document["resources"] = json!({ "wiki": { "host": "wiki.acme.example" } });
    server.ok("PUT /revert-after/1h/org/acme/manifest/shop", document).await;
    server.ok("POST /deadline/1/revert", Value::Null).await;
    let state = server.cluster.state();
    assert!(state.resources().is_empty() && state.orgs().len() == 2);
    assert_eq!(trusted_orgs(&server), ["lab"]);
}

#[tokio::test]
async fn the_refusal_of_a_foreign_name_does_not_show_whether_it_is_in_use() {
    for level in [feature::FLOOR, feature::NEWEST] {
        let server = Server::at_level(level).await;
        let own = create_objects(&server, "lab").await;
        create_objects(&server, "other").await;
        let key = server.key(json!({ "scope": { "org": "lab" } })).await.confirming_all();
        let resource = format!("POST /resource/{}", own.resource.resource_id);
        let in_own_domain = json!({ "fullDomain": "app.DOMAIN", "domainId": own.domain.domain_id });
        let mut requests = vec![
            (format!("{resource}/aliases"), json!({ "add": ["app.DOMAIN"] })),
            (format!("{resource}/settings"), json!({ "aliases": ["app.DOMAIN"] })),
            (format!("{resource}/rename"), json!({ "fullDomain": "app.DOMAIN" })),
            ("PUT /org/lab/resource".to_owned(), in_own_domain),
            ("PUT /org/lab/domain".to_owned(), json!({ "baseDomain": "DOMAIN" })),
            ("PUT /org/lab/domain".to_owned(), json!({ "baseDomain": "sub.DOMAIN" })),
        ];
        let access = json!({ "sign_in": { "members": true } });
        let records = json!([{ "name": "mail", "type": "A", "values": ["192.0.2.1"] }]);
        for mut manifest in [
            json!({ "resources": { "new": { "host": "new.lab.example.org", "aliases": ["app.DOMAIN"], "access": access } } }),
            json!({ "domains": { "DOMAIN": {} }, "resources": { "new": { "host": "app.DOMAIN", "access": access } } }),
            json!({ "domains": { "DOMAIN": { "records": records } } }),
        ] {
            manifest["version"] = 1.into();
            manifest["manifest"] = "shop".into();
            manifest["org"] = "lab".into();
            for query in ["", "?dryRun=true"] {
                requests.push((format!("PUT /org/lab/manifest/shop{query}"), manifest.clone()));
            }
        }
        for (line, body) in requests {
            let mut answers = Vec::new();
            for domain in ["other.example.org", "spare.example.org"] {
                let body = body.to_string().replace("DOMAIN", domain).parse().expect("JSON");
                let mut response = key.call(&server, &line, body).await;
                assert!(response.status.is_client_error(), "{line}: {}", response.body);
                response.body["requestId"].take();
                answers.push(response.body.to_string().replace(domain, "DOMAIN"));
            }
            assert!(answers[0].contains("DOMAIN"), "{line}: {}", answers[0]);
            assert_eq!(answers[0], answers[1], "{line} at level {level}");
        }
    }
}
