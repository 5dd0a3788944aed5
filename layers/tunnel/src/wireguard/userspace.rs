//! Userspace WireGuard (gotatun) with a TUN interface or the in-process stack.

use std::{future::poll_fn, io, net::IpAddr, task::Poll};

use bytes::BytesMut;
use gotatun::{
    device::{Device, DeviceBuilder, Peer as DevicePeer},
    packet::{Ip, Packet, PacketBufPool},
    tun::{IpRecv, IpSend, MtuWatcher},
    x25519::PublicKey,
};
use pangolin_core::model::record::TunnelKey;
use tokio::sync::{RwLock, mpsc};

use super::{Peer, PeerChange, PeerState, socket::BoundSocket};
use crate::{error::TunnelError, key::SecretKey, stack::Stack};

/// Number of packets that the device gets at once.
const BATCH: usize = 64;

/// A userspace device; none after it was closed.
pub(crate) struct Userspace<Tx: IpSend, Rx: IpRecv>(RwLock<Option<Device<(BoundSocket, Tx, Rx)>>>);

impl<Tx: IpSend, Rx: IpRecv> Userspace<Tx, Rx> {
    pub(crate) async fn start(
        socket: BoundSocket,
        key: &SecretKey,
        ip_tx: Tx,
        ip_rx: Rx,
    ) -> Result<Self, TunnelError> {
        let device = DeviceBuilder::new()
            .with_udp(socket)
            .with_ip_pair(ip_tx, ip_rx)
            .with_private_key(key.secret())
            .build()
            .await
            .map_err(device_error)?;
        // A device without peers is inactive until it is reconfigured. Clearing the empty list does that.
        device.clear_peers().await.map_err(device_error)?;
        Ok(Self(RwLock::new(Some(device))))
    }

    pub(crate) async fn change(&self, change: PeerChange) -> Result<(), TunnelError> {
        let device = self.0.read().await;
        let device = device.as_ref().ok_or(TunnelError::Closed)?;
        for key in &change.remove {
            device.remove_peer(&public(*key)).await.map_err(device_error)?;
        }
        for peer in change.add {
            device.add_or_update_peer(device_peer(&peer)).await.map_err(device_error)?;
        }
        Ok(())
    }

    /// Changes the endpoint of a peer. Its session continues.
    pub(crate) async fn set_endpoint(&self, peer: Peer) -> Result<(), TunnelError> {
        let device = self.0.read().await;
        let device = device.as_ref().ok_or(TunnelError::Closed)?;
        let key = public(peer.key);
        let changed = device
            .write(async |device| device.modify_peer(&key, |known| known.set_endpoint(peer.endpoint)).await)
            .await;
        changed.map(drop).map_err(device_error)
    }

    pub(crate) async fn read(&self) -> Result<Vec<PeerState>, TunnelError> {
        let device = self.0.read().await;
        let peers = device.as_ref().ok_or(TunnelError::Closed)?.peers().await;
        Ok(peers
            .into_iter()
            .map(|state| PeerState {
                key: TunnelKey(state.peer.public_key.to_bytes()),
                endpoint: state.peer.endpoint,
                last_handshake: state.stats.last_handshake,
                received: state.stats.rx_bytes as u64,
                sent: state.stats.tx_bytes as u64,
            })
            .collect())
    }

    pub(crate) async fn close(&self) {
        let device = self.0.write().await.take();
        if let Some(device) = device {
            device.stop().await;
        }
    }
}

fn public(key: TunnelKey) -> PublicKey {
    PublicKey::from(key.0)
}

fn device_peer(peer: &Peer) -> DevicePeer {
    let mut device_peer = DevicePeer::new(public(peer.key)).with_allowed_ip(IpAddr::V4(peer.address).into());
    device_peer.endpoint = peer.endpoint;
    device_peer
}

fn device_error(error: gotatun::device::Error) -> TunnelError {
    TunnelError::Device(error.to_string())
}

/// Passes decrypted packets to the in-process stack.
pub(crate) struct ToStack(pub Stack);

impl IpSend for ToStack {
    async fn send(&mut self, packet: Packet<Ip>) -> io::Result<()> {
        self.0.input(&packet.into_bytes());
        Ok(())
    }
}

/// Passes packets of the in-process stack to WireGuard.
pub(crate) struct FromStack {
    queue: mpsc::Receiver<BytesMut>,
    /// Packets that are sent first. A gateway has none.
    probes: Option<mpsc::Receiver<BytesMut>>,
    batch: Vec<BytesMut>,
    mtu: u16,
}

impl FromStack {
    pub(crate) fn new(queue: mpsc::Receiver<BytesMut>, mtu: u16) -> Self {
        Self { queue, probes: None, batch: Vec::with_capacity(BATCH), mtu }
    }

    pub(crate) fn with_probes(self, probes: mpsc::Receiver<BytesMut>) -> Self {
        Self { probes: Some(probes), ..self }
    }
}

impl IpRecv for FromStack {
    async fn recv<'a>(
        &'a mut self,
        _: &mut PacketBufPool,
    ) -> io::Result<impl Iterator<Item = Packet<Ip>> + Send + 'a> {
        let received = poll_fn(|cx| {
            if let Some(probes) = &mut self.probes {
                let _ = probes.poll_recv_many(cx, &mut self.batch, BATCH);
            }
            match self.queue.poll_recv_many(cx, &mut self.batch, BATCH) {
                Poll::Pending if self.batch.is_empty() => Poll::Pending,
                _ => Poll::Ready(self.batch.len()),
            }
        });
        if received.await == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        Ok(self.batch.drain(..).filter_map(|bytes| Packet::from_bytes(bytes).try_into_ip().ok()))
    }

    fn mtu(&self) -> MtuWatcher {
        MtuWatcher::new(self.mtu)
    }
}
