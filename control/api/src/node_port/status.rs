//! What the API needs from the node to show the status and the problems of the cluster.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use pangolin_core::{
    HostName, NodeId, SiteId, Slug,
    explain::{
        problems::{Situation, summary::Overview},
        why::NameLookup,
    },
    model::{observation::ConnectorSeen, uptime::Recording},
};
use pangolin_wire::{ClusterStatus, JournalPage};

use crate::failure::ApiFailure;

/// Reports what the nodes observe, which is not part of the replicated state.
pub trait StatusPort {
    /// Returns the status of the cluster. It is identical on every node, because the leader provides it. Fails only if
    /// this node can't provide a status of its own either.
    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, ApiFailure>>;

    /// Returns the problems from the leader. Otherwise, returns those that this node knows, and the reason.
    fn problems(&self) -> BoxFuture<'_, (Arc<Overview>, Option<String>)>;

    /// Returns the state, and what this node knows about the others.
    fn situation(&self) -> Situation;

    /// Looks up a name in public DNS. `org` is the organisation whose rate limit applies, or none for a reader of the cluster.
    fn look_up<'a>(&'a self, name: &'a HostName, org: Option<&'a Slug>) -> BoxFuture<'a, NameLookup>;

    /// The connectors of a site with a control socket on any node. The one with the site's tunnels is first.
    fn connectors(&self, site: SiteId) -> Vec<ConnectorSeen>;

    /// Whether each of these connectors of a site has its own secret, as invited spares have.
    fn have_own_secrets(&self, site: SiteId, connectors: &[ConnectorSeen]) -> bool;

    /// Returns when the applications were up and down, oldest first.
    fn uptime(&self) -> Vec<Arc<Recording>>;

    /// Reads the journal of a node, by default of this one: at most `limit` entries after `after`, or the newest ones.
    fn journal(
        &self,
        node: Option<NodeId>,
        after: Option<u64>,
        limit: usize,
    ) -> BoxFuture<'_, Result<JournalPage, ApiFailure>>;
}
