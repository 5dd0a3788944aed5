//! What the API needs from the node before and after a change.

use futures_util::future::BoxFuture;
use pangolin_core::{Revision, SiteId, model::traffic::PortKind};
use pangolin_wire::ApiWrite;
use tokio::time::Instant;

use crate::{served::Confirmations, used_ports::PortFindings};

/// The steps of a change outside the log, in their order.
pub trait ChangePort {
    /// Whether this node accepts changes. A witness only votes.
    fn accepts_changes(&self) -> bool;

    /// Asks all data nodes whether other programs use these ports, before they are opened.
    fn check_ports(&self, ports: Vec<PortKind>, is_dry_run: bool) -> BoxFuture<'_, PortFindings>;

    /// Waits until all data nodes serve a revision and the connectors of `sites` have confirmed it, or until `deadline`.
    fn wait_until_served<'a>(
        &'a self,
        revision: Revision,
        sites: &'a [SiteId],
        deadline: Instant,
    ) -> BoxFuture<'a, Confirmations>;

    /// Records a write request. This is the last step before its response, and must not block.
    fn audit(&self, write: ApiWrite);
}
