//! Connections that get no response until they are accepted or refused.

use super::{FlowStream, Stack, tcp::TcpFlow};
use crate::packet::{self, Class, FlowKey, Segment};

/// The first segment of a connection.
pub(crate) struct ConnectionRequest {
    stack: Stack,
    pub(crate) segment: Segment,
    packet: Box<[u8]>,
    _waiting: Option<WaitingGuard>,
}

/// Marks a connection as waiting until this is dropped.
struct WaitingGuard {
    stack: Stack,
    key: FlowKey,
}

impl Drop for WaitingGuard {
    fn drop(&mut self) {
        self.stack.0.waiting.lock().remove(&self.key);
    }
}

impl Stack {
    /// Returns the request if a packet opens a new connection. All other packets are for [`Self::input`].
    pub(crate) fn request_in(&self, bytes: &[u8]) -> Option<ConnectionRequest> {
        let Class::Tcp(segment @ Segment { opens: true, .. }) =
            packet::classify(self.destination(bytes)?, bytes)
        else {
            return None;
        };
        let syn = packet::parse_tcp(bytes)?;
        let known = self.0.tcp.lock().get(&segment.key).cloned();
        let is_new = bytes.len() <= usize::from(self.0.settings.mtu)
            && known.is_none_or(|flow| flow.end_if_replaced(&syn));
        is_new.then(|| ConnectionRequest {
            stack: self.clone(),
            segment,
            packet: bytes.into(),
            _waiting: None,
        })
    }
}

impl ConnectionRequest {
    /// Returns `None` if this repeats a request that still waits, or has just been accepted.
    pub(crate) fn unless_repeated(mut self) -> Option<Self> {
        let key = self.segment.key;
        if !self.stack.0.waiting.lock().insert(key) {
            return None;
        }
        self._waiting = Some(WaitingGuard { stack: self.stack.clone(), key });
        let is_open = self.stack.0.tcp.lock().contains_key(&key);
        (!is_open).then_some(self)
    }

    /// Returns `None` if a repeated segment has opened the connection, or the stack is full or closed.
    pub(crate) fn accept(self) -> Option<FlowStream> {
        let stream = TcpFlow::accept(&self.stack, self.segment.key)?;
        stream.flow().input(&packet::parse_tcp(&self.packet)?);
        Some(stream)
    }

    pub(crate) fn refuse(&self) {
        if let Some(reset) = packet::reset_for(&self.segment) {
            self.stack.send(reset);
        }
    }
}
