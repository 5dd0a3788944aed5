//! Sends one HTTP/1.1 request over a connection, and closes it. The caller sets the `Host` header and a timeout.

use std::{error::Error, pin::pin};

use bytes::Bytes;
use http::{Request, Response, response::Parts};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Any bidirectional connection.
pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Connection for T {}
/// A boxed connection.
pub type BoxConnection = Box<dyn Connection>;

/// Why there is no complete response.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// The connection failed, or the server does not use HTTP.
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The body of the response is incomplete or too long.
    #[error(transparent)]
    Body(Box<dyn Error + Send + Sync>),
}

/// Returns the response, with any status and a body of at most `body_max` bytes.
///
/// # Errors
/// See [`ExchangeError`].
pub async fn send(
    stream: BoxConnection,
    request: Request<Bytes>,
    body_max: usize,
) -> Result<Response<Bytes>, ExchangeError> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let response = async {
        let (head, body) = sender.send_request(request.map(Full::new)).await?.into_parts();
        let body = Limited::new(body, body_max).collect().await.map_err(ExchangeError::Body)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    drive(connection, response).await
}

/// Returns the status and headers of the response, without waiting for its body. `head_max` replaces hyper's limit of
/// about 400 KB for them, and must be at least 8192.
///
/// # Errors
/// See [`ExchangeError::Http`].
pub async fn send_for_head(
    stream: BoxConnection,
    request: Request<Bytes>,
    head_max: Option<usize>,
) -> Result<Parts, ExchangeError> {
    let mut builder = http1::Builder::new();
    if let Some(head_max) = head_max {
        builder.max_buf_size(head_max);
    }
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
    drive(connection, async { Ok(sender.send_request(request.map(Full::new)).await?.into_parts().0) }).await
}

/// Polls the connection until the response is complete, so that it needs no task and ends with the request.
async fn drive<T>(
    connection: http1::Connection<TokioIo<BoxConnection>, Full<Bytes>>,
    response: impl Future<Output = Result<T, ExchangeError>>,
) -> Result<T, ExchangeError> {
    let mut response = pin!(response);
    tokio::select! {
        biased;
        result = &mut response => result,
        // A complete response is valid even if the connection fails after it.
        ended = connection => response.await.map_err(|error| ended.err().map_or(error, ExchangeError::Http)),
    }
}
