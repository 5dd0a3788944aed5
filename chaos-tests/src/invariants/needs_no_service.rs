//! No request of a visitor fails while Postgres or Valkey is killed or stopped.

use crate::{
    faults::service_of,
    history::{EXTRA_TIME_FACTOR, EventKind, History},
    prober,
    verdict::Finding,
};

/// Microseconds before the end of a fault in which a request can also fail because of the next fault.
const END_MARGIN: u64 = 500_000;

/// Checks every request that was sent during such a fault. These faults never overlap with others.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut outage = None;
    let mut checked = 0;
    for event in &history.events {
        match &event.what {
            EventKind::FaultStarted(fault) => {
                outage = service_of(&fault.kind).map(|service| (service, event.at..u64::MAX));
            }
            EventKind::FaultEnded { .. } => outage
                .iter_mut()
                .for_each(|(_, time)| time.end = time.end.min(event.at.saturating_sub(END_MARGIN))),
            EventKind::Probe(probe) => {
                let Some((service, _)) = outage.as_ref().filter(|(_, time)| time.contains(&probe.sent))
                else {
                    continue;
                };
                checked += 1;
                let extra_time = EXTRA_TIME_FACTOR * history.cpu_wait_between(probe.sent, event.at);
                if let Some(problem) =
                    probe.problem.as_ref().filter(|_| u128::from(extra_time) < prober::TIMEOUT.as_micros())
                {
                    let node = probe.node;
                    let ms = probe.sent / 1000;
                    return Finding::broken(
                        checked,
                        format!("without {service}, node {node} failed a request at {ms} ms: {problem}"),
                    );
                }
            }
            _ => {}
        }
    }
    Finding::holds(checked)
}

#[cfg(test)]
mod tests {
    use pangolin_core::NodeId;

    use super::*;
    use crate::{
        history::{Fault, Probe, samples::*},
        verdict::CheckResult,
    };

    #[test]
    fn only_requests_during_the_fault_of_a_service_count() {
        for (kind, sent, expected) in [
            ("kill-valkey", 15, CheckResult::False),
            ("pause-postgres", 15, CheckResult::False),
            ("kill-valkey", 5, CheckResult::True),
            ("kill-valkey", 25, CheckResult::True),
            ("kill-leader", 15, CheckResult::True),
        ] {
            let fault = Fault { fault: 1, kind: kind.to_owned(), nodes: [].into(), detail: String::new() };
            let probe = Probe { node: NodeId(1), sent, problem: Some("refused".to_owned()) };
            let events = [
                (10, EventKind::FaultStarted(fault)),
                (20 + END_MARGIN, EventKind::FaultEnded { fault: 1 }),
                (30 + END_MARGIN, EventKind::Probe(probe)),
            ];
            assert_eq!(check(&history(events)).verdict, expected, "{kind} {sent}");
        }
    }
}
