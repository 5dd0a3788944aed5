//! Waits for rare events at a low cost for each request.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::sync::Notify;

/// A flag that is set once. Unlike a `CancellationToken`, it can be read without a lock.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    is_set: AtomicBool,
    notify: Notify,
}

impl Signal {
    pub(crate) fn set(&self) {
        self.is_set.store(true, SeqCst);
        self.notify.notify_waiters();
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(SeqCst)
    }

    pub(crate) async fn wait(&self) {
        let notified = self.notify.notified();
        if !self.is_set() {
            notified.await;
        }
    }
}

/// Polls a future only when it was woken itself, and not whenever its task is woken.
pub(crate) async fn seldom<F: Future>(future: F) -> F::Output {
    FuturesUnordered::from_iter([future]).select_next_some().await
}
