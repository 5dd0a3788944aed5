//! A visitor who downloads at a given speed, and a service with endless responses.

use std::{
    convert::Infallible,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use bytes::{Buf as _, Bytes};
use clap::ValueEnum;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Empty, StreamBody};
use hyper::{body::Frame, client::conn::http2, server::conn::http2 as http2_server, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use pangolin_http::{
    BoxConnection,
    tls::{self, Verifier, config_with_verifier},
};
use quinn::{Endpoint, TransportConfig, crypto::rustls::QuicClientConfig};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;

use super::client::HOST;

static PIECE: [u8; 65_536] = [7; 65_536];
/// The window of a slow visitor with HTTP/2 and HTTP/3, in bytes. The libraries would otherwise fetch megabytes ahead.
const SLOW_WINDOW: u32 = 128 << 10;
/// Most bytes of one read of a slow visitor.
const SLOW_READ: usize = 16 << 10;

/// How a download passes the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Way {
    Http1,
    Http2,
    Http3,
    /// HTTP/1.1 from the visitor, and HTTP/2 to the service
    H2c,
    /// Sessions use WireGuard instead of streams
    Websocket,
}

/// One download on its own connection.
#[derive(Clone)]
pub(super) struct Download {
    pub(super) way: Way,
    pub(super) from: IpAddr,
    pub(super) proxy: SocketAddr,
    /// So many bytes are read as fast as possible, and the others at `rate` bytes per second.
    pub(super) fast_bytes: u64,
    pub(super) rate: f64,
    /// The bytes of all downloads.
    pub(super) total: Arc<AtomicU64>,
}

impl Download {
    /// Runs until it fails.
    pub(super) async fn run(mut self) -> Result<()> {
        match self.way {
            Way::Http1 | Way::H2c => self.read_http1("", "200").await,
            Way::Websocket => self.read_http1("connection: upgrade\r\nupgrade: websocket\r\n", "101").await,
            Way::Http2 => self.read_http2().await,
            Way::Http3 => self.read_http3().await,
        }?;
        bail!("a download has ended")
    }

    async fn consume(&mut self, bytes: usize) {
        self.total.fetch_add(bytes as u64, Relaxed);
        self.fast_bytes = self.fast_bytes.saturating_sub(bytes as u64);
        if self.fast_bytes == 0 {
            sleep(Duration::from_secs_f64(bytes as f64 / self.rate)).await;
        }
    }

    async fn connect(&self, protocol: &[u8]) -> Result<BoxConnection> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.from, 0).into())?;
        let stream = socket.connect(self.proxy).await?;
        let mut config = config_with_verifier(Verifier::any_certificate())?;
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(tls::start(&Arc::new(config), &HOST.try_into()?, stream).await?)
    }

    fn request<B>(&self, body: B) -> Result<Request<B>> {
        Ok(Request::get(format!("https://{HOST}:{}/", self.proxy.port())).body(body)?)
    }

    async fn read_http1(&mut self, fields: &str, status: &str) -> Result<()> {
        let mut stream = self.connect(b"http/1.1").await?;
        stream.write_all(format!("GET / HTTP/1.1\r\nhost: {HOST}\r\n{fields}\r\n").as_bytes()).await?;
        let head = read_head(&mut stream).await?;
        ensure!(head.split(' ').nth(1) == Some(status), "unexpected response: {head}");
        let mut buffer = vec![0; SLOW_READ];
        while let length @ 1.. = stream.read(&mut buffer).await? {
            self.consume(length).await;
        }
        Ok(())
    }

    async fn read_http2(&mut self) -> Result<()> {
        let stream = TokioIo::new(self.connect(b"h2").await?);
        let mut builder = http2::Builder::new(TokioExecutor::new());
        if self.fast_bytes == 0 {
            builder.initial_stream_window_size(SLOW_WINDOW);
        }
        let (mut sender, connection) = builder.handshake(stream).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let mut response = sender.send_request(self.request(Empty::<Bytes>::new())?).await?;
        ensure!(response.status() == 200, "a download got the status {}", response.status());
        while let Some(frame) = response.frame().await {
            self.consume(frame?.data_ref().map_or(0, Bytes::len)).await;
        }
        Ok(())
    }

    async fn read_http3(&mut self) -> Result<()> {
        let endpoint = Endpoint::client((self.from, 0).into())?;
        let mut config = config_with_verifier(Verifier::any_certificate())?;
        config.alpn_protocols = vec![b"h3".to_vec()];
        let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config)?));
        if self.fast_bytes == 0 {
            let mut transport = TransportConfig::default();
            transport.stream_receive_window(SLOW_WINDOW.into());
            config.transport_config(Arc::new(transport));
        }
        let quic = endpoint.connect_with(config, self.proxy, HOST)?.await?;
        let (_driver, mut sender) = h3::client::builder()
            .send_grease(false)
            .build::<_, _, Bytes>(h3_quinn::Connection::new(quic))
            .await?;
        let mut stream = sender.send_request(self.request(())?).await?;
        stream.finish().await?;
        let status = stream.recv_response().await?.status();
        ensure!(status == 200, "a download got the status {status}");
        // h3 returns single packets, and a pause after each would cost more than the download.
        let mut unpaid = 0;
        while let Some(length) = stream.recv_data().await?.map(|data| data.remaining()) {
            unpaid += length;
            if unpaid >= SLOW_READ {
                self.consume(std::mem::take(&mut unpaid)).await;
            }
        }
        Ok(())
    }
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8(head)?)
}

/// Responds to each request with an endless body.
pub(super) async fn serve(listener: TcpListener, way: Way) -> Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        if way != Way::H2c {
            tokio::spawn(respond_with_http1(stream));
            continue;
        }
        let respond = service_fn(|_| {
            let piece = || Ok::<_, Infallible>(Frame::data(Bytes::from_static(&PIECE)));
            let body = StreamBody::new(futures_util::stream::repeat_with(piece));
            std::future::ready(Ok::<_, Infallible>(Response::new(body)))
        });
        let server = http2_server::Builder::new(TokioExecutor::new());
        tokio::spawn(server.serve_connection(TokioIo::new(stream), respond));
    }
}

async fn respond_with_http1(mut stream: TcpStream) -> Result<()> {
    // The kernel would otherwise store megabytes for each download.
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(PIECE.len() as u32)?;
    let head = if read_head(&mut stream).await?.contains("websocket") {
        "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n"
    } else {
        "HTTP/1.1 200 OK\r\ncontent-length: 1000000000000\r\n\r\n"
    };
    stream.write_all(head.as_bytes()).await?;
    loop {
        stream.write_all(&PIECE).await?;
    }
}
