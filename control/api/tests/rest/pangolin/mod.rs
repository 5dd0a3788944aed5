//! The requests of Pangolin's integration API.

mod clients;
mod oidc;

use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

/// A script with an API key of the organisation `lab`, which has a site and a domain.
struct Script {
    server: Server,
    key: TestCaller,
    prefix: &'static str,
    site: Value,
    domain: String,
}

impl Script {
    async fn start(prefix: &'static str) -> Self {
        Self::at(Server::start().await, prefix).await
    }

    async fn at(server: Server, prefix: &'static str) -> Self {
        let objects = create_objects(&server, "lab").await;
        let key = server.key(json!({ "scope": { "org": "lab" } })).await;
        Self {
            server,
            key,
            prefix,
            site: json!(objects.site.site.site_id),
            domain: objects.domain.domain_id.to_string(),
        }
    }

    /// Sends a request that must get this status, and returns the envelope.
    async fn send(&self, status: u16, line: &str, body: Value) -> Value {
        let line = line.replacen(' ', &format!(" {}", self.prefix), 1);
        let response = self.key.call(&self.server, &line, body).await;
        assert_eq!(response.status.as_u16(), status, "{line}: {}", response.body);
        response.body
    }

    async fn data(&self, status: u16, line: &str, body: Value) -> Value {
        self.send(status, line, body).await["data"].take()
    }

    async fn get(&self, path: &str) -> Value {
        self.data(200, &format!("GET {path}"), Value::Null).await
    }

    /// Creates a resource, and returns its path.
    async fn resource(&self) -> String {
        let body = json!({ "name": "Wiki", "mode": "http", "subdomain": "wiki", "domainId": self.domain });
        format!(
            "/public-resource/{}",
            self.data(201, "PUT /org/lab/public-resource", body).await["resourceId"]
        )
    }

    /// Returns what happens to an anonymous visitor of a path.
    async fn decision(&self, resource: &str, path: &str) -> Value {
        self.get(&format!("{resource}/access/explain?from=203.0.113.7&path={path}")).await["result"].take()
    }
}

#[track_caller]
fn assert_has(found: &Value, expected: &Value) {
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(found.get(name), Some(value), "{name} in {found}");
    }
}

/// The requests of the page "Common API Routes", in its order.
#[tokio::test]
async fn the_documented_requests_work_below_both_prefixes() {
    for prefix in ["/v1", ""] {
        let script = Script::start(prefix).await;
        let first = script.data(201, "PUT /org/lab/site", json!({ "name": "My Site", "type": "newt" })).await;
        assert!(
            ["niceId", "address", "newtId", "secret"].iter().all(|name| first[name].is_string()),
            "{first}"
        );

        let defaults = script.get("/org/lab/pick-site-defaults").await;
        let body = json!({
            "name": "My Other Site", "address": defaults["clientAddress"], "type": "newt",
            "newtId": defaults["newtId"], "secret": defaults["newtSecret"],
        });
        let site = script.data(201, "PUT /org/lab/site", body).await;
        assert_has(&site, &json!({ "newtId": defaults["newtId"], "secret": defaults["newtSecret"] }));

        let domains = script.get("/org/lab/domains?limit=1000&offset=0").await;
        assert_has(&domains["pagination"], &json!({ "total": 1, "limit": 1000, "offset": 0 }));
        let body = json!({
            "name": "My Resource", "http": true, "subdomain": "my-subdomain", "domainId": script.domain, "protocol": "tcp",
        });
        let resource = script.data(201, "PUT /org/lab/resource", body).await;
        let expected = json!({
            "name": "My Resource", "subdomain": "my-subdomain", "fullDomain": "my-subdomain.lab.example.org",
            "domainId": domains["domains"][0]["domainId"], "access": "protected",
        });
        assert_has(&resource, &expected);

        let path = format!("/resource/{}", resource["resourceId"]);
        let body = json!({ "ip": "localhost", "port": 8080, "method": "http", "siteId": site["siteId"] });
        assert_has(&script.data(201, &format!("PUT {path}/target"), body.clone()).await, &body);

        let staff = script.server.ok("PUT /org/lab/role", json!({ "name": "staff" })).await["roleId"].take();
        let ada = script.server.user("ada", json!({ "memberships": { "lab": [staff] } })).await.to_string();
        let roles = script.get("/org/lab/roles").await["roles"].take();
        let users = script.get("/org/lab/users").await["users"].take();
        script.send(400, &format!("POST {path}/roles/add"), json!({ "roleId": roles[0]["roleId"] })).await;
        script.send(201, &format!("POST {path}/roles/add"), json!({ "roleId": roles[1]["roleId"] })).await;
        script.send(201, &format!("POST {path}/users/add"), json!({ "userId": ada })).await;
        let expected = json!({ "members": false, "roleIds": [staff], "users": ["ada@example.com"] });
        assert_has(&script.get(&format!("{path}/access")).await["signIn"], &expected);

        if prefix == "/v1" {
            script.get("/").await;
            assert_has(&site, &json!({ "type": "newt", "online": false }));
            assert_has(
                &domains["domains"][0],
                &json!({ "domainId": script.domain, "verified": true, "type": "ns" }),
            );
            assert_has(&resource, &json!({ "http": true, "sso": true, "applyRules": false }));
            assert_eq!(users[0]["id"], ada);
            let page = script.get("/org/lab/sites?pageSize=2&page=2").await;
            assert_eq!(page["sites"][0]["siteId"], site["siteId"]);
            assert_has(&page["pagination"], &json!({ "total": 3, "page": 2, "pageSize": 2 }));
        }
    }
}

#[tokio::test]
async fn a_resource_is_public_only_without_any_method() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    for (status, route, body, expected) in [
        (201, "/password", json!({ "password": "long enough" }), "protected"),
        (200, "", json!({ "sso": false, "ssl": true }), "protected"),
        (400, "/password", json!({}), "protected"),
        (201, "/password", json!({ "password": null }), "public"),
        (201, "/pincode", json!({ "pincode": "123456" }), "protected"),
        (400, "/whitelist", json!({ "emails": ["joe@example.com"] }), "protected"),
        (200, "", json!({ "emailWhitelistEnabled": true }), "protected"),
        (201, "/pincode", json!({ "pincode": null }), "protected"),
        (201, "/whitelist/add", json!({ "email": "Joe@example.com" }), "protected"),
        (200, "/whitelist/remove", json!({ "email": "joe@example.com" }), "protected"),
        (200, "", json!({ "sso": false }), "protected"),
        (200, "", json!({ "emailWhitelistEnabled": false }), "public"),
        (201, "/header-auth", json!({ "user": "robot", "password": "long enough" }), "protected"),
        (201, "/header-auth", json!({ "user": null, "password": null }), "public"),
        (200, "", json!({ "sso": true }), "protected"),
    ] {
        script.send(status, &format!("POST {resource}{route}"), body.clone()).await;
        assert_eq!(script.get(&resource).await["access"], expected, "after {route} {body}");
    }
}

#[tokio::test]
async fn only_members_get_access_and_only_with_sso() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let server = &script.server;
    let staff = server.ok("PUT /org/lab/role", json!({ "name": "staff" })).await["roleId"].take();
    let ada = server.user("ada", json!({ "memberships": { "lab": [staff] } })).await.to_string();
    let stranger = server.user("bob", json!({})).await.to_string();
    for (status, route, body, counts) in [
        (404, "/users", json!({ "userIds": [ada, stranger] }), [1, 0]),
        (201, "/users", json!({ "userIds": [ada] }), [1, 1]),
        (201, "/roles", json!({ "roleIds": [staff] }), [2, 1]),
        (200, "/users/remove", json!({ "userId": ada }), [2, 0]),
        (200, "/roles/remove", json!({ "roleId": staff }), [1, 0]),
        (404, "/roles/remove", json!({ "roleId": staff }), [1, 0]),
        (200, "", json!({ "sso": false }), [1, 0]),
        (409, "/roles/add", json!({ "roleId": staff }), [1, 0]),
    ] {
        script.send(status, &format!("POST {resource}{route}"), body).await;
        for (list, count) in ["roles", "users"].into_iter().zip(counts) {
            let found = script.get(&format!("{resource}/{list}")).await;
            assert_eq!(found[list].as_array().map(Vec::len), Some(count), "{route}: {found}");
        }
    }
}

#[tokio::test]
async fn rules_count_only_while_they_are_applied() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let rule =
        json!({ "action": "ACCEPT", "match": "PATH", "value": "/open/*", "priority": 5, "enabled": true });
    let created = script.send(201, &format!("PUT {resource}/rule"), rule.clone()).await;
    assert_has(&created["data"], &rule);
    assert!(created["warnings"].to_string().contains("have no effect"), "{created}");
    // A controller creates all rules again before it deletes any.
    assert_eq!(script.data(201, &format!("PUT {resource}/rule"), rule).await["ruleId"], 1_000_001);
    script.send(200, &format!("DELETE {resource}/rule/1000001"), Value::Null).await;
    assert_eq!(script.decision(&resource, "/open/a").await, "login");
    for (status, method, route, body, expected) in [
        (200, "POST", "", json!({ "applyRules": true }), "allow"),
        (200, "POST", "/rule/5", json!({ "priority": 5, "enabled": false }), "login"),
        (200, "POST", "/rule/5", json!({ "priority": 5, "enabled": true }), "allow"),
        (200, "POST", "/rule/5", json!({ "priority": 7, "enabled": true, "action": "DROP" }), "deny"),
        (404, "DELETE", "/rule/7", Value::Null, "deny"),
        (200, "POST", "", json!({ "applyRules": false }), "login"),
        (200, "POST", "", json!({ "applyRules": true }), "deny"),
        (200, "POST", "/rule/5", json!({ "match": "IP", "value": "192.0.2.1" }), "login"),
    ] {
        script.send(status, &format!("{method} {resource}{route}"), body.clone()).await;
        assert_eq!(script.decision(&resource, "/open/a").await, expected, "after {route} {body}");
    }
    let listed = script.get(&format!("{resource}/rules")).await;
    assert_has(
        &listed["rules"][0],
        &json!({ "ruleId": 5, "priority": 7, "action": "DROP", "match": "IP", "value": "192.0.2.1" }),
    );
    script.send(200, &format!("DELETE {resource}/rule/5"), Value::Null).await;
    assert_eq!(script.get(&format!("{resource}/rules")).await["rules"], json!([]));
}

fn rule(path: &str, priority: u32) -> Value {
    json!({ "action": "DROP", "match": "PATH", "value": path, "priority": priority })
}

#[tokio::test]
async fn a_rule_keeps_its_id() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let native = resource.replace("public-", "");
    let rules = |rules: Value| json!({ "rules": rules });
    // Each request, with the ID, path and priority of each rule after it.
    for (line, body, expected) in [
        ("PUT /rule", rule("/a", 7), "7 /a 7"),
        ("POST /rule/7", rule("/b", 8), "7 /b 8"),
        ("POST /rule/7", json!({ "value": "/a" }), "7 /a 8"),
        ("PUT /rule", rule("/b", 7), "1000001 /b 7, 7 /a 8"),
        ("PUT /rule", rule("/c", 9), "1000001 /b 7, 7 /a 8, 9 /c 9"),
        (
            "POST /access",
            rules(json!({ "8": "deny path /c", "9": "deny path /a" })),
            "1000001 /b 7, 9 /c 8, 7 /a 9",
        ),
        ("POST /access", rules(json!({ "8": "deny path /d" })), "1000001 /b 7, 9 /d 8, 7 /a 9"),
        ("POST /settings", json!({ "name": "Other" }), "1000001 /b 7, 9 /d 8, 7 /a 9"),
        ("DELETE /rule/7", Value::Null, "1000001 /b 7, 9 /d 8"),
        ("DELETE /rule/1000001", Value::Null, "9 /d 8"),
        ("POST /rule/9", json!({ "priority": 9 }), "9 /d 9"),
        ("PUT /rule", rule("/e", 8), "8 /e 8, 9 /d 9"),
        ("POST /access", rules(json!({ "8": null, "20": "deny path /e" })), "9 /d 9, 8 /e 20"),
    ] {
        script.key.ok(&script.server, &line.replace(' ', &format!(" {native}")), body).await;
        let listed = script.get(&format!("{resource}/rules")).await;
        let show = |rule: &Value| {
            format!("{} {} {}", rule["ruleId"], rule["value"], rule["priority"]).replace('"', "")
        };
        let found: Vec<String> = listed["rules"].as_array().expect("rules").iter().map(show).collect();
        assert_eq!(found.join(", "), expected, "after {line}");
    }

    // An undo of a deletion brings the ID back, and a restore does so, too.
    let server = &script.server;
    for (route, field, position) in [("undo", "revision", 1), ("restore", "at", 2)] {
        server.backups.record();
        script.send(200, &format!("DELETE {resource}/rule/8"), Value::Null).await;
        server.backups.record();
        server
            .ok(
                &format!("POST /cluster/{route}"),
                json!({ field: server.backups.revisions()[position] .to_string() }),
            )
            .await;
        assert_has(
            &script.get(&format!("{resource}/rules")).await["rules"][1],
            &json!({ "ruleId": 8, "priority": 20 }),
        );
    }

    // Files neither contain nor reset IDs.
    let mut document = script.server.ok("GET /org/lab/export", Value::Null).await;
    assert!(
        document.to_string().contains("deny path /e") && !document.to_string().contains("rule_ids"),
        "{document}"
    );
    document["manifest"] = "all".into();
    let applied = script.server.ok("PUT /org/lab/manifest/all?adopt=true", document).await;
    assert!(!applied.to_string().contains("rule"), "{applied}");
    assert_eq!(script.get(&format!("{resource}/rules")).await["rules"][1]["ruleId"], 8);
}

#[tokio::test]
async fn fields_are_converted_or_refused() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let body = json!({
        "siteId": script.site, "ip": "10.0.0.6", "port": 80, "method": "http", "priority": 100,
        "path": "/api", "pathMatchType": "prefix", "rewritePathType": "stripPrefix",
        "hcEnabled": true, "hcHostname": "10.0.0.6", "hcPort": 80, "hcPath": "/up", "hcInterval": 30, "hcHeaders": null,
    });
    let target = script.data(201, &format!("PUT {resource}/target"), body).await;
    assert_has(&target, &json!({ "rewritePath": "/", "hcEnabled": true, "hcPath": "/up", "hcInterval": 30 }));
    let target = format!("/target/{}", target["targetId"]);
    assert_eq!(script.server.ok(&format!("GET {target}"), Value::Null).await["priority"], 0, "not a backup");
    for (path, field, value) in [
        (&target, "priority", json!(200)),
        (&target, "hcPort", json!(81_000)),
        (&target, "rewritePathType", json!("regex")),
        (&resource, "forwardIdentityHeaders", json!(false)),
        (&resource, "requestHeaders", json!([{ "name": "Remote-User", "value": "guest" }])),
        (&resource, "blockAccess", json!(true)),
        (&resource, "mtlsEnabled", json!(true)),
        (&resource, "resourcePolicyId", json!(1)),
        (&resource, "sso", json!("no")),
        (&resource, "colour", json!("red")),
    ] {
        assert_eq!(script.send(400, &format!("POST {path}"), json!({ field: value })).await["field"], field);
    }
    let body = json!({ "siteId": script.site, "ip": "10.0.0.7", "hcEnabled": false });
    let changed = script.data(200, &format!("POST {target}"), body).await;
    assert_has(&changed, &json!({ "ip": "10.0.0.7", "hcEnabled": false }));

    let headers = json!([{ "name": "x-team", "value": "a" }]);
    let body =
        json!({ "subdomain": "docs", "domainId": script.domain, "stickySession": true, "headers": headers });
    let expected =
        json!({ "fullDomain": "docs.lab.example.org", "balancing": "cookie", "requestHeaders": headers });
    assert_has(&script.data(200, &format!("POST {resource}"), body).await, &expected);

    let body = json!({ "name": "Game", "http": false, "protocol": "udp", "proxyPort": 25565 });
    let raw = script.data(201, "PUT /org/lab/resource", body).await;
    assert_has(
        &raw,
        &json!({ "http": false, "proxyPort": 25565, "ports": ["25565/udp"], "subdomain": null }),
    );
    let body = json!({ "siteId": script.site, "ip": "10.0.0.8", "port": 25565, "method": null });
    let target = script.data(201, &format!("PUT /resource/{}/target", raw["resourceId"]), body).await;
    assert_eq!(target["method"], "udp");

    let body = json!({ "orgId": "shop", "name": "Shop", "subnet": "100.90.128.0/24", "utilitySubnet": "100.96.128.0/24" });
    let created = TestCaller::operator().call(&script.server, "PUT /v1/org", body).await.body;
    assert!(created["warnings"].to_string().contains("no effect"), "{created}");
    assert_eq!(script.get("/org/lab").await["org"]["orgId"], "lab");
    script.send(404, "GET /org/shop", Value::Null).await;
    for (route, hint) in [("blueprint", "import blueprint"), ("site-resource", "/manual/pangolin-api")] {
        let answer = script.send(404, &format!("PUT /org/lab/{route}"), json!({})).await;
        assert!(answer.to_string().contains(hint), "{answer}");
    }
}

#[tokio::test]
async fn deletions_include_the_objects_that_use_an_organisation_or_a_site() {
    let server = Server::start().await;
    let [lab, shop, _] = [
        create_objects(&server, "lab").await,
        create_objects(&server, "shop").await,
        create_objects(&server, "club").await,
    ];
    let lab = lab.site.site.site_id;
    let shop = shop.site.site.site_id;
    for (path, status, sites_resources_targets) in [
        (format!("/site/{lab}"), 409, [3, 3, 3]),
        (format!("/v1/site/{lab}?deleteResources=yes"), 400, [3, 3, 3]),
        (format!("/v1/site/{lab}"), 200, [2, 3, 2]),
        (format!("/v1/site/{shop}?deleteResources=true"), 200, [1, 2, 1]),
        ("/org/club".to_owned(), 409, [1, 2, 1]),
        ("/v1/org/club?dryRun=true".to_owned(), 400, [1, 2, 1]),
        ("/v1/org/club?deleteResources=false".to_owned(), 400, [1, 2, 1]),
        ("/v1/org/club".to_owned(), 200, [0, 1, 0]),
    ] {
        let response = TestCaller::operator().call(&server, &format!("DELETE {path}"), Value::Null).await;
        assert_eq!(response.status.as_u16(), status, "{path}: {}", response.body);
        let state = server.cluster.state();
        assert_eq!(
            [state.sites().len(), state.resources().len(), state.targets().len()],
            sites_resources_targets,
            "{path}"
        );
    }
}

#[tokio::test]
async fn sessions_cannot_use_pangolins_fields() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await.replace("public-", "");
    let server = &script.server;
    let session = server.sign_in(server.user("ada", json!({ "administrator": true })).await, 2, 16).await;
    for (prefix, status) in [("/v1", 401), ("", 400)] {
        let response =
            session.call(server, &format!("POST {prefix}{resource}"), json!({ "sso": false })).await;
        assert_eq!(response.status.as_u16(), status, "{}", response.body);
    }
}
