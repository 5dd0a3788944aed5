//! Opens the streams that carry flows to the networks of a site. A relay passes them on like any other connection.

use std::{io, time::Duration};

use futures_util::future::BoxFuture;
use pangolin_edge::{
    BoxedIo, Datagrams, Dialed,
    network::{NetworkDestination, NetworkError},
};
use pangolin_host::stream::ByteStream as _;
use pangolin_tunnel::network::{
    self, NETWORK_PORT, NetworkRefusal, NetworkRequest, RESPONSE_TIMEOUT, RefusalKind, read_datagram,
    write_datagram,
};
use tokio::{
    io::{ReadHalf, WriteHalf},
    sync::Mutex,
    time::timeout,
};

use super::dialer::NodeDialer;

/// Time for the request and the response to travel, with a lost packet.
const TRAVEL_TIMEOUT: Duration = Duration::from_secs(2);
const UNSUPPORTED: &str = "the site can't carry networks: replace its Newt or older connector with the current \
    pangolin-connector, and allow the network with --allow-network";

/// Returns the stream when the connector has reached the destination.
pub(super) async fn open(
    dialer: &NodeDialer,
    destination: NetworkDestination,
    is_udp: bool,
) -> Result<Dialed, NetworkError> {
    let NetworkDestination { resource, site, to } = destination;
    let mut dialed = Box::pin(dialer.connect(site, NETWORK_PORT, Vec::new())).await.map_err(|error| {
        if error.by_target() {
            NetworkError::Refused(UNSUPPORTED.into())
        } else {
            NetworkError::Path(error.reason)
        }
    })?;
    let response = network::open(&mut dialed.io, NetworkRequest { resource, to, is_udp });
    let error = match timeout(RESPONSE_TIMEOUT + TRAVEL_TIMEOUT, response).await {
        Ok(Ok(())) => return Ok(dialed),
        Ok(Err(NetworkRefusal { kind, reason })) => match kind {
            RefusalKind::NotAllowed | RefusalKind::Published => NetworkError::Refused(reason),
            RefusalKind::Closed | RefusalKind::Unreachable => NetworkError::Destination(reason),
            RefusalKind::Busy | RefusalKind::Broken => NetworkError::Path(reason),
        },
        Err(_) => NetworkError::Path("the connector did not respond in time".into()),
    };
    // After an orderly end, each attempt of a port scan would keep a port of the tunnel for a minute.
    dialed.io.reset();
    Err(error)
}

/// The datagrams in a stream. Both directions work at the same time.
pub(super) struct FramedDatagrams {
    reader: Mutex<ReadHalf<BoxedIo>>,
    writer: Mutex<WriteHalf<BoxedIo>>,
}

impl FramedDatagrams {
    pub(super) fn on(stream: BoxedIo) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self { reader: Mutex::new(reader), writer: Mutex::new(writer) }
    }
}

impl Datagrams for FramedDatagrams {
    fn send<'a>(&'a self, datagram: &'a [u8]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut writer = self.writer.lock().await;
            write_datagram(&mut *writer, datagram).await
        })
    }

    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<usize>> {
        Box::pin(async move {
            let mut reader = self.reader.lock().await;
            let mut datagram = Vec::new();
            read_datagram(&mut *reader, &mut datagram).await?;
            let length = datagram.len().min(buffer.len());
            buffer[..length].copy_from_slice(&datagram[..length]);
            Ok(length)
        })
    }
}
