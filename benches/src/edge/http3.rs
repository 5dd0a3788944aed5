//! Sends load with HTTP/3, which the clients of Debian 12 lack.

use std::{
    net::{Ipv4Addr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, anyhow, ensure};
use bytes::{Buf as _, Bytes};
use futures_util::future::try_join_all;
use pangolin_http::tls::{Verifier, config_with_verifier};
use quinn::{Endpoint, EndpointConfig, TokioRuntime, crypto::rustls::QuicClientConfig};

use super::client::{Client, HOST};

/// The receive buffer of Chromium's sockets, in bytes.
const RECEIVE_BUFFER: usize = 1 << 20;

type Sender = h3::client::SendRequest<h3_quinn::OpenStreams, Bytes>;

/// Connections that each request a path on several streams, again and again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Streams {
    pub(super) connections: usize,
    pub(super) each: usize,
    pub(super) path: &'static str,
}

pub(crate) const ENDLESS: Streams = Streams { connections: 1, each: 1, path: "endless" };

struct Run<'a> {
    client: &'a Client,
    streams: Streams,
    bytes: &'a AtomicU64,
    responses: AtomicU64,
}

/// Sends requests, and counts the bytes of the responses. Returns the number of complete ones.
///
/// # Errors
/// A request fails, or has another status than 200.
pub(crate) fn request(client: &Client, streams: Streams, seconds: u32, bytes: &AtomicU64) -> Result<u64> {
    let run = Run { client, streams, bytes, responses: AtomicU64::new(0) };
    let time = Duration::from_secs(seconds.into());
    // The caller can be in another runtime.
    let work = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(try_join_all((0..streams.connections).map(|_| run.connect(time))))
    };
    std::thread::scope(|scope| scope.spawn(work).join())
        .map_err(|_| anyhow!("the client has panicked"))??;
    Ok(run.responses.into_inner())
}

impl Run<'_> {
    async fn connect(&self, time: Duration) -> Result<()> {
        let bind = || anyhow::Ok(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?);
        let socket = self.client.host.network.as_ref().map_or_else(bind, |network| network.within(bind))?;
        socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER)?;
        let endpoint = Endpoint::new(EndpointConfig::default(), None, socket, Arc::new(TokioRuntime))?;
        let mut tls = config_with_verifier(Verifier::any_certificate())?;
        tls.alpn_protocols = vec![b"h3".to_vec()];
        let config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
        let quic = endpoint.connect_with(config, self.client.proxy, HOST)?.await?;
        let (mut driver, sender) =
            h3::client::builder().send_grease(false).build(h3_quinn::Connection::new(quic.clone())).await?;
        tokio::spawn(async move { driver.wait_idle().await });
        let requests = try_join_all((0..self.streams.each).map(|_| self.repeat(sender.clone())));
        let ended = tokio::time::timeout(time, requests).await;
        quic.close(0_u32.into(), b"");
        endpoint.wait_idle().await;
        ended.map_or(Ok(()), |result| result.map(drop))
    }

    async fn repeat(&self, mut sender: Sender) -> Result<()> {
        let mut request =
            http::Request::get(format!("https://{HOST}:{}/{}", self.client.proxy.port(), self.streams.path));
        if let Some(cookie) = &self.client.cookie {
            request = request.header(http::header::COOKIE, cookie);
        }
        let request = request.body(())?;
        loop {
            let mut stream = sender.send_request(request.clone()).await?;
            stream.finish().await?;
            let status = stream.recv_response().await?.status();
            ensure!(status == 200, "HTTP/3: status {status}");
            while let Some(data) = stream.recv_data().await? {
                self.bytes.fetch_add(data.remaining() as u64, Relaxed);
            }
            self.responses.fetch_add(1, Relaxed);
        }
    }
}
