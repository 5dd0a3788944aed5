//! Changes that break something: which are refused, which need a confirmation, and what a preview says about them.

use pangolin_core::{Body, edit::harms::HarmCode, model::record::TunnelKey};
use serde_json::{Value, json};

use crate::{
    Server,
    callers::TestCaller,
    catalog::{TestObjects, create_objects},
    server::TestResponse,
};

struct Lab {
    server: Server,
    objects: TestObjects,
    /// The path of its resource.
    resource: String,
}

impl Lab {
    async fn start() -> Self {
        let server = Server::start().await;
        let objects = create_objects(&server, "lab").await;
        let resource = format!("/resource/{}", objects.resource.resource_id);
        Self { server, objects, resource }
    }

    async fn send(&self, line: &str, body: Value) -> TestResponse {
        TestCaller::operator().call(&self.server, line, body).await
    }

    /// Checks that no confirmation saves a change.
    async fn assert_refused(&self, line: &str, body: Value, code: &str) {
        let before = self.server.cluster.state();
        let response = TestCaller::operator().confirming(code).call(&self.server, line, body).await;
        assert_eq!(
            (response.status.as_u16(), response.harms()),
            (409, ("harmful", vec![code])),
            "{}",
            response.body
        );
        assert_eq!(self.server.cluster.state().specs(), before.specs());
    }

    /// Checks that a change is saved only with the confirmation of its harm, and saves it.
    async fn assert_asked(&self, line: &str, body: Value, code: &str) -> TestResponse {
        let before = self.server.cluster.state();
        let asked = TestCaller::operator().confirming("other").call(&self.server, line, body.clone()).await;
        assert_eq!(
            (asked.status.as_u16(), asked.harms()),
            (409, ("needs_confirmation", vec![code])),
            "{}",
            asked.body
        );
        assert_eq!(self.server.cluster.state().specs(), before.specs());
        let confirmation = asked.body["harms"][0]["confirmation"].as_str().expect("a confirmation");
        let saved = TestCaller::operator().confirming(confirmation).call(&self.server, line, body).await;
        assert!(saved.status.is_success(), "{}", saved.body);
        saved
    }

    async fn connect_site(&self) {
        let (site, tunnel_key) = (self.objects.site.site.site_id, TunnelKey([7; 32]));
        self.server
            .commit(Body::ConnectorRegistered {
                site,
                tunnel_key,
                version: "1.5.0".to_owned(),
                multi_homed: false,
            })
            .await;
    }
}

#[tokio::test]
async fn a_redirect_to_itself_is_refused_and_one_for_an_exact_path_is_not() {
    let lab = Lab::start().await;
    let line = format!("POST {}/redirect", lab.resource);
    for (path, to) in [("/", "/admin/"), ("/api", "/api/"), ("/", "https://app.lab.example.org:8443/a")] {
        lab.assert_refused(&line, json!({ "path": path, "to": to }), "redirect_loop").await;
    }
    lab.server.ok(&line, json!({ "path": "/", "pathMatchType": "exact", "to": "/admin/" })).await;
    lab.assert_refused(&line, json!({ "path": "/admin/", "to": "/" }), "redirect_loop").await;
}

#[tokio::test]
async fn a_redirect_address_at_a_name_that_others_can_publish_is_asked() {
    let lab = Lab::start().await;
    let line = format!("POST {}/oidc", lab.resource);
    let unasked = TestCaller::operator().confirming("other");
    let mut redirects = vec!["/back", "https://elsewhere.example.net/back", "http://127.0.0.1/back"];
    unasked.ok(&lab.server, &line, json!({ "redirects": redirects })).await;
    redirects.push("https://former.lab.example.org/back");
    lab.assert_asked(&line, json!({ "redirects": redirects }), "foreign_redirect").await;
    redirects.push("/second");
    unasked.ok(&lab.server, &line, json!({ "redirects": redirects })).await;
}

#[tokio::test]
async fn a_rule_that_keeps_nobody_out_is_refused_and_a_doubtful_one_is_asked() {
    let lab = Lab::start().await;
    let line = format!("POST {}/access", lab.resource);
    let rules = |rules: Value| json!({ "rules": rules });
    lab.assert_refused(
        &line,
        rules(json!({ "10": "allow path /api/*", "20": "deny path /api/admin/*" })),
        "dead_rule",
    )
    .await;
    lab.assert_refused(
        &line,
        rules(json!({ "10": "allow net 192.0.2.0/24", "20": "deny net 0.0.0.0/0" })),
        "open_to_ipv6",
    )
    .await;
    let saved = lab.assert_asked(&line, rules(json!({ "5": "deny path /admin/.*" })), "doubtful_rule").await;
    assert!(saved.body["warnings"].to_string().contains("/admin/*"), "{}", saved.body);

    lab.server.ok(&line, rules(json!({ "20": "deny path /api/admin/*" }))).await;
    lab.assert_asked(&line, rules(json!({ "10": "allow path /api/*" })), "hidden_rule").await;
    // The harms that exist block no other change.
    lab.server.ok(&line, rules(json!({ "30": "deny method PURGE" }))).await;
}

#[tokio::test]
async fn a_confirmation_ends_when_the_harm_changes() {
    let lab = Lab::start().await;
    let record =
        |name: &str| json!({ "name": format!("{name}.example.net"), "kind": "A", "value": "192.0.2.1" });
    let domain = lab.server.ok("PUT /org/lab/domain", json!({ "baseDomain": "example.net" })).await;
    lab.server.ok("PUT /dns/record", record("one")).await;
    let line = format!("DELETE /domain/{}", domain["domainId"]);
    let asked = lab.send(&line, Value::Null).await;
    let earlier = asked.body["harms"][0]["confirmation"].as_str().expect("a confirmation");

    lab.server.ok("PUT /dns/record", record("two")).await;
    let again = TestCaller::operator().confirming(earlier).call(&lab.server, &line, Value::Null).await;
    assert_eq!(again.harms(), ("needs_confirmation", vec!["deleted_objects"]));
    TestCaller::operator().confirming("deleted_objects").ok(&lab.server, &line, Value::Null).await;
    assert!(lab.server.cluster.state().record_sets().is_empty());
}

#[tokio::test]
async fn a_protected_name_goes_to_a_public_wildcard_only_after_a_confirmation() {
    let lab = Lab::start().await;
    let site = lab.objects.site.site.site_id;
    let target = json!({ "siteId": site, "ip": "10.0.0.9", "port": 80 });
    let wildcard = json!({ "fullDomain": "*.lab.example.org", "public": true, "target": target });
    lab.server.ok("PUT /org/lab/application", wildcard).await;
    lab.server.ok(&format!("POST {}/access", lab.resource), json!({ "pin": "123456" })).await;
    lab.assert_asked(&format!("DELETE {}", lab.resource), Value::Null, "name_taken").await;
}

#[tokio::test]
async fn a_fixed_address_replaces_those_of_the_nodes_only_after_a_confirmation() {
    let lab = Lab::start().await;
    let fixed = json!({ "name": "app.lab.example.org", "kind": "A", "value": "198.51.100.7" });
    lab.assert_asked("PUT /dns/record", fixed, "hidden_record").await;
}

#[tokio::test]
async fn the_last_administrator_is_lost_only_after_a_confirmation() {
    let lab = Lab::start().await;
    lab.server.backups.record();
    let [ada, bob] = [
        lab.server.user("ada", json!({ "administrator": true })).await,
        lab.server.user("bob", json!({ "administrator": true })).await,
    ];
    lab.server.ok(&format!("DELETE /user/{bob}"), Value::Null).await;
    for (line, body) in [
        (format!("DELETE /user/{ada}"), Value::Null),
        (format!("POST /user/{ada}/suspend"), Value::Null),
        (format!("POST /user/{ada}"), json!({ "administrator": false })),
    ] {
        assert_eq!(
            lab.send(&line, body).await.harms(),
            ("needs_confirmation", vec!["last_administrator"]),
            "{line}"
        );
    }
    let first = lab.server.backups.revisions()[0].to_string();
    lab.assert_asked("POST /cluster/restore", json!({ "at": first }), "last_administrator").await;
}

#[tokio::test]
async fn the_only_administrator_of_an_organisation_is_asked_before_she_leaves() {
    let lab = Lab::start().await;
    let role = lab.server.administrators_of("lab").await;
    let olga = lab.server.user("olga", json!({ "memberships": { "lab": [role] } })).await;
    lab.assert_asked(&format!("DELETE /org/lab/user/{olga}"), Value::Null, "last_administrator").await;
}

#[tokio::test]
async fn a_private_certificate_for_the_control_host_is_asked_while_connectors_depend_on_it() {
    let lab = Lab::start().await;
    lab.server.ok("PUT /org/lab/domain", json!({ "baseDomain": "lab.example.com" })).await;
    lab.connect_site().await;
    lab.server.ok("PUT /certificate", json!({ "chain": "app.lab.example.org", "key": "k" })).await;
    lab.assert_asked(
        "PUT /certificate",
        json!({ "chain": "*.lab.example.com", "key": "k" }),
        "control_certificate",
    )
    .await;
}

#[tokio::test]
async fn a_second_target_gets_the_only_port_and_an_open_port_reaches_no_restricted_target() {
    let lab = Lab::start().await;
    let site = lab.objects.site.site.site_id;
    let wanted = json!({ "fullDomain": "db.lab.example.org", "to": "tcp://10.0.0.7:22", "port": "2222", "allow": ["192.0.2.0/24"] });
    let published = lab.server.ok("PUT /org/lab/publication", wanted).await;
    assert_eq!(published["target"]["publicPort"], 2222);
    let resource = format!("/resource/{}", published["resource"]["resourceId"]);
    let target = |port| json!({ "siteId": site, "method": "tcp", "ip": "10.0.0.8", "port": port });
    assert_eq!(lab.server.ok(&format!("PUT {resource}/target"), target(22)).await["publicPort"], 2222);
    lab.assert_refused(&format!("PUT {resource}/target"), target(23), "unused_target").await;

    lab.server.ok(&format!("PUT {}/target", lab.resource), target(22)).await;
    let open = format!("PUT {}/port", lab.resource);
    lab.server.ok(&open, json!({ "port": "3333/tcp", "allow": ["192.0.2.0/24"] })).await;
    lab.assert_asked(&open, json!({ "port": "3334/tcp", "public": true }), "shared_target").await;
}

#[tokio::test]
async fn publishing_asks_about_typing_errors_and_about_a_service_that_trusts_its_neighbours() {
    let lab = Lab::start().await;
    lab.connect_site().await;
    let line = "PUT /org/lab/publication";
    let moved = json!({
        "fullDomain": "app.lab.example.org", "site": "hoem", "to": "http://10.0.0.5:80", "otherTargets": "replace", "public": true,
    });
    assert_eq!(lab.send(line, moved).await.harms(), ("needs_confirmation", vec!["no_connector", "new_site"]));
    lab.assert_asked(
        line,
        json!({ "fullDomain": "wiki.lab.exampel.org", "to": "http://10.0.0.5:80" }),
        "new_domain",
    )
    .await;
    let redis = json!({ "fullDomain": "redis.lab.example.org", "to": "tcp://10.0.0.5:6379", "public": true });
    lab.assert_asked(line, redis, "trusting_service").await;
    let other = json!({ "fullDomain": "redis.lab.example.org", "to": "tcp://10.0.0.5:7000", "public": true, "otherTargets": "replace" });
    lab.assert_asked(line, other, "further_port").await;
}

#[tokio::test]
async fn a_maintenance_that_starts_now_cancels_a_plan_only_after_a_confirmation() {
    let lab = Lab::start().await;
    let line = format!("POST {}/maintenance", lab.resource);
    lab.server.ok(&line, json!({ "start": "2099-01-01T00:00:00Z", "end": "2099-01-02T00:00:00Z" })).await;
    lab.assert_asked(&line, json!({ "enabled": true }), "maintenance_cancelled").await;
}

#[tokio::test]
async fn a_preview_has_the_warnings_and_harms_of_its_change() {
    let lab = Lab::start().await;
    let path = format!("{}/access", lab.resource);
    let body = json!({ "pin": "123456", "rules": { "10": "allow site home", "20": "deny path /admin/.*" } });
    let before = lab.server.cluster.state().revision();
    let preview = lab.send(&format!("POST /preview{path}"), body.clone()).await;
    assert_eq!((preview.harms().1, lab.server.cluster.state().revision()), (vec!["doubtful_rule"], before));
    let saved = lab.assert_asked(&format!("POST {path}"), body, "doubtful_rule").await;
    assert!(saved.body["warnings"].as_array().is_some_and(|all| all.len() > 1), "{}", saved.body);
    assert_eq!(preview.body["warnings"], saved.body["warnings"]);
}

#[tokio::test]
async fn a_manifest_is_asked_and_refused_like_a_request_and_an_import_is_only_asked() {
    let lab = Lab::start().await;
    let resource = json!({
        "host": "wiki.lab.example.org", "access": "public", "targets": [{ "site": "home", "url": "http://10.0.0.7:80" }],
        "rules": ["allow path /api/*", "deny path /api/admin/*"],
    });
    let manifest = json!({ "version": 1, "manifest": "m", "org": "lab", "resources": { "wiki": resource } });
    let line = "PUT /org/lab/manifest/m";
    lab.assert_refused(line, manifest.clone(), "dead_rule").await;
    let asked = TestCaller::operator().confirming("import").call(&lab.server, line, manifest.clone()).await;
    assert_eq!(asked.harms(), ("needs_confirmation", vec!["dead_rule"]));
    TestCaller::operator().confirming("import, dead_rule").ok(&lab.server, line, manifest).await;
}

#[tokio::test]
async fn a_client_of_pangolins_api_is_not_asked() {
    let lab = Lab::start().await;
    let rule = json!({ "action": "DROP", "match": "PATH", "value": "/admin/.*", "priority": 10 });
    let saved = lab.send(&format!("PUT /v1{}/rule", lab.resource), rule).await;
    assert!(saved.status.is_success(), "{}", saved.body);
}

#[tokio::test]
async fn a_merged_request_keeps_its_secret_only_for_the_same_server() {
    let server = Server::start().await;
    let stored = || {
        let state = server.cluster.state();
        let channel = state.alert_channel(&"ops".parse().expect("a name")).expect("a channel").clone();
        let text: Vec<u8> = channel.webhook.expect("a webhook").0.content.into_iter().rev().collect();
        (json!(channel.severity), serde_json::from_slice::<Value>(&text).expect("JSON")["token"].take())
    };
    let first = json!({ "channelId": "ops", "format": "json", "url": "https://a.example/1", "token": "t", "severity": "critical" });
    server.ok("PUT /alert-channel", first).await;
    for (url, token) in [
        (None, json!("t")),
        (Some("https://a.example/2"), json!("t")),
        (Some("https://b.example/2"), Value::Null),
    ] {
        server.ok("PUT /alert-channel", json!({ "channelId": "ops", "url": url, "merge": true })).await;
        assert_eq!(stored(), (json!("critical"), token), "{url:?}");
    }

    let first =
        json!({ "host": "a.example", "port": 465, "from": "lab@example.com", "user": "u", "password": "p" });
    server.ok("PUT /mail-server", first).await;
    let kept = server
        .ok("PUT /mail-server", json!({ "host": "a.example", "from": "new@example.com", "merge": true }))
        .await;
    assert_eq!(
        (&kept["user"], &kept["port"], &kept["from"]),
        (&json!("u"), &json!(465), &json!("new@example.com"))
    );
    let plain = json!({ "host": "a.example", "encryption": "none", "merge": true });
    assert_eq!(
        TestCaller::operator().call(&server, "PUT /mail-server", plain).await.body["field"],
        "password"
    );
    let other = server.ok("PUT /mail-server", json!({ "host": "b.example", "merge": true })).await;
    assert_eq!((&other["user"], &other["from"]), (&Value::Null, &json!("new@example.com")));
}

#[test]
fn the_manual_lists_each_harm_under_its_consequence() {
    let manual = include_str!("../../../../docs/confirmations.md");
    let (refused, asked) = manual.split_once("## What is asked").expect("two lists");
    for code in HarmCode::ALL {
        let list = if code.is_refused() { refused } else { asked };
        assert!(list.contains(&format!("`{}`", code.as_str())), "{code:?}");
    }
}

#[tokio::test]
async fn a_harm_of_a_disabled_application_is_judged_when_it_is_added() {
    let lab = Lab::start().await;
    lab.server.ok(&format!("POST {}", lab.resource), json!({ "enabled": false })).await;
    lab.assert_refused(
        &format!("POST {}/redirect", lab.resource),
        json!({ "path": "/", "to": "/a" }),
        "redirect_loop",
    )
    .await;
    let redis =
        json!({ "siteId": lab.objects.site.site.site_id, "method": "tcp", "ip": "10.0.0.8", "port": 6379 });
    lab.server.ok(&format!("PUT {}/target", lab.resource), redis).await;
    lab.assert_asked(
        &format!("PUT {}/port", lab.resource),
        json!({ "port": "6380/tcp", "public": true }),
        "trusting_service",
    )
    .await;
    lab.server.ok(&format!("POST {}", lab.resource), json!({ "enabled": true })).await;
}

#[tokio::test]
async fn a_rule_for_some_requests_of_ipv6_does_not_excuse_one_for_all_of_ipv4() {
    let lab = Lab::start().await;
    let line = format!("POST {}/access", lab.resource);
    lab.server.ok(&line, json!({ "rules": { "10": "deny net 0.0.0.0/0,::/0 and path /admin" } })).await;
    lab.assert_refused(&line, json!({ "rules": { "20": "deny net 0.0.0.0/0" } }), "open_to_ipv6").await;
    lab.server.ok(&line, json!({ "rules": { "20": "deny net 0.0.0.0/0", "30": "deny net ::/0" } })).await;
}

#[tokio::test]
async fn publishing_reports_a_pin_only_if_it_was_set() {
    let lab = Lab::start().await;
    for (to, is_set) in [("http://10.0.0.5:80", true), ("http://10.0.0.6:80", false)] {
        let wanted = json!({ "fullDomain": "nas.lab.example.org", "to": to, "pin": "123456", "otherTargets": "replace" });
        assert_eq!(lab.server.ok("PUT /org/lab/publication", wanted).await["hasNewPin"], is_set, "{to}");
    }
}

#[tokio::test]
async fn an_edit_is_asked_about_the_harm_that_it_has_after_a_pending_revert() {
    let lab = Lab::start().await;
    let line = format!("POST {}/access", lab.resource);
    lab.server.ok(&line, json!({ "pin": "123456", "rules": { "10": "allow path /api/*" } })).await;
    lab.server
        .ok(&format!("POST /revert-after/1h{}/access", lab.resource), json!({ "rules": { "10": null } }))
        .await;
    lab.server.ok(&line, json!({ "rules": { "30": "deny path /private/*" } })).await;
    lab.assert_asked(&line, json!({ "rules": { "20": "deny path /api/admin/*" } }), "dead_rule").await;
}

#[tokio::test]
async fn a_list_of_all_addresses_and_a_second_target_with_the_same_address_hide_no_harm() {
    let lab = Lab::start().await;
    let line = "PUT /org/lab/publication";
    let redis =
        json!({ "fullDomain": "redis.lab.example.org", "to": "tcp://10.0.0.5:6379", "allow": ["0.0.0.0/0"] });
    lab.assert_asked(line, redis, "trusting_service").await;
    let (host, to) = ("db.lab.example.org", "tcp://10.0.0.5:3306");
    lab.server.ok(line, json!({ "fullDomain": host, "to": to, "allow": ["192.0.2.0/24"] })).await;
    lab.assert_asked(
        line,
        json!({ "fullDomain": host, "to": to, "port": "3307", "public": true }),
        "shared_target",
    )
    .await;
}

#[tokio::test]
async fn protections_without_an_effect_are_judged() {
    let lab = Lab::start().await;
    let access = format!("POST {}/access", lab.resource);
    lab.assert_asked(&access, json!({ "rules": { "10": "pass path /admin" } }), "no_protection").await;
    lab.server.ok(&access, json!({ "pin": "123456" })).await;
    lab.assert_refused(&access, json!({ "guests": ["*@*.example.com"] }), "dead_guest").await;
    let port = json!({ "port": "tls", "public": true });
    lab.assert_asked(&format!("PUT {}/port", lab.resource), port, "no_protection").await;
}

#[tokio::test]
async fn an_open_port_keeps_only_a_denial_of_addresses_alive() {
    let lab = Lab::start().await;
    lab.server.ok(&format!("PUT {}/port", lab.resource), json!({ "port": "2222/tcp", "public": true })).await;
    let line = format!("POST {}/access", lab.resource);
    lab.assert_refused(&line, json!({ "rules": { "10": "allow path /*", "20": "deny" } }), "dead_rule").await;
    lab.server.ok(&line, json!({ "rules": { "10": "allow path /*", "20": "deny net 192.0.2.0/24" } })).await;
}

#[tokio::test]
async fn the_first_web_target_beside_limited_ports_is_not_public_unasked() {
    let lab = Lab::start().await;
    lab.server.ok(&format!("DELETE /target/{}", lab.objects.target.target_id), Value::Null).await;
    lab.server
        .ok(&format!("PUT {}/port", lab.resource), json!({ "port": "2222/tcp", "allow": ["192.0.2.0/24"] }))
        .await;
    let target = json!({ "siteId": lab.objects.site.site.site_id, "ip": "10.0.0.8", "port": 80 });
    lab.assert_asked(&format!("PUT {}/target", lab.resource), target, "no_protection").await;
}
