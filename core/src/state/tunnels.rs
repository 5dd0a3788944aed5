//! Commands that change provisioning keys and invitations.

use std::time::Duration;

use super::{Applied, ClusterState, retain};
use crate::{
    model::{
        Object, Refusal,
        cluster::tunnels::{
            INVITATION_LIFETIME_MAX, INVITATIONS_MAX, Invitation, PROVISIONING_KEYS_MAX,
            PROVISIONING_LIFETIME_MAX, ProvisioningKey, SPARES_MAX, TunnelsChange,
        },
        record::Digest,
    },
    state::tables::credential_id,
    values::{SiteId, feature},
};

fn unusable_key(key: &str, why: &str) -> Refusal {
    Refusal::KeyWorthless { key: key.to_owned(), why: why.to_owned() }
}

fn checked_lifetime(seconds: u64) -> Result<Duration, Refusal> {
    if (1..=PROVISIONING_LIFETIME_MAX).contains(&seconds) {
        return Ok(Duration::from_secs(seconds));
    }
    Err(Refusal::Invalid(format!(
        "a provisioning key is good for 1 to {PROVISIONING_LIFETIME_MAX} seconds, or for ever"
    )))
}

impl ClusterState {
    pub(crate) fn change_tunnels(&mut self, change: &TunnelsChange) -> Applied {
        match change {
            TunnelsChange::Retired(retired) => self.replay_tunnels(retired),
            TunnelsChange::ProvisioningKeyCreated { id, org, name, secret, uses, lifetime_s } => {
                let lifetime = lifetime_s.map(checked_lifetime).transpose()?;
                self.create_provisioning_key(ProvisioningKey {
                    id: id.clone(),
                    org: org.clone(),
                    name: name.clone(),
                    secret: *secret,
                    uses: *uses,
                    used: 0,
                    last: None,
                    expires_at: lifetime.map(|lifetime| self.time + lifetime),
                    created_at: self.time,
                })
            }
            TunnelsChange::ProvisioningKeyRemoved(id) => {
                let removed = self.connectivity.tunnels.provisioning_keys.remove(id);
                removed.map(|_| None).ok_or(Refusal::NotFound(Object::ProvisioningKey(id.clone())))
            }
            TunnelsChange::SiteProvisioned { key, name, connector_id, connector_secret } => {
                self.provision_site(key, name.as_deref(), connector_id, *connector_secret)
            }
            TunnelsChange::ConnectorInvited { site, secret, lifetime_s } => {
                self.invite_connector(*site, *secret, *lifetime_s)
            }
            TunnelsChange::InvitationUsed { site, secret, connector_secret } => {
                self.use_invitation(*site, *secret, *connector_secret)
            }
            TunnelsChange::SpareAdded { site, secret, connector_secret } => {
                self.add_spare(*site, *secret, *connector_secret)
            }
            TunnelsChange::ConnectorReported { site, secret, host, tunnel_key } => {
                self.record_connector(*site, *secret, host, *tunnel_key)
            }
            TunnelsChange::ConnectorRevoked { site, id } => self.revoke_connector(*site, id),
            TunnelsChange::InvitationRevoked { site, id } => self.revoke_invitation(*site, id),
        }
    }

    fn create_provisioning_key(&mut self, key: ProvisioningKey) -> Applied {
        credential_id(&key.id)?;
        self.need_org(&key.org)?;
        crate::values::check_title("name", &key.name, self.feature_level)
            .map_err(|error| Refusal::Invalid(error.to_string()))?;
        if key.uses == Some(0) {
            return Err(Refusal::Invalid("a provisioning key is for 1 site at least".to_owned()));
        }
        let keys = &self.connectivity.tunnels.provisioning_keys;
        if keys.contains_key(&key.id) {
            return Err(Refusal::Exists(Object::ProvisioningKey(key.id)));
        }
        // At the first feature level, the limit applies to the whole cluster, so one organisation could use up the keys
        // of others.
        let own = |known: &&ProvisioningKey| self.feature_level < feature::SECOND || known.org == key.org;
        if keys.values().filter(own).count() >= PROVISIONING_KEYS_MAX {
            let limit = PROVISIONING_KEYS_MAX as u64;
            return Err(Refusal::Limit { what: "provisioning keys".to_owned(), limit });
        }
        let id = key.id.clone();
        self.connectivity.tunnels.provisioning_keys.insert(id.clone(), key);
        Ok(Some(Object::ProvisioningKey(id)))
    }

    /// Creates a site for a connector with a provisioning key. If a connector uses a key for one site again, because it
    /// did not receive the response, the same site gets a new secret, as long as no connector has registered for it.
    fn provision_site(
        &mut self,
        key: &str,
        name: Option<&str>,
        connector_id: &str,
        connector_secret: Digest,
    ) -> Applied {
        let known = self.connectivity.tunnels.provisioning_keys.get(key).cloned();
        let known = known.ok_or_else(|| Refusal::NotFound(Object::ProvisioningKey(key.to_owned())))?;
        if known.expires_at.is_some_and(|end| end < self.time) {
            return Err(unusable_key(key, "has expired"));
        }
        if known.uses.is_some_and(|uses| known.used >= uses) {
            let waits = |id: &SiteId| {
                self.connectivity.sites.contains_key(id) && !self.connectivity.registrations.contains_key(id)
            };
            if known.uses == Some(1)
                && let Some(site) = known.last.filter(waits)
            {
                self.change_site_secret(site, connector_secret)?;
                return Ok(Some(Object::Site(site)));
            }
            return Err(unusable_key(key, "has been used up"));
        }
        let name = name.unwrap_or(&known.name);
        let made = self.create_site(None, &known.org, None, name, connector_id, connector_secret)?;
        let Some(Object::Site(site)) = made else { return Ok(made) };
        let used = ProvisioningKey { used: known.used.saturating_add(1), last: Some(site), ..known };
        self.connectivity.tunnels.provisioning_keys.insert(used.id.clone(), used);
        Ok(Some(Object::Site(site)))
    }

    fn invite_connector(&mut self, site: SiteId, secret: Digest, lifetime_s: u64) -> Applied {
        if !self.connectivity.sites.contains_key(&site) {
            return Err(Refusal::NotFound(Object::Site(site)));
        }
        if !(1..=INVITATION_LIFETIME_MAX).contains(&lifetime_s) {
            return Err(Refusal::Invalid(format!(
                "an invitation is valid for 1 to {INVITATION_LIFETIME_MAX} seconds"
            )));
        }
        let mut invitations = self.connectivity.invitations.get(&site).cloned().unwrap_or_default();
        invitations.retain(|invitation| invitation.expires_at > self.time);
        if invitations.len() >= INVITATIONS_MAX {
            invitations.remove(0);
        }
        let expires_at = self.time + Duration::from_secs(lifetime_s);
        invitations.push(Invitation { secret, expires_at, used: false });
        self.connectivity.invitations.insert(site, invitations);
        Ok(Some(Object::Site(site)))
    }

    /// Replaces the credentials of a site's connector. The site's other invitations end, so they can't replace the new
    /// credentials later. A connector that did not receive the response sends the same secret again, and succeeds.
    fn use_invitation(&mut self, site: SiteId, secret: Digest, connector_secret: Digest) -> Applied {
        let former =
            self.connectivity.sites.get(&site).ok_or(Refusal::NotFound(Object::Site(site)))?.connector_secret;
        if let Some(invitation) = self.usable_invitation(site, secret, former == connector_secret)? {
            self.change_site_secret(site, connector_secret)?;
            self.forget_connector(site);
            self.connectivity.invitations.insert(site, vec![Invitation { used: true, ..invitation }]);
        }
        Ok(Some(Object::Site(site)))
    }

    fn add_spare(&mut self, site: SiteId, secret: Digest, connector_secret: Digest) -> Applied {
        if self
            .usable_invitation(site, secret, self.connectivity.is_spare_secret(site, connector_secret))?
            .is_some()
        {
            self.check_new_spare(site)?;
            self.connectivity.spare_secrets.entry(site).or_default().push(connector_secret);
            for invitation in self.connectivity.invitations.get_mut(&site).into_iter().flatten() {
                invitation.used |= invitation.secret == secret;
            }
        }
        Ok(Some(Object::Site(site)))
    }

    /// Checks that a site can get another spare connector.
    ///
    /// # Errors
    /// It has too many.
    pub fn check_new_spare(&self, site: SiteId) -> Result<(), Refusal> {
        if self.connectivity.spare_secrets.get(&site).is_some_and(|spares| spares.len() >= SPARES_MAX) {
            let advice = match self.feature_level >= feature::SIXTH {
                true => "revoke one of those in `pangolinctl site connector list`",
                false => "an invitation without --spare replaces all of them",
            };
            return Err(Refusal::Invalid(format!(
                "the site has reached the limit of {SPARES_MAX} spare connectors: {advice}"
            )));
        }
        Ok(())
    }

    /// Returns none if a connector repeats its request.
    fn usable_invitation(
        &self,
        site: SiteId,
        secret: Digest,
        is_repeated: bool,
    ) -> Result<Option<Invitation>, Refusal> {
        let invitation = self
            .connectivity
            .invitations
            .get(&site)
            .into_iter()
            .flatten()
            .find(|invitation| invitation.secret == secret);
        let invalid = |why: &str| Refusal::Invalid(format!("this invitation {why}"));
        let invitation = invitation.ok_or_else(|| invalid("is not valid"))?;
        if is_repeated {
            return Ok(None);
        }
        if invitation.used {
            return Err(invalid("has been used by another connector"));
        }
        if invitation.expires_at < self.time {
            return Err(invalid(&format!("expired at {}", invitation.expires_at)));
        }
        Ok(Some(invitation.clone()))
    }

    /// Removes the WireGuard key of a site with a new secret, because its connector could ignore the end of its control socket.
    pub(crate) fn lock_out_connector(&mut self, site: SiteId) {
        self.forget_connector(site);
        self.end_repeated_provisioning(site);
    }

    /// Prevents the provisioning key that has created a site from getting another secret for it.
    pub(super) fn end_repeated_provisioning(&mut self, site: SiteId) {
        if let Some(key) =
            self.connectivity.tunnels.provisioning_keys.values().find(|key| key.last == Some(site)).cloned()
        {
            self.connectivity
                .tunnels
                .provisioning_keys
                .insert(key.id.clone(), ProvisioningKey { last: None, ..key });
        }
    }

    /// Removes the settings of nodes, sites and organisations that no longer exist.
    pub(crate) fn tidy_tunnels(&mut self) {
        let nodes = &self.topology.nodes;
        let sites = &self.connectivity.sites;
        let orgs = &self.principals.orgs;
        retain(&mut self.connectivity.tunnels.capacities, |node, _| nodes.contains_key(node));
        retain(&mut self.connectivity.tunnels.regions, |site, _| sites.contains_key(site));
        retain(&mut self.principals.org_limits, |org, _| orgs.contains_key(org));
        let orphaned = |key: &&ProvisioningKey| !orgs.contains_key(&key.org);
        let gone: Vec<String> = self
            .connectivity
            .tunnels
            .provisioning_keys
            .values()
            .filter(orphaned)
            .map(|key| key.id.clone())
            .collect();
        for id in gone {
            self.connectivity.tunnels.provisioning_keys.remove(&id);
        }
    }
}
