//! Compares a download from a private port with one from a plain WireGuard server, and measures the memory of idle profiles.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result};
use pangolin_chaos::{
    cluster::Backend, connector::Connector, host::Network, testbed::network::VirtualNetwork,
    vpn_device::VpnDevice, wire::Wire,
};
use pangolin_core::model::access::{USER_PROFILES_MAX, VPN_MTU};
use serde_json::{Value, json};

use super::{
    hosts::{Conditions, Hosts, SITE, VISITOR, set_segmentation},
    line::{FAST_LINE, quality},
    load::{self, Direction},
    system::{RunningSystem, System},
};
use crate::{
    check::Check,
    print_line,
    processes::resident_mb,
    sample::{median, round},
    traffic::lab::Lab,
};

const PROFILES: usize = 5000;
const ROUNDS: usize = 3;
const SPAN: Duration = Duration::from_secs(5);

/// Measures, prints the results, and returns whether they are within the limits.
///
/// # Errors
/// This host lacks a requirement, or a transfer fails.
pub(crate) async fn run() -> Result<bool> {
    let hosts = Hosts::new()?;
    let mut lab = Box::pin(Lab::start_with(1, &Connector::Pangolin(None), Backend::Auto)).await?;
    load::serve(&hosts.site().network)?;
    load::serve(&lab.site_network()?)?;
    let peer = RunningSystem::start(System::WireguardGo, &hosts, VPN_MTU)?;
    let name = format!("nas.{}", lab.cluster.options.zone);
    lab.run_pangolinctl("vpn enable")?;
    lab.run_pangolinctl(&format!("publish {name} --to tcp://127.0.0.1:{} --private", load::PORT))?;
    let device = connect_device(&lab)?;
    let service = SocketAddr::new(resolve(&device, &name)?, load::PORT);

    let _lines = (lossy_line(&lab.virtual_network, VISITOR)?, lossy_line(&hosts.virtual_network, SITE)?);
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..ROUNDS {
        ours.push(download(&device.network, service)?);
        theirs.push(download(&hosts.node().network, peer.far_end)?);
    }
    print_line(&format!("Mbit/s: {ours:?}; wireguard-go: {theirs:?}"));
    let ratio = median(ours).zip(median(theirs)).map_or(0.0, |(ours, theirs)| round(ours / theirs));
    let checks = [
        Check::at_least("download at 1 % loss and 20 ms, compared with wireguard-go", ratio, 0.8),
        Check::at_most("KiB for each idle profile", memory_per_profile(&mut lab).await?, 25.0),
    ];
    checks.iter().for_each(|check| print_line(&check.line()));
    let ok = checks.iter().all(|check| check.ok);
    print_line(&json!({ "bench": "vpn", "checks": checks, "ok": ok }).to_string());
    Ok(ok)
}

/// Connects the host of the visitor to the VPN of a cluster, as the device of a new member.
///
/// # Errors
/// A command fails.
pub(super) fn connect_device(lab: &Lab) -> Result<VpnDevice> {
    let device = VpnDevice::new(lab.visitor_network()?)?;
    // The device of the peer uses this program too. `wg-quick` finds it in the directory of the device.
    if let Some(program) = std::env::var_os("WIREGUARD_GO_BIN") {
        device.run(&format!("ln -s '{}' wireguard-go", program.display()))?.ok("ln")?;
    }
    lab.run_pangolinctl("user invite ada@example.com")?;
    device.connect(&lab.run_pangolinctl("vpn add ada@example.com --name laptop --until-served")?)?;
    Ok(device)
}

/// Returns the address of a private name.
///
/// # Errors
/// The name has no address.
pub(super) fn resolve(device: &VpnDevice, name: &str) -> Result<IpAddr> {
    let found = device.run(&format!("getent ahostsv4 {name}"))?.stdout;
    found.split(' ').next().unwrap_or_default().parse().with_context(|| format!("{name} has no address"))
}

fn lossy_line(network: &VirtualNetwork, host: usize) -> Result<Wire> {
    network.plugs.iter().try_for_each(|plug| set_segmentation(&plug.network, false))?;
    network
        .wire(host)
        .inspect(|wire| wire.set_quality(quality(FAST_LINE, Conditions { loss: 0.01, delay_ms: 20 })))
}

fn download(client: &Network, server: SocketAddr) -> Result<f64> {
    let (bytes, took) = load::transfer(client, server, Direction::SiteToNode, 1, SPAN, 0)?;
    Ok(round(bytes as f64 * 8e-6 / took.as_secs_f64()))
}

/// Returns the growth of the whole node, including its log and history.
async fn memory_per_profile(lab: &mut Lab) -> Result<f64> {
    let node = &mut lab.cluster.nodes[0];
    let client = node.client();
    let pid = node.process().context("the node has ended")?.pid();
    let before = resident_mb(pid)?;
    for number in 0..PROFILES / USER_PROFILES_MAX {
        let user: Value =
            client.put("/user", &json!({ "email": format!("{number}@example.com"), "name": "User" })).await?;
        for name in 0..USER_PROFILES_MAX {
            let _: Value = client
                .put(&format!("/user/{}/vpn-profile", user["userId"]), &json!({ "name": name.to_string() }))
                .await?;
        }
    }
    tokio::time::sleep(SPAN).await;
    Ok(round((resident_mb(pid)? - before) * 1024.0 / PROFILES as f64))
}
