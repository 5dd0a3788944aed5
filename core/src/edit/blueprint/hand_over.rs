//! Hands the resources of operators and manifests to a site, for example after an import.

use super::{HandOverError, permission};
use crate::{
    model::{Batch, Key, Origin, ResourceSpec, RestrictionSpec},
    state::ClusterState,
    values::{ResourceId, SiteId},
};

/// Adds the changes to a batch with which a resource belongs to a site. It is served as before until the site declares it, in a file or
/// in labels. Its protection becomes a limit.
///
/// # Errors
/// The site could not publish the resource.
pub fn hand_over(
    state: &ClusterState,
    site: SiteId,
    id: ResourceId,
    batch: &mut Batch,
) -> Result<(), HandOverError> {
    let name = state.name_of(&Key::Site(site)).unwrap_or_default();
    let org = state.site_spec(site).map(|site| &site.org_id);
    let spec = state.resource_spec(id).filter(|spec| Some(&spec.org_id) == org);
    let spec = spec.ok_or_else(|| HandOverError::NoResource { site: name.clone(), id })?;
    let host = &spec.full_domain;
    if state.origin_of(spec).is_some_and(|origin| origin.site == site.0) {
        batch.keep(state, Key::Resource(id));
        return Ok(());
    }
    if !permission(state, site)
        .is_some_and(|allowed| allowed.domains.iter().any(|domain| host.is_within(domain)))
    {
        return Err(HandOverError::NotPermitted { site: name, host: host.clone() });
    }
    if state.targets_of(id).any(|target| target.site != site) {
        return Err(HandOverError::OtherSite { site: name, host: host.clone() });
    }
    if spec.network.as_ref().is_some_and(|network| network.site_id != site) {
        return Err(HandOverError::OtherNetwork { site: name, host: host.clone() });
    }
    let spec =
        ResourceSpec { origin: Some(Box::new(Origin::undeclared(site.0))), manifest: None, ..spec.clone() };
    batch.set(
        state,
        spec.restriction_key(),
        RestrictionSpec::handed_over(state, &spec).into_stored().as_ref(),
    );
    batch.put(state, Key::Resource(id), &spec.into());
    Ok(())
}
