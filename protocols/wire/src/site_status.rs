//! Whether sites are connected, to which nodes, and what depends on them.

use std::{collections::BTreeMap, net::IpAddr};

use pangolin_core::{HostName, NodeId, Slug};
use serde::{Deserialize, Serialize};

use crate::{Moment, Pagination, Site, Target, shape::response};

response! {
    /// Response to `GET /sites`. It is based on the reports that the responding node has.
    SiteSummaryList {
        /// The nodes that carry traffic, by name. Organisations get only those that serve the selected sites.
        nodes: Vec<TunnelNode>,
        /// The sites: those with problems first, then by state and name.
        sites: Vec<SiteSummary>,
        /// Number of sites in each state. The parameter `state` does not change it.
        counts: BTreeMap<String, usize>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// A node to which sites can have tunnels.
    TunnelNode {
        /// Id.
        node_id: NodeId,
        /// Name.
        name: String,
        /// `up` or `down`. Callers with rights for the cluster also get `drained`.
        state: String,
        /// Number of the selected online sites whose home node it is.
        home_count: usize,
    }

    /// A site with its current state.
    SiteSummary {
        /// The site.
        #[serde(flatten)]
        site: Site,
        /// `online`, `offline`, `waiting` (for its first connector), `disabled`, or `unknown` (reports of nodes are missing).
        state: String,
        /// The nodes that reach it: through their own tunnel, or directly if it is local.
        tunnels: Vec<SiteTunnel>,
        /// When it was offline in the last 24 hours, oldest first. The cluster keeps the last 1,000 problems.
        outages: Vec<SiteOutage>,
        /// Source addresses of its running connectors. The first one has the tunnels, and the others wait.
        connector_addresses: Vec<IpAddr>,
        /// Whether it has an invitation that a connector can still use.
        invited: bool,
        /// The first three resources with a target in it.
        resources: Vec<HostName>,
        /// Number of all these resources.
        resource_count: usize,
    }

    /// A node that reaches a site.
    SiteTunnel {
        /// The node.
        node_id: NodeId,
        /// Round-trip time between the connector and the node, in milliseconds. Newt does not measure it.
        round_trip_ms: Option<u32>,
    }

    /// A period in which a site was offline.
    SiteOutage {
        /// Its start.
        since: Moment,
        /// Its end; none = it continues.
        until: Option<Moment>,
    }

    /// A target with the names of its resource.
    SiteTarget {
        /// The target.
        #[serde(flatten)]
        target: Target,
        /// Short name of the resource.
        resource_nice_id: Slug,
        /// Host name of the resource.
        full_domain: HostName,
        /// Whether the resource is enabled.
        resource_enabled: bool,
        /// Whether this site manages the resource with its blueprint or labels.
        #[serde(default)]
        managed_by_site: bool,
    }

    /// Response to `GET /site/{siteId}/targets`.
    SiteTargetList {
        /// The targets, by id.
        targets: Vec<SiteTarget>,
        /// Position of this page in the list.
        pagination: Pagination,
    }
}
