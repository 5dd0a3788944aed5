//! Real programs, and the loss of gateways, of the device's address and of the whole cluster.

use std::{
    io::{Read as _, Write as _},
    net::IpAddr,
    process::Stdio,
};

use pangolin_chaos::{
    connector::Connector,
    host::Host,
    server::{Server, find_program},
    vpn_device::VpnDevice,
};
use pangolin_core::model::ServiceKind;

use super::lab::{Lab, ROUTER, SECOND, SITE, connect, echoes, nft, until};
use crate::{
    cases::networks::ip,
    hosts::{TIMEOUT, back_up, copy, restore_on_second_host},
};

pub(super) const CUT_OFF: &str = "table inet cut { chain in { type filter hook input priority 0; policy drop; }; \
                       chain out { type filter hook output priority 0; policy drop; }; }";

pub(super) fn gateway_of(address: IpAddr) -> usize {
    let IpAddr::V4(address) = address else { panic!("{address} is not in the VPN") };
    usize::from(address.octets()[2] / 64)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sshd, and checks times"]
async fn ssh_and_psql_work_and_continue_at_another_address() {
    let (Some(sshd), Some(_)) = (find_program(&["sshd"]), Server::program(ServiceKind::Postgres)) else {
        return println!("skipped: sshd or Postgres is not installed");
    };
    for connector in [Connector::Pangolin(None), Connector::newt_or_plain().expect("a connector")] {
        let Some(lab) = Lab::start(&connector, true).await else { return };
        let site = lab.network.plugs[SITE].network.clone();
        let server = VpnDevice::new(site.clone()).expect("a host");
        let key = lab.cluster.dir().join("key").display().to_string();
        let options = format!("-f /dev/null -h {key} -o AuthorizedKeysFile={key}.pub -o StrictModes=no");
        let started = server.run(&format!(
            "mkdir /run/sshd && ssh-keygen -q -N '' -t ed25519 -f {key} && {} {options}",
            sshd.display()
        ));
        started.and_then(|output| output.ok("sshd")).expect("an SSH server");
        let host = Host { network: Some(site), ..Host::default() };
        let postgres = Server::create(ServiceKind::Postgres, ([127, 0, 0, 1], 5432).into(), host)
            .await
            .expect("Postgres");
        lab.ctl("publish box.demo.test --to tcp://127.0.0.1:22 --private");
        lab.ctl("publish box.demo.test --to tcp://127.0.0.1:5432 --private");
        lab.add_profile("laptop");
        let query = postgres.psql("select 6 * 7").replace("127.0.0.1", "box.demo.test");
        until("psql", || lab.device.run(&query).ok().filter(|output| output.stdout.contains("42")));

        let mut ssh = lab.device.command(&format!("timeout 200 ssh -q -i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile=hosts box.demo.test cat"));
        let mut ssh = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("ssh runs");
        let mut exchange = || {
            ssh.stdin.as_mut().expect("a pipe").write_all(b"x").expect("sent");
            ssh.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("an answer");
        };
        exchange();
        ip(&lab.network.plugs[ROUTER].network, "addr flush dev eth0\naddr add 10.77.0.99/24 dev eth0\n");
        std::thread::sleep(SECOND / 10);
        lab.within(2, "SSH at another address", &mut exchange);
        // An idle device can be unreachable for longer than a site, for example while it sleeps.
        if connector == Connector::Pangolin(None) {
            ip(&lab.network.plugs[ROUTER].network, "addr flush dev eth0\n");
            std::thread::sleep(100 * SECOND);
            ip(&lab.network.plugs[ROUTER].network, "addr add 10.77.0.98/24 dev eth0\n");
            exchange();
            ip(&lab.network.plugs[ROUTER].network, "addr flush dev eth0\naddr add 10.77.0.99/24 dev eth0\n");
            exchange();
        }
        drop(ssh.stdin.take());
        assert!(ssh.wait().expect("ssh ends").success());
        lab.wait_for_output("vpn list", "from 10.77.0.99");
        lab.wait_for_output("visits", "box.demo.test");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes, and checks times"]
async fn devices_use_another_gateway() {
    let Some(mut lab) = Lab::start(&Connector::Pangolin(None), true).await else { return };
    let host = |position: usize| &lab.network.plugs[position].network;
    // Each of three profiles prefers another gateway.
    for round in 0..3 {
        let (_, profile) = lab.add_profile(&format!("device{round}"));
        let flows = lab.flows();
        let lost = gateway_of(lab.resolve("nas").expect("an address"));
        // In the last round, only one node remains, so there is no leader.
        let cut = &[lost, (lost + 2) % 3][..1 + round / 2];
        cut.iter().for_each(|node| nft(host(*node), CUT_OFF));
        // A device can cache the lost address for 5 s more.
        lab.within(6, &format!("a connection without the gateways {cut:?}"), || lab.open("nas", 22));
        assert!(echoes(&flows[(lost + 1) % 3].0));
        lab.use_profile(&profile);
        lab.within(6, "the same with a new tunnel", || lab.open("nas", 22));
        cut.iter().for_each(|node| nft(host(*node), "delete table inet cut"));
        lab.cluster.wait_until_healthy(TIMEOUT).await.expect("three nodes");
    }

    let first = lab.resolve("nas").expect("an address");
    let node = gateway_of(first);
    let name = format!("n{}", gateway_of(first) + 1);
    for is_killed in [false, true] {
        drop(lab.flows());
        std::thread::sleep(3 * SECOND);
        if is_killed {
            lab.cluster.nodes[node].kill()
        } else {
            lab.cluster.nodes[node].terminate(TIMEOUT).map(drop).expect("stopped")
        }
        lab.cluster.nodes[node].start_ready().await.expect("started");
        until("the edge", || connect(&lab.device.network, (lab.cluster.nodes[node].address, 443)).ok());
        lab.within(2, "a restarted gateway", || {
            until("the gateway", || connect(&lab.device.network, (first, 22)).ok())
        });
        lab.cluster.wait_until_healthy(TIMEOUT).await.expect("three nodes");
    }
    lab.ctl(&format!("node drain {name}"));
    lab.within(5, "a drain", || {
        until("another gateway", || lab.resolve("nas").filter(|address| *address != first))
    });
    assert_ne!(lab.open("nas", 22).peer_addr().expect("an address").ip(), first);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn profiles_work_after_a_key_rotation_and_the_loss_of_all_nodes() {
    let Some(mut lab) = Lab::start(&Connector::Pangolin(None), true).await else { return };
    let (removed, _) = lab.add_profile("lost");
    let (_, profile) = lab.add_profile("laptop");
    lab.ctl(&format!("vpn remove {removed} --yes"));
    nft(
        &lab.network.plugs[2].network,
        "table inet wall { chain in { type filter hook input priority 0; udp dport 51821 drop; }; }",
    );
    lab.wait_for_output("status", "port 51821/udp (VPN) of n3 is blocked");
    lab.ctl("vpn enable --node n2");
    lab.wait_for_output("status", "laptop of ada@example.com");
    assert!(lab.try_ctl("what-if n2").stdout.contains("the VPN has a working gateway only on n2"));
    lab.ctl("keyring rotate");
    until("the rotation", || lab.try_ctl("keyring retire --yes").success.then_some(()));

    back_up(&lab.cluster.nodes[0].client()).await;
    lab.cluster.nodes.iter_mut().for_each(|node| node.kill());
    let backups = lab.cluster.dir().join("saved");
    copy(&lab.cluster.nodes[0].state_dir().join("backups"), &backups);
    std::fs::remove_dir_all(lab.cluster.nodes[1].state_dir()).expect("removed");
    let (is_restored, output) = restore_on_second_host(&mut lab.cluster, &backups, &lab.recovery_key).await;
    assert!(is_restored, "{output}");
    lab.node = 1;
    lab.site.tunnels = Some(1);
    lab.site.wait_for_tunnels(&lab.cluster, TIMEOUT).await.expect("a tunnel");
    lab.use_profile(&profile);
    lab.open("nas", 22);
    assert!(!lab.ctl("vpn list").contains(&removed));
}
