//! How a site accesses addresses inside its tunnels.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddrV4},
};

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{
    FlowKind, SiteBackend, SiteFlow,
    interface::{Interface, Opened},
};
use crate::{
    error::TunnelError,
    key::SecretKey,
    node::Backend,
    stack::{Accepted, Stack},
    stream::{TunnelDatagrams, TunnelStream},
    wireguard::{BoundSocket, Device, FromStack, ToStack, Userspace},
};

/// The kernel's TCP with an interface, or the in-process stack.
#[derive(Clone)]
pub(super) enum SiteNetwork {
    Interface(Interface),
    Stack(Stack),
}

/// Result of [`open`].
pub(super) struct OpenedNetwork {
    pub network: SiteNetwork,
    pub device: Device,
    pub accepted: Flows,
    pub probes: mpsc::Receiver<(SocketAddrV4, Bytes)>,
}

/// Opens the configured backend, or the best one that works.
pub(super) async fn open(
    backend: &SiteBackend,
    socket: BoundSocket,
    key: &SecretKey,
    address: Ipv4Addr,
    mtu: u16,
) -> Result<OpenedNetwork, TunnelError> {
    let (program, required) = match backend {
        SiteBackend::InProcess => return open_stack(socket, key, address, mtu),
        SiteBackend::Tun(program) => (program, true),
        SiteBackend::Auto(program) => (program, false),
    };
    match Interface::open(program, address, mtu).await {
        Ok(opened) => {
            tracing::info!(backend = %Backend::Tun, "selected a tunnel backend");
            open_interface(opened, socket, key)
        }
        Err(error) if required => Err(TunnelError::Namespace(error)),
        Err(error) => {
            tracing::info!(backend = %Backend::InProcess, rejected = %format!("tun: {error}"), "selected a tunnel backend");
            open_stack(socket, key, address, mtu)
        }
    }
}

fn open_interface(
    opened: Opened,
    socket: BoundSocket,
    key: &SecretKey,
) -> Result<OpenedNetwork, TunnelError> {
    let (to_tun, from_tun) = opened.packets;
    let device = Device::Userspace(Userspace::start(socket, key, to_tun, from_tun)?);
    let network = SiteNetwork::Interface(opened.interface);
    Ok(OpenedNetwork { network, device, accepted: Flows::Interface(opened.accepted), probes: opened.probes })
}

fn open_stack(
    socket: BoundSocket,
    key: &SecretKey,
    address: Ipv4Addr,
    mtu: u16,
) -> Result<OpenedNetwork, TunnelError> {
    let (stack, queues) = Stack::new(address, mtu);
    let from_stack = FromStack::new(queues.out, mtu).with_probes(queues.out_probes);
    let device = Device::Userspace(Userspace::start(socket, key, ToStack(stack.clone()), from_stack)?);
    let accepted = Flows::Stack(queues.accepted);
    Ok(OpenedNetwork { network: SiteNetwork::Stack(stack), device, accepted, probes: queues.probes })
}

impl SiteNetwork {
    pub(super) fn backend(&self) -> Backend {
        match self {
            Self::Interface(_) => Backend::Tun,
            Self::Stack(_) => Backend::InProcess,
        }
    }

    pub(super) fn listen(&self, tcp: BTreeSet<u16>, udp: BTreeSet<u16>) {
        match self {
            Self::Interface(interface) => interface.listen(tcp, udp),
            Self::Stack(stack) => stack.listen(tcp, udp),
        }
    }

    pub(super) async fn wait_for_ports(&self) {
        match self {
            Self::Interface(interface) => interface.wait_for_ports().await,
            Self::Stack(_) => {}
        }
    }

    /// Sends a probe. If it is lost, the next one replaces it.
    pub(super) fn send_probe(&self, to: SocketAddrV4, payload: &[u8]) {
        match self {
            Self::Interface(interface) => interface.send_probe(to, payload),
            Self::Stack(stack) => stack.send_probe(to, payload),
        }
    }

    pub(super) async fn closed(&self) {
        match self {
            Self::Interface(interface) => interface.closed().await,
            Self::Stack(stack) => stack.closed().await,
        }
    }

    pub(super) async fn run(&self, shutdown: &CancellationToken) -> Result<(), TunnelError> {
        match self {
            Self::Interface(interface) => interface.run(shutdown).await,
            Self::Stack(stack) => {
                stack.run(shutdown).await;
                Ok(())
            }
        }
    }

    pub(super) async fn close(&self) {
        match self {
            Self::Interface(interface) => interface.close(),
            Self::Stack(stack) => stack.close().await,
        }
    }
}

/// Receives the flows that nodes open.
pub(super) enum Flows {
    Interface(mpsc::Receiver<SiteFlow>),
    Stack(mpsc::Receiver<Accepted>),
}

impl Flows {
    pub(super) async fn next(&mut self) -> Option<SiteFlow> {
        match self {
            Self::Interface(queue) => queue.recv().await,
            Self::Stack(queue) => {
                let (key, kind) = match queue.recv().await? {
                    Accepted::Tcp(key, stream) => (key, FlowKind::Tcp(TunnelStream::stack(stream))),
                    Accepted::Udp(key, flow) => (key, FlowKind::Udp(TunnelDatagrams::stack(flow))),
                };
                Some(SiteFlow::new(key.remote.into(), key.local.port(), kind))
            }
        }
    }
}
