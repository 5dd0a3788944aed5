//! The application in a site. It passes each connection to the test that has announced its number.

use std::{collections::HashMap, io, net::Ipv4Addr, sync::Arc};

use pangolin_chaos::host::Network;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _},
    net::{TcpListener, TcpStream},
    sync::oneshot,
};

use super::ends::{Carrier, End, Receiver, Sender, read_head, split, write};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// The first byte of the number on a port.
pub(super) const NUMBER_MARK: u8 = b'#';

const RESPONSE: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n";
const UPGRADE: &str = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                       Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n";

/// Listens in several networks.
#[derive(Clone, Default)]
pub(super) struct Targets {
    expected: Arc<Mutex<Expected>>,
}

#[derive(Default)]
struct Expected {
    last: u64,
    connections: HashMap<u64, oneshot::Sender<End>>,
}

impl Targets {
    /// Listens on loopback, and returns the port.
    pub(super) fn listen(&self, network: &Network) -> u16 {
        self.listen_at(network, Ipv4Addr::LOCALHOST)
    }

    /// Does the same at another address.
    pub(super) fn listen_at(&self, network: &Network, address: Ipv4Addr) -> u16 {
        let listener = network.within(move || Ok(std::net::TcpListener::bind((address, 0))?)).expect("bound");
        listener.set_nonblocking(true).expect("not blocking");
        let listener = TcpListener::from_std(listener).expect("a listener");
        let port = listener.local_addr().expect("an address").port();
        let targets = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(targets.clone().pass_on(stream));
            }
        });
        port
    }

    /// Returns a new number, and the end of the connection that names it.
    pub(super) fn expect(&self) -> (u64, oneshot::Receiver<End>) {
        let (sender, receiver) = oneshot::channel();
        let mut expected = self.expected.lock();
        expected.last += 1;
        let number = expected.last;
        expected.connections.insert(number, sender);
        (number, receiver)
    }

    async fn pass_on(self, stream: TcpStream) -> io::Result<()> {
        let (number, mut end) = accept(stream).await?;
        let waiting = number.and_then(|number| self.expected.lock().connections.remove(&number));
        match waiting {
            Some(waiting) => drop(waiting.send(end)),
            // The cluster checks its targets.
            None => end.sender.finish().await?,
        }
        Ok(())
    }
}

/// Reads what precedes the bytes of the script. Returns the number in it.
async fn accept(stream: TcpStream) -> io::Result<(Option<u64>, End)> {
    let carrier = Carrier::tcp(&stream)?;
    let (mut reader, mut writer) = split(stream);
    if reader.fill_buf().await?.first() == Some(&TLS_HANDSHAKE) {
        reader.read_exact(&mut [0; 3]).await?;
        let length = reader.read_u16().await?;
        reader.read_exact(&mut vec![0; length.into()]).await?;
    }
    if reader.fill_buf().await?.first() == Some(&NUMBER_MARK) {
        reader.consume(1);
        let number = reader.read_u64().await?;
        return Ok((
            Some(number),
            End { sender: Sender::Bytes(writer), receiver: Receiver::Bytes(reader), carrier },
        ));
    }
    let head = read_head(&mut reader).await?;
    let number = head.first().and_then(|line| line.split(['/', ' ']).nth(2)?.parse().ok());
    if head.iter().any(|field| field == "upgrade: websocket") {
        write(&mut writer, UPGRADE.as_bytes()).await?;
        return Ok((
            number,
            End { sender: Sender::Bytes(writer), receiver: Receiver::Bytes(reader), carrier },
        ));
    }
    let receiver = Receiver::Chunks { reader, needs_head: false, left: 0 };
    Ok((number, End { sender: Sender::Chunks { writer, head: RESPONSE }, receiver, carrier }))
}
