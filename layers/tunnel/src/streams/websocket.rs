//! A WebSocket as a stream of bytes. The boundaries of its binary messages mean nothing.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use futures_util::{SinkExt as _, StreamExt as _};
use pangolin_http::BufferedConnection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{self, Message, protocol::WebSocketConfig},
};

/// Maximum length of a message, in bytes. Only the batches of a very fast line need several.
const MESSAGE_MAX: usize = 128 << 10;
/// Most bytes of one read: one TLS record. tungstenite fills this many with zeros before each attempt.
const READ_MAX: usize = 16 << 10;

/// Returns the limits for the WebSocket of a stream connection.
#[must_use]
pub fn websocket_limits() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(READ_MAX)
        .write_buffer_size(0)
        .max_write_buffer_size(4 * MESSAGE_MAX)
        .max_message_size(Some(MESSAGE_MAX))
        .max_frame_size(Some(MESSAGE_MAX))
}

pub(crate) struct WebSocketBytes {
    socket: WebSocketStream<Box<dyn BufferedConnection>>,
    /// The rest of the last message.
    unread: Bytes,
}

impl WebSocketBytes {
    pub(crate) fn new(socket: WebSocketStream<Box<dyn BufferedConnection>>) -> Self {
        Self { socket, unread: Bytes::new() }
    }

    /// Returns the connection below the WebSocket. Bytes that were received but not read are lost.
    pub(super) fn into_connection(self) -> Box<dyn BufferedConnection> {
        self.socket.into_inner()
    }
}

impl AsyncRead for WebSocketBytes {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.unread.is_empty() {
            match ready!(this.socket.poll_next_unpin(cx)).transpose().map_err(into_io)? {
                Some(Message::Binary(bytes)) => this.unread = bytes,
                Some(Message::Ping(_) | Message::Pong(_)) => {}
                Some(Message::Close(_)) | None => return Poll::Ready(Ok(())),
                Some(_) => {
                    return Poll::Ready(Err(io::Error::other("received a message that is not binary")));
                }
            }
        }
        let length = this.unread.len().min(buffer.remaining());
        buffer.put_slice(&this.unread[..length]);
        this.unread.advance(length);
        if this.unread.is_empty() {
            // tungstenite can then use its buffer again.
            this.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WebSocketBytes {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let socket = &mut self.get_mut().socket;
        ready!(socket.poll_ready_unpin(cx)).map_err(into_io)?;
        let length = pieces.iter().map(|piece| piece.len()).sum::<usize>().min(MESSAGE_MAX);
        let mut message = Vec::with_capacity(length);
        for piece in pieces {
            message.extend_from_slice(&piece[..piece.len().min(length - message.len())]);
        }
        socket.start_send_unpin(Message::Binary(message.into())).map_err(into_io)?;
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket.poll_flush_unpin(cx).map_err(into_io)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().socket.poll_close_unpin(cx).map_err(into_io)
    }
}

/// Keeps the kind of an error of the connection, which tells a reset from a close.
fn into_io(error: tungstenite::Error) -> io::Error {
    match error {
        tungstenite::Error::Io(error) => error,
        error => io::Error::other(error),
    }
}
