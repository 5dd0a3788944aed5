//! The systems that are compared: the tunnel of this product, wireguard-go, and no tunnel.

use std::{
    io::{BufRead, BufReader, Write},
    net::{IpAddr, SocketAddr},
    os::unix::net::UnixStream,
    path::PathBuf,
    process::Command,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use pangolin_chaos::{
    process::Process,
    testbed::network::{VirtualHost, tool},
};
use pangolin_tunnel::SecretKey;
use serde::Serialize;

use super::{
    end::{NODE_INSIDE, SITE_INSIDE, node_key, site_key},
    hosts::{Hosts, WIREGUARD_PORT, ip},
    load,
};
use crate::processes::cpu_seconds;

/// Time limit until a program opens its control socket.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// Numbers the interfaces of wireguard-go, because all network namespaces share the directory of their control sockets.
static WIREGUARD_GO_STARTS: AtomicU32 = AtomicU32::new(0);

/// A system that carries the streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub(super) enum System {
    /// This product, with the TCP of the kernel at both ends
    Pangolin,
    /// This product, with the in-process TCP of the connector
    InProcess,
    /// The wireguard-go in $WIREGUARD_GO_BIN, or else Debian's, at both ends
    WireguardGo,
    /// No tunnel: TCP over the same interfaces
    Plain,
}

impl System {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Pangolin => "pangolin",
            Self::InProcess => "in-process",
            Self::WireguardGo => "wireguard-go",
            Self::Plain => "plain",
        }
    }
}

/// A running system. Dropping it ends its processes.
pub(super) struct RunningSystem {
    /// Address of the far end for the node.
    pub(super) far_end: SocketAddr,
    processes: Vec<Process>,
    _logs: tempfile::TempDir,
}

impl RunningSystem {
    /// Starts a system on the two hosts, and waits until the far end is reachable.
    ///
    /// # Errors
    /// A program does not start, or the far end is not reachable.
    pub(super) fn start(system: System, hosts: &Hosts, mtu: u16) -> Result<Self> {
        let logs = tempfile::tempdir()?;
        let mut running =
            Self { far_end: (SITE_INSIDE, load::PORT).into(), processes: Vec::new(), _logs: logs };
        match system {
            System::Pangolin | System::InProcess => {
                running.start_end(hosts, hosts.node(), mtu, &["node"])?;
                let in_process: &[&str] = if system == System::InProcess { &["--in-process"] } else { &[] };
                running.start_end(hosts, hosts.site(), mtu, &[&["site"], in_process].concat())?;
            }
            System::WireguardGo => {
                let number = WIREGUARD_GO_STARTS.fetch_add(1, Relaxed);
                let at_node = &format!("wgbnode{number}");
                let at_site = &format!("wgbsite{number}");
                running.start_wireguard_go(hosts.node(), at_node)?;
                running.start_wireguard_go(hosts.site(), at_site)?;
                configure(at_node, &node_key(), Some(WIREGUARD_PORT), &site_key(), SITE_INSIDE.into(), None)?;
                let to = Some(hosts.node_endpoint());
                configure(at_site, &site_key(), None, &node_key(), NODE_INSIDE.into(), to)?;
                for (plug, name, address) in
                    [(hosts.node(), at_node, NODE_INSIDE), (hosts.site(), at_site, SITE_INSIDE)]
                {
                    let batch =
                        format!("addr add {address}/16 dev {name}\nlink set dev {name} mtu {mtu} up\n");
                    ip(&plug.network, &batch)?;
                }
                running.send_first_packet(hosts)?;
            }
            System::Plain => running.far_end = (hosts.site().address, load::PORT).into(),
        }
        if let Err(error) = load::wait_until_reachable(&hosts.node().network, running.far_end) {
            let tails: String = running.processes.iter().map(Process::tail).collect();
            return Err(error.context(format!("{} does not carry data\n{tails}", system.name())));
        }
        Ok(running)
    }

    /// Returns the process ids of the node's end and of the site's end; none without a tunnel.
    pub(super) fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(Process::pid).collect()
    }

    /// Returns the CPU time so far in seconds, of the programs of the tunnel and of this program, which runs the load and the
    /// plain far end.
    pub(super) fn cpu(&self) -> Result<f64> {
        let mut pids = self.pids();
        pids.push(std::process::id());
        cpu_seconds(&pids)
    }

    fn spawn(&mut self, plug: &VirtualHost, name: &str, mut command: Command) -> Result<()> {
        plug.network.enter(&mut command);
        let log = self._logs.path().join(format!("{name}.log"));
        self.processes.push(Process::spawn(name, command, &log)?);
        Ok(())
    }

    fn start_end(&mut self, hosts: &Hosts, plug: &VirtualHost, mtu: u16, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("tunnel-end").args(arguments);
        command.args(["--node", &hosts.node_endpoint().to_string(), "--mtu", &mtu.to_string()]);
        self.spawn(plug, &plug.name.clone(), command)
    }

    fn start_wireguard_go(&mut self, plug: &VirtualHost, interface: &str) -> Result<()> {
        let mut command =
            std::env::var_os("WIREGUARD_GO_BIN").map_or_else(|| tool("wireguard-go"), Command::new);
        command.args(["--foreground", interface]).env("LOG_LEVEL", "error");
        self.spawn(plug, interface, command)
            .context("is wireguard-go installed? (Debian: apt-get install wireguard-go)")
    }

    /// Sends a packet from the site, because the node does not know the address of the site.
    fn send_first_packet(&self, hosts: &Hosts) -> Result<()> {
        hosts.site().network.within(|| {
            let socket = std::net::UdpSocket::bind((SITE_INSIDE, 0))?;
            socket.send_to(b"hello", (NODE_INSIDE, 9))?;
            Ok(())
        })
    }
}

/// Configures the key and the peer of a wireguard-go (cross-platform userspace protocol of wireguard.com/xplatform).
fn configure(
    interface: &str,
    key: &SecretKey,
    port: Option<u16>,
    peer: &SecretKey,
    allowed: IpAddr,
    endpoint: Option<SocketAddr>,
) -> Result<()> {
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut request = format!("set=1\nprivate_key={}\n", hex(&*key.to_bytes()));
    if let Some(port) = port {
        request += &format!("listen_port={port}\n");
    }
    request += &format!("public_key={}\nallowed_ip={allowed}/32\n", hex(&peer.public().0));
    if let Some(endpoint) = endpoint {
        request += &format!("endpoint={endpoint}\n");
    }
    let path = PathBuf::from(format!("/var/run/wireguard/{interface}.sock"));
    let until = Instant::now() + START_TIMEOUT;
    let mut control = loop {
        match UnixStream::connect(&path) {
            Ok(control) => break control,
            Err(error) if Instant::now() >= until => bail!("{}: {error}", path.display()),
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    control.write_all(format!("{request}\n").as_bytes())?;
    let mut answer = String::new();
    BufReader::new(control).read_line(&mut answer)?;
    ensure!(answer.trim() == "errno=0", "wireguard-go: {answer}");
    Ok(())
}
