//! OpenSSH, Samba and Nmap in the network of a site.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, SocketAddrV4},
    time::{Duration, Instant},
};

use pangolin_chaos::{connector::Connector, server::find_program, vpn_device::VpnDevice};

use super::{
    lab::{Lab, ROUTER, SECOND, SITE, connect, echoes, until},
    lan::{CONNECTOR, HOSTS, IDENTITY_PORT, LAN, Lan, label, named_addresses, publish_lan},
};

const OPEN_PORTS: [u16; 3] = [7, 8, IDENTITY_PORT];
/// Two files for each of the 256 flows that a device can have in a network, and those of an idle connector.
const CONNECTOR_FILES_MAX: usize = 2 * 256 + 200;

/// A lab whose device reaches the network of `home`.
struct Home {
    lab: Lab,
    lan: Lan,
}

impl Home {
    async fn start(programs: &[&str]) -> Option<Self> {
        if let Some(name) = programs.iter().copied().find(|name| find_program(&[name]).is_none()) {
            println!("skipped: {name} is not installed");
            return None;
        }
        let mut lab = Lab::start(&Connector::Pangolin(None), true).await?;
        let lan = Lan::new("home", &lab.network.plugs[SITE].network);
        lab.site.allow_network(LAN).expect("a connector");
        publish_lan(&lab, "home", "");
        lab.add_profile("laptop");
        lab.open(&label("home", HOSTS[0]), 7);
        Some(Self { lab, lan })
    }
}

/// Runs a script that can need more time than a command, and returns its output.
#[track_caller]
fn run(host: &VpnDevice, script: &str) -> String {
    let output = host.command(script).output().expect("a shell");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sshd and Samba"]
async fn ssh_and_samba_work_by_address_and_by_name() {
    let Some(home) = Home::start(&["sshd", "smbd", "smbclient"]).await else { return };
    let lab = &home.lab;
    let servers = home.lan.hosts.each_ref().map(|host| VpnDevice::new(host.clone()).expect("a host"));
    let key = lab.cluster.dir().join("key").display().to_string();
    let options = format!("-f /dev/null -h {key} -o AuthorizedKeysFile={key}.pub -o StrictModes=no");
    let sshd =
        format!("mkdir /run/sshd && ssh-keygen -q -N '' -t ed25519 -f {key} && $(command -v sshd) {options}");
    run(&servers[0], &sshd);
    run(&servers[1], &format!("sh {}/tests/vpn/samba.sh", env!("CARGO_MANIFEST_DIR")));
    until("sshd", || connect(&lab.device.network, (HOSTS[0].into(), 22)).ok());
    until("Samba", || connect(&lab.device.network, (HOSTS[1].into(), 445)).ok());

    let names = |host: Ipv4Addr| [host.to_string(), format!("{}.demo.test", label("home", host))];
    let ssh = format!("timeout 120 ssh -q -i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile=hosts");
    run(&lab.device, "head -c 8000000 /dev/urandom > sent");
    for name in names(HOSTS[0]) {
        assert_eq!(
            run(&lab.device, &format!("{ssh} {name} 'echo ${{SSH_CLIENT%% *}}'")).trim(),
            CONNECTOR.to_string()
        );
        run(&lab.device, &format!("{ssh} {name} cat < sent | cmp - sent"));
    }
    for name in names(HOSTS[1]) {
        let copy =
            format!("timeout 120 smbclient -s /dev/null -N //{name}/share -c 'put sent; get sent received'");
        run(&lab.device, &format!("rm -f received && {copy} && cmp sent received"));
    }
}

/// Scans the whole network, and returns the state of each port: `open`, `closed` or `filtered`.
fn scan(device: &VpnDevice, options: &str) -> BTreeMap<SocketAddrV4, String> {
    let command = "timeout 600 nmap -sT -Pn -n --min-hostgroup 256 -oG -";
    let mut states = BTreeMap::new();
    for line in run(device, &format!("{command} {options} {LAN}")).lines() {
        let Some(ports) = line.split('\t').find_map(|field| field.strip_prefix("Ports: ")) else { continue };
        let host = line.split(' ').nth(1).expect("a host");
        for port in ports.split(", ") {
            let fields = Vec::from_iter(port.split('/'));
            states.insert(format!("{host}:{}", fields[0]).parse().expect("a port"), fields[1].to_owned());
        }
    }
    states
}

fn is_open(port: SocketAddrV4) -> bool {
    HOSTS.contains(port.ip()) && OPEN_PORTS.contains(&port.port())
}

/// The scan stays below the limit of 64 waiting connections, and waits for the hosts that don't exist.
fn a_slow_scan_is_exact(device: &VpnDevice) {
    let states = scan(device, "-p 7,8,13,23 --min-parallelism 48 --max-parallelism 48 --min-rtt-timeout 6s");
    assert_eq!(states.len(), 256 * 4);
    for (port, state) in &states {
        assert_eq!(state == "open", is_open(*port), "{port} is {state}");
    }
    for host in HOSTS {
        assert_eq!(states[&SocketAddrV4::new(host, 23)], "closed", "{host}");
    }
}

/// Above its limits, a device gets no answer. It never gets a wrong one.
fn a_fast_scan_is_never_wrong(device: &VpnDevice) {
    let states = scan(device, "-p 1-20 --min-rate 2000 --min-rtt-timeout 1s --max-retries 1");
    assert_eq!(states.len(), 256 * 20);
    for (port, state) in &states {
        assert_ne!(state, if is_open(*port) { "closed" } else { "open" }, "{port}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Nmap, and checks times"]
async fn a_port_scan_has_correct_results_and_disturbs_nobody() {
    let Some(mut home) = Home::start(&["nmap"]).await else { return };
    let files = format!("/proc/{}/fd", home.lab.site.connector().expect("a connector").pid());
    let lab = &home.lab;
    let other = VpnDevice::new(lab.network.plugs[ROUTER].network.clone()).expect("a device");
    let profile = lab.json("vpn add ada@example.com --name phone");
    other.connect(profile["configuration"].as_str().expect("a text")).expect("a tunnel");
    // One of the three gateways also carries the scan.
    let addresses = named_addresses(lab, "home", HOSTS[0]);
    let open = |address: IpAddr| connect(&other.network, (address, 7)).ok().filter(echoes);
    let streams = addresses.map(|address| until("a connection", || open(address)));
    let request = format!("curl -sf -m 10 -o /dev/null --cacert {}", lab.cluster.ca_file().display());
    let requests = Vec::from_iter(
        lab.cluster
            .nodes
            .iter()
            .map(|node| format!("{request} --connect-to ::{}: https://web.demo.test/", node.address)),
    );
    for request in &requests {
        until("the application", || other.run(request).ok().filter(|output| output.success));
    }

    let mut slowest = Duration::ZERO;
    let mut most_files = 0;
    std::thread::scope(|scope| {
        let device = &lab.device;
        let scanner = scope.spawn(move || {
            a_slow_scan_is_exact(device);
            for _ in 0..3 {
                a_fast_scan_is_never_wrong(device);
            }
        });
        while !scanner.is_finished() {
            for (gateway, address) in addresses.iter().enumerate() {
                let start = Instant::now();
                assert!(echoes(&streams[gateway]), "an open connection at gateway {gateway}");
                assert!(open(*address).is_some(), "a new connection at gateway {gateway}");
                run(&other, &requests[gateway]);
                slowest = slowest.max(start.elapsed());
                most_files = most_files.max(std::fs::read_dir(&files).expect("the connector runs").count());
            }
            std::thread::sleep(SECOND / 10);
        }
    });
    println!(
        "during the scan: slowest round of another device {slowest:.2?}, files of the connector {most_files}"
    );
    assert!(slowest < 2 * SECOND, "{slowest:?}");
    assert!(most_files <= CONNECTOR_FILES_MAX, "{most_files}");
    lab.within(15, "a connection of the scanning device", || {
        until("a connection", || connect(&lab.device.network, (HOSTS[0].into(), 7)).ok().filter(echoes))
    });
}
