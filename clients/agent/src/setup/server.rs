//! Finds the servers of Debian's packages.

use std::{
    fs,
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, bail, ensure};
use pangolin_core::model::database::Kind;
use rustix::fs::{Access, AtFlags, CWD, accessat};

use super::host::{self, Owner, output, systemctl};
use crate::config::{PostgresConfig, ServerConfig, ValkeyConfig};

/// The oldest major version of Postgres that the agent supports.
const POSTGRES_MIN: u32 = 15;
/// The services of Valkey and Redis, with their configurations.
const VALKEY_SERVERS: [(&str, &str); 2] =
    [("valkey-server", "/etc/valkey/valkey.conf"), ("redis-server", "/etc/redis/redis.conf")];

/// A server of this host.
#[derive(Debug)]
pub(super) struct Server {
    /// Its name in `enable`, such as `15/main`.
    pub(super) name: String,
    pub(super) unit: String,
    pub(super) owner: Owner,
    pub(super) config: ServerConfig,
}

pub(super) fn config_file(config: &ServerConfig) -> &Path {
    match config {
        ServerConfig::Postgres(postgres) => &postgres.config_file,
        ServerConfig::Valkey(valkey) => &valkey.config_file,
    }
}

/// Returns the name of a server in `enable`.
pub(super) fn name(config: &ServerConfig) -> anyhow::Result<String> {
    let file = config_file(config).to_string_lossy();
    let name = match config {
        ServerConfig::Postgres(_) => {
            let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/._".contains(letter);
            let name =
                file.strip_prefix("/etc/postgresql/").and_then(|it| it.strip_suffix("/postgresql.conf"));
            // systemd's unit of a cluster does not work with a hyphen either.
            name.filter(|name| name.chars().all(is_plain) && name.matches('/').count() == 1)
        }
        ServerConfig::Valkey(_) => {
            VALKEY_SERVERS.iter().find(|(_, path)| *path == file).map(|(name, _)| *name)
        }
    };
    let name =
        name.with_context(|| format!("no service of Debian's packages uses the configuration {file}"))?;
    Ok(name.to_owned())
}

/// Returns the unit of a server.
pub(super) fn unit(config: &ServerConfig) -> anyhow::Result<String> {
    let name = name(config)?;
    Ok(match config {
        ServerConfig::Postgres(_) => format!("postgresql@{}.service", name.replace('/', "-")),
        ServerConfig::Valkey(_) => format!("{name}.service"),
    })
}

/// Returns the settings of the server with this name, or of the only one.
pub(super) fn find(kind: Kind, wanted: Option<String>) -> anyhow::Result<ServerConfig> {
    match kind {
        Kind::Postgres => find_postgres(wanted).map(ServerConfig::Postgres),
        Kind::Valkey => find_valkey(wanted).map(ServerConfig::Valkey),
    }
}

/// Returns the server with this name, or the only one.
fn choose<T>(
    kind: Kind,
    mut servers: Vec<(String, T)>,
    wanted: Option<String>,
) -> anyhow::Result<(String, T)> {
    let names = servers.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ");
    ensure!(
        !servers.is_empty(),
        "this host has no {kind} from Debian's packages: install it, or add --ports-only"
    );
    let Some(wanted) = wanted else {
        ensure!(servers.len() == 1, "this host has several servers: add one of {names} to the command");
        return Ok(servers.remove(0));
    };
    let found = servers.into_iter().find(|(name, _)| *name == wanted);
    found.with_context(|| format!("this host has no server {wanted:?}: use one of {names}"))
}

fn find_postgres(wanted: Option<String>) -> anyhow::Result<PostgresConfig> {
    let is_installed = Path::new("/usr/bin/pg_lsclusters").exists();
    let list = is_installed.then(|| output(Command::new("pg_lsclusters").arg("--no-header"))).transpose()?;
    let list = list.unwrap_or_default();
    let clusters = list.lines().filter_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [version, name, port, _, user, ..] => {
            Some((format!("{version}/{name}"), [version, name, port, user]))
        }
        _ => None,
    });
    let (name, [version, cluster, port, user]) = choose(Kind::Postgres, clusters.collect(), wanted)?;
    ensure!(
        version.parse().is_ok_and(|major: u32| major >= POSTGRES_MIN),
        "Postgres {name} is too old: upgrade it to version {POSTGRES_MIN} or later"
    );
    let owner = Owner::named(user, "")?;
    let dir = Path::new("/etc/postgresql").join(&name);
    let setting = |key: &str| {
        let mut command = Command::new("pg_conftool");
        command.args(["--short", version, cluster, "show", key]);
        let value = output(command.uid(owner.uid.as_raw()).gid(owner.gid.as_raw()));
        value.with_context(|| format!("set {key} in the configuration of Postgres {name}"))
    };
    let data_dir = setting("data_directory")?;
    let sockets = setting("unix_socket_directories")?;
    let socket_dir = sockets.split(',').map(str::trim).find(|dir| dir.starts_with('/'));
    let config_file = dir.join("postgresql.conf");
    owner.act(|| {
        let include_dir = last_value(&read(&config_file)?, "include_dir").map(|value| dir.join(value));
        Ok(PostgresConfig {
            bin_dir: format!("/usr/lib/postgresql/{version}/bin").into(),
            data_dir: fs::canonicalize(&data_dir).with_context(|| format!("cannot read {data_dir}"))?,
            include_dir: include_dir.with_context(|| {
                format!("add include_dir = 'conf.d' to the end of {}", config_file.display())
            })?,
            config_file: config_file.clone(),
            socket_dir: socket_dir.context("add a directory to unix_socket_directories")?.into(),
            port: port.parse().with_context(|| format!("Postgres {name} has the invalid port {port:?}"))?,
        })
    })
}

fn find_valkey(wanted: Option<String>) -> anyhow::Result<ValkeyConfig> {
    // A removed package leaves its configuration.
    let installed = VALKEY_SERVERS.iter().filter(|(name, _)| Path::new("/usr/bin").join(name).exists());
    let installed = installed.map(|(name, file)| ((*name).to_owned(), PathBuf::from(file))).collect();
    let (name, config_file) = choose(Kind::Valkey, installed, wanted)?;
    let text = owner_of_unit(&name)?.act(|| read(&config_file))?;
    let port = last_value(&text, "port").unwrap_or("6379");
    let port = port.parse().ok().filter(|port| *port != 0).with_context(|| {
        format!("{} has the port {port:?}: the agent needs a TCP port without TLS", config_file.display())
    })?;
    let include_file = config_file.with_file_name("pangolin-agent.conf");
    Ok(ValkeyConfig { config_file, include_file, port, replication_port: None, password_file: None })
}

fn owner_of_unit(unit: &str) -> anyhow::Result<Owner> {
    Owner::named(&property(unit, "User")?, &property(unit, "Group")?)
}

fn property(unit: &str, name: &str) -> anyhow::Result<String> {
    systemctl(&["show", "--value", "--property", name, unit])
}

fn read(path: &Path) -> anyhow::Result<String> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the last value of a key in a configuration of Postgres or Valkey.
fn last_value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.lines().rev().find_map(|line| {
        let (name, rest) = line.trim().split_once([' ', '\t', '='])?;
        let rest = rest.trim_start_matches([' ', '\t', '=']);
        let value = match rest.strip_prefix(['\'', '"']) {
            Some(quoted) => quoted.split(['\'', '"']).next(),
            None => rest.split_whitespace().next(),
        };
        value.filter(|_| name.eq_ignore_ascii_case(key))
    })
}

impl Server {
    pub(super) fn new(config: &ServerConfig) -> anyhow::Result<Self> {
        let name = name(config)?;
        let unit = unit(config)?;
        let owner = match config {
            ServerConfig::Postgres(postgres) => {
                // The data directory is missing while the agent exchanges it.
                let owner = Owner::of(&postgres.data_dir).or_else(|_| Owner::of(&postgres.config_file))?;
                // As in pg_ctlcluster: the owner of the configuration must not get the rights of another user.
                let author = fs::symlink_metadata(&postgres.config_file)?.uid();
                ensure!(
                    [0, owner.uid.as_raw()].contains(&author),
                    "{} must belong to {} or root",
                    postgres.config_file.display(),
                    owner.user
                );
                owner
            }
            ServerConfig::Valkey(_) => owner_of_unit(&unit)?,
        };
        Ok(Self { name, unit, owner, config: config.clone() })
    }

    /// Returns the directories in which the agent creates or renames files, after a check that it can.
    pub(super) fn writable_dirs(&self) -> anyhow::Result<Vec<PathBuf>> {
        let parent = |path: &Path| path.parent().unwrap_or(path).to_owned();
        self.owner.act(|| {
            let dirs = match &self.config {
                ServerConfig::Postgres(PostgresConfig { data_dir, include_dir, .. }) => {
                    let device = |path: &Path| fs::metadata(path).map(|it| it.dev()).ok();
                    ensure!(
                        device(data_dir).is_none_or(|own| Some(own) == device(&parent(data_dir))),
                        "{} is a mount point, which the agent can't rename: move the data into a subdirectory",
                        data_dir.display()
                    );
                    vec![parent(data_dir), include_dir.clone()]
                }
                ServerConfig::Valkey(valkey) => vec![parent(&valkey.include_file)],
            };
            for dir in &dirs {
                if let Err(error) = accessat(CWD, dir, Access::WRITE_OK, AtFlags::EACCESS) {
                    bail!("cannot write to {}: {error}; make this user its owner", dir.display());
                }
            }
            Ok(dirs)
        })
    }

    /// Checks that systemd runs the server, and also starts it with the host. The agent never starts it.
    pub(super) fn check_service(&self) -> anyhow::Result<()> {
        let unit = &self.unit;
        ensure!(
            ["active", "activating", "reloading"].contains(&property(unit, "ActiveState")?.as_str()),
            "systemd does not run {unit}: stop the server if it runs, then run systemctl start {unit}"
        );
        if property(unit, "WantedBy")?.is_empty() {
            crate::print_line(&format!("Warning: {unit} does not start with this host."));
        }
        Ok(())
    }

    /// Ensures that the stopped server starts read-only without an agent. Returns the explanation for the operator.
    pub(super) fn keep_read_only(&self) -> anyhow::Result<String> {
        let undo = self.owner.act(|| match &self.config {
            ServerConfig::Postgres(PostgresConfig { data_dir, include_dir, .. }) => {
                let signal = data_dir.join("standby.signal");
                if data_dir.exists() {
                    host::replace(&signal, b"", 0o600)?;
                }
                Ok(format!("delete {} and {}/zz-pangolin*.conf", signal.display(), include_dir.display()))
            }
            ServerConfig::Valkey(ValkeyConfig { include_file, .. }) => {
                // Nothing listens on port 0.
                host::replace(include_file, b"replicaof 127.0.0.1 0\n", 0o640)?;
                Ok(format!("empty the file {}", include_file.display()))
            }
        })?;
        Ok(format!(
            "{} is stopped, and is read-only after its next start. Another host might be the primary, and have newer \
             data. If you are sure that this server should accept writes, {undo} before you start it.",
            self.unit
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_key_is_found() {
        for (text, expected) in [
            ("dir /a\r\nDIR \"/b c\"\r\n# dir /d\r\n", Some("/b c")),
            ("  dir = 'conf.d'\t\t# a comment", Some("conf.d")),
            ("dir='a'\ndirectory = b", Some("a")),
            ("#dir = 'a'\ndir", None),
        ] {
            assert_eq!(last_value(text, "dir"), expected, "{text}");
        }
    }

    #[test]
    fn one_server_is_chosen() {
        for (names, wanted, expected) in [
            (&[][..], None, "this host has no Postgres from"),
            (&["15/a"], None, "15/a"),
            (&["15/a", "16/a"], None, "this host has several servers: add one of 15/a, 16/a"),
            (&["15/a", "16/a"], Some("16/a"), "16/a"),
            (&["15/a"], Some("15"), "this host has no server \"15\""),
        ] {
            let servers = names.iter().map(|name: &&str| ((*name).to_owned(), ())).collect();
            let chosen = choose(Kind::Postgres, servers, wanted.map(str::to_owned));
            let text = chosen.map_or_else(|error| error.to_string(), |(name, ())| name);
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
