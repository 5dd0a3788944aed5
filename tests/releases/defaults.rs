//! The end of an upgrade gives a cluster of 0.7.0 the defaults of a new one, and gives nobody access.

use std::{collections::BTreeMap, fs::Permissions, os::unix::fs::PermissionsExt as _};

use pangolin_http::tls::SYSTEM_CA_FILES;
use pangolin_wire::Client;
use serde_json::{Value, json};

use super::{finish_upgrade, hosts, objects, release, unpack};
use crate::{
    cases::publish_services::start_https,
    hosts::{TIMEOUT, isolation::enter_isolation, pangolinctl, wait_for},
};

const SETTINGS: &str = "/settings/cluster";

/// Returns the settings of the cluster after it has adopted the defaults.
async fn wait_for_defaults(client: &Client) -> Value {
    wait_for("the defaults", async || {
        client.get::<Value>(SETTINGS).await.ok().filter(|now| now["defaultsLevel"] == 8)
    })
    .await
}

/// Returns who has access to each resource of the release.
async fn summaries(client: &Client) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    for path in objects(&release("0.7.0")).keys().filter(|path| path.ends_with("/access")) {
        let access: Value = client.get(path).await.expect("access");
        found.insert(
            access["fullDomain"].as_str().expect("a name").to_owned(),
            access["accessSummary"].clone(),
        );
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_gives_nobody_access_and_its_plan_names_who_loses_it() {
    let mut cluster = hosts();
    unpack(&release("0.7.0").join("state.tar.xz"), &cluster.nodes[0].state_dir());
    cluster.nodes[0].start_ready().await.expect("it starts");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let ctl = |line: &str| {
        let words: Vec<&str> = ["--org", "demo"].into_iter().chain(line.split(' ')).collect();
        tokio::task::block_in_place(|| pangolinctl(&cluster, 0, &words)).ok(line).expect("success").stdout
    };
    let (at, _) = start_https().await;
    let address = format!("--ip {} --port {} --method https", at.ip(), at.port());
    ctl(&format!("target create --resource git --site rack {address} --tls-verify false"));
    let before = summaries(&client).await;
    let plan = ctl("upgrade plan");
    assert!(plan.contains("stays unverified"), "{plan}");

    finish_upgrade(&cluster).await;
    wait_for_defaults(&client).await;
    assert!(ctl("why git.demo.test --verbose").contains("not verified"));

    let reach =
        |port: &Value| ["nothing", "part", "everything"].iter().position(|known| port["strangers"] == *known);
    for (host, now) in summaries(&client).await {
        let mut earlier = before[&host].clone();
        let ports = earlier["ports"].as_array_mut().expect("ports");
        for (was, is) in ports.iter_mut().zip(now["ports"].as_array().expect("ports")) {
            let is_announced = reach(is) < reach(was) && plan.contains(&format!("of {host} refuse"));
            assert!(reach(is) == reach(was) || is_announced, "{host}: {was} became {is}\n{plan}");
            was["strangers"] = is["strangers"].clone();
        }
        assert_eq!(earlier, now, "{host}");
    }
    assert!(plan.contains("of wiki.demo.test refuse"), "{plan}");
}

/// Version 0.4.0 has none of the switches, and the node trusts the authority of one target.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_cluster_gets_the_defaults_that_nobody_has_switched_off() {
    if !enter_isolation() {
        return;
    }
    let mut cluster = hosts();
    unpack(&release("0.4.0").join("state.tar.xz"), &cluster.nodes[0].state_dir());
    let (trusted, authority) = start_https().await;
    let roots = cluster.dir().join("roots.pem");
    std::fs::write(&roots, authority).expect("written");
    let program = cluster.dir().join("pangolind-with-roots");
    let inner = format!(
        r#"mount --bind {} {} && exec {} "$@""#,
        roots.display(),
        SYSTEM_CA_FILES[0],
        env!("CARGO_BIN_EXE_pangolind")
    );
    std::fs::write(&program, format!("#!/bin/sh\nexec unshare --mount sh -c '{inner}' sh \"$@\"\n"))
        .expect("written");
    std::fs::set_permissions(&program, Permissions::from_mode(0o755)).expect("executable");
    cluster.nodes[0].set_program(&program);
    cluster.nodes[0].start_ready().await.expect("it starts");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    wait_for("settings can change", async || {
        client.post::<_, Value>(SETTINGS, &json!({ "translatePages": true })).await.ok()
    })
    .await;
    let _: Value = client.post(SETTINGS, &json!({ "translatePages": false })).await.expect("switched off");
    let mut targets = Vec::new();
    for at in [trusted, start_https().await.0] {
        let line = format!(
            "-o json --org demo target create --resource git --site rack --ip 127.0.0.1 --port {} --method https --tls-verify false \
             --tls-server-name app.internal",
            at.port()
        );
        let words: Vec<&str> = line.split(' ').collect();
        let created =
            tokio::task::block_in_place(|| pangolinctl(&cluster, 0, &words)).ok(&line).expect("a target");
        targets.push(serde_json::from_str::<Value>(&created.stdout).expect("JSON")["targetId"].clone());
    }

    finish_upgrade(&cluster).await;
    let settings = wait_for_defaults(&client).await;
    let switches =
        ["clearCookies", "watchTargets", "httpStreams", "scanners", "translatePages", "requestsOnDisk"];
    assert_eq!(
        json!(switches.map(|name| &settings[name])),
        json!([true, true, true, "observe", false, false])
    );
    // If the test of a certificate takes too long, the leader repeats it later.
    for (id, is_verified) in targets.iter().zip([true, false]) {
        wait_for(&format!("tlsVerify of target {id} is {is_verified}"), async || {
            let target: Value = client.get(&format!("/target/{id}")).await.ok()?;
            (target["tlsVerify"] == is_verified).then_some(())
        })
        .await;
    }
    assert!(pangolinctl(&cluster, 0, &["events"]).stdout.contains("defaults of a new one"));
}
