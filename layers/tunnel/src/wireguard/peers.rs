//! The peers of a userspace device. gotatun implements the protocol for each one; this module finds the peer of a packet.
//!
//! It does no I/O, and takes whole batches.

use std::{
    collections::HashMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use gotatun::{
    noise::{
        Tunn, TunnResult, handshake::parse_handshake_anon, index_table::IndexTable, rate_limiter::RateLimiter,
    },
    packet::{Packet, WgKind},
    tun::MtuWatcher,
    x25519::{PublicKey, StaticSecret},
};
use pangolin_core::model::record::TunnelKey;
use parking_lot::{Mutex, RwLock};

use super::{Peer, PeerState};
use crate::key::SecretKey;

/// Handshakes per second from one address, above which a sender must prove its address with a cookie.
const HANDSHAKES_WITHOUT_COOKIE: u64 = 100;

/// Most datagrams that the timers create at once. After an outage, thousands of handshakes are due, and packets must not wait for all.
const DUE_MAX: usize = 32;

/// An encrypted datagram, with its source or its destination.
pub(super) type Datagram = (Packet, SocketAddr);

/// The results of received datagrams.
#[derive(Default)]
pub(super) struct Decrypted {
    /// IPv4 packets, each with the source address of its peer.
    pub(super) packets: Vec<Packet>,
    pub(super) replies: Vec<Datagram>,
}

pub(super) struct Peers {
    secret: StaticSecret,
    public: PublicKey,
    /// Packets are padded up to this length.
    mtu: u16,
    cookies: Arc<RateLimiter>,
    indexes: IndexTable,
    table: RwLock<Table>,
    /// The peer of each index that this side has chosen in a handshake. All later messages name it.
    by_index: Mutex<HashMap<u32, TunnelKey>>,
}

#[derive(Default)]
struct Table {
    by_key: HashMap<TunnelKey, Entry>,
    by_address: HashMap<Ipv4Addr, TunnelKey>,
}

struct Entry {
    address: Ipv4Addr,
    /// Both directions use it, so it is locked for only one packet.
    link: Box<Mutex<Link>>,
}

struct Link {
    tunnel: Tunn,
    endpoint: Option<SocketAddr>,
}

impl Table {
    fn remove(&mut self, key: TunnelKey) -> Option<Entry> {
        let entry = self.by_key.remove(&key)?;
        // A later peer might have the address.
        if self.by_address.get(&entry.address) == Some(&key) {
            self.by_address.remove(&entry.address);
        }
        Some(entry)
    }
}

impl Peers {
    pub(super) fn new(key: &SecretKey, mtu: u16) -> Self {
        let secret = key.secret();
        let public = PublicKey::from(&secret);
        Self {
            secret,
            public,
            mtu,
            cookies: Arc::new(RateLimiter::new(&public, HANDSHAKES_WITHOUT_COOKIE)),
            indexes: IndexTable::from_os_rng(),
            table: RwLock::default(),
            by_index: Mutex::default(),
        }
    }

    /// Adds a peer, or changes its address and endpoint. Its session continues.
    pub(super) fn insert(&self, Peer { key, address, endpoint }: Peer) {
        // A new tunnel needs a key exchange, for which packets should not wait.
        let is_known = self.table.read().by_key.contains_key(&key);
        let prepared = (!is_known).then(|| self.new_link(key));
        let mut table = self.table.write();
        let known = table.remove(key).map(|entry| entry.link);
        let mut link = known.or(prepared).unwrap_or_else(|| self.new_link(key));
        link.get_mut().endpoint = endpoint;
        table.by_key.insert(key, Entry { address, link });
        table.by_address.insert(address, key);
    }

    fn new_link(&self, key: TunnelKey) -> Box<Mutex<Link>> {
        let cookies = Arc::clone(&self.cookies);
        let tunnel = Tunn::new(self.secret.clone(), key.0.into(), None, None, self.indexes.clone(), cookies);
        Box::new(Mutex::new(Link { tunnel, endpoint: None }))
    }

    pub(super) fn remove(&self, key: TunnelKey) {
        self.table.write().remove(key);
    }

    pub(super) fn set_endpoint(&self, key: TunnelKey, endpoint: Option<SocketAddr>) {
        if let Some(entry) = self.table.read().by_key.get(&key) {
            entry.link.lock().endpoint = endpoint;
        }
    }

    pub(super) fn states(&self) -> Vec<PeerState> {
        let table = self.table.read();
        let states = table.by_key.iter().map(|(key, entry)| {
            let link = entry.link.lock();
            let (last_handshake, sent, received, ..) = link.tunnel.stats();
            PeerState {
                key: *key,
                endpoint: link.endpoint,
                last_handshake,
                received: received as u64,
                sent: sent as u64,
            }
        });
        states.collect()
    }

    /// Encrypts IP packets. Those for a peer without a session wait for its handshake. Those without a peer or an endpoint are dropped.
    pub(super) fn encrypt(&self, packets: impl Iterator<Item = Packet>, datagrams: &mut Vec<Datagram>) {
        let table = self.table.read();
        let mut mtu = MtuWatcher::new(self.mtu);
        datagrams.extend(packets.filter_map(|packet| {
            let key = *table.by_address.get(&destination(&packet)?)?;
            let mut link = table.by_key.get(&key)?.link.lock();
            let endpoint = link.endpoint?;
            // A waiting packet must not keep the buffer of its whole batch.
            let packet =
                if link.tunnel.has_active_session() { packet } else { Packet::copy_from(&packet[..]) };
            let message = link.tunnel.handle_outgoing_packet(packet, Some(&mut mtu))?;
            Some((self.record_index(key, message), endpoint))
        }));
    }

    /// Handles datagrams from anyone. Those that are not authentic have no result.
    pub(super) fn decrypt(&self, datagrams: impl Iterator<Item = Datagram>, results: &mut Decrypted) {
        let table = self.table.read();
        for (datagram, source) in datagrams {
            match self.cookies.verify_packet(source, datagram) {
                Ok(message) => drop(self.receive(&table, message, source, results)),
                Err(TunnResult::WriteToNetwork(cookie)) => results.replies.push((cookie.into(), source)),
                Err(_) => {}
            }
        }
    }

    fn receive(
        &self,
        table: &Table,
        message: WgKind,
        source: SocketAddr,
        results: &mut Decrypted,
    ) -> Option<()> {
        let key = self.claimed_sender(&message)?;
        let mut link = table.by_key.get(&key)?.link.lock();
        match link.tunnel.handle_incoming_packet(message) {
            // Anyone who has seen a handshake can send a cookie reply, so it does not move the endpoint.
            TunnResult::Done | TunnResult::Err(_) => {}
            TunnResult::WriteToNetwork(reply) => {
                link.endpoint = Some(source);
                let mut mtu = MtuWatcher::new(self.mtu);
                let messages = std::iter::once(reply).chain(link.tunnel.get_queued_packets(&mut mtu));
                results.replies.extend(messages.map(|message| (self.record_index(key, message), source)));
            }
            TunnResult::WriteToTunnel(content) => {
                link.endpoint = Some(source);
                drop(link);
                // A keepalive is empty. The conversion removes the padding.
                let packet =
                    Some(content).filter(|content| !content.is_empty())?.try_into_ipvx().ok()?.left()?;
                if table.by_address.get(&packet.header.source()) == Some(&key) {
                    results.packets.push(packet.into_bytes());
                }
            }
        }
        Some(())
    }

    /// Returns the peer that a message names. Only its tunnel can check that.
    fn claimed_sender(&self, message: &WgKind) -> Option<TunnelKey> {
        let index = match message {
            WgKind::HandshakeInit(initiation) => {
                let opened = parse_handshake_anon(&self.secret, &self.public, initiation).ok()?;
                return Some(TunnelKey(opened.peer_static_public));
            }
            WgKind::HandshakeResp(response) => response.receiver_idx,
            WgKind::CookieReply(cookie) => cookie.receiver_idx,
            WgKind::Data(data) => data.header.receiver_idx,
        };
        self.by_index.lock().get(&index.get()).copied()
    }

    /// Returns the bytes of a message to a peer, and remembers the index that a handshake offers.
    fn record_index(&self, key: TunnelKey, message: WgKind) -> Packet {
        let offered = match &message {
            WgKind::HandshakeInit(initiation) => Some(initiation.sender_idx),
            WgKind::HandshakeResp(response) => Some(response.sender_idx),
            WgKind::CookieReply(_) | WgKind::Data(_) => None,
        };
        if let Some(index) = offered {
            self.by_index.lock().insert(index.get(), key);
        }
        message.into()
    }

    /// Expires sessions, and adds the handshakes and keepalives that are due. Returns true if it has left some for the next call.
    pub(super) fn run_timers(&self, datagrams: &mut Vec<Datagram>) -> bool {
        self.by_index.lock().retain(|index, _| self.indexes.in_use(*index));
        self.cookies.try_reset_count();
        let table = self.table.read();
        let due = table.by_key.iter().filter_map(|(key, entry)| {
            let mut link = entry.link.lock();
            let due = link.tunnel.update_timers().ok()??;
            Some((self.record_index(*key, due), link.endpoint?))
        });
        datagrams.extend(due.take(DUE_MAX));
        datagrams.len() >= DUE_MAX
    }
}

/// Returns the destination of an IPv4 packet.
fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let [version, .., a, b, c, d] = *packet.first_chunk::<20>()?;
    (version >> 4 == 4).then(|| Ipv4Addr::new(a, b, c, d))
}

#[cfg(test)]
mod tests;
