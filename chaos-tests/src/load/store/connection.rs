//! A writer's connection to a node, which it keeps for many requests.

use std::{fmt, net::SocketAddr};

use anyhow::{Result, ensure};
use bytes::Bytes;
use http::{header, request};
use http_body_util::Full;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::task::JoinSet;

use super::Destination;
use crate::https;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// Dropping it closes the connection.
pub(super) struct Connection {
    sender: Sender,
    host: String,
    node: SocketAddr,
    _driver: JoinSet<hyper::Result<()>>,
}

impl Connection {
    pub(super) async fn open(
        destination: &Destination,
        node: SocketAddr,
        protocol: Protocol,
    ) -> Result<Self> {
        let host = destination.host.clone();
        let mut driver = JoinSet::new();
        let sender = match protocol {
            Protocol::Http1 => {
                let stream = destination.https.connect(node, &host).await?;
                let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
                driver.spawn(connection);
                Sender::Http1(sender)
            }
            Protocol::Http2 => {
                let stream = destination.https.offering_http2().connect(node, &host).await?;
                let (sender, connection) =
                    http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
                driver.spawn(connection);
                Sender::Http2(sender)
            }
        };
        Ok(Self { sender, host, node, _driver: driver })
    }

    /// Sends a request, and returns the body of the response, which must report success.
    pub(super) async fn send(&mut self, head: request::Builder, path: &str, body: Bytes) -> Result<Bytes> {
        let host = &self.host;
        let response = match &mut self.sender {
            Sender::Http1(sender) => {
                let request = head.uri(path).header(header::HOST, host).body(Full::new(body))?;
                sender.ready().await?;
                sender.send_request(request).await?
            }
            Sender::Http2(sender) => {
                sender.send_request(head.uri(format!("https://{host}{path}")).body(Full::new(body))?).await?
            }
        };
        let response = https::read(response).await?;
        ensure!(response.status.is_success(), "status {}", response.status);
        Ok(response.body)
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.sender {
            Sender::Http1(_) => "HTTP/1.1",
            Sender::Http2(_) => "HTTP/2",
        };
        write!(f, "{}, {protocol}", self.node.ip())
    }
}
