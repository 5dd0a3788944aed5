//! The received data of one stream.

use std::{
    collections::VecDeque,
    sync::Arc,
    task::{Context, Poll, Waker, ready},
};

use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http_body::Frame;
use parking_lot::Mutex;

use super::Input;

/// Smaller frames are copied until they have this many bytes together. Each could keep a whole read buffer of h2 in memory.
const PIECE_MIN: usize = 8 << 10;

/// The body of a request or response. Reading it returns credit to its sender.
pub(crate) struct Inbox {
    input: Arc<Input>,
    id: u32,
    unread: Arc<Mutex<Unread>>,
}

/// The data of a stream, in this order: `pieces`, `joined`, and the frames in h2.
pub(super) struct Unread {
    stream: RecvStream,
    pieces: VecDeque<Bytes>,
    joined: BytesMut,
    /// h2 keeps only the waker of the last poll.
    reader: Waker,
}

impl Unread {
    /// Takes the DATA frames that h2 has. Trailers and errors stay there.
    pub(super) fn collect(&mut self) {
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut Context::from_waker(&self.reader))
        {
            if data.len() < PIECE_MIN {
                self.joined.extend_from_slice(&data);
            }
            if self.joined.len() >= PIECE_MIN || (data.len() >= PIECE_MIN && !self.joined.is_empty()) {
                // The copy has no unused capacity.
                self.pieces.push_back(Bytes::copy_from_slice(&self.joined));
                self.joined.clear();
            }
            if data.len() >= PIECE_MIN {
                self.pieces.push_back(data);
            }
        }
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        self.reader.clone_from(cx.waker());
        if let Some(piece) = self.pieces.pop_front() {
            return Poll::Ready(Some(Ok(piece)));
        }
        if !self.joined.is_empty() {
            return Poll::Ready(Some(Ok(std::mem::take(&mut self.joined).freeze())));
        }
        self.stream.poll_data(cx)
    }

    fn release(&mut self, bytes: usize) {
        // This fails only after the end of the stream.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }
}

impl Inbox {
    pub(crate) fn new(stream: RecvStream, input: &Arc<Input>) -> Self {
        let id = stream.stream_id().as_u32();
        let unread = Unread {
            stream,
            pieces: VecDeque::new(),
            joined: BytesMut::new(),
            reader: Waker::noop().clone(),
        };
        let unread = Arc::new(Mutex::new(unread));
        input.inboxes.lock().insert(id, Arc::clone(&unread));
        Self { input: Arc::clone(input), id, unread }
    }

    pub(crate) fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let mut unread = self.unread.lock();
        let Some(data) = ready!(unread.poll_data(cx)).transpose()? else {
            let trailers = ready!(unread.stream.poll_trailers(cx))?;
            return Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))));
        };
        unread.release(data.len());
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        let unread = self.unread.lock();
        unread.pieces.is_empty() && unread.joined.is_empty() && unread.stream.is_end_stream()
    }
}

impl Drop for Inbox {
    /// Returns the credit of the unread bytes to the connection. h2 would keep it until the other direction has ended.
    fn drop(&mut self) {
        self.input.inboxes.lock().remove(&self.id);
        let mut unread = self.unread.lock();
        let bytes = unread.joined.len() + unread.pieces.iter().map(Bytes::len).sum::<usize>();
        if bytes > 0 {
            unread.release(bytes);
        }
    }
}
