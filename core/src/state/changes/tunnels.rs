//! Changes of capacities, regions, spare connectors and provisioning keys.

use super::{Changes, Edits, Record, States, dns::differences};
use crate::model::legacy::RetiredTunnels;
use crate::{
    model::{
        Object,
        cluster::tunnels::{ProvisioningKey, TunnelsChange},
        decision::{Change, Subject},
    },
    state::ClusterState,
};

impl ClusterState {
    /// Returns what a command has ended, if the records don't show it.
    pub(super) fn tunnels_change(&self, change: &TunnelsChange) -> Option<Change> {
        let of_site = |site| Some(self.connectivity.sites.get(site)?.subject(self));
        let (subject, field) = match change {
            TunnelsChange::Retired(RetiredTunnels::RestrictionLifted { org, host }) => {
                (self.principals.orgs.get(org)?.subject(self), format!("restrictions of {host}"))
            }
            TunnelsChange::ConnectorRevoked { site, id } => (of_site(site)?, format!("connector {id}")),
            TunnelsChange::InvitationRevoked { site, id } => (of_site(site)?, format!("invitation {id}")),
            _ => return None,
        };
        Some(Change { subject, what: Edits::default().flag(&field, true, false).into_change()? })
    }
}

impl Changes<'_> {
    pub(super) fn tunnels(&mut self) {
        for change in
            differences(&self.before.connectivity.spare_secrets, &self.after.connectivity.spare_secrets)
        {
            let [old, new] = [change.old, change.new].map(|spares| spares.map_or(0, Vec::len));
            let subject = self.after.connectivity.sites.get(change.key).map(|site| site.subject(self.after));
            self.edited(subject, Edits::default().text("spare connectors", &old, &new));
        }
        let before = &self.before.connectivity.tunnels;
        let after = &self.after.connectivity.tunnels;
        if before == after {
            return;
        }
        if self.has_labels() {
            // Settings of a removed node or site are removed with it, which is not reported separately.
            for change in differences(&before.capacities, &after.capacities) {
                let old = before.capacity(*change.key);
                let new = after.capacity(*change.key);
                let edits = Edits::default()
                    .text("weight", &old.weight, &new.weight)
                    .optional("capacity", &old.sites, &new.sites);
                let subject = self.after.topology.nodes.get(change.key).map(|node| node.subject(self.after));
                self.edited(subject, edits);
            }
            for change in differences(&before.regions, &after.regions) {
                let edits = Edits::default().optional("region", &change.old.cloned(), &change.new.cloned());
                let subject =
                    self.after.connectivity.sites.get(change.key).map(|site| site.subject(self.after));
                self.edited(subject, edits);
            }
        }
        self.records(|state| &state.connectivity.tunnels.provisioning_keys);
    }
}

impl Record for ProvisioningKey {
    fn subject(&self, _: &ClusterState) -> Subject {
        let object = Object::ProvisioningKey(self.id.clone());
        Subject { object, name: self.name.clone(), org: Some(self.org.clone()) }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default().text("used", &self.used, &after.used)
    }
}
