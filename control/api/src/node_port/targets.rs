//! What the API needs from the node for targets.

use std::{net::SocketAddr, time::Duration};

use futures_util::future::BoxFuture;
use pangolin_core::{
    ClusterState, NodeId, ResourceId, SiteId, TargetId, Timestamp,
    model::{first_page::FirstPage, record::Target},
};
use pangolin_wire::{CertificateTest, TargetState};

use crate::failure::ApiFailure;

/// Reports the health of targets, tests them, and allows those on the node's own host.
pub trait TargetPort {
    /// Health of a target, as seen by this node; none if the node carries no traffic.
    fn target_state(&self, state: &ClusterState, target: &Target) -> Option<TargetState>;

    /// Returns the last successful check of any target of a resource.
    fn last_check(&self, state: &ClusterState, resource: ResourceId) -> LastCheck;

    /// Probes the targets of a resource in the background, unless they were checked recently or must be left alone.
    fn request_check(&self, resource: ResourceId);

    /// Probes the targets of a resource, so that the problems include the results. Returns whether they were in time.
    fn try_targets(&self, resource: ResourceId) -> BoxFuture<'_, bool>;

    /// Requests the first page of a web application, so that the problems include a refusal. Only for callers who can change its
    /// targets, because some requests look local. `None`: no target has responded in time.
    fn test_first_page(&self, resource: ResourceId) -> BoxFuture<'_, Option<FirstPage>>;

    /// Connects to an `https` target, and verifies its certificate as if its verification were on.
    fn test_certificate(&self, target: TargetId) -> BoxFuture<'_, CertificateTest>;

    /// Allows targets of a site to use this address of the node's host, in addition to the addresses that were allowed
    /// before. Returns the id of the node.
    fn publish_service(&self, site: SiteId, address: SocketAddr)
    -> BoxFuture<'_, Result<NodeId, ApiFailure>>;
}

/// The last probe, health check or request that has shown that a target works.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LastCheck {
    /// Its time.
    pub at: Option<Timestamp>,
    /// Whether it still counts.
    pub is_recent: bool,
    /// How long the last probe has needed, if that is slow.
    pub slow: Option<Duration>,
}

impl LastCheck {
    /// Returns `slow` in milliseconds.
    #[must_use]
    pub fn slow_ms(&self) -> Option<u64> {
        self.slow.and_then(|time| time.as_millis().try_into().ok())
    }
}
