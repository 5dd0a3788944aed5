//! Records who has created each grant, after each command.

use std::collections::BTreeSet;

use imbl::OrdMap;

use super::{
    ClusterState,
    changes::{added_or_removed, differences},
};
use crate::{
    model::{
        Actor, Body, Command,
        access::{Grant, Origin},
        cluster::tunnels::TunnelsChange,
        record::Digest,
    },
    values::{UserId, feature},
};

/// A grant that a command has added or removed.
struct GrantChange {
    grant: Grant,
    is_added: bool,
}

fn changed_keys<K: Ord + Clone, V: PartialEq>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    grant: fn(K) -> Grant,
) -> Vec<GrantChange> {
    let changes = added_or_removed(before, after);
    changes.map(|(id, _, is_added)| GrantChange { grant: grant(id.clone()), is_added }).collect()
}

/// Like [`changed_keys`], for tables whose entries contain the secrets.
fn changed_secrets<K: Ord + Copy, V: PartialEq>(
    before: &OrdMap<K, V>,
    after: &OrdMap<K, V>,
    secrets: fn(&V) -> BTreeSet<Digest>,
    grant: fn(K, Digest) -> Grant,
) -> Vec<GrantChange> {
    let mut changes = Vec::new();
    for change in differences(before, after) {
        let old = change.old.map(secrets).unwrap_or_default();
        let new = change.new.map(secrets).unwrap_or_default();
        for secret in old.symmetric_difference(&new) {
            changes.push(GrantChange { grant: grant(*change.key, *secret), is_added: new.contains(secret) });
        }
    }
    changes
}

impl ClusterState {
    /// Completes a command that has changed the state `before`.
    pub(super) fn record_origins(&mut self, before: &Self, command: &Command) {
        let mut changes = self.changed_grants(before);
        // The secret of a spare can become that of its site.
        changes.sort_by_key(|change| change.is_added);
        if matches!(&command.body, Body::Batch(batch) if batch.restores.is_some()) {
            // A site that one restore removes can return with the next, with its connector.
            changes.retain(|change| !matches!(change.grant, Grant::Connector(..)));
        }
        for GrantChange { grant, is_added } in changes {
            match is_added.then(|| self.origin_of_new(before, command, &grant)).flatten() {
                Some(origin) => {
                    self.limit_to_creator(&grant, &origin);
                    self.authentication.grants.origins.insert(grant, origin);
                }
                None => drop(self.authentication.grants.origins.remove(&grant)),
            }
        }
    }

    /// Removes the origins of the VPN profiles that have ended after [`Self::record_origins`].
    pub(super) fn forget_ended_profiles(&mut self, before: &Self) {
        let changes =
            changed_keys(&before.publishing.vpn.profiles, &self.publishing.vpn.profiles, Grant::VpnProfile);
        for change in changes.into_iter().filter(|change| !change.is_added) {
            self.authentication.grants.origins.remove(&change.grant);
        }
    }

    fn changed_grants(&self, before: &Self) -> Vec<GrantChange> {
        let mut all = changed_secrets(
            &before.connectivity.invitations,
            &self.connectivity.invitations,
            |list| list.iter().map(|invitation| invitation.secret).collect(),
            Grant::Invitation,
        );
        all.extend(changed_keys(
            &before.authentication.accounts.links,
            &self.authentication.accounts.links,
            Grant::AccountLink,
        ));
        all.extend(changed_keys(
            &before.publishing.accesses.keys,
            &self.publishing.accesses.keys,
            Grant::AccessKey,
        ));
        all.extend(changed_keys(
            &before.connectivity.tunnels.provisioning_keys,
            &self.connectivity.tunnels.provisioning_keys,
            Grant::ProvisioningKey,
        ));
        all.extend(changed_keys(
            &before.authentication.grants.tokens,
            &self.authentication.grants.tokens,
            Grant::PersonalToken,
        ));
        all.extend(changed_keys(&before.topology.join_tokens, &self.topology.join_tokens, Grant::JoinToken));
        if self.feature_level < feature::SIXTH {
            return all;
        }
        all.extend(changed_keys(&before.principals.api_keys, &self.principals.api_keys, Grant::ApiKey));
        // A repeated invitation has a new expiry, and belongs to the person who has repeated it.
        let memberships =
            differences(&before.principals.pending_memberships, &self.principals.pending_memberships);
        let memberships =
            memberships.filter(|one| one.old.map(|old| old.until) != one.new.map(|new| new.until));
        all.extend(memberships.map(|one| GrantChange {
            grant: Grant::Membership(one.key.0.clone(), one.key.1),
            is_added: one.new.is_some(),
        }));
        all.extend(changed_keys(
            &before.authentication.devices.issued,
            &self.authentication.devices.issued,
            Grant::Device,
        ));
        all.extend(changed_keys(
            &before.publishing.vpn.profiles,
            &self.publishing.vpn.profiles,
            Grant::VpnProfile,
        ));
        all.extend(changed_secrets(
            &before.connectivity.sites,
            &self.connectivity.sites,
            |site| [site.connector_secret].into(),
            Grant::Connector,
        ));
        all.extend(changed_secrets(
            &before.connectivity.spare_secrets,
            &self.connectivity.spare_secrets,
            |spares| spares.iter().copied().collect(),
            Grant::Connector,
        ));
        all
    }

    /// Returns the creator of a new grant. `None`: it belongs to the cluster, or its holder has created it.
    fn origin_of_new(&self, before: &Self, command: &Command, grant: &Grant) -> Option<Origin> {
        let is_setting = matches!(grant, Grant::ApiKey(_) | Grant::Connector(..));
        match &command.body {
            // What a restore brings back belongs to the cluster.
            Body::Batch(batch) if !is_setting || batch.restores.is_some() => return None,
            Body::Tunnels(change) if is_setting => {
                return before
                    .authentication
                    .grants
                    .origins
                    .get(exchanged_grant(change).as_ref().unwrap_or(grant))
                    .cloned();
            }
            _ => {}
        }
        let actor = &command.cause.actor;
        let names_key = self.feature_level >= feature::SIXTH || matches!(grant, Grant::AccountLink(_));
        let api_key = match actor {
            Actor::ApiKey(id) if names_key => Some(id.clone()),
            _ => None,
        };
        let user = before.person_of(actor).filter(|user| Some(*user) != self.holder_of(grant));
        (user.is_some() || api_key.is_some()).then_some(Origin { user, api_key })
    }

    /// Returns the person as whom the holder of a grant acts.
    fn holder_of(&self, grant: &Grant) -> Option<UserId> {
        match grant {
            Grant::PersonalToken(id) => Some(self.authentication.grants.tokens.get(id)?.user),
            Grant::ApiKey(id) => self.person_of(&Actor::ApiKey(id.clone())),
            Grant::Device(key) => Some(self.authentication.devices.issued.get(key)?.user),
            Grant::VpnProfile(id) => Some(self.publishing.vpn.profiles.get(id)?.user),
            _ => None,
        }
    }
}

/// Returns the grant with which a connector has got its secret.
fn exchanged_grant(change: &TunnelsChange) -> Option<Grant> {
    match change {
        TunnelsChange::InvitationUsed { site, secret, .. }
        | TunnelsChange::SpareAdded { site, secret, .. } => Some(Grant::Invitation(*site, *secret)),
        TunnelsChange::SiteProvisioned { key, .. } => Some(Grant::ProvisioningKey(key.clone())),
        _ => None,
    }
}
