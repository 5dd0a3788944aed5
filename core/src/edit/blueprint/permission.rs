//! Checks what a site can publish, and finds the resources that it can no longer have.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;

use super::Result;
use crate::{
    model::legacy::texts::is_about_unreadable_source,
    model::{Action, Batch, BlueprintNeeds, BlueprintSource, BlueprintSpec, Key, Origin, ResourceSpec},
    plan::blocks_wildcard,
    state::ClusterState,
    values::{HostName, Moment, ResourceId, SiteId, Timestamp, cut},
};

/// Time for which an unpublished resource keeps its ID, its certificate and its links.
const KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3600);
/// Maximum number of resources that one batch deletes, so that it fits into one command.
const DELETED_MAX: usize = 200;
/// Maximum number of resources that one batch disables.
const DISABLED_MAX: usize = 10;

/// The key of the warning that a site has sent blueprints while they are off. It applies only while they are off.
pub const NO_PERMISSION: &str = "permission";

/// Returns what a site can publish, or `None` if blueprints are off. They are always off for a local site, because its
/// targets would be addresses in the networks of the nodes.
#[must_use]
pub fn permission(state: &ClusterState, site: SiteId) -> Option<&BlueprintSpec> {
    let site = state.site_spec(site).filter(|site| site.local.is_none())?;
    Some(&site.blueprints).filter(|allowed| !allowed.domains.is_empty())
}

/// Returns the batch that stores the warning [`NO_PERMISSION`]. `None` if the site has it, or has a permission.
#[must_use]
pub fn sent_without_permission(state: &ClusterState, id: SiteId) -> Option<Batch> {
    let site = state.site_spec(id).filter(|site| !site.blueprint_warnings.contains_key(NO_PERMISSION))?;
    if permission(state, id).is_some() {
        return None;
    }
    let name =
        site.nice_id.as_ref().map_or_else(|| id.0.to_string(), |name| format!("{}/{name}", site.org_id));
    let text = format!(
        "the site has sent a blueprint or labels, but blueprints are off: to allow them, run \
         `pangolinctl site blueprints {name} --allow DOMAIN`"
    );
    let mut site = site.clone();
    let mut batch = Batch::default();
    site.blueprint_warnings.insert(NO_PERMISSION.to_owned(), vec![text]);
    batch.put(state, Key::Site(id), &site.into());
    Some(batch)
}

/// Returns the batch that removes the warning about an unreadable source, which the connector no longer has.
#[must_use]
pub fn source_removed(state: &ClusterState, id: SiteId, source: BlueprintSource) -> Option<Batch> {
    let site = state.site_spec(id)?;
    site.blueprint_warnings.get(source.as_str())?.iter().find(|text| is_about_unreadable_source(text))?;
    let mut site = site.clone();
    let mut batch = Batch::default();
    site.blueprint_warnings.remove(source.as_str());
    site.blueprint_refusals.remove(source.as_str());
    batch.put(state, Key::Site(id), &site.into());
    Some(batch)
}

pub(super) fn is_disabled_by_operator(state: &ClusterState, spec: &ResourceSpec) -> bool {
    !spec.enabled
        && state.restriction(&spec.org_id, &spec.full_domain).is_some_and(|found| found.limits.disabled)
}

/// Returns whether a resource must be disabled instead of deleted. A site can't create its middlewares or aliases again. And a protected
/// resource keeps a wildcard from serving its name, also while it is disabled.
pub(super) fn must_stay(state: &ClusterState, id: ResourceId, spec: &ResourceSpec) -> bool {
    !spec.middlewares.is_empty()
        || !spec.aliases.is_empty()
        || state.resources().get(&id).is_some_and(|resource| blocks_wildcard(state, resource))
}

/// Returns the settings of a resource that is disabled until its site publishes it again.
pub(super) fn unpublished(spec: &ResourceSpec, origin: &Origin, now: Timestamp) -> ResourceSpec {
    let unpublished = Some(Moment(now));
    let origin = Some(Box::new(Origin { disabled_by_site: true, unpublished, ..origin.clone() }));
    ResourceSpec { enabled: false, origin, ..spec.clone() }
}

impl BlueprintNeeds {
    pub(super) fn of_entry(entry: &Value) -> Self {
        let texts = |list: &Value| -> Vec<String> {
            list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let names = |map: &Value| -> Vec<String> {
            map.as_object().into_iter().flat_map(|map| map.keys().cloned()).collect()
        };
        Self {
            host: entry["host"].as_str().and_then(|host| host.parse().ok()),
            ports: names(&entry["ports"]),
            private: entry["access"]["vpn"] == "only",
            private_ports: names(&entry["private_ports"]),
            network: entry.get("network").is_some(),
            roles: texts(&entry["access"]["sign_in"]["roles"]),
            without_login: entry["access"] == "public"
                || texts(&entry["rules"]).iter().any(|rule| rule.starts_with("allow")),
        }
    }

    /// Returns whether a permission covers these needs. A resource that was handed over has none until the site declares it.
    #[must_use]
    pub fn are_within(&self, allowed: &BlueprintSpec) -> bool {
        self.check(allowed).is_ok()
    }

    /// The error names the option of `pangolinctl site blueprints` that is missing.
    pub(super) fn check(&self, allowed: &BlueprintSpec) -> Result<()> {
        let refuse =
            |what: String, option: &str| Err(format!("{what}: see `pangolinctl site blueprints {option}`"));
        let is_outside = |host: &&HostName| !allowed.domains.iter().any(|domain| host.is_within(domain));
        if let Some(host) = self.host.as_ref().filter(is_outside) {
            return refuse(format!("{host} is not in a domain that the site can use"), "--allow");
        }
        if self.without_login && !allowed.without_login {
            let what = "the site can't publish without `auth`, or with a rule that allows";
            return refuse(what.to_owned(), "--without-login");
        }
        let is_closed = |port: &&String| !allowed.ports.iter().any(|known| known.to_string() == **port);
        if let Some(port) = self.ports.iter().find(is_closed) {
            return refuse(format!("the site can't open port {port}"), "--port");
        }
        if self.private && !allowed.private_resources {
            return refuse("the site can't publish private resources".to_owned(), "--private");
        }
        if self.network && !allowed.networks {
            return refuse("the site can't publish networks".to_owned(), "--networks");
        }
        let is_unlisted = |port: &&String| {
            is_closed(port) && !allowed.private_ports.iter().any(|known| known.to_string() == **port)
        };
        if let Some(port) = self.private_ports.iter().find(is_unlisted) {
            return refuse(format!("the site can't open the private port {port}"), "--private-port");
        }
        match self.roles.iter().find(|role| !allowed.roles.contains(*role)) {
            Some(role) => refuse(format!("the site can't use the role {:?}", cut(role, 64)), "--role"),
            None => Ok(()),
        }
    }
}

/// Returns the batch that deletes the resources which their sites can no longer publish, or have not declared for a week.
/// A resource stays, disabled, if an operator has disabled it, or if its name would otherwise lose a protection.
#[must_use]
pub fn withdrawn(state: &ClusterState, now: Timestamp) -> Option<Batch> {
    let off = BlueprintSpec::default();
    let due = state.unusual_resources().filter_map(|(id, spec)| {
        let origin = state.origin_of(spec)?;
        let site = SiteId(origin.site);
        let is_allowed = origin.needs.are_within(permission(state, site).unwrap_or(&off));
        let is_old = !spec.enabled && origin.unpublished.is_some_and(|at| now.since(at.0) >= KEPT_FOR);
        if is_allowed && !is_old {
            return None;
        }
        let is_blocked = is_disabled_by_operator(state, spec) && state.site_spec(site).is_some();
        if !is_blocked && !must_stay(state, id, spec) {
            return Some((id, site, None));
        }
        let is_done = is_blocked || (!spec.enabled && origin.unpublished.is_some());
        (!is_done).then(|| (id, site, Some(unpublished(spec, origin, now))))
    });
    let mut batch = Batch::default();
    let mut sites = BTreeSet::new();
    for (id, site, kept) in due.take(DELETED_MAX) {
        match kept {
            Some(spec) => batch.put(state, Key::Resource(id), &spec.into()),
            None => batch.delete(state, Key::Resource(id)),
        }
        // Disabled resources contain all their settings, so fewer of them fit.
        let is_full = batch.changes().filter(|one| one.action != Action::Delete).count() >= DISABLED_MAX;
        if sites.insert(site) {
            batch.keep(state, Key::Site(site));
        }
        if is_full {
            break;
        }
    }
    (!sites.is_empty()).then_some(batch)
}
