//! Do the codes of OpenID Connect reach only their application?

use super::{Change, Harm, HarmCode};
use crate::{
    model::{Key, OidcSpec, RestrictionSpec, access::RedirectAddress},
    values::{HostName, ResourceId, listed},
};

/// Finds new redirect addresses at a name that the cluster can give to another resource, such as a former alias in an old manifest.
pub(super) fn foreign_redirects(change: &Change<'_>, id: ResourceId) -> Option<Harm> {
    let Change { before, after, .. } = *change;
    let resource = after.resource_spec(id)?;
    let client = resource.access.oidc.as_deref()?;
    // The client of a site's resource waits in the restriction while the site does not declare the name.
    let waiting = RestrictionSpec::at(before, &resource.org_id, &resource.full_domain).added.oidc;
    let known: Vec<&OidcSpec> = before.access_of(id).oidc.iter().chain(&waiting).map(Box::as_ref).collect();
    let is_foreign = |host: HostName| {
        after.domains().values().any(|domain| host.is_within(&domain.name))
            && !resource.names().any(|own| own.covers(&host))
    };
    let added =
        client.redirects.iter().filter(|address| !known.iter().any(|old| old.redirects.contains(*address)));
    let foreign = added.filter(|address| host_of(address).is_some_and(is_foreign));
    let text = format!(
        "{} does not have the names of these redirect addresses, so any application at such a name receives its codes for \
         OpenID Connect: {}. Remove these addresses, or add their names as aliases",
        resource.full_domain,
        listed(foreign)?
    );
    Some(change.harm(HarmCode::ForeignRedirect, Key::Resource(id), text))
}

fn host_of(address: &str) -> Option<HostName> {
    RedirectAddress::parse(address).ok()?.host()?.parse().ok()
}
