//! What requests and probes have shown about all targets. A node reads this every second, so it is collected in one pass.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use pangolin_core::{
    TargetId,
    model::observation::{LastSuccess, TargetHealth},
};

use crate::pool::TargetPool;

/// The targets with recent visitors or with failures.
#[derive(Debug, Default)]
pub struct TargetActivity {
    /// Those whose last request, connection or probe has failed, each with the time.
    pub failed: BTreeMap<TargetId, Instant>,
    /// Those that have served a visitor recently, and have not failed since.
    pub served: BTreeMap<TargetId, Instant>,
    /// Those for whose response a visitor has recently waited for [`SLOW_AFTER`](crate::SLOW_AFTER).
    pub slow: Vec<TargetId>,
    /// Those that serve visitors without errors, although their health checks fail.
    pub serving_unhealthy: BTreeMap<TargetId, LastSuccess>,
}

impl TargetActivity {
    /// Reads the pools. Responses count as recent for the time `within`.
    pub(crate) fn of(pools: &[Arc<TargetPool>], within: Duration) -> Self {
        let now = Instant::now();
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < within;
        let mut activity = Self::default();
        for pool in pools {
            let id = pool.target.id;
            let responses = pool.responses();
            if let Some(at) = pool.failed_at() {
                activity.failed.insert(id, at);
            } else if let Some(at) = responses.any.filter(is_recent) {
                activity.served.insert(id, at);
            }
            if responses.slow.as_ref().is_some_and(is_recent) {
                activity.slow.push(id);
            }
            if let Some(success) = responses.last_success(now)
                && pool.health() == TargetHealth::Unhealthy
                && pool.problem().is_none()
            {
                activity.serving_unhealthy.insert(id, success);
            }
        }
        activity
    }
}
