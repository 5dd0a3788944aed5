//! A client for HTTP/3.

use std::{net::SocketAddr, sync::Arc};

use bytes::{Buf as _, Bytes};
use h3::error::StreamError;
use http::Request;
use quinn::crypto::rustls::QuicClientConfig;

use crate::lab::{FullResponse, Lab, client_config, in_time};

pub(crate) type Stream = h3::client::RequestStream<h3_quinn::BidiStream<Bytes>, Bytes>;
pub(crate) type Fields<'a> = &'a [(&'static str, &'a str)];

pub(crate) struct Http3Client {
    pub(crate) endpoint: quinn::Endpoint,
    pub(crate) quic: quinn::Connection,
    pub(crate) host: String,
    sender: h3::client::SendRequest<h3_quinn::OpenStreams, Bytes>,
}

/// Begins a handshake from a new socket.
pub(crate) fn dial(
    to: SocketAddr,
    host: &str,
    tls: &Arc<rustls::ClientConfig>,
) -> (quinn::Endpoint, quinn::Connecting) {
    let endpoint = quinn::Endpoint::client(([127, 0, 0, 1], 0).into()).expect("a socket");
    let config =
        quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(Arc::clone(tls)).expect("TLS 1.3")));
    let connecting = endpoint.connect_with(config, to, host).expect("a valid name");
    (endpoint, connecting)
}

impl Lab {
    /// None if the handshake fails.
    pub(crate) async fn http3(&self, host: &str) -> Option<Http3Client> {
        self.http3_with(host, &Arc::new(client_config(&[b"h3"]))).await
    }

    pub(crate) async fn http3_with(
        &self,
        host: &str,
        tls: &Arc<rustls::ClientConfig>,
    ) -> Option<Http3Client> {
        let (endpoint, connecting) = dial(self.https, host, tls);
        let quic = in_time(connecting).await.ok()?;
        let (mut driver, sender) = h3::client::new(h3_quinn::Connection::new(quic.clone())).await.ok()?;
        tokio::spawn(async move { driver.wait_idle().await });
        Some(Http3Client { endpoint, quic, host: host.into(), sender })
    }
}

impl Http3Client {
    /// Sends the header section of a request.
    pub(crate) async fn begin(
        &mut self,
        method: &str,
        path: &str,
        fields: Fields<'_>,
    ) -> Result<Stream, StreamError> {
        let mut request = Request::builder().method(method).uri(format!("https://{}{path}", self.host));
        for (name, value) in fields {
            request = request.header(*name, *value);
        }
        in_time(self.sender.send_request(request.body(()).expect("a request"))).await
    }

    /// Sends each part of the body in its own frame.
    pub(crate) async fn ask(
        &mut self,
        (method, path): (&str, &str),
        fields: Fields<'_>,
        body: &[&[u8]],
    ) -> Result<FullResponse, StreamError> {
        let mut stream = self.begin(method, path, fields).await?;
        // The edge can respond before it has read all of it.
        for part in body {
            let _ = in_time(stream.send_data(Bytes::copy_from_slice(part))).await;
        }
        let _ = stream.finish().await;
        receive(&mut stream).await
    }

    pub(crate) async fn get(&mut self, path: &str) -> FullResponse {
        self.ask(("GET", path), &[], &[]).await.expect("a response")
    }
}

pub(crate) async fn receive(stream: &mut Stream) -> Result<FullResponse, StreamError> {
    let (head, ()) = in_time(stream.recv_response()).await?.into_parts();
    let mut body = Vec::new();
    while let Some(data) = next_data(stream).await? {
        body.extend_from_slice(&data);
    }
    let trailers = in_time(stream.recv_trailers()).await?;
    Ok(FullResponse { status: head.status, headers: head.headers, body: body.into(), trailers })
}

pub(crate) async fn next_data(stream: &mut Stream) -> Result<Option<Bytes>, StreamError> {
    Ok(in_time(stream.recv_data()).await?.map(|mut data| data.copy_to_bytes(data.remaining())))
}

/// Returns the code with which the edge has reset a stream.
pub(crate) fn reset_code<T>(result: &Result<T, StreamError>) -> Option<h3::error::Code> {
    match result {
        Err(StreamError::RemoteTerminate { code, .. }) => Some(*code),
        _ => None,
    }
}
