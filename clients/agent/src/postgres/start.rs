//! The start check, which runs before each start of Postgres. A supervised server always starts as a standby, and only an
//! agent with a lease promotes it.

use std::{fs::File, os::unix::fs::MetadataExt as _, time::Duration};

use anyhow::{Context as _, bail};
use nix::unistd::{self, Uid, User};

use super::{
    on_disk::{Control, output},
    settings::{self, NO_STANDBY},
};
use crate::{
    config::{Config, ServerConfig},
    files,
};

/// The limits that must not be lower on a standby than on the primary, with their names in `pg_controldata`.
const LIMITS: [(&str, &str); 5] = [
    ("max_connections", "max_connections"),
    ("max_worker_processes", "max_worker_processes"),
    ("max_wal_senders", "max_wal_senders"),
    ("max_prepared_transactions", "max_prepared_xacts"),
    ("max_locks_per_transaction", "max_locks_per_xact"),
];

pub(crate) fn before_start(agent: &Config) -> anyhow::Result<()> {
    let Some(ServerConfig::Postgres(config)) = &agent.server else {
        bail!("the configuration has no section [postgres]");
    };
    if !agent.state_dir.try_exists()? {
        return Ok(());
    }
    become_owner(agent)?;
    let limits = config.include_dir.join("zz-pangolin-limits.conf");
    let saved = loop {
        let saved = files::read_saved(agent)?;
        if saved.supervised().is_none()
            || (hold(agent)?.try_lock_shared().is_ok() && config.data_dir.try_exists()?)
        {
            break saved;
        }
        std::thread::sleep(Duration::from_millis(100));
    };
    let signal = config.data_dir.join("standby.signal");
    if saved.starts_as_standby() {
        files::replace(&signal, "")?;
        settings::write(agent, config, saved.node, NO_STANDBY)?;
    } else if !signal.try_exists()? || saved.supervised().is_some() {
        return files::remove(&limits);
    } else {
        return Ok(());
    }
    files::remove(&limits)?;
    let control = Control::read(config)?;
    // `ALTER SYSTEM` writes this file, which overrides all others.
    let automatic = config.data_dir.join("postgresql.auto.conf");
    let mut raised = String::new();
    let mut altered = std::fs::read_to_string(&automatic).unwrap_or_default();
    for (name, label) in LIMITS {
        let mut file = std::ffi::OsString::from("--config-file=");
        file.push(&config.config_file);
        let own = output(
            config,
            "postgres",
            &["-C".as_ref(), name.as_ref(), "-D".as_ref(), config.data_dir.as_os_str(), &file],
        )?;
        let needed = control.get(&format!("{label} setting")).parse().ok();
        if let Some(needed) =
            needed.filter(|needed: &u64| own.trim().parse().is_ok_and(|own: u64| own < *needed))
        {
            let line = format!("{name} = {needed}\n");
            let is_altered = altered.lines().any(|it| it.starts_with(name));
            if is_altered {
                altered = format!("{}\n{line}", altered.trim_end());
                files::replace(&automatic, &altered)?;
            } else {
                raised += &line;
            }
        }
    }
    if !raised.is_empty() {
        files::replace(
            &limits,
            &format!("# Written by pangolin-agent: a standby needs the limits of the primary.\n{raised}"),
        )?;
    }
    Ok(())
}

/// Debian's unit starts as root, which must not write into directories of another user.
fn become_owner(agent: &Config) -> anyhow::Result<()> {
    if unistd::geteuid().is_root() {
        let owner = Uid::from_raw(std::fs::metadata(&agent.state_dir)?.uid());
        let user =
            User::from_uid(owner)?.context("the owner of the agent's state directory does not exist")?;
        unistd::initgroups(&std::ffi::CString::new(user.name)?, user.gid)?;
        unistd::setgid(user.gid)?;
        unistd::setuid(user.uid)?;
    }
    Ok(())
}

/// Opens the file that the agent locks while it stops Postgres to take its data directory.
pub(super) fn hold(agent: &Config) -> anyhow::Result<File> {
    let path = agent.state_dir.join("start.lock");
    File::create(&path).with_context(|| format!("cannot open {}", path.display()))
}
