//! What an application can do with its end of a connection, in the same form for each protocol.
//!
//! In HTTP, the two directions are the bodies of the request and of the response.

use std::{io, time::Duration};

use bytes::{Buf as _, Bytes};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};

/// Most bytes of one read.
const READ_MAX: usize = 64 << 10;

pub(super) type Reader = BufReader<Box<dyn AsyncRead + Send + Unpin>>;
pub(super) type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// One end of a connection.
pub(super) struct End {
    pub(super) sender: Sender,
    pub(super) receiver: Receiver,
    pub(super) carrier: Carrier,
}

/// What must stay open while an [`End`] is used.
pub(super) enum Carrier {
    Tcp(socket2::Socket),
    Http2 { _requests: h2::client::SendRequest<Bytes> },
    Http3 { _requests: h3::client::SendRequest<h3_quinn::OpenStreams, Bytes> },
}

pub(super) enum Sender {
    Bytes(Writer),
    /// The chunks of HTTP/1.1. `head` precedes the first one.
    Chunks {
        writer: Writer,
        head: &'static str,
    },
    Http2(h2::SendStream<Bytes>),
    Http3(Box<h3::client::RequestStream<h3_quinn::SendStream<Bytes>, Bytes>>),
}

pub(super) enum Receiver {
    Bytes(Reader),
    /// The chunks of HTTP/1.1. `left` counts the bytes of the current one.
    Chunks {
        reader: Reader,
        needs_head: bool,
        left: usize,
    },
    Http2 {
        response: h2::client::ResponseFuture,
        body: Option<h2::RecvStream>,
    },
    Http3 {
        stream: h3::client::RequestStream<h3_quinn::RecvStream, Bytes>,
        needs_head: bool,
    },
}

impl Carrier {
    pub(super) fn tcp(stream: &TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        socket2::SockRef::from(stream).try_clone().map(Self::Tcp)
    }
}

/// Splits a stream into its directions.
pub(super) fn split(stream: impl AsyncRead + AsyncWrite + Send + 'static) -> (Reader, Writer) {
    let (reader, writer) = tokio::io::split(stream);
    (BufReader::with_capacity(READ_MAX, Box::new(reader)), Box::new(writer))
}

/// Reads a line, which must be complete.
pub(super) async fn read_line(reader: &mut Reader) -> io::Result<String> {
    let mut line = String::new();
    reader.read_line(&mut line).await?;
    if line.ends_with('\n') {
        Ok(line.trim_end().to_owned())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Reads the first line and the fields of a request or a response, in lower case.
pub(super) async fn read_head(reader: &mut Reader) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    loop {
        match read_line(reader).await? {
            line if line.is_empty() => return Ok(lines),
            line => lines.push(line.to_lowercase()),
        }
    }
}

/// Reads the head of a response, which must have this status.
pub(super) async fn expect_status(reader: &mut Reader, status: &str) -> io::Result<()> {
    let head = read_head(reader).await?;
    let is_expected = head.first().is_some_and(|line| line.split(' ').nth(1) == Some(status));
    if is_expected { Ok(()) } else { Err(io::Error::other(format!("{head:?}"))) }
}

fn expect_success(status: http::StatusCode) -> io::Result<()> {
    if status.is_success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}

impl End {
    /// Ends the connection as a program does that fails.
    pub(super) fn reset(mut self) {
        if let Carrier::Tcp(socket) = &self.carrier {
            socket.set_linger(Some(Duration::ZERO)).expect("the option is set");
        }
        match &mut self.sender {
            Sender::Bytes(_) | Sender::Chunks { .. } => {}
            Sender::Http2(stream) => stream.send_reset(h2::Reason::CANCEL),
            Sender::Http3(stream) => stream.stop_stream(h3::error::Code::H3_REQUEST_CANCELLED),
        }
    }
}

impl Sender {
    pub(super) async fn send(&mut self, mut bytes: Bytes) -> io::Result<()> {
        match self {
            Self::Bytes(writer) => write(writer, &bytes).await,
            Self::Chunks { writer, head } => {
                let start = format!("{}{:x}\r\n", std::mem::take(head), bytes.len());
                write(writer, &[start.as_bytes(), &bytes, b"\r\n"].concat()).await
            }
            Self::Http2(stream) => {
                while !bytes.is_empty() {
                    stream.reserve_capacity(bytes.len());
                    let room = std::future::poll_fn(|cx| stream.poll_capacity(cx)).await;
                    let room = room.ok_or(io::ErrorKind::BrokenPipe)?.map_err(io::Error::other)?;
                    stream
                        .send_data(bytes.split_to(room.min(bytes.len())), false)
                        .map_err(io::Error::other)?;
                }
                Ok(())
            }
            Self::Http3(stream) => stream.send_data(bytes).await.map_err(io::Error::other),
        }
    }

    /// Ends this direction in the orderly way.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Bytes(writer) => writer.shutdown().await,
            Self::Chunks { writer, head } => write(writer, format!("{head}0\r\n\r\n").as_bytes()).await,
            Self::Http2(stream) => stream.send_data(Bytes::new(), true).map_err(io::Error::other),
            Self::Http3(stream) => stream.finish().await.map_err(io::Error::other),
        }
    }
}

pub(super) async fn write(writer: &mut Writer, bytes: &[u8]) -> io::Result<()> {
    writer.write_all(bytes).await?;
    writer.flush().await
}

impl Receiver {
    /// Returns the next bytes, or none at the orderly end.
    pub(super) async fn receive(&mut self) -> io::Result<Option<Bytes>> {
        match self {
            Self::Bytes(reader) => match read(reader, READ_MAX).await {
                // Most programs take TCP's end for the end of TLS.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
                other => other,
            },
            Self::Chunks { reader, needs_head, left } => {
                if std::mem::take(needs_head) {
                    expect_status(reader, "200").await?;
                }
                read_chunk(reader, left).await
            }
            Self::Http2 { response, body } => {
                let body = match body {
                    Some(body) => body,
                    None => {
                        let response = response.await.map_err(io::Error::other)?;
                        expect_success(response.status())?;
                        body.insert(response.into_body())
                    }
                };
                let Some(bytes) = body.data().await.transpose().map_err(io::Error::other)? else {
                    return Ok(None);
                };
                body.flow_control().release_capacity(bytes.len()).map_err(io::Error::other)?;
                Ok(Some(bytes))
            }
            Self::Http3 { stream, needs_head } => {
                if std::mem::take(needs_head) {
                    expect_success(stream.recv_response().await.map_err(io::Error::other)?.status())?;
                }
                let data = stream.recv_data().await.map_err(io::Error::other)?;
                Ok(data.map(|mut data| data.copy_to_bytes(data.remaining())))
            }
        }
    }
}

async fn read(reader: &mut Reader, most: usize) -> io::Result<Option<Bytes>> {
    let mut bytes = Vec::with_capacity(most.min(READ_MAX));
    let length = reader.take(most as u64).read_buf(&mut bytes).await?;
    Ok((length > 0).then(|| bytes.into()))
}

async fn read_chunk(reader: &mut Reader, left: &mut usize) -> io::Result<Option<Bytes>> {
    while *left == 0 {
        // An empty line follows the previous chunk.
        let line = read_line(reader).await?;
        if !line.is_empty() {
            *left = usize::from_str_radix(&line, 16).map_err(io::Error::other)?;
            if *left == 0 {
                return read_line(reader).await.map(|_| None);
            }
        }
    }
    let bytes = read(reader, *left).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
    *left -= bytes.len();
    Ok(Some(bytes))
}
