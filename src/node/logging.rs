//! Keeps the errors that libraries log about their own shutdown out of the log.
//!
//! openraft stops its tasks at the same time. A task that finds its channel closed first logs an error.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::{Level, Metadata, Subscriber, subscriber::Interest};
use tracing_subscriber::{Layer, filter::dynamic_filter_fn};

const LIBRARIES: [&str; 1] = ["openraft"];

static IS_STOPPING: AtomicBool = AtomicBool::new(false);

/// Notes that the node stops on request. It still logs a failed shutdown of Raft itself.
pub(crate) fn begin_normal_stop() {
    IS_STOPPING.store(true, Ordering::Relaxed);
}

/// Returns a filter that drops the errors of these libraries during a normal stop.
#[must_use]
pub fn quiet_stop<S: Subscriber>() -> impl Layer<S> {
    dynamic_filter_fn(|metadata, _| !(is_library_error(metadata) && IS_STOPPING.load(Ordering::Relaxed)))
        .with_callsite_filter(|metadata| {
            if is_library_error(metadata) { Interest::sometimes() } else { Interest::always() }
        })
}

fn is_library_error(metadata: &Metadata<'_>) -> bool {
    *metadata.level() == Level::ERROR
        && LIBRARIES.iter().any(|library| metadata.target().starts_with(library))
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn only_errors_of_libraries_during_a_normal_stop_are_dropped() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let subscriber = tracing_subscriber::fmt().with_writer(file.reopen().expect("the file")).finish();
        tracing::subscriber::with_default(subscriber.with(quiet_stop()), || {
            for phase in ["running", "stopping"] {
                tracing::error!(target: "openraft::core", "library while {phase}");
                tracing::error!("node while {phase}");
                begin_normal_stop();
            }
        });
        let log = std::fs::read_to_string(file.path()).expect("the log");
        let lines =
            ["library while running", "node while running", "library while stopping", "node while stopping"];
        assert_eq!(lines.map(|line| log.contains(line)), [true, true, false, true], "{log}");
    }
}
