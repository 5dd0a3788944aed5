//! The resource usage of a node is limited and does not grow continuously.

use std::collections::BTreeMap;

use pangolin_core::NodeId;

use crate::{
    history::{EventKind, History, Usage},
    verdict::Finding,
};

/// Maximum resident memory of a node, in bytes: many times the usage of an idle node.
const MEMORY_MAX: u64 = 512 * 1024 * 1024;
/// Maximum number of open files and sockets of a node.
const DESCRIPTORS_MAX: usize = 2000;
/// Minimum number of samples of a process to check its growth.
const SAMPLES_MIN: usize = 40;
/// Maximum growth in bytes: from the largest sample of the first half to the smallest sample of the second half.
const GROWTH_MAX: u64 = 64 * 1024 * 1024;

/// Checks memory and open files of all nodes.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut processes: BTreeMap<(NodeId, u32), Vec<u64>> = BTreeMap::new();
    let mut checked = 0;
    for event in &history.events {
        let EventKind::Usage(Usage { node, process, memory, descriptors }) = &event.what else { continue };
        checked += 1;
        if *memory > MEMORY_MAX {
            return Finding::broken(checked, format!("node {node} used {} MiB of memory", memory >> 20));
        }
        if *descriptors > DESCRIPTORS_MAX {
            return Finding::broken(checked, format!("node {node} had {descriptors} files and sockets open"));
        }
        processes.entry((*node, *process)).or_default().push(*memory);
    }
    for ((node, _), memory) in processes.iter().filter(|(_, memory)| memory.len() >= SAMPLES_MIN) {
        let (first, second) = memory.split_at(memory.len() / 2);
        let most = first.iter().copied().max().unwrap_or_default();
        let least = second.iter().copied().min().unwrap_or_default();
        if least > most + GROWTH_MAX {
            let least = least >> 20;
            let most = most >> 20;
            return Finding::broken(
                checked,
                format!(
                    "node {node} never had less than {least} MiB in the second half, after {most} MiB at most"
                ),
            );
        }
    }
    Finding::holds(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::samples::history, verdict::CheckResult};

    #[test]
    fn high_and_growing_usage_are_detected() {
        let usage = |memory: u64, descriptors: usize| {
            (1, EventKind::Usage(Usage { node: NodeId(1), process: 7, memory, descriptors }))
        };
        let mib = 1024 * 1024;
        assert_eq!(check(&history([usage(60 * mib, 90)])).verdict, CheckResult::True);
        assert_eq!(check(&history([usage(600 * mib, 90)])).verdict, CheckResult::False);
        assert_eq!(check(&history([usage(60 * mib, 9000)])).verdict, CheckResult::False);
        let growing = (0..100).map(|step| usage((50 + step * 4) * mib, 90));
        assert_eq!(
            check(&history(growing)).verdict,
            CheckResult::True,
            "there are too few samples for the growth"
        );
        let grown = (0..100).map(|step| usage(if step < 50 { 50 } else { 150 } * mib, 90));
        assert_eq!(check(&history(grown)).verdict, CheckResult::False);
    }
}
