//! The status file of a running connector, which `status` and `doctor` read.

use std::{
    collections::BTreeSet,
    fmt,
    fs::File,
    io::{self, Read as _, Write as _},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::Duration,
};

use ipnet::Ipv4Net;
use pangolin_core::Timestamp;
use pangolin_host::{AtomicFile, Durability};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{now, over_tls::Transport, service::CONFIG_FILE};

/// Interval for writing the file without changes. Its age shows whether the connector is running.
const WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// An older file is out of date.
const AGE_MAX: Duration = Duration::from_secs(30);
/// A node closes a control socket without messages after 60 to 65 seconds.
const OLD_SOCKET_LIFETIME: Duration = Duration::from_secs(70);
/// Smaller differences between clocks don't matter, in seconds.
const CLOCK_TOLERANCE: u64 = 10;
/// Maximum length of the file, in bytes. Enough for thousands of nodes.
const FILE_MAX: u64 = 1 << 20;

/// The state of a connector. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Version of the program.
    pub version: String,
    /// When the file was written.
    pub written: Timestamp,
    /// When the program was started.
    pub started: Timestamp,
    /// The control socket.
    pub control: ControlStatus,
    /// The site's tunnel address; none until the cluster has sent it.
    pub address: Option<Ipv4Addr>,
    /// The tunnels to nodes.
    pub tunnels: Vec<TunnelStatus>,
    /// Why the cluster gives this connector no tunnels.
    #[serde(default)]
    pub refused: Option<String>,
    /// The connectors with the site's credentials; empty if there is only this one.
    #[serde(default)]
    pub connectors: Vec<ConnectorStatus>,
    /// Whether each of them has its own secret, so that those that wait are invited spares.
    #[serde(default)]
    pub connectors_have_own_secrets: bool,
    /// Difference between this host's clock and the cluster's.
    #[serde(default)]
    pub clock: ClockOffset,
    /// The MTU of the tunnels, if larger packets are lost.
    #[serde(default)]
    pub smaller_mtu: Option<u16>,
    /// The blueprint file and Docker's socket, each with the reason if it can't be read.
    #[serde(default)]
    pub sources: std::collections::BTreeMap<String, Option<String>>,
    /// The connector locks this file while it runs.
    #[serde(default)]
    pub locked: bool,
    /// The networks that its settings allow.
    #[serde(default)]
    pub allowed_networks: Vec<Ipv4Net>,
    /// The networks that the cluster publishes at the site.
    #[serde(default)]
    pub networks: BTreeSet<Ipv4Net>,
}

impl Status {
    /// Returns the connector that has the site's tunnels, if this one waits as its spare.
    #[must_use]
    pub fn spare_for(&self) -> Option<&ConnectorStatus> {
        self.connectors.iter().find(|other| other.active && self.refused.is_some())
    }

    /// Whether the connector can carry traffic, or can take over as a spare.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.spare_for().is_some() || self.tunnels.iter().any(|tunnel| tunnel.alive)
    }

    /// Returns a line with the allowed networks, if there are any.
    pub(crate) fn allowed_networks_line(&self) -> Option<String> {
        let networks: Vec<String> = self.allowed_networks.iter().map(ToString::to_string).collect();
        (!networks.is_empty()).then(|| format!("allowed networks: {}", networks.join(", ")))
    }

    /// Returns a line for each published network of which the settings don't allow every address.
    pub(crate) fn closed_network_lines(&self) -> Vec<String> {
        let is_allowed =
            |network: &Ipv4Net| self.allowed_networks.iter().any(|allowed| allowed.contains(network));
        let line = |network: &Ipv4Net| {
            format!(
                "the cluster publishes {network}, but this connector does not allow all of it: to agree, add it to \
                 allow_network in {CONFIG_FILE}, or use --allow-network {network}, and restart the connector"
            )
        };
        self.networks.iter().filter(|network| !is_allowed(network)).map(line).collect()
    }

    /// Returns the connectors with the site's credentials, if there are several. After this connector has reconnected,
    /// the cluster also lists its previous control socket for a while. Both have the tunnels, whereas another connector
    /// would wait.
    #[must_use]
    pub fn duplicates(&self) -> &[ConnectorStatus] {
        let has_reconnected = self.written.since(self.control.since) < OLD_SOCKET_LIFETIME;
        if has_reconnected && self.connectors.iter().all(|connector| connector.active) {
            return &[];
        }
        &self.connectors
    }
}

/// A connector of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorStatus {
    /// Address of its control socket, as the cluster sees it.
    pub address: String,
    /// Whether it has the site's tunnels. Otherwise it waits until the other connector stops.
    pub active: bool,
}

/// Seconds by which the cluster's clock is ahead of this host's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClockOffset(pub i64);

impl ClockOffset {
    /// Calculates the offset from the `Date` header of a response that arrived at `now`.
    #[must_use]
    pub fn of_date(date: &str, now: Timestamp) -> Option<Self> {
        let date = time::OffsetDateTime::parse(date, &time::format_description::well_known::Rfc2822).ok()?;
        Some(Self(date.unix_timestamp() - i64::try_from(now.0 / 1000).ok()?))
    }

    /// Whether the offset is larger than network delays and rounding explain.
    #[must_use]
    pub fn is_wrong(self) -> bool {
        self.0.unsigned_abs() >= CLOCK_TOLERANCE
    }
}

impl fmt::Display for ClockOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0.unsigned_abs();
        let side = if self.0 < 0 { "ahead of" } else { "behind" };
        let time = match seconds {
            ..120 => format!("{seconds} s"),
            120..7200 => format!("{} min", seconds / 60),
            _ => format!("{} h", seconds / 3600),
        };
        write!(f, "this host's clock is {time} {side} the cluster's")
    }
}

/// State of the control socket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlStatus {
    /// The server; none if there is no socket.
    #[serde(rename = "door")]
    pub server: Option<String>,
    /// Time of the last change.
    pub since: Timestamp,
    /// Why there is no socket.
    pub problem: Option<String>,
}

impl ControlStatus {
    /// Returns since when there is a socket.
    pub(crate) fn connected_since(&self) -> Option<Timestamp> {
        self.server.as_ref().map(|_| self.since)
    }
}

/// State of the tunnel to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelStatus {
    /// Name of the node.
    pub node: String,
    /// Address of its WireGuard: `HOST:PORT`.
    pub endpoint: String,
    /// Address of its edge: `HOST:PORT`; empty if unknown.
    pub control: String,
    /// Whether the datagrams go over TLS, because UDP did not work.
    pub over_tls: bool,
    /// Number of stream connections that respond. Without one, TCP flows use WireGuard.
    #[serde(default)]
    pub stream_connections: usize,
    /// Whether it only finishes its connections, because other nodes are selected.
    #[serde(default)]
    pub closing: bool,
    /// Whether the node responds to probes inside the tunnel.
    pub alive: bool,
    /// Time of the last change; 0 if there was no attempt yet.
    pub since: Timestamp,
}

impl TunnelStatus {
    /// The transport of the datagrams.
    #[must_use]
    pub fn transport(&self) -> Transport {
        if self.over_tls { Transport::Tls } else { Transport::Udp }
    }
}

/// The status file can't be used.
#[derive(Debug, thiserror::Error)]
pub enum StatusError {
    /// The file does not exist or can't be read.
    #[error("{path}: {source}; check that the connector is running with this --status-file")]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file has an invalid format.
    #[error("{path} is not the status file of a connector: {reason}")]
    Parse {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
    /// The connector is not running.
    #[error("not running: the connector last wrote {path} {seconds} s ago")]
    NotRunning {
        /// The file.
        path: PathBuf,
        /// Its age in seconds.
        seconds: u64,
    },
}

/// Reads the status of a running connector.
///
/// # Errors
/// [`StatusError`] if the file is invalid or the connector is not running.
pub fn read(path: &Path) -> Result<Status, StatusError> {
    let source = |source| StatusError::Read { path: path.to_owned(), source };
    let parse = |reason| StatusError::Parse { path: path.to_owned(), reason };
    let file = File::open(path).map_err(source)?;
    if file.metadata().map_err(source)?.len() > FILE_MAX {
        return Err(parse(format!("it is longer than {FILE_MAX} bytes")));
    }
    let mut text = String::new();
    (&file).read_to_string(&mut text).map_err(source)?;
    let status: Status = serde_json::from_str(&text).map_err(|error| parse(error.to_string()))?;
    let age = now().since(status.written);
    // If this process can lock the file, the connector has stopped.
    let ended = status.locked && file.try_lock_shared().is_ok();
    if ended || age > AGE_MAX {
        return Err(StatusError::NotRunning { path: path.to_owned(), seconds: age.as_secs() });
    }
    Ok(status)
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(text: &str) {
    if let Ok(status) = serde_json::from_str::<Status>(text) {
        let again = serde_json::to_string(&status).expect("numbers and strings");
        assert_eq!(serde_json::from_str::<Status>(&again).expect("the same format"), status);
    }
}

/// Writes the status after each change. Runs forever.
pub(crate) async fn keep(path: PathBuf, mut status: watch::Receiver<Status>) {
    let mut warned = false;
    let mut locked_file = None;
    loop {
        let current = Status { written: now(), ..status.borrow_and_update().clone() };
        match write(&path, current) {
            Ok(file) => (locked_file, warned) = (Some(file), false),
            Err(error) if !warned => {
                tracing::warn!(path = %path.display(), %error, "failed to write the status file");
                warned = true;
            }
            Err(_) => {}
        }
        if let Ok(Err(_)) = timeout(WRITE_INTERVAL, status.changed()).await {
            drop(locked_file);
            return;
        }
    }
}

/// Replaces the file atomically, so that readers never see a part of it. Returns the file, locked if the file system
/// supports locks.
fn write(path: &Path, status: Status) -> io::Result<File> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    AtomicFile { path, temporary: new.as_ref(), mode: 0o666, durability: Durability::None }.write_with(
        |file| {
            let locked = file.try_lock().is_ok();
            file.write_all(&serde_json::to_vec(&Status { locked, ..status })?)
        },
    )
}

/// Formats the status as text for scripts, such as the installer. The lines about other connectors keep their released wording.
#[must_use]
pub fn lines(status: &Status) -> Vec<String> {
    let waiting = status.refused.iter().map(|reason| format!("waiting: {reason}"));
    let connectors = status.duplicates().iter().map(|connector| {
        let state = if connector.active { "has the site's tunnels" } else { "waits" };
        format!("connector with these credentials: {} {state}", connector.address)
    });
    lines_with(status, waiting.chain(connectors))
}

/// Formats the status as text for people. It does not mention credentials, because a spare usually has its own secret.
#[must_use]
pub fn terminal_lines(status: &Status) -> Vec<String> {
    let waiting = status.refused.iter().map(|reason| match status.spare_for() {
        Some(active) => format!(
            "waiting: another connector at {} is active; this one is a spare, and takes over when that one stops",
            active.address
        ),
        None => format!("waiting: {reason}"),
    });
    let connectors = status.duplicates().iter().map(|connector| {
        let state = if connector.active { "has the site's tunnels" } else { "waits as a spare" };
        format!("connector of this site: {} {state}", connector.address)
    });
    lines_with(status, waiting.chain(connectors))
}

/// `about_connectors` are the lines that say why this connector waits, and which connectors the site has.
fn lines_with(status: &Status, about_connectors: impl Iterator<Item = String>) -> Vec<String> {
    let ago = |at: Timestamp| format!("{} s", status.written.since(at).as_secs());
    let control = &status.control;
    let mut lines =
        vec![format!("pangolin-connector {}, running for {}", status.version, ago(status.started))];
    lines.push(match (&control.server, &control.problem) {
        (Some(server), _) => format!("control: {server} for {}", ago(control.since)),
        (None, Some(problem)) => format!("control: none for {}: {problem}", ago(control.since)),
        (None, None) => "control: connecting".to_owned(),
    });
    if status.clock.is_wrong() {
        lines.push(status.clock.to_string());
    }
    lines.extend(about_connectors);
    if let Some(mtu) = status.smaller_mtu {
        lines.push(format!(
            "larger packets are lost on the way: the tunnels use an MTU of {mtu} (--mtu {mtu})"
        ));
    }
    match status.address {
        Some(address) => lines.push(format!("site address: {address}")),
        None if status.refused.is_some() => {}
        None => lines.push("no tunnels yet: the cluster has not responded".to_owned()),
    }
    for tunnel in &status.tunnels {
        let transport = match tunnel.transport() {
            Transport::Udp => "UDP",
            Transport::Tls => "TLS",
        };
        let state = match (tunnel.alive, tunnel.since) {
            (true, since) => format!("alive for {}", ago(since)),
            (false, Timestamp(0)) => "not tried yet".to_owned(),
            (false, since) => format!("no answer for {}", ago(since)),
        };
        let streams = if tunnel.stream_connections > 0 { ", with streams" } else { "" };
        let closing = if tunnel.closing { ", closes after its last connection" } else { "" };
        lines.push(format!(
            "tunnel: {} at {} over {transport}: {state}{streams}{closing}",
            tunnel.node, tunnel.endpoint
        ));
    }
    lines.extend(status.allowed_networks_line());
    lines.extend(status.closed_network_lines());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> Status {
        let tunnel = TunnelStatus {
            node: "n1".into(),
            endpoint: "192.0.2.1:51820".into(),
            control: "192.0.2.1:443".into(),
            over_tls: false,
            stream_connections: 0,
            closing: false,
            alive: true,
            since: Timestamp(7_000),
        };
        Status {
            version: "1.0.0".into(),
            written: Timestamp(10_000),
            started: Timestamp(1_000),
            control: ControlStatus {
                server: Some("https://c".into()),
                since: Timestamp(4_000),
                problem: None,
            },
            address: Some(Ipv4Addr::new(100, 89, 4, 17)),
            tunnels: vec![
                tunnel.clone(),
                TunnelStatus { node: "n2".into(), alive: false, over_tls: true, ..tunnel },
            ],
            ..Status::default()
        }
    }

    #[test]
    fn a_status_is_formatted_as_text() {
        assert_eq!(
            lines(&status()),
            [
                "pangolin-connector 1.0.0, running for 9 s",
                "control: https://c for 6 s",
                "site address: 100.89.4.17",
                "tunnel: n1 at 192.0.2.1:51820 over UDP: alive for 3 s",
                "tunnel: n2 at 192.0.2.1:51820 over TLS: no answer for 3 s",
            ]
        );
    }

    #[test]
    fn a_spare_names_the_active_connector_in_a_terminal() {
        let connector = |address: &str, active| ConnectorStatus { address: address.into(), active };
        let connectors = vec![connector("192.0.2.7:5000", true), connector("192.0.2.8:5001", false)];
        let mut spare = Status { refused: Some("a reason".into()), connectors, ..status() };
        assert_eq!(
            terminal_lines(&spare)[2..5],
            [
                "waiting: another connector at 192.0.2.7:5000 is active; this one is a spare, and takes over when that one stops",
                "connector of this site: 192.0.2.7:5000 has the site's tunnels",
                "connector of this site: 192.0.2.8:5001 waits as a spare",
            ]
        );
        assert_eq!(
            lines(&spare)[2..5],
            [
                "waiting: a reason",
                "connector with these credentials: 192.0.2.7:5000 has the site's tunnels",
                "connector with these credentials: 192.0.2.8:5001 waits",
            ]
        );
        spare.connectors.clear();
        assert_eq!(terminal_lines(&spare), lines(&spare), "it was refused for another reason");
    }

    #[test]
    fn a_published_network_that_is_not_allowed_has_a_remedy() {
        let allowed_networks = vec!["10.0.0.0/16".parse().unwrap()];
        let networks = ["10.0.0.0/24", "10.1.0.0/24"].iter().map(|text| text.parse().unwrap()).collect();
        let lines = lines(&Status { allowed_networks, networks, ..status() });
        assert_eq!(lines.len(), 7);
        assert_eq!(lines[5], "allowed networks: 10.0.0.0/16");
        assert!(lines[6].contains("--allow-network 10.1.0.0/24"), "{lines:?}");
    }

    #[test]
    fn a_connector_with_a_new_address_is_not_its_own_duplicate() {
        for (other_is_active, written, expected) in
            [(true, 10_000, 0), (true, 100_000, 2), (false, 10_000, 2)]
        {
            let connectors =
                [true, other_is_active].map(|active| ConnectorStatus { address: String::new(), active });
            let status = Status { connectors: connectors.into(), written: Timestamp(written), ..status() };
            assert_eq!(status.duplicates().len(), expected, "{other_is_active} {written}");
        }
    }

    #[test]
    fn a_connector_is_ready_with_a_live_tunnel_or_as_a_spare() {
        assert!(status().is_ready());
        assert!(!Status::default().is_ready(), "it has not connected");
        let mut without_tunnel = status();
        without_tunnel.tunnels[0].alive = false;
        without_tunnel.connectors = vec![ConnectorStatus { address: String::new(), active: true }];
        assert!(!without_tunnel.is_ready(), "it is the active one");
        let mut refused = Status { refused: Some("a reason".into()), ..without_tunnel };
        assert!(refused.is_ready(), "it is a spare");
        refused.connectors.clear();
        assert!(!refused.is_ready(), "it was refused for another reason");
    }

    #[test]
    fn the_status_can_be_read_while_the_connector_runs() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("status.json");
        assert!(matches!(read(&path), Err(StatusError::Read { .. })));
        let current = Status { written: now(), ..status() };
        let file = write(&path, current.clone()).unwrap();
        assert_eq!(read(&path).unwrap(), Status { locked: true, ..current.clone() });
        drop(file);
        let error = read(&path).unwrap_err();
        assert!(matches!(error, StatusError::NotRunning { .. }) && error.to_string().contains("not running"));
        let of_earlier_version = serde_json::to_string(&current).unwrap();
        std::fs::write(&path, of_earlier_version).unwrap();
        assert_eq!(read(&path).unwrap(), current, "the earlier version does not lock the file");
        let _file = write(&path, Status { written: Timestamp(1), ..current }).unwrap();
        assert!(matches!(read(&path), Err(StatusError::NotRunning { .. })));
        std::fs::write(&path, "{").unwrap();
        assert!(matches!(read(&path), Err(StatusError::Parse { .. })));
    }

    #[test]
    fn the_clock_offset_comes_from_the_date_header() {
        let date = "Tue, 22 Dec 2026 01:20:00 GMT";
        let cases = [
            (1_797_902_400_000, "0 s behind", false),
            (1_797_902_395_000, "5 s behind", false),
            (1_797_901_200_000, "20 min behind", true),
            (1_797_909_700_000, "2 h ahead of", true),
        ];
        for (now, text, wrong) in cases {
            let offset = ClockOffset::of_date(date, Timestamp(now)).unwrap();
            assert_eq!(offset.to_string(), format!("this host's clock is {text} the cluster's"));
            assert_eq!(offset.is_wrong(), wrong, "{text}");
        }
        assert_eq!(ClockOffset::of_date("yesterday", Timestamp(0)), None);
    }
}
