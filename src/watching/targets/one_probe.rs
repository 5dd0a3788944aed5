//! Runs one probe, and writes its result into the table of checks and into the findings of this node.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    ClusterState, NodeId, TargetId, Timestamp,
    model::{
        TargetSpec, Watch,
        observation::{TargetFailure, TargetFault},
        record::Method,
    },
};
use pangolin_edge::{Edge, ProbeHistory, ProbeRequest, ProbeResult, TargetError};
use tokio::time::{sleep, timeout};

use super::{
    schedule::{PATIENCE_MAX, PROBE_GAP},
    table::{ProbeEnd, StartedProbe},
};
use crate::node::{NodeContext, clock};

/// Pause before a regular probe repeats its first failure, and between two looks at the visitors of a target that is late.
const PAUSE: Duration = Duration::from_secs(1);
/// Most failing targets that a node reports. Reports are sent every second.
const FAILING_MAX: usize = 2000;
/// Longest reason, in bytes.
const REASON_MAX: usize = 200;

/// A probe of one target.
pub(super) struct Probe {
    pub(super) ctx: Arc<NodeContext>,
    pub(super) edge: Edge,
    pub(super) id: TargetId,
    /// Whether it has no other reason than its interval.
    pub(super) is_regular: bool,
}

/// The start of a probe.
#[derive(Clone, Copy)]
struct Start<'a> {
    spec: &'a TargetSpec,
    at: Instant,
    /// The start of the failure if this probe is the first one that fails, on the wall clock.
    failing_since: Timestamp,
    /// Whether the previous probe has failed.
    has_failed: bool,
}

impl Probe {
    pub(super) async fn run(self, StartedProbe { spec, patience, end }: StartedProbe) {
        let Some((host, path)) = request_for(&self.ctx.cluster.state(), self.id) else { return };
        let has_failed = self.is_failing();
        // The failure begins with the request, so that a success at another node before this probe counts.
        let request = (!has_failed).then(|| self.edge.failed_at(self.id)).flatten();
        let failing_since =
            clock::now() - request.map(|at| at.elapsed().min(PROBE_GAP + PAUSE)).unwrap_or_default();
        let start = Start { spec: &spec, at: Instant::now(), failing_since, has_failed };
        let mut attempts = Box::pin(self.attempts(ProbeRequest { host: &host, path: &path }, start));
        if let Ok(result) = timeout(patience, &mut attempts).await {
            return self.finish(start, result);
        }
        let has_timed_out = self.failure().is_some_and(|failure| failure.fault == Some(TargetFault::Timeout));
        if self.has_served_visitor(start, patience / 2) {
            self.ctx.target_checks.note_probe(
                &self.ctx.cluster.state(),
                self.id,
                &spec,
                ProbeEnd::Outweighed,
            );
            self.withdraw_failure();
        } else {
            let reason = format!("no response within {} s", patience.as_secs());
            self.finish(start, ProbeResult::Fails(TargetError::new(TargetFault::Timeout, reason)));
        }
        drop(end);
        // Only a late response can show how long to wait next time. Meanwhile, further probes notice a recovery.
        if !has_timed_out {
            let _ = timeout(PATIENCE_MAX.saturating_sub(patience), self.wait_longer(attempts, start)).await;
        }
    }

    /// Waits for a late response. A visitor of another node ends the failure before that.
    async fn wait_longer(&self, mut attempts: impl Future<Output = ProbeResult> + Unpin, start: Start<'_>) {
        let result = loop {
            match timeout(PAUSE, &mut attempts).await {
                Ok(result) => break result,
                Err(_) if self.is_failing() && self.serves_elsewhere() => self.withdraw_failure(),
                Err(_) => {}
            }
        };
        // Any other result is that of an old connection.
        if result == ProbeResult::Works || !self.is_failing() {
            self.edge.forget_failures(self.id);
        }
        if result == ProbeResult::Works {
            self.finish(start, result);
        }
    }

    async fn attempts(
        &self,
        request: ProbeRequest<'_>,
        Start { at, has_failed, .. }: Start<'_>,
    ) -> ProbeResult {
        let serves_elsewhere = has_failed && self.serves_elsewhere();
        let attempt = |has_failed| {
            self.edge.probe_target(self.id, request, ProbeHistory { has_failed, serves_elsewhere })
        };
        let result = attempt(has_failed).await;
        // No request has failed before, so this needs a second failure. A connector might still be starting.
        if self.is_regular
            && !has_failed
            && matches!(result, ProbeResult::Fails(_))
            && at.elapsed() < PROBE_GAP
        {
            sleep(PAUSE).await;
            return attempt(true).await;
        }
        result
    }

    fn failure(&self) -> Option<TargetFailure> {
        self.ctx.findings.failing_targets.borrow().get(&self.id).cloned()
    }

    fn is_failing(&self) -> bool {
        self.ctx.findings.failing_targets.borrow().contains_key(&self.id)
    }

    /// Returns whether another node reports a served visitor since the failure began.
    fn serves_elsewhere(&self) -> bool {
        let serves = |node: &NodeId| {
            self.ctx.reports.look_at(*node, |report| report.served_targets.contains(&self.id)) == Some(true)
        };
        self.ctx.cluster.state().nodes().keys().any(serves)
    }

    /// Returns whether the target has served a visitor of any node within this time.
    fn has_served_visitor(&self, Start { spec, has_failed, .. }: Start<'_>, within: Duration) -> bool {
        // A port that only accepts connections passes a health check. Other nodes pass their visitors on with a delay.
        let has_passed = spec.health_check.is_none()
            && self.ctx.target_checks.has_passed_within(self.id, spec, within + PROBE_GAP);
        has_passed
            || self.edge.served_at(self.id).is_some_and(|at| at.elapsed() < within)
            || (has_failed && self.serves_elsewhere())
    }

    fn withdraw_failure(&self) {
        self.edge.forget_failures(self.id);
        self.ctx.findings.failing_targets.send_if_modified(|failing| failing.remove(&self.id).is_some());
    }

    fn finish(&self, Start { spec, at, failing_since, has_failed }: Start<'_>, result: ProbeResult) {
        let state = self.ctx.cluster.state();
        if state.target_spec(self.id) != Some(spec) {
            return;
        }
        let end = match &result {
            // A probe of TCP always waits, to see whether the connection is closed.
            ProbeResult::Works if spec.method == Method::Tcp => Some(ProbeEnd::Passed(Duration::ZERO)),
            ProbeResult::Works => Some(ProbeEnd::Passed(at.elapsed())),
            ProbeResult::Fails(TargetError { fault: TargetFault::Timeout, reason }) => {
                self.edge.note_timeout(self.id, reason);
                Some(ProbeEnd::TimedOut)
            }
            ProbeResult::Fails(_) => Some(ProbeEnd::Failed),
            ProbeResult::Unknown => None,
        };
        let is_failure = matches!(result, ProbeResult::Fails(_));
        if has_failed && !self.is_failing() && is_failure {
            // The problem has ended during this probe.
            return self.edge.forget_failures(self.id);
        }
        // The uptime estimates the start of the outage from this.
        if let Some(served) = self.edge.served_at(self.id).filter(|_| is_failure && !has_failed) {
            self.ctx.target_checks.note_served(self.id, spec, served.elapsed());
        }
        if let Some(end) = end {
            self.ctx.target_checks.note_probe(&state, self.id, spec, end);
        }
        let is_closed = matches!(result, ProbeResult::Fails(TargetError { fault: TargetFault::Closed, .. }));
        if is_closed && self.is_regular && !has_failed && spec.watch == Watch::Auto {
            // Further probes could get the connector banned.
            return self.edge.forget_failures(self.id);
        }
        self.report(result, failing_since);
    }

    /// Adds the failure to the findings, or removes it.
    fn report(&self, result: ProbeResult, since: Timestamp) {
        let id = self.id;
        self.ctx.findings.failing_targets.send_if_modified(|failing| match result {
            ProbeResult::Fails(TargetError { fault, mut reason })
                if failing.len() < FAILING_MAX || failing.contains_key(&id) =>
            {
                reason.truncate(reason.floor_char_boundary(REASON_MAX));
                let since = failing.get(&id).map_or(since, |known| known.since);
                let failure = TargetFailure { since, reason, fault: Some(fault) };
                failing.insert(id, failure.clone()) != Some(failure)
            }
            _ => failing.remove(&id).is_some(),
        });
    }
}

/// Returns the `Host` and the path for the probe of a target.
fn request_for(state: &ClusterState, id: TargetId) -> Option<(String, String)> {
    let target = state.targets().get(&id)?;
    let spec = state.target_spec(id)?;
    let published = state.resources().get(&target.resource)?.host.as_str().replace('*', "www");
    let checked = target.health_check.as_ref().and_then(|check| check.path.as_ref());
    let path = checked
        .filter(|_| !spec.health_request.is_set())
        .or(spec.rewrite_path.as_ref())
        .or(spec.path.as_ref());
    Some((spec.host_header.clone().unwrap_or(published), path.cloned().unwrap_or_else(|| "/".to_owned())))
}
