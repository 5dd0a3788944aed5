//! Userspace WireGuard with a TUN interface or the in-process stack.
//!
//! One task for each direction moves whole batches: it reads them, lets [`Peers`] encrypt or decrypt them, and writes them. There is no
//! queue between these steps, so the bytes stay in the processor's cache, and a backlog waits in the socket or the interface. gotatun's
//! own device passes each packet through three tasks, which costs more than its encryption.
//!
//! Handshakes that others start have their own task and queue, because each costs as much as hundreds of packets.

use std::{future::poll_fn, io, sync::Arc, task::Poll, time::Duration};

use bytes::BytesMut;
use gotatun::packet::Packet;
use tokio::{
    sync::{RwLock, mpsc},
    task::{JoinSet, coop::consume_budget, yield_now},
};

use super::{
    Peer, PeerChange, PeerState,
    handshakes::is_initiation,
    peers::{Datagram, Decrypted, Peers},
    receive::Receiver,
    send::Sender,
    socket::BoundSocket,
};
use crate::{error::TunnelError, key::SecretKey, stack::Stack};

/// Number of packets after which a task lets others run. Sources stop reading at about this number.
pub(super) const BATCH: usize = 128;
/// Number of handshakes after which their task lets others run.
const HANDSHAKES_PER_TURN: usize = 16;
/// Number of handshakes, and of replies, that can wait. `handshakes` keeps the queue much shorter.
const HANDSHAKE_QUEUE: usize = 4096;
/// Interval of the timers of the protocol, whose shortest one takes five seconds.
const TIMER_INTERVAL: Duration = Duration::from_millis(250);

/// Receives the decrypted packets. An error stops this direction.
pub(crate) trait PacketSink: Send + 'static {
    /// Takes all packets out of the list.
    fn write(&mut self, packets: &mut Vec<Packet>) -> impl Future<Output = io::Result<()>> + Send;
}

/// Supplies the packets to encrypt. An error stops this direction.
pub(crate) trait PacketSource: Send + 'static {
    /// Waits for packets, and adds those that are ready to the empty list.
    fn read(&mut self, packets: &mut Vec<Packet>) -> impl Future<Output = io::Result<()>> + Send;

    fn mtu(&self) -> u16;
}

/// A userspace device; none after it was closed.
pub(crate) struct Userspace(RwLock<Option<Running>>);

struct Running {
    peers: Arc<Peers>,
    /// They own the socket and the interface.
    tasks: JoinSet<()>,
}

impl Userspace {
    pub(crate) fn start(
        socket: BoundSocket,
        key: &SecretKey,
        sink: impl PacketSink,
        source: impl PacketSource,
    ) -> Result<Self, TunnelError> {
        let (sender, receiver) = socket.split().map_err(|error| TunnelError::Device(error.to_string()))?;
        let peers = Arc::new(Peers::new(key, source.mtu()));
        let (initiations, waiting) = mpsc::channel(HANDSHAKE_QUEUE);
        let (replies, unsent) = mpsc::channel(HANDSHAKE_QUEUE);
        let worker = Worker { peers: Arc::clone(&peers), sender };
        let mut tasks = JoinSet::new();
        tasks.spawn(worker.clone().send_packets(source));
        tasks.spawn(worker.clone().receive_packets(receiver, sink, Queues { initiations, replies }));
        tasks.spawn(worker.clone().answer_handshakes(waiting));
        tasks.spawn(worker.clone().send_replies(unsent));
        tasks.spawn(worker.run_timers());
        Ok(Self(RwLock::new(Some(Running { peers, tasks }))))
    }

    async fn peers(&self) -> Result<Arc<Peers>, TunnelError> {
        self.0.read().await.as_ref().map(|running| Arc::clone(&running.peers)).ok_or(TunnelError::Closed)
    }

    pub(crate) async fn change(&self, change: PeerChange) -> Result<(), TunnelError> {
        let peers = self.peers().await?;
        change.remove.into_iter().for_each(|key| peers.remove(key));
        for peer in change.add {
            peers.insert(peer);
            consume_budget().await;
        }
        Ok(())
    }

    /// Changes the endpoint of a peer. Its session continues.
    pub(crate) async fn set_endpoint(&self, peer: Peer) -> Result<(), TunnelError> {
        self.peers().await?.set_endpoint(peer.key, peer.endpoint);
        Ok(())
    }

    pub(crate) async fn read(&self) -> Result<Vec<PeerState>, TunnelError> {
        Ok(self.peers().await?.states())
    }

    pub(crate) async fn close(&self) {
        let running = self.0.write().await.take();
        if let Some(mut running) = running {
            running.tasks.shutdown().await;
        }
    }
}

/// One of the tasks of a device.
#[derive(Clone)]
struct Worker {
    peers: Arc<Peers>,
    sender: Sender,
}

impl Worker {
    async fn send_packets(self, mut source: impl PacketSource) {
        let mut packets = Vec::new();
        let mut datagrams = Vec::new();
        let mut turn = Turn::default();
        loop {
            if let Err(error) = source.read(&mut packets).await {
                return tracing::warn!(%error, "failed to read packets for WireGuard; the device stops sending");
            }
            let count = packets.len();
            self.peers.encrypt(packets.drain(..), &mut datagrams);
            self.sender.send(&mut datagrams).await;
            turn.count(count).await;
        }
    }

    async fn receive_packets(self, mut receiver: Receiver, mut sink: impl PacketSink, queues: Queues) {
        let mut datagrams = Vec::new();
        let mut results = Decrypted::default();
        let mut turn = Turn::default();
        loop {
            if datagrams.is_empty() {
                receiver.receive(&mut datagrams).await;
                for (initiation, source) in datagrams.extract_if(.., |(datagram, _)| is_initiation(datagram))
                {
                    // The original shares its buffer with other datagrams.
                    let _ = queues.initiations.try_send((Packet::copy_from(&initiation[..]), source));
                }
            }
            // One system call can return a thousand, which would overflow the queue of a UDP flow.
            let count = datagrams.len().min(BATCH);
            self.peers.decrypt(datagrams.drain(..count), &mut results);
            for (reply, to) in results.replies.drain(..) {
                let _ = queues.replies.try_send((Packet::copy_from(&reply[..]), to));
            }
            if let Err(error) = sink.write(&mut results.packets).await {
                return tracing::warn!(%error, "failed to deliver packets from WireGuard; the device stops receiving");
            }
            turn.count(count).await;
        }
    }

    async fn answer_handshakes(self, mut initiations: mpsc::Receiver<Datagram>) {
        let mut results = Decrypted::default();
        let mut turn = Turn::default();
        while let Some(initiation) = initiations.recv().await {
            self.peers.decrypt(std::iter::once(initiation), &mut results);
            self.sender.send(&mut results.replies).await;
            turn.count(BATCH / HANDSHAKES_PER_TURN).await;
        }
    }

    async fn send_replies(self, mut replies: mpsc::Receiver<Datagram>) {
        let mut datagrams = Vec::new();
        while replies.recv_many(&mut datagrams, BATCH).await > 0 {
            self.sender.send(&mut datagrams).await;
        }
    }

    async fn run_timers(self) {
        let mut datagrams = Vec::new();
        loop {
            let has_more = self.peers.run_timers(&mut datagrams);
            self.sender.send(&mut datagrams).await;
            match has_more {
                true => yield_now().await,
                false => tokio::time::sleep(TIMER_INTERVAL).await,
            }
        }
    }
}

/// The work for which received packets must not wait. If a queue is full, a datagram is lost, and its sender tries again.
struct Queues {
    initiations: mpsc::Sender<Datagram>,
    /// They wait if the socket's send buffer is full.
    replies: mpsc::Sender<Datagram>,
}

/// The packets that a task has handled since it has let others run. The runtime counts only system calls.
#[derive(Default)]
struct Turn(usize);

impl Turn {
    async fn count(&mut self, packets: usize) {
        self.0 += packets;
        if self.0 >= BATCH {
            self.0 = 0;
            yield_now().await;
        }
    }
}

/// Passes decrypted packets to the in-process stack.
pub(crate) struct ToStack(pub Stack);

impl PacketSink for ToStack {
    async fn write(&mut self, packets: &mut Vec<Packet>) -> io::Result<()> {
        packets.drain(..).for_each(|packet| self.0.input(&packet));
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

impl PacketSource for FromStack {
    async fn read(&mut self, packets: &mut Vec<Packet>) -> io::Result<()> {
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
            // The stack has ended, and its owner closes the device.
            std::future::pending::<()>().await;
        }
        packets.extend(self.batch.drain(..).map(Packet::from_bytes));
        Ok(())
    }

    fn mtu(&self) -> u16 {
        self.mtu
    }
}
