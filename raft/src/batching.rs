//! Sends several entries together to members that a majority does not need.
//!
//! Each message has the same cost, whether it contains one entry or many, and the receiver has to wait for its disk.
//! So a member that is not among the [nearest](crate::nearest) gets entries in batches while commits continue without
//! it. If they stop, it gets the next entries immediately, because the majority might need it. The same applies while
//! a client of this member waits for a response of the leader. Heartbeats, which confirm a leader, reach the nearest
//! members first.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt as _, stream};
use pangolin_core::{ClusterState, NodeId};
use parking_lot::RwLock;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::nearest::{DELAY, Nearest};

/// Most delays between two messages, each of [`DELAY`].
const DELAYS_MAX: usize = 5;
/// How long after a request a member is expected to have waiting clients: the time for a response, and for the next
/// request.
const WAITING_TIME: Duration = Duration::from_millis(100);

/// Members that have recently sent a request to this leader. Clones share them. Their clients wait until the change
/// has arrived there.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitingMembers(Arc<RwLock<BTreeMap<NodeId, Instant>>>);

impl WaitingMembers {
    /// Notes a request of a member.
    pub(crate) fn note(&self, node: NodeId) {
        self.0.write().insert(node, Instant::now());
    }

    fn includes(&self, node: NodeId) -> bool {
        self.0.read().get(&node).is_some_and(|asked| asked.elapsed() < WAITING_TIME)
    }
}

/// A message to a member.
pub(crate) trait CatchesUp {
    /// Whether the member then has all committed entries. Otherwise, more entries follow immediately.
    fn catches_up(&self) -> bool;
    /// Whether it contains no entries.
    fn is_heartbeat(&self) -> bool;
}

/// Decides when messages to one member are sent.
#[derive(Clone, Debug)]
pub(crate) struct Batching {
    pub(crate) to: NodeId,
    pub(crate) nearest: Nearest,
    pub(crate) waiting_members: WaitingMembers,
    /// The applied state of this node.
    pub(crate) state: watch::Receiver<Arc<ClusterState>>,
}

impl Batching {
    /// The messages of `input`. Each one is created when it can be sent, so that it contains all entries up to then.
    pub(crate) fn batch<M: CatchesUp + Send + 'static>(
        self,
        input: impl Stream<Item = M> + Send + Unpin + 'static,
    ) -> impl Stream<Item = M> + Send + Unpin + 'static {
        let batched = stream::unfold((input, self, None), |(mut input, batching, caught_up)| async move {
            if caught_up == Some(true) {
                batching.wait().await;
            }
            let message = input.next().await?;
            let delay = batching.nearest.delay(batching.to);
            if caught_up.is_none() && message.is_heartbeat() && !delay.is_zero() {
                sleep(delay).await;
            }
            let caught_up = message.catches_up();
            Some((message, (input, batching, Some(caught_up))))
        });
        Box::pin(batched)
    }

    /// Waits until the next message can be sent, after a response to the last one.
    async fn wait(&self) {
        let mut applied = self.applied();
        for _ in 0..DELAYS_MAX {
            if self.nearest.delay(self.to).is_zero() || self.waiting_members.includes(self.to) {
                return;
            }
            sleep(DELAY).await;
            let now = self.applied();
            if now == applied {
                return;
            }
            applied = now;
        }
    }

    fn applied(&self) -> u64 {
        self.state.borrow().revision().index
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::nearest::Voter;

    const NEEDED: NodeId = NodeId(2);
    const OTHER: NodeId = NodeId(3);

    /// The last entry of the message, and the last committed one.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    struct Message(u64, u64);

    impl CatchesUp for Message {
        fn catches_up(&self) -> bool {
            self.0 >= self.1
        }

        fn is_heartbeat(&self) -> bool {
            false
        }
    }

    fn batching(to: NodeId) -> (watch::Sender<Arc<ClusterState>>, Batching) {
        let nearest = Nearest::default();
        let voter = |node| Voter { node, suspect: false, distance: None };
        nearest.choose(vec![voter(NEEDED), voter(OTHER)]);
        let (sender, state) = watch::channel(Arc::default());
        (sender, Batching { to, nearest, waiting_members: WaitingMembers::default(), state })
    }

    /// One more entry is applied.
    fn commit(state: &watch::Sender<Arc<ClusterState>>) {
        let mut next = ClusterState::clone(&state.borrow());
        next.advance(next.revision().index + 1);
        state.send_replace(Arc::new(next));
    }

    #[tokio::test]
    async fn members_that_are_not_needed_get_entries_later() {
        let (state, batching) = batching(OTHER);
        let entries = state.subscribe();
        // Like openraft, which creates a message with all entries up to this moment.
        let input = stream::repeat_with(move || Message(entries.borrow().revision().index, 0));
        let mut sent = batching.batch(input);
        assert_eq!(sent.next().now_or_never(), Some(Some(Message(0, 0))), "the first one does not wait");

        let began = Instant::now();
        let committing = async {
            loop {
                commit(&state);
                tokio::task::yield_now().await;
            }
        };
        let next = tokio::select! { biased; next = sent.next() => next, () = committing => None };
        assert!(next.is_some_and(|next| next.0 > 0) && began.elapsed() >= DELAY * 5, "{next:?}");

        let next = tokio::select! { biased; next = sent.next() => next, () = sleep(DELAY * 2) => None };
        assert!(next.is_some(), "nothing is committed without it");
    }

    #[tokio::test]
    async fn heartbeats_reach_the_needed_members_first() {
        struct Heartbeat;
        impl CatchesUp for Heartbeat {
            fn catches_up(&self) -> bool {
                true
            }

            fn is_heartbeat(&self) -> bool {
                true
            }
        }
        for (to, is_immediate) in [(NEEDED, true), (OTHER, false)] {
            let (_state, batching) = batching(to);
            let mut sent = batching.batch(stream::iter([Heartbeat]));
            assert_eq!(sent.next().now_or_never().is_some(), is_immediate, "{to}");
            assert!(is_immediate || sent.next().await.is_some());
        }
    }

    #[tokio::test]
    async fn needed_lagging_and_waiting_members_get_entries_immediately() {
        let up_to_date = Message(7, 7);
        let cases = [(NEEDED, false, up_to_date), (OTHER, true, up_to_date), (OTHER, false, Message(6, 7))];
        for (to, asks, message) in cases {
            let (_state, batching) = batching(to);
            if asks {
                batching.waiting_members.note(to);
            }
            let mut sent = batching.batch(stream::repeat(message));
            for _ in 0..3 {
                assert_eq!(sent.next().now_or_never(), Some(Some(message)), "{to} {asks}");
            }
        }
    }
}
