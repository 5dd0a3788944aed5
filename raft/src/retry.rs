//! Pauses between the attempts of a request to the leader.
//!
//! A new leader accepts nothing until a majority has responded, which takes some milliseconds. So the first pauses are
//! short.

use std::time::Duration;

use pangolin_core::NodeId;
use pangolin_http::Backoff;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::cluster::Inner;

const PAUSE: Backoff = Backoff { first: Duration::from_millis(1), max: Duration::from_millis(20) };

/// The pauses between the attempts of one request.
pub(crate) struct Retry {
    leader: watch::Receiver<Option<NodeId>>,
    pause: Duration,
}

impl Retry {
    /// Create this before the first attempt.
    pub(crate) fn new(inner: &Inner) -> Self {
        Self::follow(inner.known_leader.subscribe())
    }

    fn follow(leader: watch::Receiver<Option<NodeId>>) -> Self {
        Self { leader, pause: PAUSE.first }
    }

    /// Waits for the next pause, or until there is another leader. Returns immediately if the leader has changed since
    /// the last pause.
    pub(crate) async fn pause(&mut self, deadline: Instant) {
        let until = deadline.min(Instant::now() + self.pause);
        self.pause = match timeout_at(until, self.leader.changed()).await {
            Ok(_) => PAUSE.first,
            Err(_) => PAUSE.after(self.pause),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pauses_grow_until_there_is_another_leader() {
        let (leader, known) = watch::channel(Some(NodeId(1)));
        let mut retry = Retry::follow(known);
        let far = Instant::now() + Duration::from_secs(60);
        let began = Instant::now();
        for next in [2, 4, 8, 16, 20, 20] {
            retry.pause(far).await;
            assert_eq!(retry.pause, Duration::from_millis(next));
        }
        assert!(began.elapsed() >= Duration::from_millis(1 + 2 + 4 + 8 + 16 + 20));
        // While the attempt was under way.
        leader.send_replace(Some(NodeId(2)));
        retry.pause(far).await;
        assert_eq!(retry.pause, PAUSE.first);
    }
}
