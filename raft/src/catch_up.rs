//! Catches up with the leader before a request is rejected because of an unknown object.

use std::{future::Future, time::Duration};

use pangolin_core::{ClusterState, Revision};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until, timeout},
};

use crate::cluster::Cluster;

/// Longest time that a caller waits.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Shortest time between two requests to the leader, also if many callers need one.
const PAUSE: Duration = Duration::from_millis(5);

/// Requests to the leader, one at a time, shared by all callers.
#[derive(Debug, Default)]
pub(crate) struct CatchUps(Mutex<Option<Round>>);

#[derive(Clone, Copy, Debug)]
struct Round {
    begun: Instant,
    succeeded: bool,
}

impl CatchUps {
    /// Returns when a `round` that started after this call has succeeded. Runs it only if no other caller does.
    async fn join(&self, pause: Duration, round: impl Future<Output = bool>) {
        let called = Instant::now();
        let mut last = self.0.lock().await;
        if let Some(last) = *last {
            if last.succeeded && last.begun > called {
                return;
            }
            sleep_until(last.begun + pause).await;
        }
        let begun = Instant::now();
        *last = Some(Round { begun, succeeded: false });
        let succeeded = round.await;
        *last = Some(Round { begun, succeeded });
    }
}

impl Cluster {
    /// Returns what `find` finds in the state. If it finds nothing, this node catches up, and `find` is called again: another node
    /// might have created the object a moment ago.
    pub async fn find<T>(&self, find: impl Fn(&ClusterState) -> Option<T>) -> Option<T> {
        let state = self.effective_state();
        match find(&state) {
            None if self.catch_up(state.revision()).await => find(&self.effective_state()),
            found => found,
        }
    }

    /// Returns whether a result of [`Self::effective_state`] is the latest applied state, in which no deadline has closed anything.
    #[must_use]
    pub fn is_applied(&self, state: &ClusterState) -> bool {
        std::ptr::eq(state, std::sync::Arc::as_ptr(&self.state()))
    }

    /// Waits until this node has applied everything that any node acknowledged before this call, at most for 1 s.
    /// Returns whether its state is newer than `seen`. All waiting callers share one request to the leader. Returns
    /// immediately if there is no leader.
    pub async fn catch_up(&self, seen: Revision) -> bool {
        let inner = &self.inner;
        if let Some(leader) = inner.leader() {
            let pause = if leader == inner.node { Duration::ZERO } else { PAUSE };
            let round = async { self.read_barrier(WAIT_MAX).await.is_ok() };
            // After the timeout, the caller uses the current state of this node.
            let _ = timeout(WAIT_MAX, inner.catch_ups.join(pause, round)).await;
        }
        self.state().revision() > seen
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures_util::future::join_all;
    use tokio::sync::Notify;

    use super::*;

    /// Longer than any round of these tests.
    const APART: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn waiting_callers_share_a_request_and_requests_are_limited() {
        let catch_ups = CatchUps::default();
        let begun = AtomicU32::new(0);
        let release = Notify::new();
        let first = catch_ups.join(APART, async {
            begun.fetch_add(1, Ordering::SeqCst);
            release.notified().await;
            true
        });
        let next = || catch_ups.join(APART, async { begun.fetch_add(1, Ordering::SeqCst) > 0 });
        let called = Instant::now();
        // All of them wait before the first round ends.
        tokio::join!(first, join_all((0..20).map(|_| next())), async { release.notify_one() });
        assert_eq!(begun.load(Ordering::SeqCst), 2, "one for the first caller, and one for all others");
        next().await;
        assert_eq!(begun.load(Ordering::SeqCst), 3);
        assert!(called.elapsed() >= APART * 2, "{:?}", called.elapsed());
    }

    #[tokio::test]
    async fn a_failed_request_is_repeated_for_the_next_caller() {
        let catch_ups = CatchUps::default();
        let succeeded = AtomicU32::new(0);
        let failing = catch_ups.join(Duration::ZERO, async {
            tokio::task::yield_now().await;
            false
        });
        let next = catch_ups.join(Duration::ZERO, async { succeeded.fetch_add(1, Ordering::SeqCst) == 0 });
        tokio::join!(failing, next);
        assert_eq!(succeeded.load(Ordering::SeqCst), 1);
    }
}
