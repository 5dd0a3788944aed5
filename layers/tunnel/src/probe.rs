//! Format of probes: small UDP datagrams inside the tunnel from a site to each node, and the responses.
//!
//! A probe has at least twelve bytes: `PGP`, a version, the type (1 for a request, 2 for a response), the shortage of
//! the connector (0 for none, 1 for open files, 2 for connections), the [`Activity`], 1 if the tunnel is closing, and the
//! sequence number (32 bits, big-endian). The shortage is here because a connector without descriptors can't open a control socket. Versions
//! before 0.6 send zero for the shortage and the activity, and ignore both. Nodes before 0.7 ignore that a tunnel is closing.
//!
//! In place of the shortage, a response has the number of stream connections that the site can have, plus one. In place of the
//! closing, it has 1 if the node is *crowded*: it has so many sites that it pauses each unused tunnel, without a request. A site
//! accepts that with 2 in place of the closing, unless it has visitors or a spare connector, or is stopping.
//!
//! A site never asks for a pause on a [slow line](crate::slow_line). It sends its round trip instead of the activity.
//!
//! Longer probes test whether packets of that size arrive. A response is
//! as long as its request, so it can't be used for amplification.

use std::time::Duration;

pub use pangolin_core::model::cluster::tunnels::{PROBE_PORT, probe_rule};
use pangolin_core::model::observation::Shortage;

use crate::streams::CONNECTIONS;

/// How often a site probes each node. Four probes are sent per lifetime, so three can be lost in a row.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Minimum time for which a probe shows that a tunnel is alive. It is longer if probes arrive slowly.
pub const PROBE_LIFETIME: Duration = Duration::from_secs(1);

/// How long a site can pause its probes while a tunnel is idle. A failure is detected later by at most this time, unless a flow
/// ends the pause. It is far below the 30 seconds after which many routers forget a UDP mapping.
pub(crate) const IDLE_PAUSE: Duration = Duration::from_millis(2500);

/// The probes and responses of a crowded node can be late by this further time. A dead tunnel causes handshakes, reports and problems.
pub(crate) const CROWDED_DELAY: Duration = Duration::from_secs(5);

/// A tunnel whose flows stay open for this time is busy. The check of a TCP target ends after 2.5 seconds, and the edge keeps the
/// connection of a visitor for at least 4.
pub(crate) const BUSY_AFTER: Duration = Duration::from_secs(3);

/// Payload that keeps a tunnel open, triggers a handshake, opens the flow of probes in a firewall, or ends a pause. It is not a
/// probe and gets no response.
pub(crate) const KEEPALIVE: &[u8] = b"PGK";

/// Length of an ordinary probe.
pub(crate) const LEN: usize = 12;
/// Offset of the shortage.
const SHORTAGE: usize = 5;
/// Offset of the granted stream connections in a response.
const GRANT: usize = 5;
/// Offset of the activity.
const ACTIVITY: usize = 6;
/// Offset of the byte that asks the node to open no more flows.
const CLOSING: usize = 7;
/// Offset of the byte in a response which says that the node is crowded.
const CROWDED: usize = 7;
/// The value at [`CLOSING`] for [`Activity::Unused`]. At [`ACTIVITY`], the round trip of a busy node would replace it.
const UNUSED: u8 = 2;
const MAGIC: [u8; 4] = *b"PGP\x01";

/// Returns whether an encoded request asks the node to open no more flows.
pub(crate) fn is_closing(bytes: &[u8]) -> bool {
    bytes.get(CLOSING) == Some(&1)
}

/// Lets an encoded request ask for that.
pub(crate) fn mark_closing(bytes: &mut [u8; LEN]) {
    bytes[CLOSING] = 1;
}

/// Returns whether an encoded response is that of a crowded node.
pub(crate) fn is_crowded(bytes: &[u8]) -> bool {
    bytes.get(CROWDED) == Some(&1)
}

/// Lets an encoded response say that.
pub(crate) fn mark_crowded(bytes: &mut [u8]) {
    if let Some(byte) = bytes.get_mut(CROWDED) {
        *byte = 1;
    }
}

/// Returns the number of stream connections that an encoded response grants; none if it says nothing about them.
pub(crate) fn grant_in(bytes: &[u8]) -> Option<usize> {
    Some(usize::from(bytes.get(GRANT)?.checked_sub(1)?).min(CONNECTIONS))
}

/// Writes this number into an encoded response.
pub(crate) fn write_grant(bytes: &mut [u8], connections: usize) {
    if let Some(byte) = bytes.get_mut(GRANT) {
        *byte = connections.min(CONNECTIONS) as u8 + 1;
    }
}

/// The smallest value at [`ACTIVITY`] that is a round trip, and the unit of these values.
const ROUND_TRIP_FIRST: u8 = 16;
const ROUND_TRIP_UNIT: Duration = Duration::from_millis(25);

/// Returns the round trip in an encoded request of a site with a slow line.
pub(crate) fn round_trip_in(bytes: &[u8]) -> Option<Duration> {
    let units = *bytes.get(ACTIVITY).filter(|value| **value >= ROUND_TRIP_FIRST)?;
    Some(ROUND_TRIP_UNIT * u32::from(units))
}

/// Writes the round trip of a slow line into an encoded request.
pub(crate) fn write_round_trip(bytes: &mut [u8; LEN], round_trip: Duration) {
    let units = round_trip.as_millis().div_ceil(ROUND_TRIP_UNIT.as_millis());
    bytes[ACTIVITY] = u8::try_from(units).unwrap_or(u8::MAX).max(ROUND_TRIP_FIRST);
}

/// How both sides agree on a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// Probes continue.
    Unknown,
    /// A request asks for a pause of [`IDLE_PAUSE`], and a response grants it.
    Idle,
    /// The node has open flows in the tunnel.
    InUse,
    /// A request asks for no pause, but accepts one from a crowded node.
    Unused,
}

impl Activity {
    /// Returns the activity in an encoded probe.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        match bytes.get(ACTIVITY) {
            Some(1) => Self::Idle,
            Some(2) => Self::InUse,
            _ if bytes.get(CLOSING) == Some(&UNUSED) => Self::Unused,
            _ => Self::Unknown,
        }
    }

    /// Writes the activity into an encoded probe.
    pub(crate) fn write_to(self, bytes: &mut [u8]) {
        let (offset, value) = match self {
            Self::Unknown => (ACTIVITY, 0),
            Self::Idle => (ACTIVITY, 1),
            Self::InUse => (ACTIVITY, 2),
            Self::Unused => (CLOSING, UNUSED),
        };
        if let Some(byte) = bytes.get_mut(offset) {
            *byte = value;
        }
    }
}

/// A datagram on [`PROBE_PORT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Request from a site.
    Request(u32),
    /// Response from a node.
    Response(u32),
}

impl Probe {
    pub(crate) fn encode(self) -> [u8; LEN] {
        let (kind, sequence) = match self {
            Self::Request(sequence) => (1, sequence),
            Self::Response(sequence) => (2, sequence),
        };
        let mut bytes = [0; LEN];
        bytes[..4].copy_from_slice(&MAGIC);
        bytes[4] = kind;
        bytes[8..].copy_from_slice(&sequence.to_be_bytes());
        bytes
    }

    /// Encodes the probe of a connector that might be refusing connections.
    pub(crate) fn encode_with(self, shortage: Option<Shortage>) -> [u8; LEN] {
        let mut bytes = self.encode();
        bytes[SHORTAGE] = match shortage {
            None => 0,
            Some(Shortage::OpenFiles) => 1,
            Some(Shortage::Connections) => 2,
        };
        bytes
    }

    /// Returns the shortage in an encoded probe.
    pub(crate) fn shortage_in(bytes: &[u8]) -> Option<Shortage> {
        match bytes.get(SHORTAGE)? {
            1 => Some(Shortage::OpenFiles),
            2 => Some(Shortage::Connections),
            _ => None,
        }
    }

    /// Encodes the probe with padding up to `length` bytes.
    pub(crate) fn padded(self, length: usize) -> Vec<u8> {
        let mut bytes = self.encode().to_vec();
        bytes.resize(length.max(LEN), 0);
        bytes
    }

    /// Decodes a probe; none if the datagram is not a probe.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; LEN] = bytes.first_chunk()?;
        let sequence = u32::from_be_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
        match (bytes[..4] == MAGIC, bytes[4]) {
            (true, 1) => Some(Self::Request(sequence)),
            (true, 2) => Some(Self::Response(sequence)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_encoded_and_decoded() {
        for probe in [Probe::Request(0), Probe::Request(7), Probe::Response(u32::MAX)] {
            assert_eq!(Probe::decode(&probe.encode()), Some(probe));
            assert_eq!((probe.padded(1000).len(), Probe::decode(&probe.padded(1000))), (1000, Some(probe)));
            for shortage in [None, Some(Shortage::OpenFiles), Some(Shortage::Connections)] {
                let bytes = probe.encode_with(shortage);
                assert_eq!((Probe::decode(&bytes), Probe::shortage_in(&bytes)), (Some(probe), shortage));
            }
            assert_eq!(grant_in(&probe.encode()), None);
            for connections in 0..=CONNECTIONS {
                let mut bytes = probe.encode();
                write_grant(&mut bytes, connections);
                assert_eq!((Probe::decode(&bytes), grant_in(&bytes)), (Some(probe), Some(connections)));
            }
            assert_eq!(Activity::of(&probe.encode()), Activity::Unknown);
            for activity in [Activity::Unknown, Activity::Idle, Activity::InUse, Activity::Unused] {
                let mut bytes = probe.encode();
                activity.write_to(&mut bytes);
                assert_eq!((Probe::decode(&bytes), Activity::of(&bytes)), (Some(probe), activity));
            }
        }
    }

    #[test]
    fn a_slow_tunnel_accepts_pauses_only_if_it_says_so_and_is_not_closing() {
        let round_trip = Duration::from_millis(600);
        let mut request = Probe::Request(1).encode();
        write_round_trip(&mut request, round_trip);
        assert_eq!(Activity::of(&request), Activity::Unknown);
        Activity::Unused.write_to(&mut request);
        assert_eq!((Activity::of(&request), round_trip_in(&request)), (Activity::Unused, Some(round_trip)));
        assert!(!is_closing(&request));
        mark_closing(&mut request);
        assert_eq!(Activity::of(&request), Activity::Unknown);
    }

    #[test]
    fn other_datagrams_are_not_probes() {
        let mut unknown_kind = Probe::Request(1).encode();
        unknown_kind[4] = 3;
        let mut other_magic = Probe::Request(1).encode();
        other_magic[0] = b'Q';
        for bytes in [&b""[..], b"PGP\x01", &unknown_kind, &other_magic, &[0; 13]] {
            assert_eq!(Probe::decode(bytes), None, "{bytes:?}");
        }
    }
}
