//! One application under several names.

use serde_json::Value;

use super::access::{ask, cookie, status};
use crate::hosts::{SharedCluster, shared, wait_for};

/// Runs a command that must succeed, and returns all its output.
fn ctl(cluster: &SharedCluster, words: &[&str]) -> String {
    let output = cluster.ctl(0, words);
    assert!(output.success, "{words:?}: {output:?}");
    output.stdout + &output.stderr
}

#[tokio::test]
async fn all_names_share_the_target_and_the_protection() {
    let cluster = &shared("aliases").await;
    let site = cluster.publish_site("aliases", Some(1)).await;
    let https = &cluster.https_client().await.expect("the authority");
    let first = site.host.as_str();
    let near = &*cluster.host("movies");
    // The wildcard certificate of the domain does not cover this name.
    let deep = &*cluster.host("films.eu");
    ctl(cluster, &["resource", "alias", "add", first, near, deep]);
    for node in &cluster.nodes {
        wait_for("the name has its certificate", || async { https.connect(node.https(), deep).await.ok() })
            .await;
        for host in [first, near, deep] {
            let response = ask(https, node.https(), (host, "GET /"), "", "").await;
            assert_eq!(status(&response), "200", "{host}: {response}");
        }
    }
    assert!(ctl(cluster, &["resource", "show", near]).contains(&format!("{deep},{near}")));
    assert!(ctl(cluster, &["why", near, "--verbose"]).contains(&format!("an alias of {first}")));

    let client = cluster.nodes[0].client();
    let list: pangolin_wire::ResourceList =
        client.get(&cluster.org_path("resources")).await.expect("resources");
    let [resource] = &list.resources[..] else { panic!("one resource: {list:?}") };
    let access = format!("/resource/{}/access", resource.resource_id);
    let _: Value = client.post(&access, &serde_json::json!({ "pin": "483920" })).await.expect("a PIN");
    let at = cluster.nodes[1].https();
    let enter = async |host: &str, pin: &str| {
        let origin = format!("origin: https://{host}\r\n");
        ask(https, at, (host, "POST /.pangolin/sign-in"), &origin, &format!("pin={pin}&path=/")).await
    };
    for host in [first, near, deep] {
        assert_eq!(status(&ask(https, at, (host, "GET /"), "", "").await), "401", "{host}");
        let entered = enter(host, "483920").await;
        assert!(entered.contains(&format!("location: https://{host}/\r\n")), "{entered}");
        assert_eq!(status(&ask(https, at, (host, "GET /"), &cookie(&entered), "").await), "200", "{host}");
    }

    // The alias becomes the first name, and the former one is then removed.
    ctl(cluster, &["resource", "rename", first, near, "--keep-old-name"]);
    assert_eq!(status(&ask(https, at, (first, "GET /"), "", "").await), "401");
    ctl(cluster, &["unpublish", first]);
    for node in &cluster.nodes {
        assert_eq!(status(&ask(https, node.https(), (first, "GET /"), "", "").await), "404");
        assert_eq!(status(&ask(https, node.https(), (near, "GET /"), "", "").await), "401");
    }

    // Another name gives no further attempts.
    for guess in 0..10 {
        assert_eq!(status(&enter(near, &format!("00000{guess}")).await), "401");
    }
    assert_eq!(status(&enter(deep, "483920").await), "429");
}

#[tokio::test]
async fn publish_adds_aliases_and_a_redirect_is_no_application() {
    let cluster = &shared("second-names").await;
    let site = cluster.publish_site("second-names", Some(1)).await;
    let [old, new, www] = ["old", "new", "www"].map(|label| cluster.host(label));
    let to = format!("http://{}", site.backend_at);
    let publish = ["publish", &old, "--alias", &www, "--to", &to, "--public", "--no-wait"];
    assert!(ctl(cluster, &publish).contains(&format!("alias {www} added")));
    assert!(!ctl(cluster, &publish).contains("added"));
    let refused = cluster.ctl(0, &["publish", &www, "--to", &to, "--public", "--no-wait"]);
    assert!(!refused.success && refused.stderr.contains(&format!("is an alias of {old}")), "{refused:?}");

    ctl(cluster, &["resource", "rename", &old, &new, "--redirect"]);
    let client = cluster.nodes[0].client();
    let hosts = async |query: &str, list: &str, field: &str| {
        let found: Value = client.get(query).await.expect("a list");
        let names = found[list].as_array().into_iter().flatten().filter_map(|one| one[field].as_str());
        let mut own: Vec<String> =
            names.filter(|name| *name == old || *name == new).map(str::to_owned).collect();
        own.sort();
        own
    };
    let all = "/resources?orgId=second-names";
    assert_eq!(hosts(all, "resources", "fullDomain").await, [new.as_str(), old.as_str()]);
    assert_eq!(hosts(&format!("{all}&redirects=false"), "resources", "fullDomain").await, [new.as_str()]);
    assert_eq!(hosts(&format!("{all}&redirects=true"), "resources", "fullDomain").await, [old.as_str()]);
    assert_eq!(hosts("/uptime?orgId=second-names", "applications", "host").await, [new.as_str()]);

    // As an alias, the old name replaces its redirect.
    ctl(cluster, &["resource", "alias", "add", &new, &old]);
    assert_eq!(hosts(all, "resources", "fullDomain").await, [new.as_str()]);

    // The same applies to a redirect whose destination has become an alias.
    let next = cluster.host("next");
    ctl(cluster, &["resource", "rename", &new, &next, "--redirect"]);
    ctl(cluster, &["resource", "rename", &next, &www, "--keep-old-name"]);
    ctl(cluster, &["resource", "alias", "add", &www, &new]);
    assert!(hosts(all, "resources", "fullDomain").await.is_empty());
}
