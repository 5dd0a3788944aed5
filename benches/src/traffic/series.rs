//! The results of one shape and fault, and their limits.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Shape, lab::Fault, name};
use crate::{check::Check, sample::Sample};

/// Results of one shape and fault.
pub(super) struct Series {
    pub(super) shape: Shape,
    pub(super) fault: Fault,
    /// Program that connects the site.
    pub(super) connector: String,
    /// Longest time without a response, for each fault.
    pub(super) gaps: Vec<Duration>,
    /// Number of requests around the faults, and of the failed ones.
    pub(super) requests: (usize, usize),
    /// Time from the fault until the node reports the tunnel as dead.
    pub(super) tunnel_dead: Vec<Duration>,
    /// Time from the end of the fault until the node reports the tunnel as alive.
    pub(super) tunnel_alive: Vec<Duration>,
}

impl Series {
    pub(super) fn to_json(&self) -> Value {
        let brief = |sample: &[Duration]| {
            let figures = Sample::of(sample).figures();
            json!({ "n": figures.operations, "p50_ms": figures.p50_ms, "p99_ms": figures.p99_ms, "max_ms": figures.max_ms })
        };
        let mut result = json!({
            "shape": name(self.shape), "fault": name(self.fault), "connector": self.connector, "gap": brief(&self.gaps),
            "requests": self.requests.0, "failed": self.requests.1,
        });
        if !self.tunnel_dead.is_empty() {
            result["tunnel_dead"] = brief(&self.tunnel_dead);
            result["tunnel_alive"] = brief(&self.tunnel_alive);
        }
        result
    }

    pub(super) fn checks(&self) -> Vec<Check> {
        let figures = Sample::of(&self.gaps).figures();
        let (p50, p99) = self.shape.limits(self.fault);
        let what =
            |share: &str| format!("{}, {}: longest gap, {share} ms", name(self.shape), name(self.fault));
        let p50 = p50.map(|limit| Check::at_most(what("p50"), figures.p50_ms, limit));
        let p99 = p99.map(|limit| Check::at_most(what("p99"), figures.p99_ms, limit));
        p50.into_iter().chain(p99).collect()
    }
}
