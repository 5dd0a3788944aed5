//! What the API asks each node about its traffic, its load, and other data that only this node has.
//! Names of variants and fields are part of the protocol between nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
};

use pangolin_core::model::cluster::inquiry::{Inquiry, InquiryResult};
use pangolin_core::{
    ResourceId, SiteId, Timestamp, TokenId,
    access::preview::{AccessChange, Tally},
    model::request_log::{LoggedRequest, RequestFilter, UsageFilter, UsageSums, Visit},
};
use pangolin_wire::{BackupSummary, JoinCheck, NodeLoad};
use serde::{Deserialize, Serialize};

use super::bans::{AutomaticBan, BanCheck, BanFilter, FoundBans};

/// A request to one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TrafficQuery {
    /// Search its request log.
    Requests {
        /// Conditions for the entries.
        filter: RequestFilter,
        /// Return the oldest entries from this position on. 0: from the time in the filter on. None: the newest ones.
        from: Option<u64>,
        /// Most entries.
        limit: usize,
    },
    /// Sum up its usage.
    Usage(UsageFilter),
    /// Measure its load.
    Load,
    /// Describe its tunnel to a site.
    Tunnel(SiteId),
    /// Sum up its backups.
    Backups,
    /// Return the last check that it has handled for a join token.
    JoinCheck(TokenId),
    /// Search its visits.
    Visits(VisitFilter),
    /// Compare settings for its requests since a time.
    Preview(Vec<AccessChange>, Timestamp),
    /// Return the last use of the VPN profiles with these addresses.
    VpnUse(Vec<Ipv4Addr>),
    /// Ask the connector of a site.
    Inquiry(SiteId, Inquiry),
    /// Like `Preview`, with the rules of an organisation. It has the same reply.
    OrgPreview(pangolin_core::access::org_preview::OrgPreview, Timestamp),
    /// List the scanners and the decisions of CrowdSec.
    Bans(BanFilter),
    /// Find the automatic ban of a client.
    Ban(BanCheck),
    /// Let connectors try its public ports with these uses.
    TryPorts(Vec<pangolin_core::model::reach::PortUse>),
}

/// The response to the [`TrafficQuery`] with the same name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum TrafficReply {
    /// Entries of the request log.
    Requests(FoundRequests),
    /// Usage.
    Usage(FoundUsage),
    /// The load.
    Load(NodeLoad),
    /// The tunnel.
    Tunnel(FoundTunnel),
    /// The summary of the backups.
    Backups(BackupSummary),
    /// The check, if there was one.
    JoinCheck(Option<JoinCheck>),
    /// Visits.
    Visits(FoundVisits),
    /// The result for each resource, and the time since which it includes all requests.
    Preview(BTreeMap<ResourceId, Tally>, Timestamp),
    /// When each profile was used since the start of the gateway, and from where.
    VpnUse(BTreeMap<Ipv4Addr, (Timestamp, SocketAddr)>),
    /// None: the connector has no control socket at this node.
    Inquiry(Option<InquiryResult>),
    /// The scanners and the decisions of CrowdSec.
    Bans(FoundBans),
    /// The ban, if there is one.
    Ban(Option<AutomaticBan>),
    /// Whether the attempts have ended, so that the report of the node contains their results.
    TryPorts(bool),
}

/// Conditions for visits. All of them must hold.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VisitFilter {
    /// Only these resources.
    pub resources: Option<BTreeSet<ResourceId>>,
    /// Only users whose name in lower case contains this.
    pub user: Option<String>,
    /// Only requests that ended in this time.
    pub time: Range<Timestamp>,
}

/// The newest visits at one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundVisits {
    /// The visits.
    pub visits: Vec<Visit>,
    /// The node has all visits since this time.
    pub complete_since: Timestamp,
    /// Where the search has stopped, if the node has older visits.
    pub stopped_at: Option<Timestamp>,
}

/// Entries of the request log of one node, and its state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FoundRequests {
    /// The entries, in any order.
    pub entries: Vec<LoggedRequest>,
    /// The position from which a follower continues.
    pub next: u64,
    /// Whether there are entries from this position on.
    pub more: bool,
    /// Number of entries from the requested position on that the node no longer has. An unknown number counts as 1.
    pub missed: u64,
    /// The log contains all entries since this time.
    pub complete_since: Timestamp,
    /// Number of entries that the edge has dropped.
    pub dropped: u64,
    /// Number of entries that were replaced before Postgres had them.
    pub not_stored: u64,
    /// Why the last write to Postgres has failed.
    pub postgres_error: Option<String>,
    /// Why the last write to its disk has failed.
    pub disk_error: Option<String>,
    /// The search took too long, and has not read the entries before this time.
    pub stopped_at: Option<Timestamp>,
}

/// The usage that one node has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FoundUsage {
    /// The sums in its memory.
    pub sums: UsageSums,
    /// When the node began to count.
    pub started: Timestamp,
    /// Its memory no longer has the periods before this time.
    pub kept_from: Timestamp,
    /// The sums that only its disk has. Earlier versions read those from Postgres, so they are separate.
    #[serde(default)]
    pub stored: UsageSums,
    /// The first period in `stored`, by the start of the run that has counted it.
    #[serde(default)]
    pub stored_runs: BTreeMap<Timestamp, Timestamp>,
    /// Its disk has all periods since this time.
    pub stored_since: Option<Timestamp>,
}

/// The tunnel between one node and a site.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FoundTunnel {
    /// Whether it works.
    pub is_alive: bool,
    /// Whether its datagrams are sent over TLS.
    pub is_over_tls: bool,
    /// Round-trip time in milliseconds, if the connector has measured it.
    pub round_trip_ms: Option<u32>,
}
