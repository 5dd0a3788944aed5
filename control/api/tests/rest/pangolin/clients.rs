//! The requests of public clients: Terraform providers, Kubernetes controllers, allow lists and widgets.

use super::*;

#[tokio::test]
async fn each_kind_comes_back_as_it_was_sent() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let headers =
        json!([{ "name": "X-Team", "value": "a" }, { "name": "X-Forwarded-Proto", "value": "https" }]);
    let target = json!({
        "siteId": script.site, "ip": "Web", "port": 80, "method": "http", "path": "/api/", "pathMatchType": "prefix",
        "rewritePathType": "stripPrefix", "hcEnabled": true, "hcHostname": "Web", "hcPort": 80, "hcScheme": "http",
        "hcPath": "up", "hcMethod": "GET", "hcStatus": 200, "hcInterval": 5, "hcUnhealthyInterval": 30, "hcHeaders": [],
    });
    let settings = json!({
        "ssl": false, "headers": headers, "setHostHeader": "Inner.lan", "tlsServerName": "inner.lan", "skipToIdpId": 1,
        "postAuthPath": "/home", "maintenanceModeEnabled": false, "maintenanceModeType": "automatic",
        "maintenanceTitle": "Down", "maintenanceMessage": "Soon", "loadBalancingStrategy": "leasttime",
    });
    for (parent, kind, mut sent, changes) in [
        (
            "/org/lab",
            "site",
            json!({ "name": "Edge", "type": "newt" }),
            json!([{ "dockerSocketEnabled": true }, { "name": "B" }]),
        ),
        (
            "/org/lab",
            "role",
            json!({ "name": "Staff", "description": "All" }),
            json!([{ "name": "Team", "allowSsh": true }, { "description": "" }]),
        ),
        (
            "/org/lab",
            "resource",
            json!({ "name": "Shop", "http": true, "protocol": "tcp", "subdomain": "shop", "domainId": script.domain }),
            json!([settings, { "maintenanceModeEnabled": true, "maintenanceTitle": "Off" }, { "skipToIdpId": null }]),
        ),
        (
            "/org/lab",
            "resource",
            json!({ "name": "Git", "mode": "tcp", "proxyPort": 2222 }),
            json!([{ "proxyProtocol": false, "proxyProtocolVersion": 2 }]),
        ),
        (
            &resource,
            "target",
            target,
            json!([{ "hcPort": 9000, "hcStatus": 401 }, { "hcEnabled": false }, { "hcEnabled": true }, { "hcHeaders": headers }]),
        ),
        (
            &resource,
            "rule",
            rule("/socket.io/", 0),
            json!([{ "enabled": false }, { "priority": 3 }, { "match": "CIDR", "value": "192.0.2.7/32" }]),
        ),
    ] {
        let mut written = script.data(201, &format!("PUT {parent}/{kind}"), sent.clone()).await;
        let name = format!("{kind}Id");
        let mut changes = changes.as_array().expect("changes").iter();
        let id = written[&name].clone();
        let path = format!("{}/{kind}/{id}", if kind == "rule" { parent } else { "" });
        let listed = async || {
            let list = script.get(&format!("{parent}/{kind}s?limit=10000")).await;
            list[format!("{kind}s")].as_array().expect("a list").iter().find(|one| one[&name] == id).cloned()
        };
        loop {
            assert_has(&written, &sent);
            assert_has(&listed().await.expect("listed"), &sent);
            let Some(Value::Object(change)) = changes.next() else { break };
            written = script.data(200, &format!("POST {path}"), json!(change)).await;
            sent.as_object_mut().expect("an object").extend(change.clone());
        }
        script.send(200, &format!("DELETE {path}"), Value::Null).await;
        assert_eq!(listed().await, None);
    }
}

#[tokio::test]
async fn sent_values_outlast_apply_but_hide_no_change_and_show_viewers_no_secret() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await.replace("public-", "");
    let server = &script.server;
    let sent = json!({ "headers": [{ "name": "X-Key", "value": "s3cr3t" }], "loadBalancingStrategy": "leasttime", "ssl": false });
    let response = script.send(200, &format!("POST {resource}"), sent.clone()).await;
    assert!(response["warnings"].to_string().contains("ssl has no effect"), "{response}");
    let viewer = server.key(json!({ "scope": { "org": "lab" }, "readOnly": true })).await;
    for path in [resource.as_str(), &format!("{resource}/settings"), "/org/lab/resources"] {
        let shown = viewer.ok(server, &format!("GET /v1{path}"), Value::Null).await;
        assert!(!shown.to_string().contains("s3cr3t"), "{shown}");
    }
    let mut document = server.ok("GET /org/lab/export", Value::Null).await;
    assert!(!document.to_string().contains("leasttime"), "{document}");
    document["manifest"] = "all".into();
    server.ok("PUT /org/lab/manifest/all?adopt=true", document).await;
    assert_has(&script.get(&resource).await, &sent);
    server.ok(&format!("POST {resource}/settings"), json!({ "requestHeaders": [], "sentValues": "" })).await;
    assert_eq!(script.get(&resource).await["ssl"], false, "requests can't write the sent values");
    assert!(!script.get(&format!("{resource}/settings")).await.to_string().contains("s3cr3t"));
    assert_eq!(script.get(&resource).await["headers"], json!([]));
}

#[tokio::test]
async fn rules_can_share_a_priority_and_drop_comes_first() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let mut ids = Vec::new();
    for (action, path, priority) in [
        ("DROP", "/*", 1),
        ("ACCEPT", "/a/*", 0),
        ("ACCEPT", "/b", 0),
        ("DROP", "/a/x", 0),
        ("PASS", "/b", 0),
    ] {
        let rule = json!({ "action": action, "match": "PATH", "value": path, "priority": priority });
        let created = script.data(201, &format!("PUT {resource}/rule"), rule.clone()).await;
        assert_has(&created, &rule);
        ids.push(created["ruleId"].clone());
    }
    for (applies, expected) in [(true, ["deny", "allow", "login", "deny"]), (false, ["login"; 4])] {
        script.send(200, &format!("POST {resource}"), json!({ "applyRules": applies })).await;
        for (path, expected) in ["/a/x", "/a/y", "/b", "/c"].into_iter().zip(expected) {
            assert_eq!(script.decision(&resource, path).await, expected, "{path}");
        }
    }
    script.send(200, &format!("POST {resource}/access"), json!({ "rules": { "1": "deny path /a/z" } })).await;
    script.send(200, &format!("DELETE {resource}/rule/{}", ids[1]), Value::Null).await;
    let listed = script.get(&format!("{resource}/rules")).await;
    let found = listed["rules"]
        .as_array()
        .expect("rules")
        .iter()
        .map(|rule| json!([rule["ruleId"], rule["priority"]]));
    assert_eq!(Value::from_iter(found), json!([[ids[3], 0], [ids[4], 0], [ids[2], 0], [ids[0], 1]]));
}

#[tokio::test]
async fn lists_can_be_searched_and_show_secrets_and_targets() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    script.send(201, "PUT /org/lab/site", json!({ "name": "My Edge" })).await;
    script.send(201, &format!("POST {resource}/pincode"), json!({ "pincode": "123456" })).await;
    script
        .send(
            201,
            &format!("PUT {resource}/target"),
            json!({ "siteId": script.site, "ip": "web", "port": 80 }),
        )
        .await;
    for (list, query, total) in
        [("sites", "y+EDGE", 1), ("sites", "", 2), ("resources", "wiki.lab", 1), ("users", "x", 0)]
    {
        let found = script.get(&format!("/org/lab/{list}?query={query}&page=1&pageSize=10000")).await;
        assert_eq!(found["pagination"]["total"], total, "{found}");
    }
    let wiki = script.get("/org/lab/resources?query=wiki").await["resources"][0].take();
    assert!(wiki["pincodeId"].is_u64() && wiki["targets"][0]["healthStatus"].is_string(), "{wiki}");
    assert_has(&wiki, &json!({ "passwordId": null, "headerAuthId": null }));
    assert_eq!(script.get("/org/lab/sites").await["sites"][1]["megabytesIn"], 0.0);
}

#[tokio::test]
async fn the_host_header_of_a_resource_reaches_earlier_and_later_targets() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let target = |port: u16| json!({ "siteId": script.site, "ip": "web", "port": port });
    for (status, line, body, expected) in [
        (201, "PUT /target", target(80), json!([null])),
        (200, "POST ", json!({ "setHostHeader": "a.lan" }), json!(["a.lan"])),
        (201, "PUT /target", target(81), json!(["a.lan", "a.lan"])),
        (
            201,
            "PUT /target",
            json!({ "siteId": script.site, "ip": "b", "port": 80, "hostHeader": "b.lan" }),
            json!(["a.lan", "a.lan", "b.lan"]),
        ),
        (200, "POST ", json!({ "setHostHeader": null }), json!([null, null, "b.lan"])),
    ] {
        script.send(status, &line.replace(' ', &format!(" {resource}")), body).await;
        let listed = script.get(&format!("{resource}/targets")).await;
        let found =
            listed["targets"].as_array().expect("targets").iter().map(|one| one["hostHeader"].clone());
        assert_eq!(Value::from_iter(found), expected);
    }
}

#[tokio::test]
async fn a_restore_keeps_the_rules_that_a_later_one_has_moved() {
    let script = Script::start("/v1").await;
    let resource = script.resource().await;
    let server = &script.server;
    for body in [
        json!({ "action": "ACCEPT", "match": "IP", "value": "203.0.113.7", "priority": 0 }),
        rule("/admin/", 0),
    ] {
        script.send(201, &format!("PUT {resource}/rule"), body).await;
        server.backups.record();
    }
    let before = script.get(&format!("{resource}/rules")).await;
    server.ok("POST /cluster/restore", json!({ "at": server.backups.revisions()[0].to_string() })).await;
    assert_eq!(script.get(&format!("{resource}/rules")).await, before);
}
