//! Opens the streams that carry flows to the networks of a site. A relay passes them on like any other connection.

use std::{io, time::Duration};

use futures_util::future::BoxFuture;
use pangolin_edge::{
    BoxedIo, Cause, Datagrams, DialError, Dialed,
    network::{NetworkDestination, NetworkError},
};
use pangolin_host::{
    refusals::{Limit, LimitRefusal, LimitScope},
    stream::ByteStream as _,
};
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
    let mut dialed = Box::pin(dialer.connect(
        site,
        NETWORK_PORT,
        pangolin_tunnel::streams::FlowClass::Session,
        Vec::new(),
    ))
    .await
    .map_err(|error| {
        // The device repeats a connection that fails temporarily, and so waits for the next connector.
        if dialer.stops.is_held(site) || dialer.stops.has_new_successor(site) {
            NetworkError::Temporary(error.reason)
        } else {
            dial_error(error)
        }
    })?;
    let response = network::open(&mut dialed.io, NetworkRequest { resource, to, is_udp });
    let error = match timeout(RESPONSE_TIMEOUT + TRAVEL_TIMEOUT, response).await {
        Ok(Ok(())) => return Ok(dialed),
        Ok(Err(refusal)) => {
            if matches!(refusal.kind, RefusalKind::Busy) {
                LimitRefusal::at(Limit::ConnectorNetworkFlows).scope(LimitScope::Resource(resource)).record();
            }
            refusal_error(refusal)
        }
        Err(_) => NetworkError::Temporary("the connector did not respond in time".into()),
    };
    // After an orderly end, each attempt of a port scan would keep a port of the tunnel for a minute.
    dialed.io.reset();
    Err(error)
}

fn dial_error(error: DialError) -> NetworkError {
    match error.cause {
        Cause::Target | Cause::Tls(_) => NetworkError::Refused(UNSUPPORTED.into()),
        Cause::Disconnected => NetworkError::Offline(error.reason),
        Cause::Path => NetworkError::Temporary(error.reason),
    }
}

fn refusal_error(refusal: NetworkRefusal) -> NetworkError {
    match refusal.kind {
        RefusalKind::NotAllowed | RefusalKind::Published => NetworkError::Refused(refusal.reason),
        RefusalKind::Closed | RefusalKind::Unreachable => NetworkError::Destination(refusal.reason),
        // A connector that is far above its limit resets the stream without a response.
        RefusalKind::Busy | RefusalKind::Broken => NetworkError::Temporary(refusal.reason),
    }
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

#[cfg(test)]
mod tests {
    use pangolin_edge::Via;

    use super::*;

    #[test]
    fn only_limits_and_failed_paths_are_temporary() {
        let refusal = |kind| refusal_error(NetworkRefusal::new(kind, ""));
        for (error, expected) in [
            (refusal(RefusalKind::Busy), true),
            (refusal(RefusalKind::Broken), true),
            (refusal(RefusalKind::Closed), false),
            (refusal(RefusalKind::Published), false),
            (dial_error(DialError::at(Via::Local, "")), true),
            (dial_error(DialError::no_path("")), false),
            (dial_error(DialError::refused(Via::Local, "")), false),
        ] {
            assert_eq!(matches!(error, NetworkError::Temporary(_)), expected, "{error:?}");
        }
    }
}
