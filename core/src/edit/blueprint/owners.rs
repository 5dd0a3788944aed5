//! Checks that the keys, host names and ports that a site declares belong to nobody else.

use serde_json::Value;

use super::{Result, plan::Planner};
use crate::{
    edit::{
        openings::{Opening, OpeningKind},
        restriction::lift_command,
    },
    model::{BlueprintNeeds, BlueprintSource, Key, PortName, ResourceSpec},
    plan::{refuses_some, serving_resource},
    state::ClusterState,
    values::{HostName, ResourceId, SiteId, Slug},
};

impl BlueprintNeeds {
    /// Returns whether a resource has this host name, or one of these ports.
    pub(super) fn overlaps(&self, spec: &ResourceSpec) -> bool {
        self.host.as_ref() == Some(&spec.full_domain)
            || spec.ports.keys().any(|port| self.ports.contains(&port.to_string()))
    }
}

impl<'a> Planner<'a> {
    /// Returns the resource that an entry changes: the one with its key, or one that was handed over with its host name or port.
    pub(super) fn replaced(
        &self,
        name: &Slug,
        needs: &BlueprintNeeds,
    ) -> Option<(ResourceId, &'a ResourceSpec)> {
        let handed_over = || {
            let mut all = self.existing.iter();
            all.find(|(key, (_, spec))| {
                self.is_handed_over(spec) && needs.overlaps(spec) && !self.declared.contains(**key)
            })
        };
        self.existing.get(name).or_else(|| handed_over().map(|(_, found)| found)).copied()
    }

    pub(super) fn is_handed_over(&self, spec: &ResourceSpec) -> bool {
        self.state
            .origin_of(spec)
            .is_some_and(|origin| origin.site == self.request.site.0 && origin.is_undeclared())
    }

    fn advise_lift(&self, host: &HostName) -> String {
        format!("to allow this, run {}", lift_command(&self.site.org_id, host))
    }

    pub(super) fn check_permission(&self, entry: &Value) -> Result<()> {
        BlueprintNeeds::of_entry(entry).check(&self.site.blueprints)?;
        let own = self.site.nice_id.as_ref().map(Slug::as_str);
        if entry["targets"].as_array().into_iter().flatten().any(|target| target["site"].as_str() != own) {
            return Err("a site can only publish its own targets: remove the field site".to_owned());
        }
        if entry.get("network").is_some_and(|network| network["site"].as_str() != own) {
            return Err(
                "a site can only publish its own networks: remove the fields site and sites".to_owned()
            );
        }
        Ok(())
    }

    pub(super) fn check_owners(&self, name: &Slug, entry: &Value) -> Result<()> {
        let needs = BlueprintNeeds::of_entry(entry);
        let org = &self.site.org_id;
        if let Some((_, spec)) = self.existing.get(name).filter(|_| self.own(name).is_none()) {
            self.check_key(spec)?;
        }
        let (Some(host), old) = (&needs.host, self.replaced(name, &needs)) else { return Ok(()) };
        match old {
            Some((_, spec)) if spec.full_domain == *host => {}
            Some((_, spec)) => self.check_move(spec, host).and_then(|()| self.check_name(host))?,
            None => self.check_name(host)?,
        }
        if entry.get("network").is_some()
            && self.state.restriction(org, host).is_some_and(|own| own.has_port_limits())
        {
            return Err(format!(
                "{host} would be a network, but an operator has closed or limited its ports: {}",
                self.advise_lift(host)
            ));
        }
        // Clients reach a port under any name, so another name must not free it from its restrictions.
        let ports = needs.ports.iter().filter_map(|port| PortName::try_from(port.clone()).ok());
        for port in ports.filter(|port| old.is_none_or(|(_, spec)| !spec.ports.contains_key(port))) {
            let own = self.state.restriction(org, host).filter(|own| !own.has_port(port));
            if own.as_ref().is_some_and(|own| own.is_private()) {
                return Err(format!(
                    "port {port} would be public, but an operator has made {host} private: {}",
                    self.advise_lift(host)
                ));
            }
            if own.is_some_and(|own| own.limits_networks()) {
                return Err(format!(
                    "port {port} would be public, but an operator has limited the networks of {host}: {}",
                    self.advise_lift(host)
                ));
            }
            let has_port =
                |other| self.state.restriction(org, other).is_some_and(|found| found.has_port(port));
            if let Some(other) =
                self.state.restricted_names(org).find(|other| *other != host && has_port(*other))
            {
                return Err(format!(
                    "an operator has restricted port {port} for {other}: {}",
                    self.advise_lift(other)
                ));
            }
        }
        Ok(())
    }

    /// Returns the owner of a resource that no site manages, and the command that hands it to this one.
    fn owner_and_advice(&self, spec: &ResourceSpec) -> String {
        let owner = spec
            .manifest
            .as_ref()
            .map_or_else(|| "an operator".to_owned(), |name| format!("the manifest {name}"));
        format!("{owner}: to let the site manage it, run {}", self.hand_over_command(&spec.full_domain))
    }

    fn hand_over_command(&self, host: &HostName) -> String {
        let site = self.state.name_of(&Key::Site(self.request.site)).unwrap_or_default();
        format!("`pangolinctl site hand-over {site} {host} --org {}`", self.site.org_id)
    }

    /// Checks that the site can take the key of a resource that it has not created from this source.
    fn check_key(&self, spec: &ResourceSpec) -> Result<()> {
        let owner = match self.state.origin_of(spec) {
            Some(origin) if origin.site != self.request.site.0 => {
                format!("site {}", self.state.name_of(&Key::Site(SiteId(origin.site))).unwrap_or_default())
            }
            Some(origin)
                if origin.unpublished.is_some() || origin.source == BlueprintSource::Provisioning =>
            {
                return Ok(());
            }
            Some(origin) => format!("the {} of this site", origin.source.as_str()),
            None => return Err(format!("this resource belongs to {}", self.owner_and_advice(spec))),
        };
        Err(format!("this resource belongs to {owner}: use another key"))
    }

    /// Checks that a resource can leave its host name.
    fn check_move(&self, spec: &ResourceSpec, new: &HostName) -> Result<()> {
        let old = &spec.full_domain;
        let reason = if !spec.middlewares.is_empty() {
            "the resource has middlewares: restore full-domain, or ask an administrator of the cluster to change the host name"
                .to_owned()
        } else if self.state.restriction(&spec.org_id, old).is_some() {
            format!("an operator has restricted it: {}", self.advise_lift(old))
        } else {
            return Ok(());
        };
        Err(format!("the site can't change the host name from {old} to {new}, because {reason}"))
    }

    /// Checks that the site can start to use a host name. This also applies to a disabled resource, which a site can enable.
    fn check_name(&self, host: &HostName) -> Result<()> {
        let state = self.state;
        let org = &self.site.org_id;
        if let Some((id, spec)) =
            state.resource_for(host).and_then(|one| Some((one.id, state.resource_spec(one.id)?)))
        {
            let other = state.resources().get(&id).map_or(&spec.full_domain, |one| one.name_for(host));
            let is_alias = *other != spec.full_domain;
            if other == host && is_alias {
                return Err(format!(
                    "{host} is an alias that an operator has added to a resource: use another name"
                ));
            }
            let origin = state.origin_of(spec);
            if other == host && origin.is_none() && spec.org_id == *org {
                return Err(format!("{host} is taken by a resource of {}", self.owner_and_advice(spec)));
            }
            let is_own = !is_alias && origin.is_some_and(|origin| origin.site == self.request.site.0);
            if other == host && !is_own {
                return Err(format!("{host} is taken by another resource: use another name"));
            }
            if other != host && !is_own && refuses_some(state, id) {
                return Err(format!(
                    "the protected resource {other} serves {host}: use another name, or create this resource and run {}",
                    self.hand_over_command(host)
                ));
            }
        }
        let wildcard = host.parent().and_then(|parent| format!("*.{parent}").parse::<HostName>().ok());
        let is_restricted = |name: &HostName| state.restriction(org, name).is_some();
        match wildcard.as_ref().filter(|wildcard| is_restricted(wildcard) && !is_restricted(host)) {
            Some(wildcard) => Err(format!(
                "an operator has restricted {wildcard}, which includes {host}: {}",
                self.advise_lift(wildcard)
            )),
            None => Ok(()),
        }
    }

    /// Returns the resource to refuse for an opening, and the reason. The site's own resources have passed [`Self::check_owners`] and
    /// carry their restrictions, so this is about the effects on other names.
    pub(super) fn refuse(&self, after: &ClusterState, opening: &Opening) -> Option<(Slug, String)> {
        let state = self.state;
        let host = opening.host.as_ref()?;
        if let OpeningKind::Taken { by, is_public: true, .. } = &opening.kind
            && by != host
            && !self.site.blueprints.without_login
        {
            // A resource for a port has no methods, but is no protected application.
            let moved = after.resource_spec(opening.former?).filter(|spec| spec.ports.is_empty())?;
            let reason = format!("{by} would serve {host} without a sign-in: use a new key for the new name");
            return Some((moved.nice_id.clone()?, reason));
        }
        if matches!(opening.kind, OpeningKind::Target(_)) {
            return None;
        }
        let wildcard = after.resource_at(host)?;
        let pattern = wildcard.names().find(|name| name.is_wildcard())?;
        let aliases =
            self.existing.values().filter(|(_, spec)| !spec.enabled).flat_map(|(_, spec)| &spec.aliases);
        let disabled =
            self.existing.values().filter(|(_, spec)| !spec.enabled && state.origin_of(spec).is_none());
        let restricted = state.restricted_names(&self.site.org_id);
        let mut closed = disabled.map(|(_, spec)| &spec.full_domain).chain(aliases).chain(restricted);
        let serves = |state: &ClusterState, name: &HostName| {
            serving_resource(state, name).is_some_and(|one| one.id == wildcard.id)
        };
        // A name that it already serves shares its settings, except that it must not become public.
        let is_new = |name: &HostName| opening.kind == OpeningKind::Public || !serves(state, name);
        let name = closed.find(|name| !wildcard.has_name(name) && serves(after, name) && is_new(name))?;
        let reason = format!(
            "{pattern} would serve {name}, which an operator has closed: use other names, or ask for a protected resource with this name"
        );
        Some((wildcard.nice_id.clone(), reason))
    }
}
