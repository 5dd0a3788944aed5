//! The keys of the configuration file, and the same file with all defaults.

use std::{
    net::{IpAddr, SocketAddr},
    num::NonZeroU16,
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
    pub(super) name: String,
    #[serde(default = "default_state_dir")]
    pub(super) state_dir: PathBuf,
    #[serde(default = "default_runtime_dir")]
    pub(super) runtime_dir: PathBuf,
    pub(super) public_addresses: Vec<IpAddr>,
    pub(super) region: Option<Slug>,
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
    pub(super) listen: Option<SocketAddr>,
    pub(super) advertise: Option<SocketAddr>,
    #[serde(default)]
    pub(super) timing: TimingChoice,
    pub(super) lease_reads: Option<bool>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EdgeSection {
    pub(super) https: Option<Vec<SocketAddr>>,
    pub(super) http: Option<Vec<SocketAddr>>,
    pub(super) http3: Option<bool>,
    pub(super) public_port: Option<NonZeroU16>,
    pub(super) request_timeout: Option<u32>,
    pub(super) response_timeout: Option<u32>,
    pub(super) stream_timeout: Option<u32>,
    pub(super) stalled_per_address: Option<usize>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DnsSection {
    pub(super) listen: Option<Vec<SocketAddr>>,
    pub(super) regions: Option<Paths>,
    #[serde(default)]
    pub(super) resolvers: Vec<SocketAddr>,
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
    pub(super) listen: Option<Addresses>,
    pub(super) endpoint: Option<String>,
    #[serde(default)]
    pub(super) backend: BackendName,
    pub(super) interface: Option<String>,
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
    #[serde(default)]
    pub(super) allow: Vec<IpNet>,
    #[serde(default)]
    pub(super) deny: Vec<IpNet>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BackupSection {
    pub(super) enabled: Option<bool>,
    pub(super) dir: Option<PathBuf>,
    pub(super) second_dir: Option<PathBuf>,
    pub(super) s3: Option<S3Section>,
    pub(super) hourly: Option<u16>,
    pub(super) daily: Option<u16>,
    pub(super) archive_seconds: Option<u16>,
}

/// A bucket of an S3-compatible store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct S3Section {
    pub(super) endpoint: String,
    pub(super) bucket: String,
    #[serde(default)]
    pub(super) virtual_hosted: bool,
    pub(super) region: Option<String>,
    pub(super) prefix: Option<String>,
    pub(super) key_id: String,
    pub(super) secret_file: PathBuf,
    pub(super) ca_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LogSection {
    pub(super) format: Option<LogFormat>,
    pub(super) filter: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsSection {
    pub(super) listen: Option<Vec<SocketAddr>>,
    pub(super) token_file: Option<PathBuf>,
    pub(super) per_resource: Option<bool>,
}

/// An external service: Postgres or Valkey.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServiceSection {
    pub(super) url: String,
    pub(super) password_file: Option<PathBuf>,
    pub(super) ca_file: Option<PathBuf>,
}

impl V1 {
    /// Adds the missing keys, with the defaults in `config`.
    pub(super) fn with_defaults(mut self, config: &Config) -> Self {
        let seconds = |time: Duration| u32::try_from(time.as_secs()).ok();
        let small = |number: usize| u16::try_from(number).ok();
        self.peer.listen = Some(config.peer_listen);
        self.peer.advertise = Some(config.peer_advertise);
        self.edge = EdgeSection {
            https: Some(config.https.clone()),
            http: Some(config.http.clone()),
            http3: Some(config.http3),
            public_port: self.edge.public_port,
            request_timeout: seconds(config.edge_limits.request_timeout),
            response_timeout: seconds(config.edge_limits.response_timeout),
            stream_timeout: seconds(config.edge_limits.stream_timeout),
            stalled_per_address: Some(config.edge_limits.stalled_per_address),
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
