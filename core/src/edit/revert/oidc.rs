//! What a restore and an undo keep of a client of OpenID Connect.

use std::sync::Arc;

use super::credentials::Filter;
use crate::model::{AccessSpec, Key, OfKind as _, OidcSpec, ResourceSpec, RestrictionSpec, Spec};

fn client_of(spec: Option<&Spec>) -> Option<&OidcSpec> {
    spec.and_then(ResourceSpec::of)?.access.oidc.as_deref()
}

/// Returns the current settings as they limit the earlier ones: if a resource loses its name, its addresses follow to the earlier one.
pub(super) fn at_name_of(earlier: &Spec, current: &Spec) -> Spec {
    let mut moved = current.clone();
    if let (Spec::Resource(earlier), Spec::Resource(now)) = (earlier, &mut moved)
        && !earlier.has_name(&now.full_domain)
    {
        let now = Arc::make_mut(now);
        if let Some(client) = &mut now.access.oidc {
            client.move_addresses(&now.full_domain, &earlier.full_domain);
        }
    }
    moved
}

impl Filter<'_> {
    /// Keeps the current secret of a client, and does not return a client ID that belongs to another resource.
    pub(super) fn client(&self, key: &Key, access: &mut AccessSpec) {
        let current = client_of(self.now.spec(key));
        let is_taken = access.oidc.as_deref().is_some_and(|wanted| {
            current.is_none_or(|current| current.client_id != wanted.client_id)
                && self.is_taken(key, &wanted.client_id)
        });
        if let Some((wanted, current)) = access.oidc.as_mut().zip(current) {
            if is_taken {
                wanted.client_id.clone_from(&current.client_id);
            }
            // A public client has no secret that could have replaced the earlier one.
            if wanted.secret.is_some() && !current.public_client {
                wanted.secret.clone_from(&current.secret);
            }
        } else if is_taken {
            access.oidc = None;
        }
        // The users of a public resource end with its client.
        let was_for_tokens = self.now.get::<ResourceSpec>(key).is_some_and(|now| now.access.public);
        if access.public && access.oidc.is_none() && (is_taken || was_for_tokens) {
            access.sign_in = None;
        }
    }

    /// The same for the restriction of a site's resource, whose client replaces that of the resource.
    pub(super) fn added_client(&self, resource: &Key, restriction: &mut RestrictionSpec) {
        let Some(wanted) = restriction.added.oidc.take() else { return };
        let mut access = AccessSpec { oidc: Some(wanted), ..AccessSpec::default() };
        self.client(resource, &mut access);
        restriction.added.oidc = access.oidc;
        if restriction.added.oidc.is_none() {
            restriction.remove_client();
        }
    }

    /// Returns whether another resource keeps a client ID, or gets it first.
    fn is_taken(&self, key: &Key, client_id: &str) -> bool {
        let has_id =
            |spec: &Option<Spec>| client_of(spec.as_ref()).is_some_and(|one| one.client_id == client_id);
        let holder = self.now.oidc_client_called(client_id).map(|client| Key::Resource(client.resource.id));
        holder.is_some_and(|holder| self.wanted.get(&holder).is_none_or(has_id))
            || self.wanted.iter().take_while(|(other, _)| *other < key).any(|(_, spec)| has_id(spec))
    }
}
