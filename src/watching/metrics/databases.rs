//! Metrics of supervised databases.

use pangolin_wire::{DatabaseMember, DatabasePhase, DatabaseRole, DatabaseStatus};

use super::{collect::flag, page::Page};

pub(super) fn add_to(page: &Page, databases: &[DatabaseStatus]) -> Result<(), prometheus::Error> {
    let of_database = |name: &str, help: &str, value: fn(&DatabaseStatus) -> f64| {
        let values = databases.iter().map(|status| (vec![status.kind.command()], value(status)));
        page.gauges(name, help, &["database"], values.collect())
    };
    let of_member = |name: &str, help: &str, value: fn(&DatabaseMember) -> Option<f64>| {
        let values = databases.iter().flat_map(|status| {
            let members = status.members.iter();
            members.filter_map(move |it| Some((vec![status.kind.command(), it.node.as_str()], value(it)?)))
        });
        page.gauges(name, help, &["database", "member"], values.collect())
    };
    of_database("pangolin_database_epoch", "Grows with each choice of a primary.", |it| it.epoch as f64)?;
    of_database(
        "pangolin_database_serving",
        "1 if the chosen primary is promoted; 0 during a switchover or failover. Without a leader, the last known value.",
        |it| flag(it.phase == Some(DatabasePhase::Serving)),
    )?;
    of_database("pangolin_database_paused", "Whether failovers are paused.", |it| flag(it.paused))?;
    of_member("pangolin_database_primary", "Whether a node is the primary of this epoch.", |it| {
        Some(flag(it.role == DatabaseRole::Primary))
    })?;
    of_member("pangolin_database_promotable", "Whether an automatic failover can choose a node.", |it| {
        Some(flag(it.can_be_promoted))
    })?;
    of_member(
        "pangolin_database_lag_bytes",
        "How far a streaming standby is behind. Only on the leader.",
        |it| it.lag_bytes.map(|bytes| bytes as f64),
    )?;
    of_member(
        "pangolin_database_slot_bytes",
        "WAL that the primary keeps for a standby. Only on the leader.",
        |it| it.slot_bytes.map(|bytes| bytes as f64),
    )
}
