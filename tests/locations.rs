//! `country` and `asn` rules on real nodes, with databases of the cluster and with files on their hosts.

use std::{fs, process::Command};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use pangolin_chaos::{cluster::Cluster, site::Site};
use pangolin_wire::{AccessExplanation, LOCATION_PART_MAX, LocationDatabase, LocationUpload};
use serde_json::{Value, json};

use crate::{
    hosts::{TIMEOUT, pangolinctl, pangolind, test_options, wait_for},
    mmdb::database,
};

/// Returns the rule that decides about a visitor on a node.
fn deciding_rule(cluster: &Cluster, node: usize, from: &str) -> Option<String> {
    let words = ["--org", "demo", "-o", "json", "access", "explain", "wiki.demo.test", "--from", from];
    let output = pangolinctl(cluster, node, &words);
    serde_json::from_str::<AccessExplanation>(&output.stdout).expect("an explanation").rule
}

#[tokio::test]
async fn nodes_that_cannot_evaluate_rules_are_named_until_their_databases_are_repaired() {
    let mut cluster = Cluster::prepare(test_options(2)).expect("prepared");
    let [both, countries, networks] =
        ["both.mmdb", "countries.tar.gz", "asn.mmdb"].map(|name| cluster.dir().join(name));
    let lite =
        database(&[("203.0.113.0/24", json!({"asn": "AS64497", "country": "France", "country_code": "FR"}))]);
    fs::write(&both, &lite).expect("written");
    fs::write(&countries, &lite[..100]).expect("written");
    for (node, regions) in cluster.nodes.iter().zip([json!(both), json!([countries, networks])]) {
        let text = fs::read_to_string(node.config()).expect("read");
        fs::write(node.config(), text.replace("[dns]\n", &format!("[dns]\nregions = {regions}\n")))
            .expect("written");
    }
    let checked = pangolind(&cluster, 1, "config", &[], "");
    assert!(checked.success && checked.stdout.contains("asn.mmdb"), "{checked:?}");
    for fault in ["countries.tar.gz in dns.regions: it is cut off", "asn.mmdb in dns.regions: No such file"] {
        assert!(checked.stderr.contains(fault), "{checked:?}");
    }
    cluster.init().await.expect("it runs");
    cluster.join(1).await.expect("it starts without its databases");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let ctl = |words: &[&str]| {
        let output = pangolinctl(&cluster, 0, &[&["--org", "demo"], words].concat());
        output.stdout + &output.stderr
    };
    ctl(&["resource", "create", "wiki.demo.test", "--public"]);
    let [no_countries, no_asns] =
        ["country", "asn"].map(|kind| format!("n2 can't evaluate the {kind} rules of wiki"));
    let wait_for_status = async |what: &str, expected: [bool; 3]| {
        wait_for(what, async || {
            let status = ctl(&["status"]);
            ([&*no_countries, &*no_asns, "n2 can't use"].map(|text| status.contains(text)) == expected)
                .then_some(())
        })
        .await;
    };
    wait_for_status("only the files are named", [false, false, true]).await;

    let rules = ["--rule", "10 deny country FR", "--rule", "20 deny asn 64496", "--yes"];
    let set = ctl(&[&["access", "set", "wiki.demo.test", "--public"][..], &rules].concat());
    for output in [set, ctl(&["access", "show", "wiki.demo.test"])] {
        assert!(
            [&*no_countries, &*no_asns, "dns.regions"].iter().all(|text| output.contains(text)),
            "{output}"
        );
    }
    wait_for_status("the rules are named", [true, true, true]).await;

    assert!(!ctl(&["status"]).contains("refuses visitors"), "n1 can evaluate the rules");

    let in_country = |code: &str| json!({"country": {"iso_code": code}});
    let content = database(&[("203.0.113.0/24", in_country("FR")), ("198.51.100.0/24", in_country("DE"))]);
    fs::write(cluster.dir().join("country.mmdb"), content).expect("written");
    let mut tar = Command::new("tar");
    assert!(
        tar.arg("-czf")
            .arg(&countries)
            .arg("country.mmdb")
            .current_dir(cluster.dir())
            .status()
            .expect("tar")
            .success()
    );
    wait_for_status("countries are known", [false, true, true]).await;

    let in_system = |asn: u32| json!({"autonomous_system_number": asn});
    let content = database(&[
        ("203.0.113.0/24", in_system(64497)),
        ("198.51.100.0/25", in_system(64496)),
        ("198.51.100.128/25", in_system(64498)),
    ]);
    fs::write(&networks, content).expect("written");
    wait_for_status("nothing is named", [false; 3]).await;
    for (from, number) in [
        ("203.0.113.7", Some("10")),
        ("198.51.100.7", Some("20")),
        ("198.51.100.200", None),
        ("192.0.2.1", Some("10")),
    ] {
        let rule = deciding_rule(&cluster, 1, from);
        assert_eq!(rule.as_deref().and_then(|rule| rule.split(' ').next()), number, "{from}");
    }
}

#[tokio::test]
async fn a_rule_that_refuses_everyone_without_a_database_is_a_problem() {
    let cluster = Cluster::start(test_options(1)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let ctl = |words: &[&str]| pangolinctl(&cluster, 0, &[&["--org", "demo"], words].concat()).stdout;
    ctl(&["resource", "create", "wiki.demo.test", "--public"]);
    for (rule, is_problem) in [("10 deny country not DE", true), ("10 off country not DE", false)] {
        ctl(&["access", "set", "wiki.demo.test", "--public", "--rule", rule, "--yes"]);
        wait_for("the status follows the rule", async || {
            let status = ctl(&["status"]);
            let parts = ["1 critical problem", "wiki.demo.test refuses visitors from the internet"];
            parts.iter().all(|part| status.contains(part) == is_problem).then_some(())
        })
        .await;
    }
    // The status has shown that the node has looked for databases.
    let access = ctl(&["access", "show", "wiki.demo.test", "-o", "json"]);
    let access: Value = serde_json::from_str(&access).expect("JSON");
    assert_eq!(access["unknownConditions"], json!(["country", "asn"]), "{access:#}");
}

/// A visitor whose country differs between the databases of the tests.
const VISITOR: &str = "203.0.113.7";

fn visitor_in(country: &str) -> Vec<u8> {
    database(&[("203.0.113.0/24", json!({"country": {"iso_code": country}}))])
}

/// Creates a resource that refuses visitors from France, and those whose country is unknown.
async fn refuse_france(cluster: &Cluster) {
    Site::create_org(cluster).await.expect("an organisation and a domain");
    let rule = ["access", "set", "wiki.demo.test", "--public", "--rule", "10 deny country FR", "--yes"];
    for words in [&["resource", "create", "wiki.demo.test", "--public"][..], &rule] {
        let output = pangolinctl(cluster, 0, &[&["--org", "demo"], words].concat());
        assert!(output.success, "{output:?}");
    }
}

fn is_refused(cluster: &Cluster, node: usize) -> bool {
    deciding_rule(cluster, node, VISITOR).is_some()
}

/// Adds a file at a node. Returns everything that the command prints.
fn add(cluster: &Cluster, node: usize, content: &[u8]) -> String {
    let file = cluster.dir().join("download");
    fs::write(&file, content).expect("written");
    let output = pangolinctl(cluster, node, &["location-database", "add", file.to_str().expect("text")]);
    output.stdout + &output.stderr
}

fn stored_files(cluster: &Cluster, node: usize) -> usize {
    fs::read_dir(cluster.nodes[node].state_dir().join("locations")).map_or(0, Iterator::count)
}

#[tokio::test]
async fn the_nodes_copy_the_databases_of_the_cluster() {
    let mut cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    refuse_france(&cluster).await;
    a_database_that_is_added_at_one_node_works_at_all_until_it_is_replaced_or_removed(&cluster).await;
    a_node_that_was_down_uses_its_former_database_until_it_can_copy_the_new_one(&mut cluster).await;
}

async fn a_database_that_is_added_at_one_node_works_at_all_until_it_is_replaced_or_removed(
    cluster: &Cluster,
) {
    let refusals = || [0, 1, 2].map(|node| is_refused(cluster, node));
    assert_eq!(refusals(), [true; 3]);

    // An archive like those of MaxMind. It needs two parts.
    fs::write(cluster.dir().join("country.mmdb"), visitor_in("DE")).expect("written");
    fs::write(cluster.dir().join("LICENSE.txt"), vec![b'a'; LOCATION_PART_MAX]).expect("written");
    let mut tar = Command::new("tar");
    let archive =
        tar.args(["-c", "LICENSE.txt", "country.mmdb"]).current_dir(cluster.dir()).output().expect("tar");
    let added = add(cluster, 1, &archive.stdout);
    assert!(added.contains("location database added: Test (country), built on 1970-01-01"), "{added}");
    assert!(!added.contains("warning"), "{added}");
    assert_eq!(refusals(), [false; 3]);

    for (content, message) in
        [(&b"<html>Invalid license key"[..], "format MMDB"), (&b""[..], "the file is empty")]
    {
        let refused = add(cluster, 0, content);
        assert!(refused.contains(message), "{refused}");
    }
    assert_eq!(refusals(), [false; 3]);

    // Each request reaches another node, as with the name of the control host.
    let content = visitor_in("FR");
    let clients: Vec<_> = cluster.nodes.iter().map(|node| node.client()).collect();
    let upload: LocationUpload =
        clients[0].put("/location-upload", &json!({"size": content.len()})).await.expect("started");
    let part = json!({"uploadId": upload.upload_id, "offset": 0, "data": STANDARD.encode(&content)});
    let _: Value = clients[1].put("/location-upload/part", &part).await.expect("stored");
    let replaced: LocationDatabase =
        clients[2].put("/location-database", &json!({"uploadId": upload.upload_id})).await.expect("added");
    assert_eq!(replaced.nodes, ["n1", "n2", "n3"]);
    assert_eq!(refusals(), [true; 3]);
    let listed = pangolinctl(cluster, 2, &["location-database", "list"]).stdout;
    assert!(["country", "Test", "1970-01-01", "n3"].iter().all(|text| listed.contains(text)), "{listed}");
    let has_files = |count: usize| (0..3).all(|node| stored_files(cluster, node) == count).then_some(());
    wait_for("the former file is deleted", async || has_files(1)).await;

    let removed = pangolinctl(cluster, 0, &["location-database", "remove", "country", "--yes"]);
    assert!(removed.success && removed.stderr.contains("use `country`"), "{removed:?}");
    wait_for("all files are deleted", async || has_files(0)).await;
}

async fn a_node_that_was_down_uses_its_former_database_until_it_can_copy_the_new_one(cluster: &mut Cluster) {
    add(cluster, 0, &visitor_in("DE"));
    cluster.nodes[2].terminate(TIMEOUT).expect("stopped");
    let replaced = add(cluster, 0, &visitor_in("FR"));
    assert!(
        replaced.contains("replaced") && replaced.contains("has not been copied to n3 yet"),
        "{replaced}"
    );

    // The receiving node is lost, and the only other copy is not available for now.
    cluster.nodes[0].kill();
    cluster.nodes[1].terminate(TIMEOUT).expect("stopped");
    let files = cluster.nodes[1].state_dir().join("locations");
    let aside = cluster.dir().join("aside");
    fs::rename(&files, &aside).expect("moved");
    cluster.nodes[1].start().expect("started");
    cluster.nodes[2].start_ready().await.expect("started");
    let problem = "no running node has the file of the country database";
    wait_for("the missing file is a problem", async || {
        pangolinctl(cluster, 2, &["problems"]).stdout.contains(problem).then_some(())
    })
    .await;
    assert!(!is_refused(cluster, 2));

    cluster.nodes[1].kill();
    fs::rename(&aside, &files).expect("moved");
    cluster.nodes[1].start_ready().await.expect("started");
    wait_for("the node has copied the file", async || is_refused(cluster, 2).then_some(())).await;
}

#[tokio::test]
async fn a_node_that_joins_copies_the_database_and_files_on_a_host_take_precedence() {
    let mut cluster = Cluster::prepare(test_options(2)).expect("prepared");
    let own = cluster.dir().join("own.mmdb");
    fs::write(&own, visitor_in("FR")).expect("written");
    let config = cluster.nodes[0].config();
    let text = fs::read_to_string(&config).expect("read");
    fs::write(&config, text.replace("[dns]\n", &format!("[dns]\nregions = {}\n", json!(own))))
        .expect("written");
    cluster.init().await.expect("it runs");
    refuse_france(&cluster).await;
    let added = add(&cluster, 0, &visitor_in("DE"));
    assert!(added.contains("Nodes that use it: n1"), "{added}");
    assert!(is_refused(&cluster, 0));

    cluster.join(1).await.expect("joined");
    wait_for("the new node has copied the file", async || (!is_refused(&cluster, 1)).then_some(())).await;
}
