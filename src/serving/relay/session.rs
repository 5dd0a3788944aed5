//! A session of datagrams with a target. It drops and counts those that are too long.

use std::{io, time::Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pangolin_core::TargetId;
use pangolin_edge::Datagrams;
use pangolin_tunnel::{DATAGRAM_MAX, TunnelDatagrams, connect::TargetDatagrams};

use super::datagrams::RelayedDatagrams;
use crate::node::VisitorContext;

/// How this node reaches the target.
pub(super) enum Path {
    /// Through its own tunnel.
    Tunnel(TunnelDatagrams),
    /// In its own network.
    Local(TargetDatagrams),
    /// Through another node.
    Relay(RelayedDatagrams),
}

/// A session with a target. Dropping it ends the session.
pub(super) struct Session {
    ctx: VisitorContext,
    path: Path,
    target: TargetId,
}

impl Session {
    pub(super) fn new(ctx: &VisitorContext, path: Path, target: TargetId) -> Self {
        Self { ctx: ctx.clone(), path, target }
    }

    /// Sends a datagram to the target. Fails with `InvalidInput` if it is too long.
    pub(super) async fn forward(&self, datagram: &[u8]) -> io::Result<()> {
        self.check(datagram.len())?;
        match &self.path {
            Path::Tunnel(session) => session.send(datagram).await,
            Path::Local(session) => session.send(datagram).await,
            Path::Relay(session) => session.send(datagram),
        }
    }

    /// Waits for the next datagram from the target that is not too long.
    pub(super) async fn next(&self) -> io::Result<Bytes> {
        loop {
            let datagram = match &self.path {
                Path::Tunnel(session) => session.next().await?,
                Path::Local(session) => session.next().await?,
                Path::Relay(session) => session.next().await?,
            };
            if self.check(datagram.len()).is_ok() {
                return Ok(datagram);
            }
        }
    }

    /// Counts a datagram that exceeds the limit.
    fn check(&self, length: usize) -> io::Result<()> {
        if length <= DATAGRAM_MAX {
            return Ok(());
        }
        let reason = format!("the limit is {DATAGRAM_MAX} bytes, including a PROXY header");
        self.ctx.dropped.add(self.target, &reason, Instant::now());
        Err(io::Error::new(io::ErrorKind::InvalidInput, reason))
    }
}

impl Datagrams for Session {
    fn send<'a>(&'a self, datagram: &'a [u8]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.forward(datagram))
    }

    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<usize>> {
        Box::pin(async move { io::Read::read(&mut &self.next().await?[..], buffer) })
    }
}
