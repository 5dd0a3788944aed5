//! `enable` and `disable`, which add the agent to a host with systemd and remove it again.

mod host;
mod include;
mod server;
mod units;

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use anyhow::{Context as _, bail, ensure};
use pangolin_core::{decode_text, model::database::Kind};

use self::{host::systemctl, server::Server};
use crate::{
    KindName,
    config::{Config, ConfigFile, PostgresConfig, ServerConfig, default_path},
    files, print_line,
};

const HEADER: &str = "# The keys are in /usr/share/doc/pangolin-agent/database-failover.md.\n\
                      # After a change, run `pangolin-agent enable` again.\n\n";

/// Options of `enable`.
#[derive(Debug, clap::Args)]
pub(crate) struct Enable {
    /// The database. Use valkey also for Redis
    kind: KindName,
    /// The server, if this host has several: a cluster such as 15/main, or valkey-server or redis-server
    server: Option<String>,
    /// Only open the ports for clients, on a host without this database
    #[arg(long, conflicts_with = "server")]
    ports_only: bool,
    /// Open the ports for clients on this private address, in addition to 127.0.0.1. Can be repeated
    #[arg(long, value_name = "ADDRESS")]
    listen: Vec<IpAddr>,
}

/// Options of `disable`.
#[derive(Debug, clap::Args)]
pub(crate) struct Disable {
    /// The database. Use valkey also for Redis
    kind: KindName,
    /// Continue if the cluster supervises the server. It is stopped, and is read-only after its next start
    #[arg(long)]
    force: bool,
    /// Only check that the agent can be disabled
    #[arg(long, conflicts_with = "force")]
    dry_run: bool,
}

/// Configures and starts the agent. The database is not restarted.
pub(crate) fn enable(Enable { kind, server, ports_only, listen }: Enable) -> anyhow::Result<()> {
    let kind = Kind::from(kind);
    let command = kind.command();
    let path = default_path(kind);
    host::check_root_and_systemd()?;
    host::check_node()?;
    let old_config = path.exists().then(|| Config::read(kind, &path)).transpose()?;
    let old_file: Option<ConfigFile> = match old_config {
        Some(_) => Some(toml::from_str(&decode_text(&fs::read(&path)?)?)?),
        None => None,
    };
    let old_name = old_config.as_ref().and_then(|it| it.server.as_ref()).map(server::name).transpose()?;
    let found = (!ports_only).then(|| server::find(kind, server.or_else(|| old_name.clone()))).transpose()?;

    let file = merge(old_file.clone().unwrap_or_default(), found, listen);
    let config = Config::new(kind, file.clone())?;
    let default = Config::new(kind, ConfigFile::default())?;
    ensure!(
        (&config.state_dir, &config.runtime_dir) == (&default.state_dir, &default.runtime_dir),
        "{}: remove state_dir and runtime_dir, because systemd creates these directories",
        path.display()
    );
    let server = config.server.as_ref().map(Server::new).transpose()?;
    let drop_ins = match &server {
        Some(server) => units::drop_ins(kind, &server.unit, &server.owner, &server.writable_dirs()?)?,
        None => Vec::new(),
    };
    if let Some(server) = &server {
        server.check_service()?;
    }
    if let Some(old) = old_config.filter(|_| old_name.as_ref() != server.as_ref().map(|it| &it.name)) {
        check_unsupervised(&old)?;
        remove(&old, false)?;
    }

    if !path.exists() || old_file.as_ref() != Some(&file) {
        host::write_public(&path, &format!("{HEADER}{}", toml::to_string(&file)?))?;
    }
    if let (Some(server), Some(ServerConfig::Valkey(valkey))) = (&server, &config.server) {
        server.owner.act(|| include::add(valkey))?;
    }
    for (unit, text) in &drop_ins {
        host::write_public(&units::drop_in_path(unit), text)?;
    }
    let agent = units::agent(kind);
    systemctl(&["daemon-reload"])?;
    systemctl(&["enable", "--quiet", &agent])?;
    if server.is_some() {
        systemctl(&["restart", &units::guard(kind)])?;
    }
    systemctl(&["restart", &agent])
        .with_context(|| format!("the agent does not start: see journalctl --unit {agent}"))?;

    print_line(&match &server {
        Some(server) => format!("The agent runs for {kind} {}, as {}.", server.name, server.owner.user),
        None => format!("The agent runs, and only opens the ports of {kind}."),
    });
    if let Some(advice) = host::firewall_advice(config.peer_listen.port()) {
        print_line(&advice);
    }
    print_line(&match files::read_saved(&config)?.record {
        Some(_) => format!("Next: sudo pangolinctl {command} status"),
        None => {
            format!("Next: enable the agent on the other nodes, then run: sudo pangolinctl {command} adopt")
        }
    });
    Ok(())
}

/// Returns the file with this server and these addresses. An existing section for the same server is kept,
/// except for the values that Postgres itself reports.
fn merge(mut file: ConfigFile, found: Option<ServerConfig>, listen: Vec<IpAddr>) -> ConfigFile {
    match found {
        None => (file.postgres, file.valkey) = (None, None),
        Some(ServerConfig::Postgres(new)) => {
            file.postgres = Some(match file.postgres.filter(|old| old.config_file == new.config_file) {
                Some(old) => PostgresConfig { bin_dir: old.bin_dir, include_dir: old.include_dir, ..new },
                None => new,
            });
        }
        Some(ServerConfig::Valkey(new)) => {
            file.valkey = file.valkey.filter(|old| old.config_file == new.config_file).or(Some(new));
        }
    }
    for address in listen {
        let addresses = file.listen.get_or_insert_with(|| vec![Ipv4Addr::LOCALHOST.into()]);
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    file
}

/// Stops the agent, and removes all that [`enable`] has added.
pub(crate) fn disable(Disable { kind, force, dry_run }: Disable) -> anyhow::Result<()> {
    host::check_root_and_systemd()?;
    let kind = Kind::from(kind);
    let path = default_path(kind);
    if !path.exists() {
        print_line(&format!("The agent for {kind} is not enabled."));
        return Ok(());
    }
    let config = Config::read(kind, &path)?;
    // A record that can't be read counts as supervised.
    let is_supervised = match check_unsupervised(&config) {
        Err(error) if !force => return Err(error),
        checked => checked.is_err(),
    };
    if !dry_run {
        remove(&config, is_supervised)?;
        print_line(&format!("The agent for {kind} is disabled. No data was deleted."));
    }
    Ok(())
}

fn check_unsupervised(config: &Config) -> anyhow::Result<()> {
    let kind = config.kind;
    let command = config.kind.command();
    let saved = files::read_saved(config)?;
    let Some(record) = saved.supervised() else { return Ok(()) };
    let name = record.name(saved.node);
    bail!(
        "the cluster supervises {kind} on this host. First run `pangolinctl {command} release {name}` for this standby, \
         or `pangolinctl {command} release` for all hosts. If the cluster is lost, run `pangolin-agent disable \
         {command} --force`"
    )
}

/// Removes the agent. Each step can be repeated, and the configuration is removed last.
fn remove(config: &Config, is_supervised: bool) -> anyhow::Result<()> {
    let kind = config.kind;
    let agent = units::agent(kind);
    let guard = units::guard(kind);
    let server = config.server.as_ref().filter(|it| server::config_file(it).exists());
    let server = server.map(Server::new).transpose()?;
    if let Some(server) = server.as_ref().filter(|_| is_supervised) {
        // Without a guard, it must not run.
        systemctl(&["stop", &server.unit])?;
    }
    systemctl(&["disable", "--quiet", &agent])?;
    systemctl(&["stop", &agent, &guard])?;
    if let Some(server) = &server {
        match &server.config {
            _ if is_supervised => print_line(&server.keep_read_only()?),
            ServerConfig::Valkey(valkey) => server.owner.act(|| include::remove(valkey))?,
            ServerConfig::Postgres(_) => {}
        }
    }
    let server_unit = config.server.as_ref().map(server::unit).transpose()?;
    for unit in server_unit.iter().chain([&agent, &guard]) {
        host::remove_with_empty_parent(&units::drop_in_path(unit))?;
    }
    systemctl(&["daemon-reload"])?;
    for parent in ["/var/lib", "/var/lib/private", "/run", "/run/private"] {
        // systemd uses `private` for a service without a permanent user. The removals follow no symbolic link in it.
        let dir = Path::new(parent).join(format!("pangolin-agent-{}", kind.command()));
        let kept = files::kept(&dir, &["aside-".to_owned()]);
        if kept.is_empty() {
            host::ignore_missing(fs::remove_dir_all(&dir), &dir)?;
        } else {
            ["record.json", "key"].iter().try_for_each(|name| files::remove(&dir.join(name)))?;
            print_line(&format!("Data that was moved aside remains in {}.", dir.display()));
        }
    }
    host::remove_with_empty_parent(&default_path(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_are_kept_for_the_same_server() {
        let section = |name: &str, port: u16| {
            format!("[valkey]\nconfig_file = \"{name}\"\ninclude_file = \"i\"\nport = {port}\n")
        };
        let edited = section("a", 1);
        let found = section("a", 2);
        let other = section("b", 2);
        for (old, found, listen, expected) in [
            ("", &*found, None, &*found),
            (&edited, &found, None, &edited),
            (&edited, &other, None, &other),
            (&edited, "", None, ""),
            (
                "primary_port = 1",
                "",
                Some("10.0.0.1"),
                "primary_port = 1\nlisten = ['127.0.0.1', '10.0.0.1']",
            ),
            ("listen = ['10.0.0.1']", "", Some("10.0.0.1"), "listen = ['10.0.0.1']"),
        ] {
            let parse = |text| toml::from_str::<ConfigFile>(text).unwrap();
            let listen = listen.map(|address| address.parse().unwrap()).into_iter().collect();
            let merged = merge(parse(old), parse(found).valkey.map(ServerConfig::Valkey), listen);
            assert_eq!(merged, parse(expected));
            assert_eq!(toml::from_str::<ConfigFile>(&toml::to_string(&merged).unwrap()).unwrap(), merged);
        }
    }
}
