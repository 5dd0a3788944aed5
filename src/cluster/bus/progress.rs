//! Which changes each node has received, and which ones it must get directly. No I/O.
//!
//! Each message confirms what its sender has received. If the confirmations of a node stop, the sender repeats the changes
//! over the direct connection. This one rule covers a Valkey that is down or slow, a node that can't reach it, lost messages,
//! and restarts.

use std::collections::BTreeMap;

use pangolin_core::NodeId;

use super::message::{Header, Position, Receipt};

/// Milliseconds after which a message or a confirmation through Valkey is overdue: three intervals of the bus.
const OVERDUE_MS: u64 = 600;

/// How a message has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Direct,
    Valkey,
}

#[derive(Debug, Default)]
struct Peer {
    /// Its current run. Only direct messages set it, so recorded messages of earlier runs have no effect.
    run: Option<u32>,
    /// This node has all its changes before this position.
    received: Position,
    /// The range of its consecutive messages that have arrived after a gap.
    after_gap: Option<(Position, Position)>,
    /// The end of its last message through Valkey, and the position of this node when it arrived.
    through_valkey: Option<(Position, Position)>,
    /// It has all changes of this node before this position.
    confirmed: Position,
}

/// The progress of the exchange with all other nodes.
#[derive(Debug)]
pub(super) struct Progress {
    node: NodeId,
    run: u32,
    peers: BTreeMap<NodeId, Peer>,
}

impl Progress {
    pub(super) fn new(node: NodeId, run: u32) -> Self {
        Self { node, run, peers: BTreeMap::new() }
    }

    /// Returns the header for a message of this node.
    pub(super) fn header(&self, since: Position, until: Position) -> Header {
        let receipt =
            |(node, peer): (&NodeId, &Peer)| Some((*node, Receipt { run: peer.run?, until: peer.received }));
        Header {
            node_id: self.node,
            run: self.run,
            since,
            until,
            received: self.peers.iter().filter_map(receipt).collect(),
        }
    }

    fn peer_in_run(&mut self, node: NodeId, run: u32) -> &mut Peer {
        let peer = self.peers.entry(node).or_default();
        if peer.run != Some(run) {
            *peer = Peer { run: Some(run), ..Peer::default() };
        }
        peer
    }

    /// Notes a message of another node. Returns whether to use its entries.
    pub(super) fn receive(&mut self, header: &Header, transport: Transport, now: Position) -> bool {
        let Header { node_id, run, since, until, .. } = *header;
        let confirmed = self.confirmed_in(header);
        if transport == Transport::Valkey {
            let peer = self.peers.get_mut(&node_id).filter(|peer| peer.run == Some(run));
            let Some(peer) = peer.filter(|peer| peer.through_valkey.is_none_or(|(last, _)| until > last))
            else {
                return false;
            };
            peer.through_valkey = Some((until, now));
        }
        let peer = self.peer_in_run(node_id, run);
        peer.confirmed = peer.confirmed.max(confirmed);
        // Totals are only useful after the whole state, which says how much of them is old.
        let is_useful = until > peer.received && (since == 0 || peer.received > 0);
        if since <= peer.received {
            peer.received = peer.received.max(until);
        } else {
            let earlier = peer.after_gap.filter(|(first, last)| (*first..=*last).contains(&since));
            peer.after_gap = Some(earlier.map_or((since, until), |(first, last)| (first, last.max(until))));
        }
        if let Some((_, last)) = peer.after_gap.take_if(|(first, _)| *first <= peer.received) {
            peer.received = peer.received.max(last);
        }
        is_useful
    }

    /// Notes the response to a direct message: the header of the receiver.
    pub(super) fn receive_response(&mut self, header: &Header) {
        let confirmed = self.confirmed_in(header);
        self.peer_in_run(header.node_id, header.run).confirmed = confirmed;
    }

    fn confirmed_in(&self, header: &Header) -> Position {
        header
            .received
            .get(&self.node)
            .filter(|receipt| receipt.run == self.run)
            .map_or(0, |receipt| receipt.until)
    }

    /// Returns whether the messages of a node arrive through Valkey.
    pub(super) fn is_on_valkey(&self, node: NodeId, now: Position) -> bool {
        let last = self.peers.get(&node).and_then(|peer| peer.through_valkey);
        last.is_some_and(|(_, arrived)| now.saturating_sub(arrived) < OVERDUE_MS)
    }

    /// Returns from which position on a node needs the changes directly. `changed` is the position of the last change.
    pub(super) fn direct_since(&self, node: NodeId, now: Position, changed: Position) -> Option<Position> {
        let confirmed = self.peers.get(&node).map_or(0, |peer| peer.confirmed);
        let is_needed = match self.is_on_valkey(node, now) {
            true => confirmed == 0 || now.saturating_sub(confirmed) > OVERDUE_MS,
            false => changed >= confirmed,
        };
        is_needed.then_some(confirmed)
    }

    /// Removes the nodes that have left.
    pub(super) fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.peers.retain(|node, _| is_member(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Position = 200;

    /// Two nodes. The first one has a change in each interval.
    struct Pair {
        nodes: [Progress; 2],
        now: Position,
        direct_messages: usize,
    }

    impl Pair {
        fn new() -> Self {
            let mut pair =
                Self { nodes: [0, 1].map(|id| Progress::new(NodeId(id), 7)), now: 1, direct_messages: 0 };
            pair.run(5, [true, true]);
            pair
        }

        /// Runs some intervals. `published`: whether the messages of each node reach the other one through Valkey. Returns the
        /// longest time that a change has waited for its delivery.
        fn run(&mut self, ticks: usize, published: [bool; 2]) -> Position {
            self.direct_messages = 0;
            let delays = (0..ticks).map(|_| {
                self.now += TICK;
                let now = self.now;
                let delay = self.now - self.nodes[1].peers.get(&NodeId(0)).map_or(0, |peer| peer.received);
                for (from, to, changed) in [(0, 1, now - 1), (1, 0, 0)] {
                    let since = self.nodes[from].direct_since(NodeId(to as u64), now, changed);
                    if published[from] {
                        let header = self.nodes[from].header(now - TICK, now);
                        self.nodes[to].receive(&header, Transport::Valkey, now);
                    }
                    if let Some(since) = since {
                        let header = self.nodes[from].header(since, now - 1);
                        self.nodes[to].receive(&header, Transport::Direct, now);
                        let response = self.nodes[to].header(0, 0);
                        self.nodes[from].receive_response(&response);
                        self.direct_messages += 1;
                    }
                }
                delay
            });
            delays.max().expect("intervals")
        }
    }

    #[test]
    fn changes_arrive_within_a_second_in_any_outage_and_return_to_valkey() {
        for published in [[false, false], [true, false], [false, true]] {
            for ticks in [1, 2, 3, 20] {
                let mut pair = Pair::new();
                let delay = pair.run(ticks, published).max(pair.run(6, [true, true]));
                assert!(delay <= 801, "{delay} ms with {published:?} for {ticks} intervals");
                assert_eq!(
                    (pair.run(20, [true, true]), pair.direct_messages),
                    (TICK, 0),
                    "{published:?} {ticks}"
                );
            }
        }
    }

    #[test]
    fn a_node_without_changes_sends_nothing_directly() {
        let mut pair = Pair::new();
        pair.run(5, [false, false]);
        assert_eq!(pair.nodes[1].direct_since(NodeId(0), pair.now, 0), None);
    }

    #[test]
    fn a_restarted_node_gets_the_whole_state() {
        let mut pair = Pair::new();
        let restarted = Progress::new(NodeId(1), 8);
        assert_eq!(restarted.direct_since(NodeId(0), 1, 0), Some(0));
        pair.nodes[0].receive(&restarted.header(0, 1), Transport::Direct, pair.now);
        assert_eq!(pair.nodes[0].direct_since(NodeId(1), pair.now, 0), Some(0));
    }

    #[test]
    fn recorded_messages_in_valkey_have_no_effect() {
        let mut pair = Pair::new();
        let recorded = pair.nodes[0].header(pair.now - TICK, pair.now);
        pair.run(5, [false, false]);
        for header in [Header { run: 6, until: u64::MAX, ..recorded.clone() }, recorded] {
            assert!(!pair.nodes[1].receive(&header, Transport::Valkey, pair.now));
            assert!(!pair.nodes[1].is_on_valkey(NodeId(0), pair.now));
        }
    }
}
