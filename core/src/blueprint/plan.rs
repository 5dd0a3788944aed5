//! Returns the batch that publishes what a site has declared.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{
    BLUEPRINT_MAX, Blueprint, Container, Defaults, Result, convert, convert_labels,
    labels::declared_names,
    permission::{NO_PERMISSION, is_disabled_by_operator, must_stay, permission, unpublished},
};
use crate::{
    access::{principal::Principal, rights::Rights},
    command::Actor,
    id::{ResourceId, SiteId},
    manifest::{self, ErrorKind, Manifest, ManifestError, OfSite, PlanOptions, Services},
    model::{
        Action, Batch, BlueprintNeeds, BlueprintSource, BlueprintSpec, Key, Operation, Origin, ResourceSpec,
        SiteSpec, Spec, WARNINGS_MAX,
    },
    name::Slug,
    openings::judge,
    outcome::Refusal,
    state::ClusterState,
    time::Timestamp,
    why::decision::cut,
};

/// Maximum number of resources in a blueprint of a site, or in its labels.
const RESOURCES_MAX: usize = 200;
/// Maximum number of plans for one input. Each refused resource needs another one.
const ATTEMPTS_MAX: usize = 20;
/// Maximum number of characters of a stored warning.
const WARNING_MAX: usize = 400;

/// What a connector has sent.
#[derive(Clone, Copy)]
pub enum Input<'a> {
    /// A blueprint, as JSON.
    Text(&'a str),
    /// All containers.
    Containers(&'a [Container]),
}

/// A request of a site to publish.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The site.
    pub site: SiteId,
    /// Where the input comes from.
    pub source: BlueprintSource,
    /// The input.
    pub input: Input<'a>,
    /// The resources that have been [missing](Outcome::missing) for longer than a restart.
    pub gone: &'a BTreeSet<Slug>,
    /// The current time.
    pub now: Timestamp,
}

/// The result of a [`Request`].
pub struct Outcome {
    /// The batch to propose as the site's connector. It has no changes if the input has not changed.
    pub batch: Batch,
    /// Why the input, or parts of it, were refused.
    pub errors: Vec<String>,
    /// The resources that are still published, although no running container has their labels.
    pub missing: BTreeSet<Slug>,
}

/// A batch, and the warnings about declared settings that restrictions have replaced in it.
type Planned = (Batch, Vec<String>);

pub(super) struct Planner<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) request: Request<'a>,
    pub(super) site: &'a SiteSpec,
    /// The resources of the organisation.
    pub(super) existing: BTreeMap<&'a Slug, (ResourceId, &'a ResourceSpec)>,
    /// The short names in the input.
    pub(super) declared: BTreeSet<Slug>,
    accepted: BTreeMap<Slug, Value>,
    refused: BTreeMap<Slug, String>,
    /// The resources from this source that the input no longer contains.
    absent: Vec<&'a Slug>,
}

/// Returns the changes for a request, or `None` if blueprints are off for the site.
///
/// A file is applied completely or not at all, and labels for each resource. In both cases, a refused resource is
/// unpublished, because the refused part might have protected it.
#[must_use]
pub fn plan(state: &ClusterState, request: Request<'_>, services: &dyn Services) -> Option<Outcome> {
    let (site, allowed) = (state.site_spec(request.site)?, permission(state, request.site)?);
    let of_org = state.resource_specs().filter(|(_, spec)| spec.org_id == site.org_id);
    let existing = of_org.filter_map(|(id, spec)| Some((spec.nice_id.as_ref()?, (id, spec)))).collect();
    let (accepted, refused, absent) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    let mut planner =
        Planner { state, request, site, existing, declared: BTreeSet::new(), accepted, refused, absent };
    let mut warnings = Vec::new();
    let defaults = Defaults { site: site.nice_id.as_ref(), domain: allowed.domains.first() };
    let blueprint = read(request.input, defaults);
    if let (Err(_), Input::Containers(containers)) = (&blueprint, request.input) {
        // Containers that have gone are unpublished, also if the others exceed a limit.
        let declared = declared_names(containers);
        planner.find_absent(|name| declared.contains(name));
    }
    let planned = blueprint.and_then(|blueprint| {
        warnings = blueprint.warnings;
        planner.sort(blueprint.resources, allowed);
        let (batch, overruled) = planner.publish(services)?;
        warnings.splice(..0, overruled);
        within_one_command(batch)
    });
    let mut errors: Vec<String> =
        planned.as_ref().err().into_iter().chain(planner.refused.values()).cloned().collect();
    errors.truncate(WARNINGS_MAX);
    let mut batch = planned.unwrap_or_default();
    let missing = planner.unpublish(&mut batch);
    let mut site = site.clone();
    site.blueprint_warnings.remove(NO_PERMISSION);
    // The warnings about a container that restarts would disappear and return.
    if missing.is_empty() || !errors.is_empty() {
        let texts = errors.iter().chain(&warnings).take(WARNINGS_MAX);
        let texts: Vec<String> =
            texts.map(|text| cut(text, WARNING_MAX).replace(char::is_control, " ")).collect();
        site.blueprint_warnings.insert(request.source.as_str().to_owned(), texts);
        site.blueprint_warnings.retain(|_, texts| !texts.is_empty());
    }
    // The batch is refused if the permission changes in the meantime.
    let key = Key::Site(request.site);
    batch.operations.retain(|operation| operation.key != key);
    batch.put(state, key, &site.into());
    Some(Outcome { batch, errors, missing })
}

fn refusal_of(name: &Slug, reason: String) -> ManifestError {
    ManifestError { path: format!("resources.{name}"), reason, kind: ErrorKind::Invalid }
}

/// Returns the error for a resource that can't be published together with the restrictions of its name.
fn conflict(name: &Slug, reason: impl std::fmt::Display) -> ManifestError {
    refusal_of(
        name,
        format!("with the restrictions of an operator, {reason}: see `pangolinctl access restriction list`"),
    )
}

/// Returns the error for a batch that is only refused because of restrictions.
fn blame(batch: &Batch, refusal: &Refusal) -> ManifestError {
    let is_meant =
        |operation: &&Operation| matches!(refusal, Refusal::Batch(problem) if problem.key == operation.key);
    match batch.operations.iter().find(is_meant).and_then(written).and_then(|spec| spec.nice_id) {
        Some(name) => conflict(&name, refusal),
        None => ManifestError { path: String::new(), reason: refusal.to_string(), kind: ErrorKind::Invalid },
    }
}

/// Returns the settings that an operation writes, if they are those of a resource.
fn written(operation: &Operation) -> Option<ResourceSpec> {
    match (&operation.key, &operation.action) {
        (Key::Resource(_), Action::Put { settings, .. }) => serde_json::from_str(settings).ok(),
        _ => None,
    }
}

fn within_one_command(batch: Batch) -> Result<Batch> {
    if batch.changes().next().is_none() || batch.clone().into_bodies().is_ok_and(|bodies| bodies.len() == 1) {
        return Ok(batch);
    }
    Err("the changes are too large for one command: add the resources in several steps".to_owned())
}

fn read(input: Input<'_>, defaults: Defaults<'_>) -> Result<Blueprint> {
    let blueprint = match input {
        Input::Containers(containers) => convert_labels(containers, defaults)?,
        Input::Text(text) if text.len() > BLUEPRINT_MAX => {
            return Err(format!("the blueprint is too large: the limit is {} KiB", BLUEPRINT_MAX >> 10));
        }
        Input::Text(text) => {
            let document = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
            convert(&document, defaults)?
        }
    };
    match blueprint.resources.len() {
        ..=RESOURCES_MAX => Ok(blueprint),
        _ => Err(format!("too many resources: the limit is {RESOURCES_MAX}")),
    }
}

impl<'a> Planner<'a> {
    /// Returns a resource that this site has created from this source.
    pub(super) fn own(&self, name: &Slug) -> Option<(ResourceId, &'a ResourceSpec, &'a Origin)> {
        let (id, spec) = *self.existing.get(name)?;
        let origin = self.state.origin_of(spec)?;
        (origin.needs.host.is_some()
            && origin.site == self.request.site.0
            && origin.source == self.request.source)
            .then_some((id, spec, origin))
    }

    fn find_absent(&mut self, is_declared: impl Fn(&Slug) -> bool) {
        let names = self.existing.keys().copied();
        self.absent = names.filter(|name| !is_declared(name) && self.own(name).is_some()).collect();
    }

    fn sort(&mut self, resources: BTreeMap<Slug, Result<Value>>, allowed: &BlueprintSpec) {
        self.find_absent(|name| resources.contains_key(name));
        self.declared = resources.keys().cloned().collect();
        for (name, entry) in resources {
            let checked = entry.and_then(|entry| {
                self.check(&name, &entry, allowed)
                    .map(|()| entry)
                    .map_err(|reason| format!("{name}: {reason}"))
            });
            match checked {
                Ok(entry) => drop(self.accepted.insert(name, entry)),
                Err(reason) => drop(self.refused.insert(name, reason)),
            }
        }
    }

    /// Plans the accepted resources, and refuses those that do not fit the cluster.
    fn publish(&mut self, services: &dyn Services) -> Result<Planned> {
        for _ in 0..ATTEMPTS_MAX {
            let error = match self.attempt(services) {
                Ok(_) if self.request.source != BlueprintSource::Labels && !self.refused.is_empty() => {
                    return Err("the blueprint was not applied".to_owned());
                }
                Ok(planned) => return Ok(planned),
                Err(error) => error,
            };
            let name = error.path.split('.').nth(1).and_then(|name| name.parse::<Slug>().ok());
            let Some((name, _)) = name.and_then(|name| self.accepted.remove_entry(&name)) else {
                return Err(error.to_string());
            };
            self.refused.insert(name, error.to_string().replacen("resources.", "", 1));
        }
        Err("nothing was applied, because too many resources have mistakes".to_owned())
    }

    fn attempt(&self, services: &dyn Services) -> std::result::Result<Planned, ManifestError> {
        let Request { site, source, .. } = self.request;
        let (mut resources, mut origins) = (self.accepted.clone(), BTreeMap::new());
        for (name, entry) in &mut resources {
            let needs = BlueprintNeeds::of_entry(entry);
            let old = self.replaced(name, &needs).map(|(_, old)| old);
            if let Some(former) = old.and_then(|old| old.nice_id.as_ref()).filter(|former| *former != name) {
                entry["renamed_from"] = former.as_str().into();
            }
            // Only administrators of the cluster can change these.
            entry["middlewares"] = old.map(|old| old.middlewares.clone()).unwrap_or_default().into();
            let disabled_by_site = entry["enabled"] == false;
            entry["enabled"] = (!disabled_by_site).into();
            origins.insert(
                name.clone(),
                Origin { site: site.0, source, needs, disabled_by_site, unpublished: None },
            );
        }
        let document = json!({
            "version": manifest::VERSION, "manifest": "blueprint", "org": self.site.org_id, "resources": resources,
        });
        let mut manifest = Manifest::read(&document)?;
        manifest.of_site = Some(OfSite { origins, deleted: self.deleted() });
        // Without rights, only members of the organisation can be named.
        let principal = Principal { actor: Actor::Connector(site), rights: Rights::default() };
        let options = PlanOptions { adopt: true, ..PlanOptions::default() };
        let declared = manifest::plan(self.state, &manifest, &principal, options, services)?;
        let (mut batch, overruled) = self.restrict(declared.batch.clone())?;
        let after = match batch.changes().eq(declared.batch.changes()) {
            true => declared.after,
            false => {
                self.state.preview(&batch, principal.actor).map_err(|refusal| blame(&batch, &refusal))?
            }
        };
        let judgement = judge(self.state, &after);
        if let Some((name, reason)) =
            judgement.openings.iter().find_map(|opening| self.refuse(&after, opening))
        {
            return Err(refusal_of(&name, reason));
        }
        judgement.add_conditions(self.state, &mut batch);
        Ok((batch, overruled))
    }

    /// Replaces the declared settings in a batch with those that the restrictions of operators allow.
    fn restrict(&self, mut batch: Batch) -> std::result::Result<Planned, ManifestError> {
        let (state, mut overruled) = (self.state, Vec::new());
        for operation in std::mem::take(&mut batch.operations) {
            let declared = match (&operation.key, &operation.action) {
                (Key::Resource(id), Action::Keep) => state.resource_spec(*id).cloned(),
                _ => written(&operation),
            };
            let found = declared.and_then(|spec| {
                let name = spec.nice_id.clone().filter(|name| self.accepted.contains_key(name))?;
                Some((name, state.restriction(&spec.org_id, &spec.full_domain)?, spec))
            });
            let Some((name, restriction, declared)) = found else {
                batch.operations.push(operation);
                continue;
            };
            let (served, fields) = restriction.apply(state, &declared);
            if !fields.is_empty() {
                overruled.push(format!(
                    "{name}: a restriction of an operator overrules {}: declare the same, or run `pangolinctl access \
                     restriction lift {}`",
                    fields.join(", "),
                    declared.full_domain
                ));
            }
            let mut served = Spec::from(served);
            served
                .prepare(&operation.key, state.spec(&operation.key))
                .map_err(|error| conflict(&name, error))?;
            batch.put(state, operation.key, &served);
        }
        Ok((batch, overruled))
    }

    /// Returns the absent resources of a file. Those of labels stay, unless another one needs their host name or port after the
    /// time for a restart. One that an operator has disabled always stays.
    fn deleted(&self) -> Vec<Key> {
        let wanted: Vec<BlueprintNeeds> = self.accepted.values().map(BlueprintNeeds::of_entry).collect();
        let deleted = self.absent.iter().filter_map(|name| {
            let (id, spec, origin) = self.own(name)?;
            let is_free = self.request.source != BlueprintSource::Labels
                || self.request.gone.contains(*name)
                || origin.unpublished.is_some();
            let is_unwanted = self.request.source == BlueprintSource::File
                || (is_free && wanted.iter().any(|new| new.overlaps(spec)));
            let passes_name = wanted.iter().any(|new| new.host.as_ref() == Some(&spec.full_domain));
            let stays =
                if passes_name { !spec.middlewares.is_empty() } else { must_stay(self.state, id, spec) };
            (is_unwanted && !stays && !is_disabled_by_operator(self.state, spec)).then_some(Key::Resource(id))
        });
        deleted.collect()
    }

    /// Disables the resources that are refused or gone. Returns those that are only missing so far.
    fn unpublish(&self, batch: &mut Batch) -> BTreeSet<Slug> {
        let source = self.request.source;
        let absent = self.absent.iter().copied().filter(|name| match source {
            BlueprintSource::Labels => true,
            BlueprintSource::File => {
                self.own(name).is_some_and(|(id, spec, _)| must_stay(self.state, id, spec))
            }
            BlueprintSource::Provisioning => false,
        });
        let mut missing = BTreeSet::new();
        for name in self.refused.keys().chain(absent) {
            let Some((id, spec, origin)) = self.own(name) else { continue };
            let key = Key::Resource(id);
            let is_done = origin.unpublished.is_some() && !spec.enabled;
            if is_done || batch.changes().any(|operation| operation.key == key) {
                continue;
            }
            let can_return = source == BlueprintSource::Labels && !self.request.gone.contains(name);
            if can_return && !self.refused.contains_key(name) {
                missing.insert(name.clone());
                continue;
            }
            batch.operations.retain(|condition| condition.key != key);
            batch.put(self.state, key, &unpublished(self.state, spec, origin, self.request.now).into());
        }
        missing
    }
}
