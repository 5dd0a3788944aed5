//! The configuration of an agent. `enable` writes it. Everything else is in the replicated state.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use pangolin_core::{
    decide::database::check::peer_port, decode_text, model::database::Kind, values::toml_error,
};
use serde::{Deserialize, Serialize};

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigFile {
    pub(crate) node_runtime_dir: Option<PathBuf>,
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) runtime_dir: Option<PathBuf>,
    pub(crate) peer_listen: Option<SocketAddr>,
    pub(crate) listen: Option<Vec<IpAddr>>,
    pub(crate) primary_port: Option<u16>,
    pub(crate) standby_port: Option<u16>,
    pub(crate) postgres: Option<PostgresConfig>,
    pub(crate) valkey: Option<ValkeyConfig>,
}

/// The Postgres of this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PostgresConfig {
    /// The directory with `postgres`, `pg_basebackup`, `pg_rewind` and the other programs.
    pub(crate) bin_dir: PathBuf,
    /// Without symbolic links. The agent renames it, so its parent must be writable.
    pub(crate) data_dir: PathBuf,
    /// `postgresql.conf`, outside of the data directory.
    pub(crate) config_file: PathBuf,
    /// A directory that the end of `postgresql.conf` includes. The agent writes its settings there.
    pub(crate) include_dir: PathBuf,
    pub(crate) socket_dir: PathBuf,
    /// The port of the socket, and on 127.0.0.1.
    pub(crate) port: u16,
}

/// The Valkey or Redis of this host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ValkeyConfig {
    /// The server's configuration, from which the agent reads `requirepass`.
    pub(crate) config_file: PathBuf,
    /// A file that the end of the configuration includes. The agent writes its settings there. It can be empty.
    pub(crate) include_file: PathBuf,
    /// The server's port on 127.0.0.1.
    pub(crate) port: u16,
    /// The agent's port on 127.0.0.1 from which the server replicates. Default: 7481.
    pub(crate) replication_port: Option<u16>,
    /// The password of the default user, if `requirepass` is not in `config_file`.
    pub(crate) password_file: Option<PathBuf>,
}

impl ValkeyConfig {
    pub(crate) fn replication_port(&self) -> u16 {
        self.replication_port.unwrap_or(7481)
    }
}

/// The server of this host.
#[derive(Clone, Debug)]
pub(crate) enum ServerConfig {
    Postgres(PostgresConfig),
    Valkey(ValkeyConfig),
}

/// The configuration with its defaults.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) kind: Kind,
    /// `node.runtime_dir` of the node on this host, which contains its socket for agents.
    pub(crate) node_runtime_dir: PathBuf,
    /// For the key and the record.
    pub(crate) state_dir: PathBuf,
    /// For the lease and sockets. It must survive a restart of the agent, but not one of the host.
    pub(crate) runtime_dir: PathBuf,
    /// The listener for other agents.
    pub(crate) peer_listen: SocketAddr,
    /// The addresses of the ports for clients.
    pub(crate) listen: Vec<IpAddr>,
    pub(crate) primary_port: u16,
    pub(crate) standby_port: u16,
    /// `None`: the agent only opens the ports for clients.
    pub(crate) server: Option<ServerConfig>,
}

/// Returns the usual path of the configuration.
pub(crate) fn default_path(kind: Kind) -> PathBuf {
    format!("/etc/pangolin-agent/{}.toml", kind.command()).into()
}

impl Config {
    pub(crate) fn read(kind: Kind, path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        let command = kind.command();
        let bytes = std::fs::read(path).map_err(|error| {
            anyhow!("cannot read {shown}: {error}; as root, run pangolin-agent enable {command}")
        })?;
        Self::parse(kind, &bytes).with_context(|| shown.to_string())
    }

    pub(crate) fn parse(kind: Kind, bytes: &[u8]) -> anyhow::Result<Self> {
        let text = decode_text(bytes)?;
        let file: ConfigFile = toml::from_str(&text).map_err(|error| {
            anyhow!(toml_error::explain(&text, error.span().map(|at| at.start), error.message()))
        })?;
        Self::new(kind, file)
    }

    pub(crate) fn new(kind: Kind, file: ConfigFile) -> anyhow::Result<Self> {
        let (server, other, primary_port) = match kind {
            Kind::Postgres => {
                (file.postgres.map(ServerConfig::Postgres), file.valkey.map(|_| "valkey"), 7432)
            }
            Kind::Valkey => (file.valkey.map(ServerConfig::Valkey), file.postgres.map(|_| "postgres"), 7479),
        };
        if let Some(other) = other {
            anyhow::bail!("[{other}] belongs in the configuration of another agent: remove it here");
        }
        let listen = file.listen.unwrap_or_else(|| vec![Ipv4Addr::LOCALHOST.into()]);
        for address in &listen {
            ensure!(
                is_private(*address),
                "listen: {address} is not private: use loopback or private addresses"
            );
        }
        let name = format!("pangolin-agent-{}", kind.command());
        Ok(Self {
            kind,
            node_runtime_dir: file.node_runtime_dir.unwrap_or_else(|| "/run/pangolin".into()),
            state_dir: file.state_dir.unwrap_or_else(|| Path::new("/var/lib").join(&name)),
            runtime_dir: file.runtime_dir.unwrap_or_else(|| Path::new("/run").join(&name)),
            peer_listen: file.peer_listen.unwrap_or((Ipv6Addr::UNSPECIFIED, peer_port(kind)).into()),
            listen,
            primary_port: file.primary_port.unwrap_or(primary_port),
            standby_port: file.standby_port.unwrap_or(primary_port + 1),
            server,
        })
    }
}

/// Returns whether an address is one of loopback, RFC 1918, RFC 6598 or RFC 4193.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_private() || v4.to_bits() >> 22 == 0x6440_0000 >> 22,
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_used_or_refused() {
        for (text, expected) in [
            ("", Ok(7432)),
            ("\u{feff}primary_port = 6000\r\nlisten = [\"10.0.0.1\", \"100.64.0.1\", \"::1\"]\r\n", Ok(6000)),
            ("listen = [\"0.0.0.0\"]", Err("0.0.0.0 is not private")),
            ("listen = [\"203.0.113.5\"]", Err("is not private")),
            ("primary-port = 1", Err("primary_port")),
            ("[valkey]\nconfig_file = \"a\"\ninclude_file = \"b\"\nport = 1", Err("another agent")),
        ] {
            match (Config::parse(Kind::Postgres, text.as_bytes()), expected) {
                (Ok(config), Ok(port)) => assert_eq!(config.primary_port, port),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
