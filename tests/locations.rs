//! `country` and `asn` rules on real nodes with missing, damaged and repaired databases.

use std::{fs, process::Command};

use pangolin_chaos::{cluster::Cluster, site::Site};
use pangolin_wire::AccessExplanation;
use serde_json::json;

use crate::{
    hosts::{pangolinctl, pangolind, test_options, wait_for},
    mmdb::database,
};

/// Returns the rule that decides about a visitor on the second node.
fn deciding_rule(cluster: &Cluster, from: &str) -> Option<String> {
    let words = ["--org", "demo", "-o", "json", "access", "explain", "wiki.demo.test", "--from", from];
    let output = pangolinctl(cluster, 1, &words);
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
    ctl(&["resource", "create", "wiki.demo.test"]);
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

    let rules = ["--rule", "10 deny country FR", "--rule", "20 deny asn 64496"];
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
        let rule = deciding_rule(&cluster, from);
        assert_eq!(rule.as_deref().and_then(|rule| rule.split(' ').next()), number, "{from}");
    }
}

#[tokio::test]
async fn a_rule_that_refuses_everyone_without_a_database_is_a_problem() {
    let cluster = Cluster::start(test_options(1)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let ctl = |words: &[&str]| pangolinctl(&cluster, 0, &[&["--org", "demo"], words].concat()).stdout;
    ctl(&["resource", "create", "wiki.demo.test"]);
    for (rule, is_problem) in [("10 deny country not DE", true), ("10 off country not DE", false)] {
        ctl(&["access", "set", "wiki.demo.test", "--public", "--rule", rule]);
        wait_for("the status follows the rule", async || {
            let status = ctl(&["status"]);
            let parts = ["1 critical problem", "wiki.demo.test refuses visitors from the internet"];
            parts.iter().all(|part| status.contains(part) == is_problem).then_some(())
        })
        .await;
    }
}
