//! Lists of users and roles across organisations.

use serde_json::{Value, json};

use crate::{Server, catalog::create_objects};

const NONE: Value = Value::Null;

fn column(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|entry| entry[field].clone()).collect()
}

#[tokio::test]
async fn summaries_are_filtered_and_show_nothing_of_other_organisations() {
    let server = Server::start().await;
    let resource = create_objects(&server, "lab").await.resource.resource_id;
    create_objects(&server, "shop").await;
    let lab = server.administrators_of("lab").await;
    let shop = server.administrators_of("shop").await;
    let staff = server.ok("PUT /org/lab/role", json!({ "name": "staff" })).await["roleId"].clone();
    server
        .ok(&format!("POST /resource/{resource}/access"), json!({ "signIn": { "roleIds": [staff] } }))
        .await;
    let eve = server.user("eve", json!({ "memberships": { "shop": [shop] } })).await;
    server.change_user(eve, json!({ "suspended": true })).await;
    server
        .user("bob", json!({ "administrator": true, "memberships": { "lab": [staff], "shop": [shop] } }))
        .await;
    let ada = server.user("ada", json!({ "memberships": { "lab": [lab] } })).await;
    let ada = server.sign_in(ada, 2, 0).await;

    let emails = |names: &[&str]| names.iter().map(|name| format!("{name}@example.com")).collect::<Value>();
    for (query, for_cluster, for_lab) in [
        ("limit=9".to_owned(), &["ada", "bob", "eve"][..], &["ada", "bob"][..]),
        ("offset=1&limit=1".to_owned(), &["bob"], &["bob"]),
        ("search=EVE".to_owned(), &["eve"], &[]),
        ("suspended=true".to_owned(), &["eve"], &[]),
        ("administrator=true".to_owned(), &["bob"], &["bob"]),
        (format!("roleId={shop}"), &["bob", "eve"], &[]),
    ] {
        let line = format!("GET /user-summaries?{query}");
        assert_eq!(column(&server.ok(&line, NONE).await["users"], "email"), emails(for_cluster), "{query}");
        assert_eq!(column(&ada.ok(&server, &line, NONE).await["users"], "email"), emails(for_lab), "{query}");
    }
    let found = ada.ok(&server, "GET /user-summaries?search=bob", NONE).await;
    assert_eq!(column(&found["users"][0]["memberships"], "roles"), json!([["staff"]]));
    assert_eq!(found["users"][0]["signInMethods"], NONE);

    let found = ada.ok(&server, "GET /role-summaries", NONE).await;
    assert_eq!(column(&found["roles"], "roleId"), json!([lab, staff]));
    assert_eq!(column(&found["roles"], "userCount"), json!([1, 1]));
    assert_eq!(column(&found["roles"], "resourceCount"), json!([1, 1]));
}
