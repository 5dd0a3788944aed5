//! A cluster with nodes of version 0.2.0 and of this version keeps equal states while rules are set.

use std::{path::PathBuf, time::Duration};

use pangolin_chaos::{cluster::Cluster, site::Site};
use pangolin_core::cluster::agreement::CHECKPOINT_PERIOD;
use pangolin_wire::{Resource, ResourceAccess};
use serde_json::json;
use tokio::time::sleep;

use crate::hosts::{TIMEOUT, create_org, pangolinctl, stable_leader_options, wait_for};

/// Rules, with whether version 0.2.0 accepts them, and whether this version does before the upgrade is finished.
const RULES: [(&str, bool, bool); 7] = [
    ("deny country not DE and path /admin/*", true, true),
    ("deny net not 192.0.2.0/24", true, false),
    ("deny path /a/*,/b/*", true, false),
    ("deny country UK", true, false),
    ("deny time daily 00:00-24:00 UTC", false, false),
    ("deny path not /a/*", false, false),
    ("deny net 10.0.0.0/33", false, false),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of version 0.2.0, which scripts/night.sh builds"]
async fn rules_are_set_at_nodes_of_both_versions() {
    let release =
        std::env::var_os("PANGOLIN_RELEASE").expect("PANGOLIN_RELEASE names the folder of the programs");
    let mut cluster = Cluster::prepare(stable_leader_options(3)).expect("configuration files");
    let current = cluster.programs.pangolind.clone();
    for node in &mut cluster.nodes {
        node.set_program(&PathBuf::from(&release).join("pangolind"));
    }
    cluster.init().await.expect("the first node");
    for node in 1..3 {
        cluster.join(node).await.expect("it joins");
    }
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let [first, _, last] = [0, 1, 2].map(|node| cluster.nodes[node].client().with_deadline(TIMEOUT));
    let resource = json!({ "fullDomain": "wiki.demo.test" });
    let resource: Resource = first.put("/org/demo/resource", &resource).await.expect("a resource");
    let path = format!("/resource/{}/access", resource.resource_id);
    let set = async |client: &pangolin_wire::Client, number: usize, rule: &str| {
        client.post::<_, ResourceAccess>(&path, &json!({ "rules": { number.to_string(): rule } })).await
    };
    for upgraded in 0..3 {
        cluster.nodes[upgraded].terminate(TIMEOUT).expect("a clean shutdown");
        cluster.nodes[upgraded].set_program(&current);
        cluster.nodes[upgraded].start_ready().await.expect("it starts");
        cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
        if upgraded == 2 {
            break;
        }
        for (number, (rule, by_release, by_current)) in RULES.into_iter().enumerate() {
            assert_eq!(set(&last, number, rule).await.is_ok(), by_release, "{rule}");
            assert_eq!(set(&first, number + 10, rule).await.is_ok(), by_current, "{rule}");
        }
        // The nodes compare their states at checkpoints, and one with a different state stops.
        for second in 0..CHECKPOINT_PERIOD.as_secs() + 5 {
            create_org(&first, &format!("later-{upgraded}-{second}")).await;
            sleep(Duration::from_secs(1)).await;
        }
        cluster.wait_until_healthy(TIMEOUT).await.expect("no node has stopped");
    }
    let early =
        set(&first, 20, RULES[4].0).await.expect_err("not before the upgrade is finished").to_string();
    assert!(early.contains("upgrade finish"), "{early}");
    wait_for("the upgrade is finished", || async {
        pangolinctl(&cluster, 0, &["upgrade", "finish"]).success.then_some(())
    })
    .await;
    let named = async || {
        let status: pangolin_wire::ClusterStatus = first.get("/cluster/status").await.expect("a status");
        status.remarks.iter().filter(|remark| remark.starts_with("rule ")).count()
    };
    assert_eq!(named().await, 3);
    set(&first, 20, RULES[4].0).await.expect("a new form");
    set(&first, 1, RULES[1].0).await.expect("confirmed");
    assert_eq!(named().await, 2);
}
