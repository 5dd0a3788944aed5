//! Checks the values of the configuration file, and fills in the defaults.

use std::{
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use pangolin_core::Slug;
use pangolin_edge::Limits;
use pangolin_host::memory;
use pangolin_storage::{
    UrlError,
    backup::{BucketConfig, Retention},
    postgres::PostgresConfig,
    valkey::ValkeyConfig,
};

use super::{
    Config, ConfigError, SYSTEM_AUTHORITIES,
    file::{Addresses, BackupSection, EdgeSection, LocalTargetsSection, S3Section, ServiceSection, V1},
};
use crate::{
    data::backup::BackupConfig, serving::relay::local_targets::LocalTargets, watching::metrics::MetricsConfig,
};

/// Port between nodes.
const PEER_PORT: u16 = 7420;
/// Port of the tunnels.
const TUNNEL_PORT: u16 = 51820;
/// Default filter for log lines: only warnings of libraries.
const LOG_FILTER: &str = "info,openraft=error,gotatun=warn,deadpool=error";
/// Seconds between two runs of the log archive.
const ARCHIVE_SECONDS: u16 = 10;
/// Region of a bucket if its store has none.
const S3_REGION: &str = "us-east-1";
/// Longest idle time that the edge permits: a week.
const EDGE_SECONDS_MAX: u32 = 7 * 24 * 3600;
/// Most addresses of one kind.
const LISTEN_MAX: usize = 16;
/// Most addresses in `dns.resolvers`, as in resolv.conf(5). Each one that does not answer delays a query.
const RESOLVERS_MAX: usize = 3;
/// Most files in `dns.regions`. Each is kept in memory, and a lookup can use all of them.
const DATABASES_MAX: usize = 8;
/// Longest name of a network interface (Linux `IFNAMSIZ` less the terminating zero).
const INTERFACE_MAX: usize = 15;

impl EdgeSection {
    fn limits(&self) -> Result<Limits, (&'static str, String)> {
        let mut limits = Limits::default();
        if let Some(connections) = self.connections {
            limits = limits.with_connections(connections.get());
        }
        for (value, limit) in [
            (self.connections_per_address, &mut limits.connections_per_address),
            (self.requests_per_target, &mut limits.requests_per_target),
            (self.sessions_per_target, &mut limits.sessions_per_target),
        ] {
            if let Some(value) = value {
                *limit = value.get();
            }
        }
        for (key, seconds, limit) in [
            ("edge.request_timeout", self.request_timeout, &mut limits.request_timeout),
            ("edge.response_timeout", self.response_timeout, &mut limits.response_timeout),
            ("edge.stream_timeout", self.stream_timeout, &mut limits.stream_timeout),
        ] {
            match seconds {
                None => {}
                Some(seconds @ 1..=EDGE_SECONDS_MAX) => *limit = Duration::from_secs(seconds.into()),
                Some(seconds) => {
                    return Err((
                        key,
                        format!("{seconds} is not a number of seconds from 1 to {EDGE_SECONDS_MAX}"),
                    ));
                }
            }
        }
        if let Some(stalled) = self.stalled_per_address {
            limits.stalled_per_address = stalled;
        }
        if let Some(stalled) = self.stalled_connections {
            limits.stalled_connections = stalled;
        }
        if let Some(mib) = self.copies_mib {
            let bytes = u64::from(mib) << 20;
            let total = memory::total();
            if bytes > total {
                return Err((
                    "edge.copies_mib",
                    format!("{mib} is more than the memory of this host, {} MiB", total >> 20),
                ));
            }
            limits.copy_budget = usize::try_from(bytes).unwrap_or(usize::MAX);
        }
        Ok(limits)
    }
}

impl S3Section {
    fn check(self) -> Result<BucketConfig, (&'static str, String)> {
        if !["https://", "http://"].iter().any(|scheme| self.endpoint.starts_with(scheme)) {
            return Err(("backup.s3.endpoint", format!("{:?} does not begin with https://", self.endpoint)));
        }
        let plain = |text: &str| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || ".-_/".contains(c))
        };
        if !plain(&self.bucket) || self.bucket.contains('/') {
            return Err(("backup.s3.bucket", format!("{:?} is not the name of a bucket", self.bucket)));
        }
        let prefix = self.prefix.unwrap_or_default();
        let prefix = prefix.trim_matches('/');
        if !prefix.is_empty()
            && (!plain(prefix) || prefix.split('/').any(|part| ["", ".", ".."].contains(&part)))
        {
            return Err((
                "backup.s3.prefix",
                format!("{prefix:?} has other characters than a-z, 0-9, - _ . and /"),
            ));
        }
        Ok(BucketConfig {
            endpoint: self.endpoint,
            bucket: self.bucket,
            virtual_hosted: self.virtual_hosted,
            region: self.region.unwrap_or_else(|| S3_REGION.to_owned()),
            prefix: prefix.to_owned(),
            key_id: self.key_id,
            secret_file: self.secret_file,
            authorities: self.ca_file.unwrap_or_else(|| PathBuf::from(SYSTEM_AUTHORITIES)),
        })
    }
}

impl BackupSection {
    fn check(self, state_dir: &Path) -> Result<BackupConfig, (&'static str, String)> {
        let defaults = Retention::default();
        let seconds = self.archive_seconds.unwrap_or(ARCHIVE_SECONDS);
        if !(1..=3600).contains(&seconds) {
            return Err(("backup.archive_seconds", format!("{seconds} is not between 1 and 3600")));
        }
        let dir = self.dir.unwrap_or_else(|| state_dir.join("backups"));
        if self.second_dir.as_ref() == Some(&dir) {
            return Err(("backup.second_dir", "it is the same directory as the first one".into()));
        }
        Ok(BackupConfig {
            enabled: self.enabled.unwrap_or(true),
            dir,
            second_dir: self.second_dir,
            bucket: self.s3.map(S3Section::check).transpose()?,
            retention: Retention {
                hourly: self.hourly.map_or(defaults.hourly, usize::from),
                daily: self.daily.map_or(defaults.daily, usize::from),
                ..defaults
            },
            archive_every: Duration::from_secs(u64::from(seconds)),
        })
    }
}

impl ServiceSection {
    /// Converts the settings of a service.
    fn checked_by<T>(
        self,
        config: fn(&str, Option<PathBuf>, PathBuf) -> Result<T, UrlError>,
    ) -> Result<T, UrlError> {
        let authorities = self.ca_file.unwrap_or_else(|| PathBuf::from(SYSTEM_AUTHORITIES));
        config(&self.url, self.password_file, authorities)
    }
}

impl V1 {
    /// Checks the values and adds the defaults. `listen_on` returns the address of this host for a public one.
    pub(super) fn check(self, path: &Path, listen_on: fn(IpAddr) -> IpAddr) -> Result<Config, ConfigError> {
        let bad = |key, reason: String| ConfigError::Value { path: path.to_owned(), key, reason };
        let name: Slug = self.node.name.parse().map_err(|error| bad("node.name", format!("{error}")))?;
        let Some(first) = self.node.public_addresses.first().copied() else {
            return Err(bad(
                "node.public_addresses",
                "at least one address is needed: DNS answers it".into(),
            ));
        };
        if self.node.public_addresses.iter().any(IpAddr::is_unspecified) {
            return Err(bad(
                "node.public_addresses",
                "clients can't connect to an unspecified address".into(),
            ));
        }
        let public_addresses = self.node.public_addresses;
        let own: Vec<IpAddr> = public_addresses.iter().map(|ip| listen_on(*ip)).collect();
        let forwarded_addresses =
            public_addresses.iter().filter(|public| !own.contains(public)).copied().collect();
        let pairs = public_addresses.iter().copied().zip(own.iter().copied());
        let host_addresses =
            pairs.filter(|(_, own)| self.peer.listen.is_none() || super::is_private(*own)).collect();
        let chosen = [&self.edge.https, &self.edge.http, &self.dns.listen, &self.metrics.listen];
        let follows_host = self.peer.listen.is_none()
            && self.tunnel.listen.is_none()
            && !chosen.into_iter().flatten().flatten().any(|address| own.contains(&address.ip()));
        // Several public addresses can have the same address on this host.
        let on_each = |port| {
            let distinct = own.iter().enumerate().filter(|(at, ip)| !own[..*at].contains(ip));
            distinct.map(|(_, ip)| SocketAddr::new(*ip, port)).collect()
        };
        // The public address for others, if the file contains an address of this host or none.
        let announced = |named: Option<SocketAddr>, port| match named {
            Some(at) if !at.ip().is_unspecified() => at,
            at => SocketAddr::new(first, at.map_or(port, |at| at.port())),
        };
        let peer_advertise = self.peer.advertise.unwrap_or_else(|| announced(self.peer.listen, PEER_PORT));
        let peer_listen = self.peer.listen.unwrap_or_else(|| SocketAddr::new(own[0], PEER_PORT));
        let (named, tunnels): (_, Vec<SocketAddr>) = match self.tunnel.listen {
            None => (None, on_each(TUNNEL_PORT)),
            Some(Addresses::One(address)) => (Some(address), vec![address]),
            Some(Addresses::List(addresses)) => (addresses.first().copied(), addresses),
        };
        let Some(&tunnel_listen) =
            tunnels.first().filter(|first| tunnels.iter().all(|at| at.port() == first.port()))
        else {
            return Err(bad("tunnel.listen", "use at least one address, and the same port for all".into()));
        };
        let tunnel_endpoint =
            self.tunnel.endpoint.unwrap_or_else(|| announced(named, TUNNEL_PORT).to_string());
        if tunnel_endpoint.rsplit_once(':').is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
            return Err(bad("tunnel.endpoint", format!("{tunnel_endpoint:?} is not HOST:PORT")));
        }
        let tunnel_interface = self.tunnel.interface.unwrap_or_else(|| "pangolin0".into());
        let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if tunnel_interface.is_empty()
            || tunnel_interface.len() > INTERFACE_MAX
            || !tunnel_interface.chars().all(plain)
        {
            let reason = format!("{tunnel_interface:?} is not 1 to {INTERFACE_MAX} letters, digits, - or _");
            return Err(bad("tunnel.interface", reason));
        }
        let tunnel_mtu = self.tunnel.mtu.unwrap_or(1280);
        if !(576..=1420).contains(&tunnel_mtu) {
            return Err(bad("tunnel.mtu", format!("{tunnel_mtu} is not between 576 and 1420")));
        }
        let edge_limits = self.edge.limits().map_err(|(key, reason)| bad(key, reason))?;
        let https: Vec<SocketAddr> = self.edge.https.unwrap_or_else(|| on_each(443));
        let http: Vec<SocketAddr> = self.edge.http.unwrap_or_else(|| on_each(80));
        let dns: Vec<SocketAddr> = self.dns.listen.unwrap_or_else(|| on_each(53));
        let metrics = MetricsConfig {
            listen: self.metrics.listen.unwrap_or_default(),
            token_file: self.metrics.token_file,
            per_resource: self.metrics.per_resource.unwrap_or_default(),
        };
        metrics.check().map_err(|error| bad("metrics.listen", error.to_string()))?;
        for (key, list) in [
            ("edge.https", &https),
            ("edge.http", &http),
            ("dns.listen", &dns),
            ("tunnel.listen", &tunnels),
            ("metrics.listen", &metrics.listen),
        ] {
            if list.len() > LISTEN_MAX {
                return Err(bad(key, format!("{} addresses; {LISTEN_MAX} are allowed", list.len())));
            }
        }
        if let Some(any) = dns.iter().find(|address| address.ip().is_unspecified()) {
            let reason = format!(
                "{any} means every address of the host, and responses over UDP could come from the wrong one: list \
                 the addresses"
            );
            return Err(bad("dns.listen", reason));
        }
        let dns_regions = self.dns.regions.map(Vec::from).unwrap_or_default();
        if dns_regions.len() > DATABASES_MAX {
            return Err(bad(
                "dns.regions",
                format!("{} files; {DATABASES_MAX} are allowed", dns_regions.len()),
            ));
        }
        let dns_resolvers = self.dns.resolvers;
        if dns_resolvers.len() > RESOLVERS_MAX {
            let reason = format!("{} addresses; {RESOLVERS_MAX} are allowed", dns_resolvers.len());
            return Err(bad("dns.resolvers", reason));
        }
        // No public zone is delegated to a loopback address.
        let is_local = dns_resolvers.is_empty() && public_addresses.iter().all(IpAddr::is_loopback);
        let watch_delegation = self.dns.watch_delegation.unwrap_or(!is_local);
        if https.is_empty() {
            return Err(bad("edge.https", "connectors and users need at least one address".into()));
        }
        let public_port = self.edge.public_port.map(std::num::NonZeroU16::get);
        let http3 = self.edge.http3.unwrap_or_default();
        if http3 && public_port.is_some() {
            let reason = "HTTP/3 does not work behind the proxy that edge.public_port describes: remove one of the two keys";
            return Err(bad("edge.http3", reason.into()));
        }
        if http3 && https.iter().any(|address| address.port() == tunnel_listen.port()) {
            let reason = format!(
                "tunnel.listen already uses UDP port {}: change it, or remove this key",
                tunnel_listen.port()
            );
            return Err(bad("edge.http3", reason));
        }
        let traefik = self.traefik.map(|section| section.check(&https, public_port)).transpose();
        let traefik = traefik.map_err(|(key, reason)| bad(key, reason))?;
        let LocalTargetsSection { allow, deny } = self.local_targets;
        let local_targets =
            LocalTargets::new(allow, deny).map_err(|error| bad("local_targets", error.to_string()))?;
        let backup = self.backup.check(&self.node.state_dir).map_err(|(key, reason)| bad(key, reason))?;
        let postgres = self.postgres.map(|section| section.checked_by(PostgresConfig::new)).transpose();
        let postgres = postgres.map_err(|error| bad("postgres.url", error.to_string()))?;
        let valkey = self.valkey.map(|section| section.checked_by(ValkeyConfig::new)).transpose();
        let valkey = valkey.map_err(|error| bad("valkey.url", error.to_string()))?;
        if self.floating.command.as_ref().is_some_and(|program| program.is_relative()) {
            return Err(bad(
                "floating.command",
                "use the absolute path of a program, without arguments".to_owned(),
            ));
        }
        Ok(Config {
            path: path.to_owned(),
            floating_command: self.floating.command,
            backup,
            name,
            state_dir: self.node.state_dir,
            runtime_dir: self.node.runtime_dir,
            public_addresses,
            forwarded_addresses,
            host_addresses,
            follows_host,
            region: self.node.region,
            peer_listen,
            peer_advertise,
            timing: self.peer.timing,
            lease_reads: self.peer.lease_reads,
            check_ports: self.node.check_ports.unwrap_or(true),
            https,
            http,
            http3,
            public_port,
            traefik,
            edge_limits,
            dns,
            dns_regions,
            dns_resolvers,
            watch_delegation,
            tunnel_listen,
            more_tunnel_addresses: tunnels[1..].to_vec(),
            tunnel_endpoint,
            tunnel_backend: self.tunnel.backend.into(),
            tunnel_interface,
            tunnel_mtu,
            local_targets,
            log_format: self.log.format,
            log_filter: self.log.filter.unwrap_or_else(|| LOG_FILTER.into()),
            metrics,
            postgres,
            valkey,
        })
    }
}
