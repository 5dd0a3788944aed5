//! The steps of a change outside the log: the check of new ports, the wait until it is served, and the journal.

use futures_util::future::BoxFuture;
use pangolin_api::{ChangePort, Confirmations, PortFindings};
use pangolin_core::{Revision, SiteId, model::traffic::PortKind};
use pangolin_wire::{ApiWrite, JournalEvent};
use tokio::time::Instant;

use super::backend::ApiBackend;

impl ChangePort for ApiBackend {
    fn accepts_changes(&self) -> bool {
        self.keyring.is_some()
    }

    fn check_ports(&self, ports: Vec<PortKind>, is_dry_run: bool) -> BoxFuture<'_, PortFindings> {
        Box::pin(self.check_ports_everywhere(ports, is_dry_run))
    }

    fn wait_until_served<'a>(
        &'a self,
        revision: Revision,
        sites: &'a [SiteId],
        deadline: Instant,
    ) -> BoxFuture<'a, Confirmations> {
        Box::pin(self.served.wait(revision, sites, deadline))
    }

    fn audit(&self, write: ApiWrite) {
        self.journal.note(JournalEvent::ApiWrite(write));
    }
}
