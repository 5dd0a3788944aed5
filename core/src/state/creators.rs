//! What happens to a grant when its creator loses the right to create it, from feature level 6 on.
//!
//! A grant with which its holder can get new access ends: otherwise a removed administrator could still connect a host, or
//! set a password. One that a program or another person uses every day stays, because ending it would stop a service. The
//! response lists these, with the command that ends each (`edit/credential_warnings.rs`).

use std::collections::BTreeSet;

use super::{
    ClusterState,
    rights::{Right, Rights},
};
use crate::{
    model::{
        Actor, ApiKeySpec, Key,
        access::{Grant, Origin},
    },
    values::{Slug, feature},
};

/// What happens to a grant when its creator loses the right to create it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Ends,
    /// It stays, unless its creator is suspended or deleted, or is a person who has seen the secret of another one.
    Stays,
}

impl Grant {
    pub(crate) fn fate(&self) -> Fate {
        match self {
            Self::AccountLink(_)
            | Self::Invitation(..)
            | Self::JoinToken(_)
            | Self::Membership(..)
            | Self::ProvisioningKey(_) => Fate::Ends,
            Self::AccessKey(_)
            | Self::ApiKey(_)
            | Self::Connector(..)
            | Self::Device(_)
            | Self::PersonalToken(_)
            | Self::VpnProfile(_) => Fate::Stays,
        }
    }
}

impl ClusterState {
    /// Returns the organisation whose administrators can create a grant. `None`: only those of the cluster can.
    pub(crate) fn org_of_grant(&self, grant: &Grant) -> Option<&Slug> {
        match grant {
            Grant::AccountLink(id) => {
                self.user_spec(self.authentication.accounts.links.get(id)?.user?)?.only_org.as_ref()
            }
            Grant::AccessKey(id) => {
                Some(&self.publishing.resources.get(&self.publishing.accesses.keys.get(id)?.resource)?.org)
            }
            Grant::ProvisioningKey(id) => Some(&self.connectivity.tunnels.provisioning_keys.get(id)?.org),
            Grant::Invitation(site, _) | Grant::Connector(site, _) => {
                Some(&self.connectivity.sites.get(site)?.org)
            }
            Grant::ApiKey(id) => self.get::<ApiKeySpec>(&Key::ApiKey(id.clone()))?.org_id.as_ref(),
            Grant::Membership(org, _) => Some(&self.principals.orgs.get(org)?.id),
            Grant::JoinToken(_) | Grant::PersonalToken(_) | Grant::VpnProfile(_) | Grant::Device(_) => None,
        }
    }

    /// Returns whether a creator administers an organisation, or the cluster if `org` is `None`.
    pub(crate) fn has_right(&self, creator: &Origin, org: Option<&Slug>) -> bool {
        // The scope of a key never changes.
        let has_key = creator.api_key.as_ref().is_none_or(|id| self.principals.api_keys.contains_key(id));
        let administers = |user| Rights::of(self, &Actor::User(user)).within(org) == Some(Right::Administer);
        has_key && creator.user.is_none_or(administers)
    }

    /// Completes a command that has changed the state `before`. `keys` are the objects that might differ.
    pub(super) fn end_grants_without_right(&mut self, before: &Self, keys: &BTreeSet<Key>) {
        let is_creator =
            |key: &Key| matches!(key, Key::User(_) | Key::ApiKey(_)) && before.spec(key).is_some();
        if before.feature_level >= feature::SIXTH && !keys.iter().any(is_creator) {
            return;
        }
        let has_ended = |(grant, creator): &(&Grant, &Origin)| {
            grant.fate() == Fate::Ends && !self.has_right(creator, self.org_of_grant(grant))
        };
        let ended = self.authentication.grants.origins.iter().filter(has_ended);
        for grant in ended.map(|(grant, _)| grant.clone()).collect::<Vec<_>>() {
            self.end_grant(&grant);
        }
    }

    /// Ends a grant. Those that are settings, or that follow their person in other ways, stay.
    pub(super) fn end_grant(&mut self, grant: &Grant) {
        match grant {
            Grant::AccountLink(id) => drop(self.authentication.accounts.links.remove(id)),
            Grant::AccessKey(id) => drop(self.publishing.accesses.keys.remove(id)),
            Grant::ProvisioningKey(id) => drop(self.connectivity.tunnels.provisioning_keys.remove(id)),
            Grant::JoinToken(id) => drop(self.topology.join_tokens.remove(id)),
            Grant::PersonalToken(id) => drop(self.authentication.grants.tokens.remove(id)),
            Grant::Membership(org, user) => {
                drop(self.principals.pending_memberships.remove(&(org.clone(), *user)))
            }
            Grant::Invitation(site, secret) => {
                let mut left = self.connectivity.invitations.remove(site).unwrap_or_default();
                left.retain(|invitation| invitation.secret != *secret);
                if !left.is_empty() {
                    self.connectivity.invitations.insert(*site, left);
                }
            }
            Grant::ApiKey(_) | Grant::Connector(..) | Grant::Device(_) | Grant::VpnProfile(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fields of the state that only contain tables. A new one counts as a table until it is listed.
    const GROUPS: &str = "history setup topology cluster_keys principals authentication connectivity publishing name_service \
        tls monitoring derived";
    /// The tables with credentials that one person or key creates for others. Each has a variant of [`Grant`].
    const GRANTS: &str = "join_tokens api_keys sites spare_secrets invitations tunnels.provisioning_keys accesses.keys \
        accounts.links grants.tokens devices.issued vpn.profiles pending_memberships";
    /// Credentials that only their own person can create. They have the current rights of that person.
    const PERSONAL: &str = "accounts.credentials accounts.sessions sign_in_methods.subjects sign_in_methods.sessions sign_in_methods.passkeys \
        grants.refresh_tokens vpn.admissions oidc.sessions oidc_details";
    /// Secrets that are settings, or belong to the cluster. Operators replace them: see docs/rotate-secrets.md.
    const SHARED: &str = "cluster nodes recovery_key recovery_proofs keks dns issuance rollovers authority_replacement \
        accesses.settings sign_in_methods.providers sign_in_methods.mail named_fields restrictions set_aside vpn.setup floating oidc.keys deadlines";
    /// Nothing in these gives access.
    const OTHERS: &str = "revision time sequence settings leadership orgs users roles domains resources targets record_sets \
        placements registrations certificates requests feature_level upgrade epoch_floor staged autopilot decisions traffic \
        org_limits former_targets routing proxies problems problem_advice alerts direct_names databases replaced_secrets dns_providers \
        second_name removed_control_hosts specs unusual long_objects counters index tunnels.capacities tunnels.regions \
        accounts.resources accounts.orgs sign_in_methods.guests grants.accounts grants.origins devices.revoked vpn.is_enabled \
        vpn.offsets vpn.resources vpn.last_offset connector_records oidc.used_codes oidc.logouts oidc_client_ids \
        profile_networks network_sites accepted_grants is_practice_copy withdrawals former_client_secrets kept_subjects sign_outs \
        logout_addresses unreadable";

    #[test]
    fn every_table_has_a_decision_about_its_credentials() {
        let decided: BTreeSet<&str> =
            [GRANTS, PERSONAL, SHARED, OTHERS].iter().flat_map(|names| names.split_whitespace()).collect();
        let mut section = "";
        let mut is_in_group = false;
        let mut found = 0;
        let state = format!("{:#?}", ClusterState::default());
        for line in state.lines() {
            let Some((name, _)) = line.trim_start().split_once(':') else { continue };
            let has_parts =
                |section: &str| decided.iter().any(|known| known.starts_with(&format!("{section}.")));
            let indent = line.len() - line.trim_start().len();
            if indent == 4 {
                is_in_group = GROUPS.split_whitespace().any(|group| group == name);
            }
            let table = match if is_in_group { indent - 4 } else { indent } {
                4 if has_parts(name) => {
                    section = name;
                    continue;
                }
                4 => {
                    section = "";
                    name.to_owned()
                }
                8 if !section.is_empty() => format!("{section}.{name}"),
                _ => continue,
            };
            assert!(decided.contains(table.as_str()), "decide what happens to the credentials in {table}");
            found += 1;
        }
        assert_eq!(found, decided.len(), "a table of the lists no longer exists");
    }
}
