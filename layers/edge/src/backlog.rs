//! Limits the pieces of a body that wait in hyper or h2 for a slow receiver.
//!
//! Both libraries queue far more than such a receiver needs, and h2 uses hundreds of bytes for each piece, however small it is.
//! Neither reports the length of its queue. But both drop a piece when they have written it, which a [`Backlog`] detects.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    task::{Context, Poll, ready},
    time::Instant,
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http_body::{Body, Frame, SizeHint};
use pangolin_host::stream::{BufferBudget, Portion};

/// With a fast receiver, the next piece waits while this many bytes do.
const WAITING_MAX: usize = 128 << 10;
/// What a piece needs in addition to its bytes.
const PIECE_OVERHEAD: usize = 256;

/// The pieces of one body that were passed on, but not written yet.
#[derive(Default)]
pub(crate) struct Backlog {
    /// None until the first piece. Most bodies have only one, which needs no limit.
    state: Option<Box<State>>,
}

struct State {
    waiting: Arc<Waiting>,
    limit: Portion,
}

#[derive(Default)]
struct Waiting {
    bytes: AtomicUsize,
    sender: AtomicWaker,
}

impl Backlog {
    /// Is ready when the next piece can follow.
    pub(crate) fn poll_room(&mut self, cx: &Context<'_>) -> Poll<()> {
        let Some(state) = &mut self.state else { return Poll::Ready(()) };
        let limit = state.limit.size(Instant::now());
        let has_room = || state.waiting.bytes.load(SeqCst) < limit;
        if has_room() {
            return Poll::Ready(());
        }
        state.waiting.sender.register(cx.waker());
        if has_room() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Returns the same bytes. They count as waiting until they are dropped.
    pub(crate) fn track(&mut self, bytes: Bytes) -> Bytes {
        let state = self.state.get_or_insert_with(|| {
            let limit = Portion::new(WAITING_MAX, BufferBudget::of_process(), Instant::now());
            Box::new(State { waiting: Arc::default(), limit })
        });
        state.limit.record(bytes.len());
        state.waiting.bytes.fetch_add(bytes.len() + PIECE_OVERHEAD, SeqCst);
        Bytes::from_owner(Piece { bytes, waiting: Arc::clone(&state.waiting) })
    }
}

struct Piece {
    bytes: Bytes,
    waiting: Arc<Waiting>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.waiting.bytes.fetch_sub(self.bytes.len() + PIECE_OVERHEAD, SeqCst);
        self.waiting.sender.wake();
    }
}

/// A body that is read only as fast as its pieces are written. Its reader must not keep them.
pub(crate) struct PacedBody<B> {
    body: B,
    backlog: Backlog,
}

impl<B> PacedBody<B> {
    pub(crate) fn new(body: B) -> Self {
        Self { body, backlog: Backlog::default() }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for PacedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        ready!(this.backlog.poll_room(cx));
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if this.body.is_end_stream() {
            return Poll::Ready(frame);
        }
        Poll::Ready(frame.map(|frame| Ok(frame?.map_data(|data| this.backlog.track(data)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[test]
fn few_pieces_wait_for_a_receiver_that_reads_nothing() {
    let cx = Context::from_waker(std::task::Waker::noop());
    for (length, expected) in [(1, 32), (8 << 10, 1)] {
        let mut backlog = Backlog::default();
        let mut queue = Vec::new();
        while backlog.poll_room(&cx).is_ready() {
            queue.push(backlog.track(Bytes::from(vec![0; length])));
        }
        assert_eq!(queue.len(), expected);
        queue.pop();
        assert!(backlog.poll_room(&cx).is_ready());
    }
}
