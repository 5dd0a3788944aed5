//! Follows the datagrams of a UDP flow, to decide when it is finished and makes room for others.

use std::{collections::HashMap, future::pending, sync::Arc, time::Duration};

use pangolin_core::{NodeId, model::traffic::PortKind};
use pangolin_host::{
    refusals::{Limit, LimitRefusal},
    udp_flows::{UdpLimiter, UdpPermit},
};
use parking_lot::Mutex;

use crate::{access::port::PortClient, context::EdgeContext, dial::Via};

/// Most UDP flows that this node relays through one other node. Each needs a stream, and must leave some for TCP.
const RELAYED_MAX: usize = 1536;
/// A flow to port 53 ends after this time if all its queries are answered. Most resolvers use a new port for each query.
const LOOKUP_IDLE: Duration = Duration::from_secs(2);
const DNS_PORT: u16 = 53;
/// The length of the header of a DNS message, and the bit in its third byte that marks a response (RFC 1035 §4.1.1).
const DNS_HEADER: usize = 12;
const DNS_RESPONSE: u8 = 0x80;

/// The UDP flows through each other node.
#[derive(Default)]
pub(crate) struct RelayedFlows(Mutex<HashMap<NodeId, Arc<UdpLimiter>>>);

/// The DNS queries of a flow. People also run VPNs on port 53, so the port alone proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lookups {
    Unanswered(u32),
    /// It has another protocol.
    None,
}

impl Lookups {
    fn after(self, datagram: &[u8], is_response: bool) -> Self {
        let is_dns = datagram.len() >= DNS_HEADER && (datagram[2] & DNS_RESPONSE != 0) == is_response;
        match self {
            Self::Unanswered(count) if is_dns && is_response => Self::Unanswered(count.saturating_sub(1)),
            Self::Unanswered(count) if is_dns => Self::Unanswered(count.saturating_add(1)),
            _ => Self::None,
        }
    }
}

/// A UDP flow on one path to its target.
pub(crate) struct UdpActivity<'a> {
    client: &'a PortClient,
    relay: Option<UdpPermit>,
    lookups: Mutex<Lookups>,
}

impl<'a> UdpActivity<'a> {
    /// Returns `None`, and logs it, if the path has no room for the flow.
    pub(crate) fn begin(context: &EdgeContext, client: &'a PortClient, via: Via) -> Option<Self> {
        let mut relay = None;
        if let Via::Relay(node) = via {
            let limiter = Arc::clone(context.relayed_flows.0.lock().entry(node).or_default());
            relay = limiter.admit(client.proven.ip(), RELAYED_MAX, RELAYED_MAX);
            if relay.is_none() {
                LimitRefusal::at(Limit::RelayedFlows).value(RELAYED_MAX).record();
                client.trace.failed(&format!("too many UDP flows are relayed through node {node}"));
                return None;
            }
        }
        let is_dns_port = client.port.kind == PortKind::Udp(DNS_PORT);
        let lookups = if is_dns_port { Lookups::Unanswered(0) } else { Lookups::None };
        Some(Self { client, relay, lookups: Mutex::new(lookups) })
    }

    fn permits(&self) -> impl Iterator<Item = &UdpPermit> {
        self.client.udp_permit().into_iter().chain(&self.relay)
    }

    /// Records a datagram of the client.
    pub(crate) fn note_request(&self, datagram: &[u8]) {
        self.client.trace.received(datagram.len());
        self.permits().for_each(UdpPermit::note_request);
        let mut lookups = self.lookups.lock();
        *lookups = lookups.after(datagram, false);
    }

    /// Records a datagram of the target.
    pub(crate) fn note_response(&self, datagram: &[u8]) {
        self.client.trace.sent(datagram.len());
        self.permits().for_each(UdpPermit::note_response);
        let mut lookups = self.lookups.lock();
        *lookups = lookups.after(datagram, true);
    }

    /// Returns how long the flow can now be idle, if it has had a response.
    pub(crate) fn idle_timeout(&self) -> Duration {
        let usual = self.client.port.idle_timeout();
        if *self.lookups.lock() == Lookups::Unanswered(0) { usual.min(LOOKUP_IDLE) } else { usual }
    }

    /// Waits until another flow needs its place in the relay.
    pub(crate) async fn replaced(&self) {
        match &self.relay {
            Some(permit) => permit.replaced().await,
            None => pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_answered_dns_queries_finish_a_flow() {
        let query = (&[7, 7, 0x01, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], false);
        let answer = (&[7, 7, 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0][..], true);
        let wireguard = &[4, 0, 0, 0, 9, 9, 9, 9, 0, 0, 0, 0, 0, 0, 0, 0][..];
        for (datagrams, expected) in [
            (vec![query, answer], Lookups::Unanswered(0)),
            (vec![query, query, answer], Lookups::Unanswered(1)),
            (vec![query, answer, answer], Lookups::Unanswered(0)),
            (vec![(wireguard, false), (wireguard, true)], Lookups::None),
            (vec![(&b"hi"[..], false), query, answer], Lookups::None),
        ] {
            let after = |lookups: Lookups, &(datagram, is_response)| lookups.after(datagram, is_response);
            assert_eq!(datagrams.iter().fold(Lookups::Unanswered(0), after), expected, "{datagrams:?}");
        }
    }
}
