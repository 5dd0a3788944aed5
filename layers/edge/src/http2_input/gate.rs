//! The stream through which h2 reads. It is pending whenever further frames would need too much memory.

use std::{
    io,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    Input,
    frames::{Found, Scanner},
};

/// Length of the bytes before the first frame of a client (RFC 9113 §3.4).
const PREFACE: usize = 24;
/// Most frames that h2 gets while the peer accepts no bytes, apart from the data of open streams. Each can add a reset to h2's queue.
const UNANSWERED_MAX: usize = 1024;
/// A peer that accepts bytes slowly can send one more such frame for this number of them.
const BYTES_PER_FRAME: usize = 256;

/// The connection to a peer.
pub(crate) struct Gate<T> {
    io: T,
    input: Arc<Input>,
    scanner: Scanner,
    /// The last byte, if the scanner can't use it without the next one.
    undecided: Option<u8>,
    /// Scanned bytes that h2 has not read yet: at most those two.
    decided: Vec<u8>,
    /// Whether the last write was pending.
    is_blocked: bool,
    unanswered: usize,
}

impl<T> Gate<T> {
    pub(crate) fn of_visitor(io: T, input: &Arc<Input>) -> Self {
        Self { scanner: Scanner::new(PREFACE), ..Self::of_target(io, input) }
    }

    pub(crate) fn of_target(io: T, input: &Arc<Input>) -> Self {
        Self {
            io,
            input: Arc::clone(input),
            scanner: Scanner::new(0),
            undecided: None,
            decided: Vec::new(),
            is_blocked: false,
            unanswered: 0,
        }
    }

    /// Counts the frames in these bytes. Returns how many bytes h2 can get.
    fn scan(&mut self, bytes: &mut [u8]) -> usize {
        let used = self.scanner.scan(bytes, |frame| {
            self.input.frames.fetch_add(1, Relaxed);
            let is_expected = || match frame {
                Found::Data { stream } => self.input.inboxes.lock().contains_key(&stream),
                Found::Other => false,
            };
            if self.is_blocked && !is_expected() {
                self.unanswered += 1;
            }
        });
        self.undecided = bytes.get(used).copied();
        used
    }

    fn note_write(&mut self, cx: &Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.is_blocked = written.is_pending();
        if let Poll::Ready(Ok(length)) = written {
            if self.unanswered >= UNANSWERED_MAX {
                cx.waker().wake_by_ref();
            }
            self.unanswered = self.unanswered.saturating_sub(length / BYTES_PER_FRAME);
        }
        written
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Gate<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.is_blocked {
            this.unanswered = 0;
        }
        if this.unanswered >= UNANSWERED_MAX {
            // The pending write wakes the task.
            return Poll::Pending;
        }
        if this.input.is_turn_over() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        while this.decided.is_empty() {
            if let Some(undecided) = this.undecided {
                let mut pair = [undecided, 0];
                let mut next = ReadBuf::new(&mut pair[1..]);
                ready!(Pin::new(&mut this.io).poll_read(cx, &mut next))?;
                if next.filled().is_empty() {
                    return Poll::Ready(Ok(()));
                }
                this.scan(&mut pair);
                this.decided.extend_from_slice(&pair);
            } else {
                let before = buf.filled().len();
                ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
                let used = this.scan(&mut buf.filled_mut()[before..]);
                buf.set_filled(before + used);
                if used > 0 || this.undecided.is_none() {
                    return Poll::Ready(Ok(()));
                }
            }
        }
        let length = this.decided.len().min(buf.remaining());
        buf.put_slice(this.decided.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Gate<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.note_write(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, pieces);
        self.note_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    /// h2 sends no further frames until a flush is complete, so a pending one blocks it like a write.
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.note_write(cx, flushed.map_ok(|()| 0)).map_ok(drop)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    const EMPTY_DATA: [u8; 9] = [0, 0, 0, 0, 0, 0, 0, 0, 1];

    #[tokio::test]
    async fn an_empty_frame_is_hidden_if_it_is_read_in_single_bytes() {
        let mut gate = Gate::of_target(&EMPTY_DATA[..], &Arc::default());
        let mut received = Vec::new();
        while let Ok(byte) = gate.read_u8().await {
            received.push(byte);
        }
        assert_eq!(received, [0, 0, 0, 0xff, 0, 0, 0, 0, 1]);
    }

    #[test]
    fn a_peer_that_does_not_read_must_wait() {
        let input = Arc::default();
        let (near, mut far) = duplex(1 << 16);
        let mut gate = Gate::of_target(near, &input);
        far.write_all(&EMPTY_DATA.repeat(2 * UNANSWERED_MAX)).now_or_never().expect("room").expect("written");
        assert!(gate.write_all(&vec![0; 1 << 17]).now_or_never().is_none());
        let mut frames = 0;
        while gate.read(&mut [0; 9]).now_or_never().is_some() {
            input.end_turn();
            frames += 1;
        }
        assert_eq!(frames, UNANSWERED_MAX);

        assert!(far.read(&mut [0; 10]).now_or_never().is_some());
        assert!(gate.write(&[0]).now_or_never().is_some());
        assert!(gate.read(&mut [0; 9]).now_or_never().is_some());
    }
}
