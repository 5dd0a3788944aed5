//! Decides which connections of clients the edge accepts.
//!
//! Each connection needs a [`ClientPermit`] from the [`table`] of visitors. At a limit, the table closes the connection that has been idle
//! longest. Only if all are in use, a new one is refused.
//!
//! Connectors and the dashboard must still get in then, but only the TLS handshake shows where a connection leads. So a refused
//! connection to HTTPS gets a permit from a second table, the *reserve*, and ends as soon as it names another host than the control host.
//! The sockets of connectors need no permit after their upgrade.

mod table;

use std::{net::IpAddr, sync::Arc};

use pangolin_host::{
    descriptors,
    refusals::{Limit, LimitRefusal},
};

pub(crate) use self::table::{ClientPermit, IdleQueue};
use self::table::{ConnectionTable, Full};
use crate::{
    config::{Limits, connections_for_open_files},
    counters::{Counters, bump},
};

/// The reserve adds one of this many parts to the limit.
const RESERVE_PARTS: usize = 16;
/// One address can use one of this many parts of the reserve.
const RESERVE_ADDRESS_PARTS: usize = 8;
/// Both are at least this. A connector opens about ten connections when it starts.
const RESERVE_MIN: usize = 16;

/// Where a connection comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Peer {
    Client(IpAddr),
    /// It can use the whole limit, because it has the connections of many clients.
    Proxy(IpAddr),
}

/// The connections of all clients.
pub(crate) struct ClientAdmission {
    visitors: Arc<ConnectionTable>,
    reserve: Arc<ConnectionTable>,
    counters: Arc<Counters>,
}

impl ClientAdmission {
    pub(crate) fn new(limits: &Limits, counters: &Arc<Counters>) -> Self {
        let reserve = (limits.connections / RESERVE_PARTS).max(RESERVE_MIN);
        let reserve_per_address = (reserve / RESERVE_ADDRESS_PARTS).max(RESERVE_MIN);
        Self {
            visitors: ConnectionTable::new(limits.connections, limits.connections_per_address, counters),
            reserve: ConnectionTable::new(reserve, reserve_per_address, counters),
            counters: Arc::clone(counters),
        }
    }

    /// Returns the permit for a connection that can't lead to the control host, or records its refusal.
    pub(crate) fn admit(&self, peer: Peer) -> Option<ClientPermit> {
        self.visitors.admit(peer).map_err(|full| self.refusal(full).record()).ok()
    }

    /// Does the same for a connection to HTTPS, which can get a permit of the reserve.
    pub(crate) fn admit_https(&self, peer: Peer) -> Option<ClientPermit> {
        let refusal = match self.visitors.admit(peer) {
            Ok(permit) => return Some(permit),
            Err(full) => self.refusal(full),
        };
        match self.reserve.admit(peer) {
            Ok(permit) => return Some(permit.only_for_control_host(refusal)),
            // One address can't exclude the others, unless the reserve is very small.
            Err(Full::Address(_)) => refusal.record(),
            Err(Full::Total) => {
                LimitRefusal::at(Limit::ReservedConnections).value(self.reserve.limit).record()
            }
        }
        None
    }

    fn refusal(&self, full: Full) -> LimitRefusal {
        match full {
            Full::Total if self.visitors.limit == connections_for_open_files() => descriptors::refusal(),
            Full::Total => LimitRefusal::at(Limit::Connections).value(self.visitors.limit),
            Full::Address(client) => {
                LimitRefusal::at(Limit::ConnectionsPerAddress).value(self.visitors.per_address).client(client)
            }
        }
    }

    /// Counts a connection that was refused for lack of open files, and closes an idle one so that the next has room.
    pub(crate) fn note_lack_of_files(&self) {
        bump(&self.counters.refused_connections);
        self.visitors.close_longest_idle();
    }

    /// Returns the number of connections.
    pub(crate) fn open(&self) -> usize {
        self.visitors.open() + self.reserve.open()
    }
}
