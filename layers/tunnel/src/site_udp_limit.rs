//! The limit for the UDP flows of a connector, with any backend. Its probes report a refusal to the nodes.

use std::{net::IpAddr, sync::Arc, time::Instant};

use pangolin_core::model::observation::Shortage;
use pangolin_host::{
    descriptors,
    refusals::REFUSAL_LIFETIME,
    udp_flows::{UdpLimiter, UdpPermit},
};
use parking_lot::Mutex;

use crate::stack::MAX_UDP_SESSIONS;

static LAST_REFUSAL: Mutex<Option<(Shortage, Instant)>> = Mutex::new(None);

/// Counts a flow from a node, or records its refusal. Only the first refusal of a series is logged. The flows can use one of
/// `descriptor_parts` parts of the open files.
pub(crate) fn admit(limiter: &Arc<UdpLimiter>, node: IpAddr, descriptor_parts: u64) -> Option<UdpPermit> {
    let sockets = usize::try_from(descriptors::usable() / descriptor_parts).unwrap_or(usize::MAX);
    let limit = sockets.min(MAX_UDP_SESSIONS);
    let permit = limiter.admit(node, limit, limit);
    if permit.is_none() {
        if shortage().is_none() {
            tracing::warn!(limit, open_files = descriptors::limit(), "refusing UDP flows: all are in use");
        }
        let cause = if limit < MAX_UDP_SESSIONS { Shortage::OpenFiles } else { Shortage::Connections };
        *LAST_REFUSAL.lock() = Some((cause, Instant::now()));
    }
    permit
}

/// Returns what causes the limit, if a flow was recently refused.
pub(crate) fn shortage() -> Option<Shortage> {
    LAST_REFUSAL.lock().filter(|(_, at)| at.elapsed() < REFUSAL_LIFETIME).map(|(shortage, _)| shortage)
}
