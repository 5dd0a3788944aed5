//! Hands the resources of operators and manifests to a site, for example after an import.

use super::{Result, permission};
use crate::{
    access::principal::digest,
    id::{ResourceId, SiteId},
    model::{BlueprintNeeds, BlueprintSource, Key, Origin, ResourceSpec},
    name::{SLUG_MAX, Slug},
    state::ClusterState,
};

/// Returns the settings with which a resource belongs to a site. It is served as before until the site declares it, in a file or
/// in labels. `apply` records its protection as restrictions.
///
/// # Errors
/// The site could not publish the resource.
pub fn hand_over(state: &ClusterState, site: SiteId, id: ResourceId) -> Result<ResourceSpec> {
    let (name, org) =
        (state.name_of(&Key::Site(site)).unwrap_or_default(), state.site_spec(site).map(|site| &site.org_id));
    let spec = state.resource_spec(id).filter(|spec| Some(&spec.org_id) == org);
    let spec = spec.ok_or_else(|| format!("the organisation of site {name} has no resource {id}"))?;
    let host = &spec.full_domain;
    if state.origin_of(spec).is_some_and(|origin| origin.site == site.0) {
        return Ok(spec.clone());
    }
    if !permission(state, site)
        .is_some_and(|allowed| allowed.domains.iter().any(|domain| host.is_within(domain)))
    {
        return Err(format!("site {name} can't publish {host}: see `pangolinctl site blueprints --allow`"));
    }
    if state.targets_of(id).any(|target| target.site != site) {
        return Err(format!(
            "{host} has a target in another site, which site {name} would delete: remove it first"
        ));
    }
    // The other sources can replace a resource of this one, and its absence from them does not unpublish it.
    let source = BlueprintSource::Provisioning;
    let needs = BlueprintNeeds::default();
    let origin = Origin { site: site.0, source, needs, disabled_by_site: false, unpublished: None };
    Ok(ResourceSpec { origin: Some(origin), manifest: None, ..spec.clone() })
}

/// Returns the short name that an import prefers for a name from Pangolin. `kind` is the word before a name without letters.
#[must_use]
pub fn imported_name(kind: &str, old: &str) -> String {
    let base = Slug::from_title(old).filter(|name| !name.is_number());
    let base = base.map_or_else(|| format!("{kind} {old}"), |name| name.to_string());
    if old.len() <= SLUG_MAX {
        return base;
    }
    // The end of a shortened name depends only on the old one, so that a later import chooses the same.
    let [a, b, ..] = digest(old).0;
    format!("{}-{a:02x}{b:02x}", base.chars().take(SLUG_MAX - 5).collect::<String>())
}
