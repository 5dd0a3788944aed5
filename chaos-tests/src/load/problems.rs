//! Records the list of problems that each node returns.

use std::time::Duration;

use anyhow::Result;
use pangolin_core::NodeId;
use pangolin_wire::{Client, Problem, ProblemList};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use super::{Worker, visitors::micros};
use crate::{
    history::{EventKind, ListedProblem, Listing},
    testbed::bed::TestBed,
};

/// Interval of the requests to each node.
const INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for a request. A node waits 2 s for the leader before it returns its own list.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Starts the requests.
///
/// # Errors
/// The thread can't be started.
pub fn start(bed: &TestBed) -> Result<Worker> {
    let recorder = bed.recorder.clone();
    let registry = bed.registry.clone();
    Worker::start("problems", None, move |stop| async move {
        let mut ticks = interval(INTERVAL);
        let mut requests = JoinSet::new();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            for (_, node, entry) in registry.members() {
                let recorder = recorder.clone();
                requests.spawn_local(async move {
                    let sent = micros(recorder.began().elapsed());
                    if let Some(problems) = list(&Client::unix(&entry.socket)).await {
                        recorder.push(EventKind::Problems(Listing { node, sent, problems }));
                    }
                });
            }
            while requests.try_join_next().is_some() {}
        }
    })
}

/// Returns the problems that a node lists; none if it does not respond.
pub(crate) async fn list(client: &Client) -> Option<Vec<ListedProblem>> {
    let list: ProblemList = timeout(TIMEOUT, client.get("/problems")).await.ok()?.ok()?;
    let listed = |Problem { kind, subject, summary, .. }: Problem| {
        let node = subject.id.filter(|_| subject.kind == "node").and_then(|id| id.parse().ok()).map(NodeId);
        ListedProblem { kind, node, summary }
    };
    Some(list.problems.into_iter().map(listed).collect())
}
