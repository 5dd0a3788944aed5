//! The files of an agent: its key and record, and the lease that it shares with the guard.

use std::{
    fs::{self, File},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use pangolin_core::{
    Timestamp,
    decide::database::{
        agent::{Lease, Saved},
        report::MESSAGE_MAX,
    },
};
use pangolin_host::{AtomicFile, Durability};
use pangolin_peer::keys::{NodeKey, private_file};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{config::Config, processes::Process};

/// Returns the time since the start of the host, including suspensions. All processes of the host have the same.
pub(crate) fn now() -> Timestamp {
    let time = clock_gettime(ClockId::Boottime);
    Timestamp(time.tv_sec.unsigned_abs() * 1000 + time.tv_nsec.unsigned_abs() / 1_000_000)
}

/// Returns the current time for the name of a file, such as `2026-12-21T140312.123Z`.
pub(crate) fn time_in_name() -> String {
    pangolin_host::clock::now().to_string().replace(':', "")
}

/// The file `lease`. While it exists, the server might be writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseFile {
    pub(crate) lease: Lease,
    /// The process of Valkey. Those of Postgres are found by their directory.
    pub(crate) process: Option<Process>,
}

fn lease_path(config: &Config) -> PathBuf {
    config.runtime_dir.join("lease")
}

pub(crate) fn read_lease(config: &Config) -> anyhow::Result<Option<LeaseFile>> {
    read_json(&lease_path(config))
}

/// Replaces or removes the lease. It does not have to survive a restart of the host.
pub(crate) fn write_lease(config: &Config, lease: Option<LeaseFile>) -> anyhow::Result<()> {
    let path = lease_path(config);
    let new = config.runtime_dir.join("lease.new");
    let Some(lease) = lease else { return remove(&path) };
    let file = AtomicFile { path: &path, temporary: &new, mode: 0o666, durability: Durability::None };
    let written = file.write(&serde_json::to_vec(&lease)?);
    written.with_context(|| format!("cannot write {}", path.display()))
}

pub(crate) fn read_saved(config: &Config) -> anyhow::Result<Saved> {
    Ok(read_json(&config.state_dir.join("record.json"))?.unwrap_or_default())
}

/// A failover needs the record on the disk, also if that is full. So a file keeps some space free.
pub(crate) fn write_saved(config: &Config, saved: &Saved) -> anyhow::Result<()> {
    let path = config.state_dir.join("record.json");
    let reserve = config.state_dir.join("reserve");
    let text = serde_json::to_string(saved)?;
    replace(&path, &text).or_else(|_| remove(&reserve).and_then(|()| replace(&path, &text)))?;
    if !fs::metadata(&reserve).is_ok_and(|found| found.len() == MESSAGE_MAX as u64) {
        // It can stay incomplete until there is space again.
        let _ = fs::write(&reserve, vec![1; MESSAGE_MAX]);
    }
    Ok(())
}

/// Returns the key of the agent. The first start creates it.
pub(crate) fn key(config: &Config) -> anyhow::Result<NodeKey> {
    let path = config.state_dir.join("key");
    match private_file::read(&path) {
        Err(error) if error.is_not_found() => {
            let key = NodeKey::generate()?;
            private_file::write(&path, &key.to_pkcs8())?;
            Ok(key)
        }
        read => Ok(NodeKey::from_pkcs8(&read?)?),
    }
}

fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<Option<T>> {
    let read = || match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => anyhow::Ok(Some(serde_json::from_slice(&bytes?)?)),
    };
    read().with_context(|| format!("cannot read {}", path.display()))
}

/// Gives a file this content, atomically and durably. Returns whether it had another one.
pub(crate) fn replace(path: &Path, content: &str) -> anyhow::Result<bool> {
    if fs::read(path).is_ok_and(|old| old == content.as_bytes()) {
        return Ok(false);
    }
    // The agent and the start check can write the same file.
    let new = with_suffix(path, &format!(".new-{}", std::process::id()));
    let file = AtomicFile { path, temporary: &new, mode: 0o640, durability: Durability::New };
    let written = file.write(content.as_bytes());
    written.map(|()| true).with_context(|| format!("cannot write {}", path.display()))
}

/// Renames a file or directory within its parent, durably.
pub(crate) fn rename(from: &Path, to: &Path) -> anyhow::Result<()> {
    let renamed = fs::rename(from, to).and_then(|()| File::open(to.parent().unwrap_or(to))?.sync_all());
    renamed.with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
}

/// Copies a file, durably.
pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    let sync = |path: &Path| File::open(path)?.sync_all();
    let copied = fs::copy(from, to).and_then(|_| sync(to)).and_then(|()| sync(to.parent().unwrap_or(to)));
    copied.with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Returns the newest entries of a directory whose names start with one of these prefixes.
pub(crate) fn kept(directory: &Path, prefixes: &[String]) -> Vec<String> {
    /// Reports have a limited length.
    const LISTED_MAX: usize = 20;
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut found: Vec<String> = entries
        .filter(|entry| prefixes.iter().any(|prefix| entry.file_name().to_string_lossy().starts_with(prefix)))
        .map(|entry| entry.path().display().to_string())
        .collect();
    found.sort();
    found.split_off(found.len().saturating_sub(LISTED_MAX))
}

/// Returns the free and the total bytes of a file system.
pub(crate) fn space(path: &Path) -> (u64, u64) {
    let found = rustix::fs::statvfs(path);
    found.map_or((0, 0), |it| {
        (it.f_bavail.saturating_mul(it.f_frsize), it.f_blocks.saturating_mul(it.f_frsize))
    })
}
