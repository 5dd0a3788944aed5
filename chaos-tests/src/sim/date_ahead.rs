//! The fault of a date that is a year ahead: first on one host, which must not move the cluster's time, then on all. After the
//! clocks are corrected, an operator resets the time while clients write. No later leader must move it ahead again.

use std::{sync::atomic::Ordering, time::Duration};

use pangolin_core::{Body, NodeId, Timestamp, values::TIME_AHEAD_MAX};
use pangolin_raft::Cluster;

use super::{injector::FaultInjector, node::Host, propose, runtime};
use crate::history::EventKind;

/// Error of the clocks, in milliseconds.
const YEAR: i64 = 365 * 86_400_000;

impl FaultInjector {
    /// Runs the whole fault. Each of its steps takes `step`.
    pub(super) async fn move_date_ahead(&mut self, victim: Option<NodeId>, step: Duration) {
        self.set_clock_errors(|node| if Some(node) == victim { YEAR } else { 0 });
        self.wait(step).await;
        self.check_time("one wrong clock has moved the cluster's time ahead");
        self.set_clock_errors(|_| YEAR);
        self.wait(step).await;
        self.set_clock_errors(|_| 0);
        self.wait(step).await;
        // A leader that still knows the wrong clocks of the others transfers its role.
        if self.leader().is_none() {
            self.wait(step).await;
        }

        let Some(cluster) = self.leading_cluster() else {
            return self.recorder.broken("there is no leader after the clocks were corrected");
        };
        if let Err(error) = propose(&cluster, Body::TimeReset { to: cluster.time_of_most() }).await {
            return self.recorder.broken(format!("{error:#}"));
        }
        let transferred = cluster.transfer_leadership(None).await;
        tracing::debug!(?transferred, "transfer after the reset finished");
        self.wait(step).await;
        self.check_time("the cluster's time is ahead again after its reset");
    }

    fn set_clock_errors(&self, error: impl Fn(NodeId) -> i64) {
        for host in self.hosts.values() {
            host.clock_error.store(error(host.node), Ordering::Relaxed);
        }
    }

    fn leading_cluster(&self) -> Option<Cluster> {
        self.hosts.get(&self.leader()?).and_then(Host::alive).map(|alive| alive.cluster.clone())
    }

    /// Records a violation if the leader's state is ahead of the true time.
    fn check_time(&self, violation: &str) {
        let Some(cluster) = self.leading_cluster() else { return };
        let now = Timestamp(0) + runtime::wall_clock().unwrap_or_default();
        let time = cluster.state().time();
        if time.since(now) > TIME_AHEAD_MAX {
            let text = format!("{violation}: {time} instead of {now}");
            self.recorder.note(EventKind::Wrong { node: cluster.status().node, text });
        }
    }
}
