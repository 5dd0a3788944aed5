//! Faults in a test bed, one file per kind. Each fault returns evidence as soon as it has an effect: a process that has
//! ended, dropped packets or a failed sync. A fault without an effect does not count.

mod clock;
mod cloned;
mod date_ahead;
mod disk_full;
mod fault;
mod floating;
mod kill;
mod link;
mod membership;
mod partition;
mod pause;
mod restart;
mod rollback;
mod service;
mod sync;
mod tail;

use anyhow::{Result, bail};
use nix::sys::signal::Signal;
use pangolin_core::model::ServiceKind;

use crate::rng::SeededRng;

pub(crate) use disk_full::fill_disk;
pub use fault::{Fault, StartedFault};

/// A kind of fault.
#[derive(Clone, Copy)]
pub struct Kind {
    /// Name in histories and on the command line.
    pub name: &'static str,
    /// Effect, for the help text and the report.
    pub description: &'static str,
    /// Whether it can't run at the same time as other faults, because its last step needs a healthy cluster.
    pub exclusive: bool,
    create: fn(&mut SeededRng) -> Box<dyn Fault>,
}

impl std::fmt::Debug for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl Kind {
    /// Creates a fault of this kind.
    #[must_use]
    pub fn create(&self, rng: &mut SeededRng) -> Box<dyn Fault> {
        (self.create)(rng)
    }
}

macro_rules! kinds {
    ($($name:literal, $description:literal, $exclusive:literal, $create:expr;)*) => {
        &[$(Kind { name: $name, description: $description, exclusive: $exclusive, create: $create },)*]
    };
}

/// All kinds of faults.
pub const ALL: &[Kind] = kinds! {
    "partition-halves", "two random groups of nodes can't reach each other", false, |rng| partition::create(partition::Shape::Halves, rng);
    "partition-leader-minority", "the leader can reach only a minority of the nodes; clients can reach all nodes", false, |rng| partition::create(partition::Shape::LeaderMinority, rng);
    "partition-leader-isolated", "the leader can't reach any node, client or connector", false, |rng| partition::create(partition::Shape::LeaderIsolated, rng);
    "partition-bridge", "two groups can't reach each other, but both can reach one node", false, |rng| partition::create(partition::Shape::Bridge, rng);
    "partition-ring", "every node can reach a majority, but each a different one", false, |rng| partition::create(partition::Shape::Ring, rng);
    "partition-in", "the leader can send, but not receive", false, |rng| partition::create(partition::Shape::In, rng);
    "partition-out", "the leader can receive, but not send", false, |rng| partition::create(partition::Shape::Out, rng);
    "partition-peers", "the leader can't reach the peer port of other nodes; clients and tunnels are not affected", false, |rng| partition::create(partition::Shape::Peers, rng);
    "partition-data", "a node loses its tunnels, control channels and visitors; the nodes can reach each other", false, |rng| partition::create(partition::Shape::Data, rng);
    "kill-leader", "kill -9 of the leader", false, |rng| kill::create(kill::Victims::Leader, rng);
    "kill-random", "kill -9 of a random node", false, |rng| kill::create(kill::Victims::Random, rng);
    "kill-majority", "kill -9 of a majority at once", false, |rng| kill::create(kill::Victims::Majority, rng);
    "kill-all", "kill -9 of all nodes at once", false, |rng| kill::create(kill::Victims::All, rng);
    "pause-leader", "the leader is stopped (SIGSTOP) for 1 to 20 seconds, and continues as if it still led", false, |rng| pause::create(true, rng);
    "pause-random", "a random node is stopped (SIGSTOP) for 1 to 20 seconds", false, |rng| pause::create(false, rng);
    "wire-delay", "all frames to and from a node are delayed by 5 to 150 ms", false, |rng| link::create(link::LinkProblem::Delay, rng);
    "wire-loss", "1 to 20 % of the frames to and from a node are lost", false, |rng| link::create(link::LinkProblem::Loss, rng);
    "wire-reorder", "frames to and from a node arrive out of order", false, |rng| link::create(link::LinkProblem::Reorder, rng);
    "disk-full", "the disk of a node is full", false, disk_full::create;
    "sync-error", "every fsync of a node fails with EIO", false, |rng| sync::create(sync::SyncProblem::Error, rng);
    "sync-slow", "every fsync of a node takes 200 ms longer", false, |rng| sync::create(sync::SyncProblem::Slow, rng);
    "clock-shift", "the clock of a node is wrong by minutes, a day or three months", false, clock::create;
    "date-far-ahead", "a node starts with a date next year, and must return when its clock is corrected", true, |rng| date_ahead::create(false, rng);
    "date-far-ahead-all", "all clocks are a year ahead; after they are corrected, an operator resets the cluster's time", true, |rng| date_ahead::create(true, rng);
    "torn-tail", "a killed node starts with half a record at the end of its log", false, |rng| tail::create(tail::Damage::Torn, rng);
    "lost-tail", "the log of a killed node lacks acknowledged records; the node has to join again", true, |rng| tail::create(tail::Damage::Lost, rng);
    "rollback-follower", "a follower starts with an earlier copy of its disk", true, |rng| rollback::create(false, rng);
    "rollback-leader", "the leader starts with an earlier copy of its disk", true, |rng| rollback::create(true, rng);
    "cloned", "a copy of a running node starts on another host", true, cloned::create;
    "rolling-restart", "all nodes are restarted, one after the other", true, restart::create;
    "membership", "a node joins while the leader is killed, and then replaces it", true, membership::create;
    "floating-cut-off", "the holder of a floating address can't reach the peer port of other nodes", true, |_| floating::create(floating::Trouble::CutOff);
    "floating-paused", "the holder of a floating address is stopped (SIGSTOP) until it has moved", true, |_| floating::create(floating::Trouble::Paused);
    "floating-killed", "kill -9 of the holder of a floating address", true, |_| floating::create(floating::Trouble::Killed);
    "floating-no-quorum", "kill -9 of all nodes but the holder of a floating address", true, |_| floating::create(floating::Trouble::WithoutQuorum);
    "kill-postgres", "kill -9 of Postgres", true, |_| service::create(ServiceKind::Postgres, Signal::SIGKILL);
    "pause-postgres", "Postgres is stopped (SIGSTOP) for 1 to 20 seconds", true, |_| service::create(ServiceKind::Postgres, Signal::SIGSTOP);
    "kill-valkey", "kill -9 of Valkey", true, |_| service::create(ServiceKind::Valkey, Signal::SIGKILL);
    "pause-valkey", "Valkey is stopped (SIGSTOP) for 1 to 20 seconds", true, |_| service::create(ServiceKind::Valkey, Signal::SIGSTOP);
};

/// Returns the service that the fault with this name affects.
#[must_use]
pub fn service_of(name: &str) -> Option<ServiceKind> {
    ServiceKind::ALL.into_iter().find(|kind| name.ends_with(kind.name()))
}

/// Returns the kinds with these names, or all kinds if there are no names.
///
/// # Errors
/// There is no fault with this name.
pub fn named(names: &[String]) -> Result<Vec<&'static Kind>> {
    if names.is_empty() {
        return Ok(ALL.iter().collect());
    }
    let find = |name: &String| match ALL.iter().find(|kind| kind.name == name) {
        Some(kind) => Ok(kind),
        None => bail!("unknown fault {name:?}: to list all faults, run `pangolin-chaos run --list`"),
    };
    names.iter().map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_found_by_name_and_names_are_unique() {
        assert_eq!(named(&[]).expect("all").len(), ALL.len());
        assert_eq!(named(&["kill-all".to_owned()]).expect("one")[0].name, "kill-all");
        assert!(named(&["no".to_owned()]).expect_err("none").to_string().contains("--list"));
        let names: std::collections::BTreeSet<&str> = ALL.iter().map(|kind| kind.name).collect();
        assert_eq!(names.len(), ALL.len());
    }
}
