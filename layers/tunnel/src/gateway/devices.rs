//! The packets of devices. Each active device has its own stack, queues and limits, so that it can't starve others.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::{Ipv4Addr, SocketAddrV4},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::BytesMut;
use gotatun::packet::Packet;
use ipnet::Ipv4Net;
use pangolin_core::{
    Timestamp,
    model::{access::VPN_MTU, record::TunnelKey},
};
use pangolin_host::{
    clock,
    connections::{ConnectionLimiter, Permit},
    refusals::{Limit, LimitRefusal},
    task,
    udp_flows::UdpLimiter,
};
use parking_lot::{Mutex, RwLock};
use smoltcp::wire::{IpProtocol, Ipv4Packet};
use tokio::{
    sync::mpsc,
    time::{Instant, interval_at, sleep},
};

use super::{DeviceDatagrams, FlowKind, NewConnection, NewFlow, PingFilter};
use crate::{
    counters,
    packet::{self, FlowKey},
    stack::{Accepted, ConnectionRequest, Queues, SWEEP_INTERVAL, Stack, UdpFlow},
    tcp::{DEVICE_TIMERS, Settings},
    wireguard::PacketSink,
};

/// Most connections of a gateway, and of one device.
const FLOWS_MAX: usize = 16_384;
const DEVICE_FLOWS_MAX: usize = 1024;
/// The same for UDP flows. One to a network needs a connection in the tunnel of its site, and half of those are left for TCP.
const UDP_FLOWS_MAX: usize = 8192;
const DEVICE_UDP_FLOWS_MAX: usize = 1024;
/// Most DNS queries of a device in a second.
const QUERY_RATE: u32 = 100;
/// Most new connections of a device in a second, and most new UDP flows, including those of its queries. Each refusal is an entry
/// in the request log.
const FLOW_RATE: u32 = 300;
/// So many queries, and so many flows, are allowed at once. A large web page needs three queries for each of its hosts.
const BURST: u32 = 1000;
/// Length of the queue to WireGuard. When it is full, the devices take turns.
const OUT_QUEUE: usize = 256;
/// Time between two handshakes that the gateway starts.
const CONTACT_INTERVAL: Duration = Duration::from_millis(2);
/// The port for datagrams that are to be discarded (RFC 863).
const DISCARD_PORT: u16 = 9;

/// A token bucket, stored as the time at which it is full again.
#[derive(Default)]
struct TokenBucket(Mutex<Option<Instant>>);

impl TokenBucket {
    fn admit(&self, per_second: u32) -> bool {
        let now = Instant::now();
        let interval = Duration::from_secs(1) / per_second;
        let mut full_at = self.0.lock();
        let next = full_at.map_or(now, |at| at.max(now)) + interval;
        let is_admitted = next <= now + interval * BURST;
        if is_admitted {
            *full_at = Some(next);
        }
        is_admitted
    }
}

/// A device with a profile.
pub struct Device {
    /// Its public key.
    pub key: TunnelKey,
    /// Its address in the VPN.
    pub address: Ipv4Addr,
    /// `None` while it has no flows.
    stack: Mutex<Option<Stack>>,
    last_used: Mutex<Option<Timestamp>>,
    connections: TokenBucket,
    udp_flows: TokenBucket,
    queries: TokenBucket,
}

impl Device {
    /// Counts a DNS query, and returns whether it is within the limit.
    pub fn admit_query(&self) -> bool {
        let is_admitted = self.queries.admit(QUERY_RATE);
        counters::DROPPED_QUERIES.fetch_add((!is_admitted).into(), Relaxed);
        if !is_admitted {
            LimitRefusal::at(Limit::VpnQueries).client(self.address).record();
        }
        is_admitted
    }

    /// Returns the permit of a new flow if it is within the `rate` and `admit` has room. Otherwise, records the refusal.
    fn admit_flow<P>(&self, rate: &TokenBucket, admit: impl FnOnce() -> Option<P>) -> Option<P> {
        if !rate.admit(FLOW_RATE) {
            LimitRefusal::at(Limit::VpnFlowRate).value(FLOW_RATE).client(self.address).record();
            return None;
        }
        let permit = admit();
        if permit.is_none() {
            LimitRefusal::at(Limit::VpnFlows).client(self.address).record();
        }
        permit
    }

    pub(super) fn last_used(&self) -> Option<Timestamp> {
        *self.last_used.lock()
    }

    /// Drops the stack if only the device and its task refer to it. Returns whether the device has none now.
    fn stop_if_idle(&self) -> bool {
        let mut stack = self.stack.lock();
        stack.take_if(|stack| stack.handles() <= 2);
        stack.is_none()
    }
}

/// All devices of a gateway. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Devices(Arc<Shared>);

struct Shared {
    range: Ipv4Net,
    by_address: RwLock<HashMap<Ipv4Addr, Arc<Device>>>,
    out: mpsc::Sender<BytesMut>,
    flows: mpsc::UnboundedSender<NewFlow>,
    limiter: Arc<ConnectionLimiter>,
    udp_limiter: Arc<UdpLimiter>,
    answers_ping: PingFilter,
    settings: Settings,
}

impl Devices {
    /// Also returns the packets for the devices, and their new flows.
    pub(crate) fn new(
        range: Ipv4Net,
        answers_ping: PingFilter,
    ) -> (Self, mpsc::Receiver<BytesMut>, mpsc::UnboundedReceiver<NewFlow>) {
        let (out, packets) = mpsc::channel(OUT_QUEUE);
        let (flows, new_flows) = mpsc::unbounded_channel();
        let limiter = ConnectionLimiter::new(FLOWS_MAX, DEVICE_FLOWS_MAX);
        let settings = Settings { timers: DEVICE_TIMERS, ..Settings::for_sites(VPN_MTU) };
        let shared = Shared {
            range,
            by_address: RwLock::default(),
            out,
            flows,
            limiter,
            udp_limiter: Arc::default(),
            answers_ping,
            settings,
        };
        (Self(Arc::new(shared)), packets, new_flows)
    }

    pub(super) fn get(&self, address: Ipv4Addr) -> Option<Arc<Device>> {
        self.0.by_address.read().get(&address).cloned()
    }

    /// Returns false if the address has a device already.
    pub(crate) fn add(&self, address: Ipv4Addr, key: TunnelKey) -> bool {
        let mut all = self.0.by_address.write();
        if all.contains_key(&address) {
            return false;
        }
        let device = Device {
            key,
            address,
            stack: Mutex::default(),
            last_used: Mutex::default(),
            connections: TokenBucket::default(),
            udp_flows: TokenBucket::default(),
            queries: TokenBucket::default(),
        };
        all.insert(address, Arc::new(device));
        true
    }

    /// Removes the devices that are not wanted, ends their flows, and returns their keys.
    pub(crate) async fn remove_others(&self, wanted: &BTreeMap<Ipv4Addr, TunnelKey>) -> Vec<TunnelKey> {
        let removed: Vec<_> = self
            .0
            .by_address
            .write()
            .extract_if(|address, device| wanted.get(address) != Some(&device.key))
            .collect();
        let stacks: Vec<Stack> =
            removed.iter().filter_map(|(_, device)| device.stack.lock().clone()).collect();
        for stack in stacks {
            stack.close().await;
        }
        removed.into_iter().map(|(_, device)| device.key).collect()
    }

    /// Sends an empty datagram to each address, so that WireGuard starts a handshake.
    pub(super) async fn contact(self, addresses: Vec<Ipv4Addr>) {
        for address in addresses {
            let [from, to] = [self.0.range.addr(), address].map(|ip| SocketAddrV4::new(ip, DISCARD_PORT));
            if self.0.out.send(packet::udp(from, to, &[])).await.is_err() {
                return;
            }
            sleep(CONTACT_INTERVAL).await;
        }
    }

    /// Handles a packet whose source address WireGuard has checked. Never waits.
    pub(crate) fn input(&self, bytes: &[u8]) {
        let source = bytes.get(12..).and_then(<[u8]>::first_chunk::<4>).filter(|_| bytes[0] >> 4 == 4);
        let Some(device) = source.and_then(|source| self.get((*source).into())) else { return };
        if let Ok(packet) = Ipv4Packet::new_checked(bytes)
            && packet.next_header() == IpProtocol::Icmp
            && !(self.0.answers_ping)(packet.dst_addr())
        {
            return;
        }
        let start = || {
            let (stack, queues) = Stack::with_addresses(self.0.range, self.0.settings.clone());
            task::spawn(self.clone().run_stack(Arc::clone(&device), stack.clone(), queues));
            stack
        };
        let stack = device.stack.lock().get_or_insert_with(start).clone();
        let Some(request) = stack.request_in(bytes) else { return stack.input(bytes) };
        if let Some(request) = request.unless_repeated() {
            self.offer_connection(&device, request);
        }
    }

    /// Passes a connection on. Above the limits, it is dropped, and the device tries again.
    fn offer_connection(&self, device: &Arc<Device>, request: ConnectionRequest) {
        let admit = || admit_with_reserve(&self.0.limiter, device.address, FLOWS_MAX, DEVICE_FLOWS_MAX);
        if let Some(permit) = device.admit_flow(&device.connections, admit) {
            let key = request.segment.key;
            self.offer(device, key, FlowKind::Tcp(NewConnection { request, permit }));
        }
    }

    /// Does the same for a UDP flow, which can replace an idle one.
    fn offer_datagrams(&self, device: &Arc<Device>, key: FlowKey, flow: UdpFlow) {
        let admit = |total, per_device| self.0.udp_limiter.admit(device.address.into(), total, per_device);
        let admit = || with_reserve(UDP_FLOWS_MAX, DEVICE_UDP_FLOWS_MAX, admit);
        if let Some(permit) = device.admit_flow(&device.udp_flows, admit) {
            self.offer(device, key, FlowKind::Udp(DeviceDatagrams { flow, permit }));
        }
    }

    fn offer(&self, device: &Arc<Device>, key: FlowKey, kind: FlowKind) {
        *device.last_used.lock() = Some(clock::now());
        // This fails only while the gateway closes.
        let _ =
            self.0.flows.send(NewFlow { device: Arc::clone(device), from: key.remote, to: key.local, kind });
    }

    /// Empties the queues of a stack until it is idle.
    async fn run_stack(self, device: Arc<Device>, stack: Stack, mut queues: Queues) {
        let mut sweep = interval_at(Instant::now() + SWEEP_INTERVAL, SWEEP_INTERVAL);
        loop {
            tokio::select! {
                Some(packet) = queues.out.recv() => drop(self.0.out.send(packet).await),
                Some(Accepted::Udp(key, flow)) = queues.accepted.recv() => self.offer_datagrams(&device, key, flow),
                _ = sweep.tick() => {
                    stack.remove_idle();
                    if queues.out.is_empty() && device.stop_if_idle() {
                        return;
                    }
                    *device.last_used.lock() = Some(clock::now());
                }
            }
        }
    }
}

impl PacketSink for Devices {
    async fn write(&mut self, packets: &mut Vec<Packet>) -> io::Result<()> {
        packets.drain(..).for_each(|packet| self.input(&packet));
        Ok(())
    }
}

/// Keeps the last quarter of a limit for devices that use little, because one person can have many devices.
pub fn admit_with_reserve(
    limiter: &Arc<ConnectionLimiter>,
    device: Ipv4Addr,
    total: usize,
    per_device: usize,
) -> Option<Permit> {
    with_reserve(total, per_device, |total, per_device| {
        limiter.admit_within(device.into(), total, per_device)
    })
}

fn with_reserve<P>(total: usize, per_device: usize, admit: impl Fn(usize, usize) -> Option<P>) -> Option<P> {
    admit(total / 4 * 3, per_device).or_else(|| admit(total, per_device / 16))
}

#[cfg(test)]
mod tests {
    use smoltcp::wire::{TcpControl, TcpSeqNumber};

    use super::*;

    const GREEDY: Ipv4Addr = Ipv4Addr::new(100, 88, 192, 2);
    const OTHER: Ipv4Addr = Ipv4Addr::new(100, 88, 192, 3);
    const SERVICE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(100, 88, 0, 2), 22);
    const LITERAL: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 7), 22);

    fn gateway() -> (Devices, mpsc::Receiver<BytesMut>, mpsc::UnboundedReceiver<NewFlow>) {
        let new = Devices::new("100.88.0.0/18".parse().unwrap(), Box::new(|_| true));
        assert!(new.0.add(GREEDY, TunnelKey([1; 32])) && new.0.add(OTHER, TunnelKey([2; 32])));
        new
    }

    fn syn(from: Ipv4Addr, port: u16, to: SocketAddrV4) -> BytesMut {
        let key = FlowKey { local: SocketAddrV4::new(from, port), remote: to };
        packet::tcp(key, &packet::tcp_header(key, TcpControl::Syn, TcpSeqNumber(1)))
    }

    #[test]
    fn all_devices_of_a_person_leave_flows_for_others() {
        let limiter = ConnectionLimiter::new(FLOWS_MAX, DEVICE_FLOWS_MAX);
        let take_all = |device: u32| {
            Vec::from_iter(std::iter::from_fn(|| {
                admit_with_reserve(&limiter, device.into(), FLOWS_MAX, DEVICE_FLOWS_MAX)
            }))
        };
        let _held = Vec::from_iter((0..20).map(take_all));
        assert_eq!(take_all(20).len(), 64);
    }

    #[tokio::test(start_paused = true)]
    async fn one_device_cannot_use_all_flows_or_queries() {
        let (devices, _packets, flows) = gateway();
        for expected in [1000, 1015, 1024, 1024] {
            (1..1100).for_each(|port| devices.input(&syn(GREEDY, port, SERVICE)));
            assert_eq!(flows.len(), expected);
            sleep(Duration::from_millis(50)).await;
        }
        devices.input(&syn(OTHER, 1, SERVICE));
        assert_eq!(flows.len(), 1025);
        for address in [GREEDY, OTHER] {
            let admitted = || (0..2000).filter(|_| devices.get(address).unwrap().admit_query()).count();
            assert_eq!(admitted(), 1000);
            sleep(Duration::from_secs(1)).await;
            assert_eq!(admitted(), 100);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn finished_udp_flows_make_room_and_leave_connections_alone() {
        let (devices, mut packets, mut flows) = gateway();
        let mut held = Vec::new();
        for port in 0..=u16::try_from(DEVICE_UDP_FLOWS_MAX).unwrap() {
            devices.input(&packet::udp(SocketAddrV4::new(GREEDY, 1000 + port), SERVICE, b"query"));
            let FlowKind::Udp(flow) = flows.recv().await.unwrap().kind else { panic!("not UDP") };
            flow.next().await.unwrap();
            flow.send(b"answer");
            packets.recv().await.unwrap();
            held.push(flow);
            sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(held[0].next().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        devices.input(&syn(GREEDY, 1, SERVICE));
        assert_eq!(flows.len(), 1);
    }

    #[tokio::test]
    async fn a_device_does_not_wait_for_the_packets_of_another() {
        let (devices, mut packets, mut flows) = gateway();
        for (address, count) in [(GREEDY, 1000), (OTHER, 1)] {
            devices.input(&packet::udp(SocketAddrV4::new(address, 1), SERVICE, b"hello"));
            let FlowKind::Udp(flow) = flows.recv().await.unwrap().kind else { panic!("not UDP") };
            (0..count).for_each(|_| flow.send(b"data"));
            sleep(Duration::from_millis(1)).await;
        }
        let mut earlier = 0;
        while packets.recv().await.unwrap()[16..20] != OTHER.octets() {
            earlier += 1;
        }
        assert!(earlier < 2 * OUT_QUEUE, "{earlier}");
    }

    #[tokio::test]
    async fn a_repeated_syn_starts_no_second_flow() {
        let (devices, mut packets, mut flows) = gateway();
        let send_twice = || (0..2).for_each(|_| devices.input(&syn(GREEDY, 1, LITERAL)));
        send_twice();
        assert_eq!(flows.len(), 1);
        // A flow that is dropped without a response can be tried again.
        drop(flows.recv().await);
        send_twice();
        let flow = flows.recv().await.unwrap();
        assert_eq!(flow.to, LITERAL);
        let FlowKind::Tcp(connection) = flow.kind else { panic!("not TCP") };
        let _stream = connection.accept().unwrap();
        send_twice();
        assert!(flows.is_empty());
        let response = packets.recv().await.unwrap();
        assert_eq!(response[12..16], LITERAL.ip().octets());
        assert_eq!(packet::parse_tcp(&response).unwrap().control, TcpControl::Syn);
    }

    #[tokio::test]
    async fn literal_addresses_have_large_datagrams_but_no_ping() {
        let (devices, mut packets, mut flows) = gateway();
        let mut ping = packet::echo_reply(GREEDY, *LITERAL.ip(), 3, 4, b"ping");
        ping[20] = 8;
        devices.input(&ping);
        let destinations = [LITERAL, SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 8), 22)];
        let [first, second] = destinations.map(|to| {
            let whole = packet::udp(SocketAddrV4::new(GREEDY, 1), to, &[7; 4000]);
            Vec::from_iter(crate::fragments::split(&whole, VPN_MTU, 1))
        });
        // Both have the same identification.
        first.iter().zip(&second).flat_map(|(one, two)| [one, two]).for_each(|part| devices.input(part));
        for to in destinations {
            let FlowKind::Udp(flow) = flows.recv().await.unwrap().kind else { panic!("not UDP") };
            assert_eq!(flow.next().await.unwrap().len(), 4000);
            flow.send(b"response");
            assert_eq!(
                packets.recv().await.unwrap(),
                packet::udp(to, SocketAddrV4::new(GREEDY, 1), b"response")
            );
        }
    }

    #[tokio::test]
    async fn only_the_range_and_networks_are_reachable_and_idle_stacks_end() {
        let (devices, packets, flows) = gateway();
        for to in [OTHER, Ipv4Addr::LOCALHOST, Ipv4Addr::new(100, 88, 64, 2), Ipv4Addr::new(192, 0, 2, 1)] {
            devices.input(&syn(GREEDY, 1, SocketAddrV4::new(to, 22)));
        }
        devices.input(&syn(Ipv4Addr::new(100, 88, 192, 4), 1, SERVICE));
        sleep(SWEEP_INTERVAL / 2).await;
        sleep(SWEEP_INTERVAL).await;
        assert!(flows.is_empty() && packets.is_empty());
        assert!(devices.get(GREEDY).unwrap().stack.lock().is_none());
    }
}
