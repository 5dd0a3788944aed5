//! Connections between nodes: [`Peers`], or the network of the simulator.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use pangolin_core::{NodeId, Timestamp};
use pangolin_peer::{BoxFuture, Handler, PeerError, PeerStream, Peers, Refusal, Service};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::serve::Endpoint;

/// A byte stream to another node.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// The network between the nodes. It must verify the identity of each sender.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request to another node; see [`Peers::request`].
    fn request(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        within: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>>;

    /// Opens a stream to another node; see [`Peers::open`].
    fn open(&self, to: NodeId, service: Service) -> BoxFuture<'_, Result<Box<dyn Duplex>, PeerError>>;

    /// Sets the handler for the requests and streams of a service on this node.
    fn serve(&self, service: Service, endpoint: Endpoint);

    /// Whether a node does not respond.
    fn is_suspect(&self, node: NodeId) -> bool;

    /// Round-trip time to a node, if it was measured; see [`Peers::rtt`].
    fn distance(&self, node: NodeId) -> Option<Duration> {
        let _ = node;
        None
    }

    /// The current wall clock time of a node, if known; see [`Peers::clock_of`].
    fn clock_of(&self, node: NodeId) -> Option<Timestamp> {
        let _ = node;
        None
    }
}

impl Transport for Peers {
    fn request(
        &self,
        to: NodeId,
        service: Service,
        body: Bytes,
        within: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(Self::request(self, to, service, body, within))
    }

    fn open(&self, to: NodeId, service: Service) -> BoxFuture<'_, Result<Box<dyn Duplex>, PeerError>> {
        Box::pin(async move { Ok(Box::new(Self::open(self, to, service).await?) as Box<dyn Duplex>) })
    }

    fn serve(&self, service: Service, endpoint: Endpoint) {
        Self::serve(self, service, Arc::new(endpoint));
    }

    fn is_suspect(&self, node: NodeId) -> bool {
        Self::is_suspect(self, node)
    }

    fn distance(&self, node: NodeId) -> Option<Duration> {
        self.rtt(node)
    }

    fn clock_of(&self, node: NodeId) -> Option<Timestamp> {
        Self::clock_of(self, node)
    }
}

impl Handler for Endpoint {
    fn request(&self, from: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(self.answer(from, body))
    }

    fn stream(&self, from: NodeId, mut stream: PeerStream) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.take(from, &mut stream).await })
    }
}
