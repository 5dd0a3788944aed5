//! The people who get the tokens of OpenID Connect for a site's public resource.
//!
//! They are stored apart from the other grants, because they don't protect the resource. If the site protects it later, they
//! keep their access, and the site can't add anyone. They never get access through the VPN or to a port unless the site
//! admits them too.

use super::Members;
use crate::model::{AccessSpec, Grant, Grants, ResourceSpec, RestrictionSpec};

impl RestrictionSpec {
    /// Returns whether the list for tokens leaves room for a grant of the site.
    pub(super) fn fits_token_users(&self, members: Members<'_>, grant: &Grant) -> bool {
        let names_people = matches!(grant, Grant::Members | Grant::Role(_) | Grant::User(_));
        !names_people || self.added.token_users.as_ref().is_none_or(|list| members.is_within(grant, list))
    }

    /// Returns whether people with access can also use the VPN, or admit their network to a port.
    fn has_network_access(&self) -> bool {
        self.declared.private || self.is_private()
    }

    /// Returns the part of the list for tokens that has access while the site protects the resource.
    pub(super) fn admitted_token_users(&self, members: Members<'_>) -> Grants {
        let is_admitted = |grant: &&Grant| {
            self.accepts(members, grant)
                && (**grant != Grant::Members || !self.declared.names_people)
                && (!self.has_network_access() || members.is_within(grant, self.declared.grants.keys()))
        };
        let list = self.added.token_users.iter().flatten();
        list.filter(is_admitted).map(|grant| (grant.clone(), None)).collect()
    }

    /// Adds the client and its people to the settings to serve.
    pub(super) fn serve_tokens(&self, access: &mut AccessSpec) {
        access.oidc.clone_from(&self.added.oidc);
        if access.public && access.oidc.is_some() {
            let list = self.added.token_users.clone().unwrap_or_else(|| [Grant::SignIn].into());
            access.sign_in =
                AccessSpec::with_grants(list.into_iter().map(|grant| (grant, None)).collect()).sign_in;
        }
        if let Some(users) = &mut access.sign_in {
            users.second_factor |= self.added.token_second_factor;
        }
    }

    /// Stores what a request changes about the list for tokens. If it changes who has access to a protected resource, the
    /// list ends, and its people become ordinary additions.
    pub(super) fn record_token_users(
        &mut self,
        members: Members<'_>,
        old: &ResourceSpec,
        new: &ResourceSpec,
    ) {
        let was = &old.access;
        let wanted = &new.access;
        let is_same_list = was.public == wanted.public
            && was.sign_in == wanted.sign_in
            && was.oidc.is_some() == wanted.oidc.is_some();
        let is_same_protection = was.grants() == wanted.grants()
            && was.vpn == wanted.vpn
            && was.admit_seconds == wanted.admit_seconds
            && old.ports == new.ports
            && old.private_ports == new.private_ports;
        if is_same_list && (wanted.public || is_same_protection) {
            return;
        }
        if !was.public && !wanted.public && !self.has_network_access() {
            let admitted = self.admitted_token_users(members);
            self.added.grants.extend(admitted);
        }
        let has_list = wanted.public && wanted.oidc.is_some();
        self.added.token_users = has_list.then(|| wanted.user_grants().into_iter().collect());
        self.added.token_second_factor =
            has_list && wanted.sign_in.as_ref().is_some_and(|users| users.second_factor);
    }
}
