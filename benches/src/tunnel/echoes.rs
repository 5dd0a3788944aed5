//! Round trips of messages in WebSockets and at TCP and UDP ports, and the servers that return them.
//!
//! Clients and servers are threads that only write and read prepared bytes. So a build of this program without optimisation
//! creates nearly the same load.

use std::{
    fmt,
    io::{self, BufRead as _, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use pangolin_chaos::host::Network;
use pangolin_http::tls::{Verifier, config_with_verifier};
use rustls::{ClientConnection, StreamOwned};

use super::services::node_port;
use crate::{
    edge::{
        client::{Client, HOST},
        servers::WEBSOCKET_PATH,
    },
    sample::Sample,
};

/// Port of the TCP server and of the UDP server.
pub(super) const PORT: u16 = 7778;
pub(super) const WEBSOCKET_PORT: u16 = 7779;
/// Source port of the first UDP client. Each run uses the same ones, because a node keeps idle flows and limits their number.
const FIRST_SOURCE_PORT: u16 = 20_000;
/// Time limit for a connection, and for an echo.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time after which a datagram is sent again.
const RESEND_TIME: Duration = Duration::from_millis(200);
/// Size of the buffers of the servers, in bytes.
const BUFFER: usize = 4096;
/// The example of a handshake in RFC 6455, section 1.3.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    WebSocket,
    Tcp,
    Udp,
}

/// Clients that each send a message, and wait for its echo before they send the next one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Echoes {
    pub(super) protocol: Protocol,
    pub(super) clients: u16,
    /// Size of a message in bytes.
    pub(super) size: u16,
    /// Time between an echo and the next message.
    pub(super) pause: Option<Duration>,
}

/// Sends one message, and reads its echo.
type RoundTrip = Box<dyn FnMut() -> io::Result<()>>;

impl fmt::Display for Echoes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = match self.protocol {
            Protocol::WebSocket => "WebSocket",
            Protocol::Tcp => "TCP port",
            Protocol::Udp => "UDP port",
        };
        match self.clients {
            1 => write!(f, "{protocol}, {} bytes, one client", self.size),
            clients => write!(f, "{protocol}, {} bytes, {clients} clients", self.size),
        }
    }
}

impl Echoes {
    /// Sends messages for `span`, and returns the durations of the round trips.
    ///
    /// # Errors
    /// A connection fails, or an echo is missing.
    pub(super) fn send(self, client: &Client, span: Duration) -> Result<Sample> {
        let network = client.network()?;
        let proxy = client.proxy;
        let began = Instant::now();
        let start =
            |number| network.spawn("echoes", move || self.repeat(self.open(proxy, number)?, began + span));
        let threads: Vec<_> = (0..self.clients).map(start).collect::<Result<_>>()?;
        let mut micros = Vec::new();
        for thread in threads {
            micros.append(&mut thread.join().map_err(|_| anyhow!("a client has panicked"))??);
        }
        Ok(Sample::new(micros, Duration::ZERO, began.elapsed(), 0))
    }

    fn repeat(self, mut round_trip: RoundTrip, until: Instant) -> Result<Vec<u64>> {
        // The first echo also waits for the connection from the node to the server.
        round_trip().context("no first echo")?;
        let mut micros = Vec::new();
        loop {
            let sent = Instant::now();
            round_trip().context("no echo")?;
            micros.push(u64::try_from(sent.elapsed().as_micros())?);
            if sent >= until {
                return Ok(micros);
            }
            if let Some(pause) = self.pause {
                thread::sleep(pause);
            }
        }
    }

    fn open(self, proxy: SocketAddr, number: u16) -> Result<RoundTrip> {
        let port = SocketAddr::new(proxy.ip(), node_port(PORT));
        let message = vec![0; self.size.into()];
        match self.protocol {
            Protocol::WebSocket => {
                let frames = Frames::new(self.size);
                Ok(over_stream(open_websocket(proxy, self.size)?, frames.of_client, frames.of_server))
            }
            Protocol::Tcp => Ok(over_stream(connect(port)?, message.clone(), message)),
            Protocol::Udp => {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, FIRST_SOURCE_PORT + number))?;
                socket.connect(port)?;
                socket.set_read_timeout(Some(RESEND_TIME))?;
                Ok(over_datagrams(socket, message))
            }
        }
    }
}

fn connect(to: SocketAddr) -> Result<TcpStream> {
    let stream =
        TcpStream::connect_timeout(&to, TIMEOUT).with_context(|| format!("can't connect to {to}"))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

fn over_stream(mut stream: impl Read + Write + 'static, message: Vec<u8>, expected: Vec<u8>) -> RoundTrip {
    let mut echo = vec![0; expected.len()];
    Box::new(move || {
        stream.write_all(&message)?;
        stream.read_exact(&mut echo)?;
        if echo == expected { Ok(()) } else { Err(io::Error::other("received other bytes")) }
    })
}

fn over_datagrams(socket: UdpSocket, mut message: Vec<u8>) -> RoundTrip {
    Box::new(move || {
        let until = Instant::now() + TIMEOUT;
        loop {
            socket.send(&message)?;
            match socket.recv(&mut message) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < until => {}
                result => return result.map(drop),
            }
        }
    })
}

/// Opens a WebSocket whose path contains the size of its messages.
fn open_websocket(proxy: SocketAddr, size: u16) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let config = Arc::new(config_with_verifier(Verifier::any_certificate())?);
    let mut stream = StreamOwned::new(ClientConnection::new(config, HOST.try_into()?)?, connect(proxy)?);
    let request = format!(
        "GET {WEBSOCKET_PATH}{size} HTTP/1.1\r\nHost: {HOST}\r\n{UPGRADE}\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}\r\n\r\n"
    );
    stream.write_all(request.as_bytes())?;
    let status = read_head(&mut stream)?;
    ensure!(status.starts_with("HTTP/1.1 101"), "the WebSocket was refused: {status}");
    Ok(stream)
}

/// Reads the head of an HTTP message after which the sender waits. Returns its first line.
fn read_head(stream: impl Read) -> io::Result<String> {
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next().transpose()?.unwrap_or_default();
    while lines.next().transpose()?.is_some_and(|field| !field.is_empty()) {}
    Ok(first)
}

/// A binary message of zeros, as each side sends it (RFC 6455, section 5.2).
struct Frames {
    of_client: Vec<u8>,
    of_server: Vec<u8>,
}

impl Frames {
    fn new(size: u16) -> Self {
        const FINAL_BINARY: u8 = 0x82;
        const MASKED: u8 = 0x80;
        const TWO_BYTES_FOLLOW: u8 = 126;
        const MASK_LEN: usize = 4;
        let mut of_server = match size.to_be_bytes() {
            [0, length] if length < TWO_BYTES_FOLLOW => vec![FINAL_BINARY, length],
            [high, low] => vec![FINAL_BINARY, TWO_BYTES_FOLLOW, high, low],
        };
        of_server.resize(of_server.len() + usize::from(size), 0);
        // The mask also consists of zeros.
        let mut of_client = [&of_server[..], &[0; MASK_LEN]].concat();
        of_client[1] |= MASKED;
        Self { of_client, of_server }
    }
}

/// Runs the servers until this program ends.
///
/// # Errors
/// A port can't be opened.
pub(super) fn serve(site: &Network) -> Result<()> {
    serve_connections(site, PORT, echo_bytes)?;
    serve_connections(site, WEBSOCKET_PORT, echo_messages)?;
    let socket = site.within(|| Ok(UdpSocket::bind((Ipv4Addr::LOCALHOST, PORT))?))?;
    thread::spawn(move || {
        let mut buffer = vec![0; BUFFER];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            // The client sends a datagram again if its echo is missing.
            drop(socket.send_to(&buffer[..length], from));
        }
    });
    Ok(())
}

fn serve_connections(site: &Network, port: u16, echo: fn(TcpStream) -> Result<()>) -> Result<()> {
    let listener = site.within(move || Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, port))?))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The client reports errors of the connection.
            thread::spawn(move || drop(echo(stream)));
        }
    });
    Ok(())
}

fn echo_bytes(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut buffer = vec![0; BUFFER];
    while let length @ 1.. = stream.read(&mut buffer)? {
        stream.write_all(&buffer[..length])?;
    }
    Ok(())
}

fn echo_messages(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let request = read_head(&stream)?;
    let size = request.split(' ').find_map(|word| word.strip_prefix(WEBSOCKET_PATH));
    let mut frames = Frames::new(size.context("the path has no size")?.parse()?);
    let response =
        format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}Sec-WebSocket-Accept: {ACCEPT}\r\n\r\n");
    stream.write_all(response.as_bytes())?;
    loop {
        stream.read_exact(&mut frames.of_client)?;
        stream.write_all(&frames.of_server)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_have_the_shortest_length_and_only_clients_mask_them() {
        let short = Frames::new(2);
        assert_eq!(short.of_server, [0x82, 2, 0, 0]);
        assert_eq!(short.of_client, [0x82, 0x82, 0, 0, 0, 0, 0, 0]);
        let long = Frames::new(126);
        assert_eq!((&long.of_server[..4], long.of_server.len()), (&[0x82, 126, 0, 126][..], 130));
        assert_eq!((&long.of_client[..4], long.of_client.len()), (&[0x82, 0xfe, 0, 126][..], 134));
    }
}
