//! An idle tunnel pauses its probes, and a visitor is still served if it fails during a pause.

use std::time::Duration;

use pangolin_chaos::{
    cluster::{Cluster, START_TIMEOUT},
    process::run,
    site::Site,
    testbed::network::tool,
};
use tokio::time::sleep;

use crate::hosts::{TIMEOUT, isolation::enter_own_network, test_options, wait_for};

/// Longer than the time after which a tunnel without a pause is dead.
const SILENCE: Duration = Duration::from_millis(1200);

fn nft(line: &str) -> String {
    let mut command = tool("nft");
    command.args(["-f", "-"]);
    run(command, &format!("{line}\n"), TIMEOUT).expect("it runs").ok("nft").expect("accepted").stdout
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_is_relayed_if_an_idle_tunnel_was_cut() {
    if !enter_own_network() {
        return;
    }
    let mut cluster = Cluster::prepare(test_options(2)).expect("prepared");
    cluster.init().await.expect("the first node");
    cluster.join(1).await.expect("the second node");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let https = cluster.https_client().await.expect("the authority");
    site.wait_until_served_by(&cluster, &https, 0).await.expect("served");

    let tunnel = cluster.nodes[0].tunnel();
    let to_node = format!("ip daddr {} udp dport {}", tunnel.ip(), tunnel.port());
    nft("add table ip test");
    nft("add chain ip test in { type filter hook input priority 0; }");
    nft(&format!("add rule ip test in {to_node} counter"));
    wait_for("the probes pause", || async {
        let before = nft("list table ip test");
        sleep(SILENCE).await;
        (nft("list table ip test") == before).then_some(())
    })
    .await;
    site.wait_for_tunnels(&cluster, Duration::ZERO).await.expect("both tunnels are alive");

    nft(&format!("add rule ip test in {to_node} drop"));
    let page = https.get(cluster.nodes[0].https(), &site.host, "/", TIMEOUT).await.expect("a page");
    assert_eq!(page.status, 200);
}
