//! Finding, publishing and exporting single resources.

use pangolin_wire::Code;
use serde_json::{Value, json};

use crate::{Server, callers::TestCaller, catalog::create_objects};

#[tokio::test]
async fn resources_are_listed_by_state_within_the_rights_of_the_caller() {
    let server = Server::start().await;
    let lab = create_objects(&server, "lab").await;
    let other = create_objects(&server, "other").await;
    let disabled = json!({ "fullDomain": "a.lab.example.org", "name": "Old Wiki", "enabled": false });
    server.ok("PUT /org/lab/resource", disabled).await;
    let all = TestCaller::operator();
    let key = server.key(json!({ "scope": { "org": "lab" } })).await;
    let at_site = format!("siteId={}", other.site.site.site_id);
    for (caller, query, expected) in [
        (&all, "", &["app.lab", "app.other", "a.lab"][..]),
        (&all, "limit=1&offset=1", &["app.other"]),
        (&all, "sort=-state", &["a.lab", "app.lab", "app.other"]),
        (&all, "sort=-name&limit=1", &["a.lab"]),
        (&all, "sort=site,-name", &["a.lab", "app.other", "app.lab"]),
        (&all, "sort=uptime", &["a.lab", "app.lab", "app.other"]),
        (&all, "orgId=other", &["app.other"]),
        (&all, at_site.as_str(), &["app.other"]),
        (&key, "", &["app.lab", "a.lab"]),
        (&key, "state=disabled", &["a.lab"]),
        (&key, "state=problem", &[]),
        (&key, "search=OLD+w", &["a.lab"]),
        (&key, "search=0.5:80", &["app.lab"]),
    ] {
        let list = caller.ok(&server, &format!("GET /resources?{query}"), Value::Null).await;
        let rows = list["resources"].as_array().expect("a list").iter();
        let hosts: Vec<_> =
            rows.filter_map(|row| row["fullDomain"].as_str()?.strip_suffix(".example.org")).collect();
        assert_eq!(hosts, expected, "{query}");
    }
    let list = key.ok(&server, "GET /resources?state=works", Value::Null).await;
    assert_eq!(
        list["counts"],
        json!({ "fails": 0, "degraded": 0, "maintenance": 0, "works": 1, "disabled": 1 })
    );
    assert_eq!(list["resources"][0]["sites"][0]["siteId"], json!(lab.site.site.site_id));
    for query in [at_site, "orgId=other".to_owned(), format!("resourceId={}", other.resource.resource_id)] {
        let response = key.call(&server, &format!("GET /resources?{query}"), Value::Null).await;
        assert_eq!(response.status.as_u16(), 404, "{query}");
    }
    assert_eq!(server.ok("GET /org/lab/resource/old-wiki", Value::Null).await["name"], "Old Wiki");
}

#[tokio::test]
async fn several_resources_are_changed_together_or_not_at_all() {
    let server = Server::start().await;
    let own = create_objects(&server, "lab").await.resource.resource_id;
    let foreign = create_objects(&server, "other").await.resource.resource_id;
    let second = server.ok("PUT /org/lab/resource", json!({ "fullDomain": "b.lab.example.org" })).await;
    let both = json!([own, second["resourceId"]]);
    let key = server.key(json!({ "scope": { "org": "lab" } })).await;
    let counts = async || server.ok("GET /resources", Value::Null).await["counts"].clone();
    let before = counts().await;
    for (body, status) in [
        (json!({ "resourceIds": [own, foreign], "enabled": false }), 404),
        (json!({ "resourceIds": [own, foreign], "delete": true }), 404),
        (json!({ "resourceIds": [], "delete": true }), 400),
        (json!({ "resourceIds": vec![own; 1001], "delete": true }), 400),
        (json!({ "resourceIds": both }), 400),
        (json!({ "resourceIds": both, "enabled": true, "delete": true }), 400),
    ] {
        assert_eq!(key.call(&server, "POST /org/lab/resources", body).await.status.as_u16(), status);
    }
    assert_eq!(counts().await, before);

    let index = server.cluster.state().revision().index;
    key.ok(&server, "POST /org/lab/resources", json!({ "resourceIds": both, "enabled": false })).await;
    assert_eq!(counts().await["disabled"], 2);
    assert_eq!(server.cluster.state().revision().index, index + 1);
    key.ok(&server, "POST /org/lab/resources", json!({ "resourceIds": both, "delete": true })).await;
    let state = server.cluster.state();
    assert_eq!((state.resources().len(), state.targets().len()), (1, 1));
}

#[tokio::test]
async fn an_application_is_published_completely_or_not_at_all() {
    let server = Server::start().await;
    let lab = create_objects(&server, "lab").await;
    let other = create_objects(&server, "other").await;
    let home = lab.site.site.site_id;
    let foreign = other.site.site.site_id;
    for (label, site, ip, pin, is_valid) in [
        ("app", home, "10.0.0.6", "123456", false),
        ("wiki", foreign, "10.0.0.6", "123456", false),
        ("wiki", home, "a b", "123456", false),
        ("wiki", home, "10.0.0.6", "123", false),
        ("wiki", home, "10.0.0.6", "123456", true),
    ] {
        let target = json!({ "siteId": site, "ip": ip, "port": 80 });
        let body = json!({ "fullDomain": format!("{label}.lab.example.org"), "target": target, "members": true, "pin": pin });
        let response = TestCaller::operator().call(&server, "PUT /org/lab/application", body).await;
        assert_eq!(response.status.is_success(), is_valid, "{}", response.body);
        let state = server.cluster.state();
        let count = 2 + usize::from(is_valid);
        assert_eq!((state.resources().len(), state.targets().len()), (count, count));
    }
    let found = server.ok("GET /resources?search=wiki", Value::Null).await;
    assert_eq!(found["resources"][0]["access"], "protected");
    assert_eq!(found["resources"][0]["accessSettings"], json!(["signIn", "pin"]));
}

#[tokio::test]
async fn the_export_of_one_object_can_be_applied_without_deleting_others() {
    let server = Server::start().await;
    create_objects(&server, "lab").await;
    let sites = json!({ "a": {}, "b": {} });
    let manifest = json!({ "version": 1, "manifest": "site-home", "org": "lab", "sites": sites });
    server.ok("PUT /org/lab/manifest/site-home", manifest).await;
    for (site, managed, name, count) in
        [("a", true, "site-home", 2), ("home", false, "site-2-home", 1), ("new", false, "site-new", 0)]
    {
        let export =
            server.ok(&format!("GET /org/lab/export/object?kind=site&name={site}"), Value::Null).await;
        assert_eq!((&export["managed"], &export["document"]["manifest"]), (&json!(managed), &json!(name)));
        assert_eq!(export["document"]["sites"].as_object().map_or(0, serde_json::Map::len), count);
    }
}

#[tokio::test]
async fn errors_name_the_objects_that_the_caller_can_read() {
    let server = Server::start().await;
    let site = create_objects(&server, "lab").await.site.site.site_id;
    let role = server.administrators_of("lab").await;
    let removal = format!("DELETE /site/{site}");
    let ada = server.user("ada", json!({ "memberships": { "lab": [role] } })).await;
    let ada = server.sign_in(ada, 2, 0).await;
    let named = "site home is still used by target http://10.0.0.5:80 of app.lab.example.org";
    ada.call(&server, &removal, Value::Null).await.assert_error(Code::Conflict, named);
    let refused = TestCaller::operator().call(&server, &removal, Value::Null).await;
    refused.assert_error(Code::Conflict, named);
}

#[tokio::test]
async fn errors_do_not_name_the_objects_of_other_organisations() {
    let server = Server::start().await;
    let own = create_objects(&server, "lab").await.resource.resource_id;
    let other = create_objects(&server, "other").await.resource.resource_id;
    let port = json!({ "port": "25565/tcp", "public": true });
    server.ok(&format!("PUT /resource/{other}/port"), port.clone()).await;
    let key = server.ok("PUT /api-key", json!({ "name": "lab", "scope": { "org": "lab" } })).await;
    for (caller, owner) in [
        (TestCaller::operator(), "taken by resource app.other.example.org"),
        (TestCaller::with_key(&key), "taken by a resource of another organisation"),
    ] {
        let refused = caller.call(&server, &format!("PUT /resource/{own}/port"), port.clone()).await;
        refused.assert_error(Code::Conflict, owner);
    }
}

#[tokio::test]
async fn a_renamed_resource_leaves_a_redirect_that_ends_when_it_returns() {
    let server = Server::start().await;
    let id = create_objects(&server, "lab").await.resource.resource_id;
    let path = format!("POST /resource/{id}/rename");
    let list = "GET /org/lab/resources";
    let before = server.ok(list, Value::Null).await;
    let renamed = server.ok(&path, json!({ "fullDomain": "new.lab.example.org", "redirect": true })).await;
    assert_eq!(renamed["targetIds"], before["resources"][0]["targetIds"]);
    let old = server.ok(list, Value::Null).await["resources"][1].clone();
    assert_eq!((&old["fullDomain"], &old["targetIds"]), (&json!("app.lab.example.org"), &json!([])));
    assert_eq!(old["redirects"][0]["to"], "https://new.lab.example.org:8443/");
    for name in ["app.other.example.org", "*.lab.example.org"] {
        let refused = TestCaller::operator()
            .call(&server, &path, json!({ "fullDomain": name, "redirect": true }))
            .await;
        assert_eq!(refused.status.as_u16(), 400, "{name}");
    }
    server.ok(&path, json!({ "fullDomain": "app.lab.example.org" })).await;
    assert_eq!(server.ok(list, Value::Null).await, before);
}
