//! Remembers connections that have ended in order, like the state TIME-WAIT (RFC 9293 §3.6.1).
//!
//! If the last acknowledgement is lost, the other side repeats its FIN. A reset as the response would let some systems discard
//! data that their application has not read yet.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::BytesMut;

use super::MAX_TCP_FLOWS;
use crate::packet::FlowKey;

/// How long a connection is remembered, as in Linux.
const LIFETIME: Duration = Duration::from_secs(60);

/// The last acknowledgement of each connection, and its time.
#[derive(Default)]
pub(super) struct EndedFlows(HashMap<FlowKey, (BytesMut, Instant)>);

impl EndedFlows {
    pub(super) fn add(&mut self, key: FlowKey, acknowledgement: BytesMut, now: Instant) {
        if self.0.len() < MAX_TCP_FLOWS {
            self.0.insert(key, (acknowledgement, now));
        }
    }

    /// Forgets a connection, because a new one has its ports.
    pub(super) fn remove(&mut self, key: &FlowKey) {
        self.0.remove(key);
    }

    pub(super) fn acknowledgement(&self, key: &FlowKey) -> Option<BytesMut> {
        self.0.get(key).map(|(packet, _)| packet.clone())
    }

    pub(super) fn sweep(&mut self, now: Instant) {
        self.0.retain(|_, (_, at)| now.saturating_duration_since(*at) < LIFETIME);
        self.0.shrink_to(2 * self.0.len());
    }
}
