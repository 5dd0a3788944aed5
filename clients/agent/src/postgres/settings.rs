//! The agent's file in the configuration of Postgres.

use std::{collections::BTreeSet, path::PathBuf};

use pangolin_core::{
    NodeId,
    model::database::{Database, Durability},
};

use super::standby_name;
use crate::{
    config::{Config, PostgresConfig},
    connections::REPLICATION_PORT,
    files,
};

/// With this value of `synchronous_standby_names`, no commit is acknowledged.
pub(super) const NO_STANDBY: &str = "pangolin_no_standby";

const HEADER: &str = "# Written by pangolin-agent, which replaces all changes.\n";
/// The file with the limit of the slots. The start check writes the other one, and can't ask Postgres for the operator's value.
const SLOTS_FILE: &str = "zz-pangolin-slots.conf";

/// The settings that are the same on every host.
const FIXED: [(&str, &str); 7] = [
    ("hot_standby", "on"),
    // For `pg_rewind`, from the next start on.
    ("wal_log_hints", "on"),
    // Each start goes through the start check.
    ("restart_after_crash", "off"),
    // A standby gets its data only from its agent, which can end that.
    ("restore_command", ""),
    ("recovery_min_apply_delay", "0"),
    ("recovery_target_timeline", "latest"),
    ("wal_retrieve_retry_interval", "200ms"),
];

/// Returns the names of the settings that nothing else can override.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    FIXED.into_iter().map(|(name, _)| name).chain([
        "primary_conninfo",
        "primary_slot_name",
        "synchronous_standby_names",
    ])
}

/// Files are read in the order of their names, and the last value counts.
fn path(config: &PostgresConfig) -> PathBuf {
    config.include_dir.join("zz-pangolin.conf")
}

/// Returns the `synchronous_standby_names` of a primary.
pub(super) fn synchronous(record: &Database) -> String {
    synchronous_names(&record.synchronous, record.durability)
}

fn synchronous_names(standbys: &BTreeSet<NodeId>, durability: Durability) -> String {
    let names: Vec<String> = standbys.iter().copied().map(standby_name).collect();
    match (names.is_empty(), durability) {
        (true, Durability::Prefer) => String::new(),
        (true, Durability::Require) => NO_STANDBY.to_owned(),
        (false, _) => format!("ANY 1 ({})", names.join(", ")),
    }
}

/// Returns a text in quotes, for a configuration file or a connection string.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// Returns the connection string for one of the agent's sockets.
pub(super) fn connection(agent: &Config, port: u16) -> String {
    format!("host={} port={port}", quoted(&agent.runtime_dir.to_string_lossy()))
}

/// Writes the file. Returns whether it has changed.
pub(super) fn write(
    agent: &Config,
    config: &PostgresConfig,
    node: NodeId,
    synchronous: &str,
) -> anyhow::Result<bool> {
    let upstream = connection(agent, REPLICATION_PORT);
    let slot = standby_name(node);
    let own = [
        ("primary_conninfo", upstream.as_str()),
        ("primary_slot_name", &slot),
        ("synchronous_standby_names", synchronous),
    ];
    let mut text = HEADER.to_owned();
    text.extend(own.iter().chain(&FIXED).map(|(name, value)| format!("{name} = {}\n", quoted(value))));
    files::replace(&path(config), &text)
}

/// Limits the WAL of slots to a tenth of the disk, unless the operator has set a limit. Returns whether the file has changed.
pub(super) fn limit_slots(config: &PostgresConfig, has_own_limit: bool) -> anyhow::Result<bool> {
    // In whole steps, because the size of some file systems changes all the time.
    let tenth = ((files::space(config.data_dir.parent().unwrap_or(&config.data_dir)).1 / 10) >> 20).max(64);
    let step = 1 << tenth.ilog2().saturating_sub(2);
    let line = if has_own_limit {
        String::new()
    } else {
        format!("max_slot_wal_keep_size = {}MB\n", tenth / step * step)
    };
    files::replace(&config.include_dir.join(SLOTS_FILE), &format!("{HEADER}{line}"))
}

pub(super) fn remove(config: &PostgresConfig) -> anyhow::Result<()> {
    files::remove(&config.include_dir.join(SLOTS_FILE))?;
    files::remove(&path(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_each_setting() {
        let manual = include_str!("../../../../docs/database-failover.md");
        let (_, section) = manual.split_once("### Settings that the agent changes").expect("the section");
        assert_eq!(names().find(|name| !section.contains(&format!("`{name}`"))), None);
    }

    #[test]
    fn commits_wait_for_one_standby_or_as_the_durability_says() {
        assert_eq!(
            synchronous_names(&[NodeId(2), NodeId(5)].into(), Durability::Prefer),
            "ANY 1 (pangolin_2, pangolin_5)"
        );
        assert_eq!(synchronous_names(&[].into(), Durability::Prefer), "");
        assert_eq!(synchronous_names(&[].into(), Durability::Require), NO_STANDBY);
        assert_eq!(quoted(&quoted("/it's")), r"'\'/it\\\'s\''");
    }
}
