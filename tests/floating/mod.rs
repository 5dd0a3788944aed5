//! Floating addresses, with the kernel's own ARP, neighbour discovery and lifetimes of addresses.

mod lab;
mod providers;
mod restores;

use std::{
    io,
    net::{IpAddr, TcpStream, UdpSocket},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use pangolin_chaos::{server::find_program, testbed::network::tool};
use pangolin_test_support::assert_faster_at_night;

use self::lab::{Lab, SITE, VISITOR, stays};
use crate::{
    cases::networks::ip,
    hosts::{TIMEOUT, back_up, restore_on_second_host},
    vpn::lab::{connect, echoes, echoes_datagram, is_reset, nft, serve_echo, until},
};

const V4: &str = "10.77.0.200";
const V6: &str = "fd77::200";

fn serves_ports(lab: &Lab, address: &str) -> bool {
    let address: IpAddr = address.parse().expect("an address");
    let own = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = lab.host(VISITOR).within(move || Ok(UdpSocket::bind(own)?)).expect("bound");
    // A connected socket ignores responses from other addresses.
    socket
        .connect((address, 7))
        .and_then(|()| socket.set_read_timeout(Some(Duration::from_secs(1))))
        .expect("connected");
    echoes_datagram(&socket) && connect(lab.host(VISITOR), (address, 7)).is_ok_and(|stream| echoes(&stream))
}

fn serves_http3(lab: &Lab, address: &str) -> bool {
    let hosts = lab.cluster.dir().join("hosts");
    std::fs::write(&hosts, format!("{address} web.demo.test\n")).expect("written");
    let script = "mount --bind \"$0\" /etc/hosts && exec gtlsclient --exit-on-all-streams-close --handshake-timeout=3s --timeout=5s \
                  --no-quic-dump web.demo.test 443 https://web.demo.test/ 2>&1";
    let mut client = Command::new("unshare");
    client.args(["--mount", "sh", "-c", script]).arg(hosts);
    lab.run_on(VISITOR, client).stdout.contains(":status: 200")
}

#[tokio::test]
async fn visitors_use_an_address_that_has_passed_its_test() {
    let with_http3 =
        |lab: &Lab| lab.cluster.nodes.iter().for_each(|node| node.enable_http3().expect("configured"));
    let Some(lab) = Lab::start(3, with_http3).await else { return };
    serve_echo(lab.host(SITE));
    lab.ctl(0, "publish echo.demo.test --to tcp://127.0.0.1:7 --public");
    ip(lab.host(VISITOR), "addr add 10.77.0.199/32 dev eth0\n");
    ip(lab.host(1), "addr add 10.77.0.198/32 dev eth0\n");
    for (arguments, reason) in [
        ("10.77.0.198 --driver link", "n2: the host already has 10.77.0.198"),
        ("10.77.0.199 --driver link", "already has 10.77.0.199"),
        ("203.0.113.9 --driver link", "no interface has a network that contains"),
        ("203.0.113.9 --driver command", "set floating.command"),
        ("10.77.0.12 --driver link", "the own address of n2"),
    ] {
        let refused = lab.try_ctl(0, &format!("floating add {arguments}"));
        assert!(!refused.success && refused.stderr.contains(reason), "{arguments}: {refused:?}");
    }
    assert_eq!(lab.holders("10.77.0.198"), [1], "an address of the host stays");
    assert!(!lab.ctl(0, "floating list").contains("link"));
    assert_eq!(lab.resolve(1, "web.demo.test", "A").len(), 3);

    for address in [V4, V6] {
        lab.ctl(0, &format!("floating add {address} --driver link"));
    }
    lab.ctl(0, "publish echo.demo.test --to udp://127.0.0.1:7 --public");
    for (address, kind) in [(V4, "A"), (V6, "AAAA")] {
        assert_eq!(lab.resolve(1, "web.demo.test", kind), [address]);
        assert_eq!(lab.resolve(2, "control.demo.test", kind), [address]);
        let next = (lab.served_by_one(address, None) + 1) % 3;
        let to = (address.parse().expect("an address"), 7);
        let idle = until("a connection", || connect(lab.host(VISITOR), to).ok().filter(echoes));
        lab.ctl(0, &format!("floating move {address} n{}", next + 1));
        assert!(is_reset(&idle), "a client that only waits learns of the move");
        assert_eq!(lab.served_by_one(address, None), next);
        until("ports", || serves_ports(&lab, address).then_some(()));
        if find_program(&["gtlsclient"]).is_some() {
            until("HTTP/3", || serves_http3(&lab, address).then_some(()));
        }
    }
    assert_eq!(lab.resolve(0, "n2.demo.test", "A"), ["10.77.0.12"], "name servers keep their own addresses");
    let name = format!("n{}", lab.served_by_one(V4, None) + 1);
    assert!(lab.ctl(1, "status").contains("FLOATING ADDRESS"));
    assert!(
        lab.ctl(1, "why host web.demo.test --verbose")
            .contains(&format!("{name} holds the floating address {V4}"))
    );
    let why = lab.ctl(1, &format!("why {V4}"));
    assert!(
        why.contains(&format!("node {name}")) && why.contains(&format!("holds the floating address {V4}")),
        "{why}"
    );
    assert!(lab.try_ctl(1, &format!("what-if {name}")).stdout.contains("need some seconds to move"));

    assert!(
        lab.try_ctl(0, &format!("floating add {V4} --driver command")).stderr.contains("remove it first")
    );
    lab.ctl(0, "floating add 10.77.0.201 --driver link");
    assert_ne!(lab.served_by_one("10.77.0.201", None), lab.served_by_one(V4, None), "addresses spread");
    assert!(lab.ctl(0, &format!("floating remove {V4} --yes")).contains("stops working in 120 s"));
    assert_eq!(lab.resolve(1, "web.demo.test", "A"), ["10.77.0.201"]);
    until("resolvers still have it", || (lab.serves(V4) && serves_ports(&lab, V4)).then_some(()));
    lab.ctl(0, &format!("floating remove {V4} --now --yes"));
    until("its removal", || lab.holders(V4).is_empty().then_some(()));
    let has_socket = |node| {
        let mut sockets = tool("ss");
        sockets.args(["-Huan", "src", V4]);
        !lab.run_on(node, sockets).stdout.is_empty()
    };
    let began = Instant::now();
    until("the end of its UDP flows", || (!(0..SITE).any(has_socket)).then_some(()));
    // Flows that only expire take longer.
    assert_faster_at_night("the end of the flows", began.elapsed(), Duration::from_secs(30));
}

#[tokio::test]
async fn an_address_avoids_a_node_whose_port_is_blocked() {
    let Some(lab) = Lab::start(3, |_| {}).await else { return };
    lab.ctl(0, &format!("floating add {V4} --driver link"));
    let blocked = lab.served_by_one(V4, None);
    nft(
        lab.host(blocked),
        "table inet firewall { chain in { type filter hook input priority 0; tcp dport 443 reject; }; }",
    );
    let next = lab.served_by_one(V4, Some(blocked));
    lab.ctl(0, &format!("node drain n{}", next + 1));
    assert_eq!(lab.served_by_one(V4, Some(next)), 3 - blocked - next);
}

#[tokio::test]
async fn planned_work_refuses_no_connection() {
    let Some(mut lab) = Lab::start(3, |_| {}).await else { return };
    lab.ctl(0, &format!("floating add {V4} --driver link"));
    let mut holder = lab.served_by_one(V4, None);
    let is_done = Arc::new(AtomicBool::new(false));
    let end = Arc::clone(&is_done);
    let visits = lab.host(VISITOR).spawn("visits", move || {
        let mut results: Vec<io::Result<()>> = Vec::new();
        while !end.load(Relaxed) {
            results.push(TcpStream::connect_timeout(&(V4.parse::<IpAddr>()?, 443).into(), TIMEOUT).map(drop));
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(results)
    });
    for _ in 0..3 {
        assert!(lab.cluster.nodes[holder].terminate(TIMEOUT).expect("it ends").success());
        assert!(
            !lab.holders(V4).contains(&holder) && !lab.holders(V4).is_empty(),
            "handed over before the end"
        );
        lab.cluster.nodes[holder].start_ready().await.expect("it starts");
        // Without a pause, the other nodes can still be marked as down at the next stop.
        holder = lab.served_by_one(V4, Some(holder));
    }
    lab.recover().await;
    holder = lab.served_by_one(V4, None);
    lab.ctl(0, &format!("node drain n{}", holder + 1));
    let next = lab.served_by_one(V4, Some(holder));
    lab.ctl(0, &format!("node undrain n{}", holder + 1));
    stays("it does not move back", 2, || lab.holders(V4) == [next]);
    is_done.store(true, Relaxed);
    let results = visits.expect("a thread").join().expect("no panic").expect("results");
    let failures: Vec<_> = results.iter().filter(|result| result.is_err()).collect();
    assert!(results.len() > 100 && failures.is_empty(), "{failures:?} of {}", results.len());
}

#[tokio::test]
async fn a_holder_that_is_cut_off_or_frozen_gives_way() {
    let Some(mut lab) = Lab::start(3, |_| {}).await else { return };
    for address in [V4, V6] {
        lab.ctl(0, &format!("floating add {address} --driver link"));
        lab.ctl(0, &format!("floating move {address} n1"));
    }
    // It learns of its successor only from the announcements.
    lab.cut_off(0);
    let next = [V4, V6].map(|address| lab.served_by_one(address, Some(0)))[0];
    stays("one holder", 3, || !lab.holders(V4).contains(&0) && !lab.holders(V6).contains(&0));
    lab.network.unblock("cut").expect("removed");
    lab.recover().await;

    lab.cluster.nodes[next].process().expect("a process").freeze();
    lab.served_by_one(V4, Some(next));
    lab.cluster.nodes[next].process().expect("a process").thaw();
    stays("the resumed node has no address", 3, || !lab.holders(V4).contains(&next));
    lab.served_by_one(V4, Some(next));
}

#[tokio::test]
async fn a_killed_holder_is_replaced_and_the_last_node_keeps_the_address() {
    let Some(mut lab) = Lab::start(3, |_| {}).await else { return };
    lab.ctl(0, &format!("floating add {V4} --driver link"));
    let first = lab.served_by_one(V4, None);
    lab.cluster.nodes[first].kill();
    let last = lab.served_by_one(V4, Some(first));
    lab.cluster.nodes[3 - first - last].kill();
    stays("the address without a quorum", 8, || lab.holders(V4) == [last]);
    assert_eq!(lab.served_by_one(V4, None), last);
    // Its own state says that it is the holder, and no other host has the address.
    lab.cluster.nodes[last].kill();
    until("the end of its lifetime", || lab.holders(V4).is_empty().then_some(()));
    lab.cluster.nodes[last].start().expect("it starts");
    until("the address after a restart without a quorum", || (lab.holders(V4) == [last]).then_some(()));
}

#[tokio::test]
async fn an_address_leaves_an_interface_without_a_carrier() {
    let second_network = |lab: &Lab| {
        ip(
            lab.host(VISITOR),
            "link add lan type bridge forward_delay 0\naddr add 10.78.0.1/24 dev lan\nlink set lan up\n",
        );
        for node in 0..SITE {
            let path = lab.host(node).path();
            ip(
                lab.host(VISITOR),
                &format!(
                    "link add p{node} master lan up type veth peer name eth1 netns {}\n",
                    path.display()
                ),
            );
            ip(lab.host(node), &format!("addr add 10.78.0.1{node}/24 dev eth1\nlink set eth1 up\n"));
        }
    };
    let Some(lab) = Lab::start(3, second_network).await else { return };
    lab.ctl(0, "floating add 10.78.0.200 --driver link");
    let first = lab.served_by_one("10.78.0.200", None);
    ip(lab.host(VISITOR), &format!("link set p{first} down\n"));
    lab.served_by_one("10.78.0.200", Some(first));
    until("the problem", || lab.try_ctl(0, "status").stdout.contains("eth1 has no carrier").then_some(()));
}

#[tokio::test]
async fn a_restored_cluster_claims_nothing_until_it_is_resumed() {
    let Some(mut lab) = Lab::start(1, |_| {}).await else { return };
    lab.ctl(0, &format!("floating add {V4} --driver link"));
    let backup = back_up(&lab.cluster.nodes[0].client().with_deadline(TIMEOUT)).await;
    let file = lab.cluster.nodes[0].state_dir().join("backups").join(&backup.name);
    let key = lab.recovery_key.clone();
    lab.cluster.nodes[0].terminate(TIMEOUT).expect("it ends");
    let (is_restored, output) = restore_on_second_host(&mut lab.cluster, &file, &key).await;
    assert!(is_restored, "{output}");
    assert_eq!(lab.listed(1, V4).expect("the address").state, "paused");
    stays("no holder", 3, || lab.holders(V4).is_empty());
    assert_eq!(lab.resolve(1, "web.demo.test", "A"), ["10.77.0.12"]);
    assert!(lab.try_ctl(1, "status").stdout.contains(&format!("floating resume {V4}")));
    lab.ctl(1, &format!("floating resume {V4}"));
    assert_eq!(lab.holders(V4), [1]);
    until("the address in DNS", || (lab.resolve(1, "web.demo.test", "A") == [V4]).then_some(()));
}
