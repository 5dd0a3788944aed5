//! The keys of the configuration file, and the same file with all defaults. Their comments become docs/configuration.md.

use std::{
    net::{IpAddr, SocketAddr},
    num::{NonZeroU16, NonZeroUsize},
    path::PathBuf,
    time::Duration,
};

use ipnet::IpNet;
use pangolin_core::Slug;
use pangolin_tunnel::BackendChoice;
use serde::{Deserialize, Serialize};

use super::{Config, LogFormat, SYSTEM_AUTHORITIES, TimingChoice, traefik::TraefikSection};

/// The content of the file, version 1.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct V1 {
    pub(super) version: u32,
    pub(super) node: NodeSection,
    #[serde(default)]
    pub(super) peer: PeerSection,
    #[serde(default)]
    pub(super) edge: EdgeSection,
    #[serde(default)]
    pub(super) dns: DnsSection,
    #[serde(default)]
    pub(super) tunnel: TunnelSection,
    #[serde(default)]
    pub(super) floating: FloatingSection,
    #[serde(default)]
    pub(super) backup: BackupSection,
    #[serde(default)]
    pub(super) local_targets: LocalTargetsSection,
    #[serde(default)]
    pub(super) log: LogSection,
    #[serde(default)]
    pub(super) metrics: MetricsSection,
    pub(super) traefik: Option<TraefikSection>,
    pub(super) postgres: Option<ServiceSection>,
    pub(super) valkey: Option<ServiceSection>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeSection {
    /// Short name of the node, and its name in the zone of the cluster. You can't change it after the node has joined.
    pub(super) name: String,
    /// Directory of the permanent data.
    #[serde(default = "default_state_dir")]
    pub(super) state_dir: PathBuf,
    /// Directory of the local socket.
    #[serde(default = "default_runtime_dir")]
    pub(super) runtime_dir: PathBuf,
    /// Addresses at which others reach this host, also if a router translates them.
    pub(super) public_addresses: Vec<IpAddr>,
    /// Location of the node. Sites in the same region [use it first](tunnels.md), and [DNS](dns.md) can prefer it for clients
    /// there.
    pub(super) region: Option<Slug>,
    /// Whether connectors and the other nodes [try its public ports](outside-checks.md).
    pub(super) check_ports: Option<bool>,
}

fn default_state_dir() -> PathBuf {
    "/var/lib/pangolin".into()
}

fn default_runtime_dir() -> PathBuf {
    "/run/pangolin".into()
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PeerSection {
    /// Where the node listens for other nodes.
    pub(super) listen: Option<SocketAddr>,
    /// Where other nodes connect to. The default follows `peer.listen` if you set that.
    pub(super) advertise: Option<SocketAddr>,
    /// `lan` for round trips up to 50 ms between nodes, `wan` for up to 400 ms. Default: `wan` if the node has measured more than 50 ms
    /// before its start, else `lan`.
    pub(super) timing: Option<TimingChoice>,
    /// Whether a leader that had contact to a majority in the last 200 ms answers reads without asking again. Default: `false` in
    /// virtual machines, else `true`.
    pub(super) lease_reads: Option<bool>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EdgeSection {
    /// Where the node serves HTTPS.
    pub(super) https: Option<Vec<SocketAddr>>,
    /// Where the node redirects to HTTPS.
    pub(super) http: Option<Vec<SocketAddr>>,
    /// Whether the node also serves HTTP/3, on the UDP ports of `edge.https`. `init` and `join` write `true`. Not together with
    /// `edge.public_port`.
    pub(super) http3: Option<bool>,
    /// The HTTPS port for visitors, if [a web server](web-server.md) forwards it. Default: port of `edge.https`.
    pub(super) public_port: Option<NonZeroU16>,
    /// [Connections of visitors](traffic.md#how-many-connections), as far as the open files allow. At the limit, the longest idle
    /// one is closed. Default: from the memory of the host.
    pub(super) connections: Option<NonZeroUsize>,
    /// Those from one client address (IPv6: /64). Default: from `edge.connections`.
    pub(super) connections_per_address: Option<NonZeroUsize>,
    /// Requests that wait for the response of one target. Further ones get 503. Default: from `edge.connections`.
    pub(super) requests_per_target: Option<NonZeroUsize>,
    /// WebSockets, running responses and slow uploads of one target, in addition to those requests. Default: from `edge.connections`.
    pub(super) sessions_per_target: Option<NonZeroUsize>,
    /// Seconds that a client can pause within a request, before it gets 408. HTTP/2 requests of unknown length, such as gRPC
    /// streams, use `edge.stream_timeout`.
    pub(super) request_timeout: Option<u32>,
    /// Seconds that a target can take to read more of a request or to begin its response, before the client gets 504.
    pub(super) response_timeout: Option<u32>,
    /// Seconds without data in either direction after which a response is cut off.
    pub(super) stream_timeout: Option<u32>,
    /// Requests to one target that a client address (IPv6: /64) can stall. More are closed, but only while others wait for that
    /// target.
    pub(super) stalled_per_address: Option<usize>,
    /// Responses and connections whose receiver has read nothing for 10 seconds. Further ones are reset. One resource can have
    /// half of them, and one client address an eighth.
    pub(super) stalled_connections: Option<usize>,
    /// MiB of memory for [copies of static files](traffic.md#copies-of-static-files). With 0, the node keeps none. Default: from the
    /// memory of the host.
    pub(super) copies_mib: Option<u32>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DnsSection {
    /// Where the node answers DNS. `0.0.0.0` and `::` are not allowed.
    pub(super) listen: Option<Vec<SocketAddr>>,
    /// Path or list of paths of [location databases](locations.md) on this host. They take precedence over those of the cluster.
    /// If a file can't be used, the node starts without it, and `pangolind config` warns but exits with 0.
    pub(super) regions: Option<Paths>,
    /// Up to three resolvers that find the name servers of parent zones, such as `["192.0.2.53:53"]`. You can also name an
    /// authoritative server of the parent zone. Devices in the VPN use them too, and need one that resolves internet names.
    /// Default: those in `/etc/resolv.conf`.
    #[serde(default)]
    pub(super) resolvers: Vec<SocketAddr>,
    /// Whether this node watches the delegations while it leads. The default is `false` if all its public addresses are loopback
    /// addresses and `dns.resolvers` is not set.
    pub(super) watch_delegation: Option<bool>,
}

/// One address or several.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected an address with a port, such as \"192.0.2.1:51820\", or a list of them"
)]
pub(super) enum Addresses {
    One(SocketAddr),
    List(Vec<SocketAddr>),
}

/// One path or several.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a path in quotation marks, or a list of paths")]
pub(super) enum Paths {
    One(PathBuf),
    List(Vec<PathBuf>),
}

impl From<Paths> for Vec<PathBuf> {
    fn from(paths: Paths) -> Self {
        match paths {
            Paths::One(path) => vec![path],
            Paths::List(paths) => paths,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TunnelSection {
    /// Where the node listens for tunnels: one address, or a list with the same port.
    pub(super) listen: Option<Addresses>,
    /// Where connectors send their packets first, as `HOST:PORT`. The default follows `tunnel.listen` if you set that.
    pub(super) endpoint: Option<String>,
    /// [Implementation of WireGuard](tunnels.md): `kernel`, `tun` or `in-process`. `auto` uses `tun`.
    #[serde(default)]
    pub(super) backend: BackendName,
    /// Name of the network interface.
    pub(super) interface: Option<String>,
    /// Largest packet in the tunnels, 576 to 1420 bytes.
    pub(super) mtu: Option<u16>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum BackendName {
    #[default]
    Auto,
    Kernel,
    Tun,
    InProcess,
}

impl From<BackendName> for BackendChoice {
    fn from(name: BackendName) -> Self {
        match name {
            BackendName::Auto => Self::Auto,
            BackendName::Kernel => Self::Kernel,
            BackendName::Tun => Self::Tun,
            BackendName::InProcess => Self::InProcess,
        }
    }
}

/// Addresses that this node can use for local sites.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LocalTargetsSection {
    /// Networks that the node can reach for sites without a connector, even if they are refused by default.
    #[serde(default)]
    pub(super) allow: Vec<IpNet>,
    /// Networks that it must not reach for them. The smallest matching network of both lists counts.
    #[serde(default)]
    pub(super) deny: Vec<IpNet>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FloatingSection {
    /// Program that directs a [floating address](floating-addresses.md#another-hosting-company) with the driver `command` to this node.
    pub(super) command: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BackupSection {
    /// Whether the node creates hourly [backups](backups.md), and archives the log.
    pub(super) enabled: Option<bool>,
    /// Directory of the backups. Default: `backups` in `node.state_dir`.
    pub(super) dir: Option<PathBuf>,
    /// Second directory for copies, for example a mounted share.
    pub(super) second_dir: Option<PathBuf>,
    pub(super) s3: Option<S3Section>,
    /// Number of hours for which hourly backups are kept.
    pub(super) hourly: Option<u16>,
    /// Number of days for which daily backups are kept.
    pub(super) daily: Option<u16>,
    /// Interval for archiving new log entries, 1 to 3600.
    pub(super) archive_seconds: Option<u16>,
}

/// A bucket of an S3-compatible store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct S3Section {
    /// URL of an S3-compatible store for copies.
    pub(super) endpoint: String,
    /// Name of the bucket.
    pub(super) bucket: String,
    /// Whether the store expects the bucket in the host name: `https://BUCKET.HOST`.
    #[serde(default)]
    pub(super) virtual_hosted: bool,
    /// Region of the bucket.
    pub(super) region: Option<String>,
    /// Prefix of the objects.
    pub(super) prefix: Option<String>,
    /// ID of the access key.
    pub(super) key_id: String,
    /// File with the secret of the key. Only the user `pangolin` must be able to read it.
    pub(super) secret_file: PathBuf,
    /// Certificate authorities to trust.
    pub(super) ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogSection {
    /// `text` or `json`. `init` and `join` write `text`. Default: `text` in a terminal, else `json`.
    pub(super) format: Option<LogFormat>,
    /// Messages to log, in the syntax of `tracing`, such as `info,pangolin_tunnel=debug`.
    pub(super) filter: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsSection {
    /// Where the node exports [metrics](metrics.md), such as `["127.0.0.1:9465"]`.
    pub(super) listen: Option<Vec<SocketAddr>>,
    /// File with the token that clients must send. It is required on public addresses. A new token needs no restart.
    pub(super) token_file: Option<PathBuf>,
    /// Whether the node also exports [counters for each resource](metrics.md#metrics-per-resource).
    pub(super) per_resource: Option<bool>,
}

/// An external service: Postgres or Valkey.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServiceSection {
    /// Address of the service, without the password. It connects only this node, not [the cluster](services.md).
    pub(super) url: String,
    /// File with the password. Only the user `pangolin` must be able to read it.
    pub(super) password_file: Option<PathBuf>,
    /// Certificate authorities to trust.
    pub(super) ca_file: Option<PathBuf>,
}

impl V1 {
    /// Adds the missing keys, with the defaults in `config`.
    pub(super) fn with_defaults(mut self, config: &Config) -> Self {
        let seconds = |time: Duration| u32::try_from(time.as_secs()).ok();
        let small = |number: usize| u16::try_from(number).ok();
        self.node.check_ports = Some(config.check_ports);
        self.peer.listen = Some(config.peer_listen);
        self.peer.advertise = Some(config.peer_advertise);
        self.edge = EdgeSection {
            https: Some(config.https.clone()),
            http: Some(config.http.clone()),
            http3: Some(config.http3),
            request_timeout: seconds(config.edge_limits.request_timeout),
            response_timeout: seconds(config.edge_limits.response_timeout),
            stream_timeout: seconds(config.edge_limits.stream_timeout),
            stalled_per_address: Some(config.edge_limits.stalled_per_address),
            stalled_connections: Some(config.edge_limits.stalled_connections),
            // The other defaults are not written down, so that they continue to follow the host and `edge.https`.
            ..self.edge
        };
        self.dns.listen = Some(config.dns.clone());
        self.dns.watch_delegation = Some(config.watch_delegation);
        self.tunnel.listen = Some(match &config.more_tunnel_addresses[..] {
            [] => Addresses::One(config.tunnel_listen),
            more => Addresses::List([&[config.tunnel_listen], more].concat()),
        });
        self.tunnel.endpoint = Some(config.tunnel_endpoint.clone());
        self.tunnel.interface = Some(config.tunnel_interface.clone());
        self.tunnel.mtu = Some(config.tunnel_mtu);
        self.backup.enabled = Some(config.backup.enabled);
        self.backup.dir = Some(config.backup.dir.clone());
        self.backup.hourly = small(config.backup.retention.hourly);
        self.backup.daily = small(config.backup.retention.daily);
        self.backup.archive_seconds = u16::try_from(config.backup.archive_every.as_secs()).ok();
        if let (Some(s3), Some(bucket)) = (&mut self.backup.s3, &config.backup.bucket) {
            s3.region = Some(bucket.region.clone());
            s3.ca_file = Some(bucket.authorities.clone());
        }
        self.traefik = config.traefik.as_ref().map(TraefikSection::of);
        self.log.filter = Some(config.log_filter.clone());
        self.metrics.listen = Some(config.metrics.listen.clone());
        self.metrics.per_resource = Some(config.metrics.per_resource);
        for service in [&mut self.postgres, &mut self.valkey].into_iter().flatten() {
            service.ca_file.get_or_insert_with(|| PathBuf::from(SYSTEM_AUTHORITIES));
        }
        self
    }
}
