//! Compares a manifest with the state, and returns the batch that applies it.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde_json::{Value, json};

use super::{
    ErrorKind, Manifest, ManifestError, Result,
    changes::{PlannedChange, add_entry_edits, changes, refused, revocation_edits, warnings},
    duplicate, invalid,
    inventory::{Inventory, manifest_of, tag_of, with_parents},
    join,
    read::{DomainEntry, Entry, NamedEntry},
    resolve::{Resolver, Services, in_object},
    roles::{lost_rights, people_edits, remaining_access},
};
use crate::{
    access::principal::Principal,
    edit::harms::Harm,
    model::{
        Action, Batch, Body, Key, Kind, OfKind, OrgSpec, PortSpec, ResourceSpec, SiteSpec, Spec, TargetSpec,
        record::{Digest, Method},
        rules::{has_number, number_rules},
    },
    state::ClusterState,
    values::{CollectMap, DomainId, ResourceId, SiteId, Slug, TargetId},
};

/// A manifest with fewer objects can lose all of them without [`PlanOptions::delete_many`].
const MANY: usize = 4;

/// Changes that a plan only contains if the caller allows them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlanOptions {
    /// Add existing objects that belong to no manifest.
    pub adopt: bool,
    /// Move objects from other manifests.
    pub take_over: bool,
    /// Delete more than half of the objects.
    pub delete_many: bool,
}

/// What applying a manifest would do.
pub struct ManifestPlan {
    /// The batch to propose. It is refused if one of the objects involved has changed in the meantime.
    pub batch: Batch,
    /// The state after the batch.
    pub after: ClusterState,
    /// The objects that change.
    pub changes: Vec<PlannedChange>,
    /// Results that the author might not expect.
    pub warnings: Vec<String>,
    /// The [tag](super::tag) of the manifest before the batch. It also covers the objects that are adopted or taken over.
    pub tag: Digest,
    /// The harms that the judge can't find, because they depend on what the document names.
    pub harms: Vec<Harm>,
    pub(super) basis: Basis,
}

/// What the comparison with a document has found, apart from the operations.
pub(super) struct Basis {
    pub(super) org: Slug,
    /// The objects that must not change in the meantime.
    pub(super) involved: BTreeSet<Key>,
    /// The objects that the document contains, with their paths.
    paths: BTreeMap<Key, String>,
    /// The parts of the document that have no effect.
    warnings: Vec<String>,
    /// The objects that stay disabled, because their entries omit `enabled`.
    pub(super) disabled: Vec<Key>,
}

/// The names by which an entry refers to its object.
pub(super) struct Names<'a> {
    pub(super) name: &'a str,
    /// The value of `renamed_from`.
    pub(super) former: Option<&'a str>,
    pub(super) path: &'a str,
}

/// Returns the changes that make the objects of a manifest equal to its document.
///
/// # Errors
/// A value is invalid, a change needs one of the options, or the cluster would refuse the batch.
pub fn plan(
    state: &ClusterState,
    manifest: &Manifest,
    principal: &Principal,
    options: PlanOptions,
    services: &dyn Services,
) -> Result<ManifestPlan> {
    if let Some((path, _)) = manifest.sources.first() {
        return Err(invalid(path, r#"only pangolinctl reads variables and files: send {"value": "…"}"#));
    }
    let org = &manifest.org;
    let Draft { batch, basis } =
        draft(state, manifest, Inventory::of(state, org), principal, options, services)?;
    finish(state, principal, batch, basis)
}

/// The operations of a plan, before the state has checked them.
pub(super) struct Draft {
    pub(super) batch: Batch,
    basis: Basis,
}

/// Compares a document with the objects in `inventory`.
pub(super) fn draft<'a>(
    state: &'a ClusterState,
    manifest: &'a Manifest,
    inventory: Inventory<'a>,
    principal: &'a Principal,
    options: PlanOptions,
    services: &'a dyn Services,
) -> Result<Draft> {
    let org = &manifest.org;
    let roles = state.roles().values().filter(|role| role.org == *org);
    let roles = roles.map(|role| ((Kind::Role, role.name.clone()), role.id.0));
    let nodes = state.nodes().values().map(|node| ((Kind::Node, node.spec.name.to_string()), node.id.0));
    let mut planner = Planner {
        state,
        manifest,
        options,
        inventory,
        resolver: Resolver {
            state,
            principal,
            org,
            services,
            ids: roles.chain(nodes).collect(),
            // The planner of blueprints skips them itself.
            skipped: manifest.of_site.is_none().then(RefCell::default),
            missing: Vec::new().into(),
        },
        batch: Batch::default(),
        paths: BTreeMap::new(),
        joining: BTreeSet::new(),
        warnings: Vec::new(),
        disabled: Vec::new(),
    };
    let planned = planner.add_objects();
    // A site gets one warning for each resource.
    planner.resolver.check_missing(manifest.of_site.is_none()).and(planned)?;
    match &manifest.of_site {
        Some(site) => site.deleted.iter().for_each(|key| planner.batch.delete(state, key.clone())),
        None => planner.delete_missing()?,
    }
    let involved = planner.inventory.involved(&manifest.name, &planner.joining);
    let Planner { batch, paths, mut warnings, disabled, resolver, .. } = planner;
    warnings.extend(resolver.skipped.into_iter().flat_map(RefCell::into_inner));
    Ok(Draft { batch, basis: Basis { org: org.clone(), involved, paths, warnings, disabled } })
}

/// Returns the changes that remove all objects from a manifest, and keep them.
///
/// # Errors
/// The cluster would refuse the batch.
pub fn release(state: &ClusterState, org: &Slug, name: &Slug, principal: &Principal) -> Result<ManifestPlan> {
    let inventory = Inventory::of(state, org);
    let mut batch = Batch::default();
    for (key, spec) in inventory.members(name) {
        batch.put(state, key.clone(), &released(spec)?);
    }
    let involved = inventory.involved(name, &BTreeSet::new());
    let basis = Basis {
        org: org.clone(),
        involved,
        paths: BTreeMap::new(),
        warnings: Vec::new(),
        disabled: Vec::new(),
    };
    finish(state, principal, batch, basis)
}

pub(super) fn released(spec: &Spec) -> Result<Spec> {
    spec.merged(&json!({ "manifest": null })).map_err(|error| invalid("", error))
}

/// Applies the operations to a copy of the state, and describes the result.
pub(super) fn finish(
    state: &ClusterState,
    principal: &Principal,
    mut batch: Batch,
    basis: Basis,
) -> Result<ManifestPlan> {
    let Basis { org, involved, paths, .. } = &basis;
    let included: BTreeSet<Key> = batch.operations.iter().map(|operation| operation.key.clone()).collect();
    involved.difference(&included).for_each(|key| batch.keep(state, key.clone()));
    let actor = principal.actor.clone();
    let after = if batch.operations.iter().all(|operation| operation.action == Action::Keep) {
        state.clone()
    } else {
        let after = state.after(Body::Batch(Box::new(batch.clone())), actor);
        after.map_err(|refusal| refused(state, org, paths, refusal))?
    };
    let mut changes = changes(state, &after);
    let mut entries = people_edits(state, &after, org);
    entries.extend(revocation_edits(state, &after, &batch));
    add_entry_edits(&mut changes, entries);
    let mut warnings = warnings(state, &after);
    warnings.extend(remaining_access(state, &after, org));
    warnings.extend(basis.warnings.iter().cloned());
    let harms = Vec::from_iter(lost_rights(state, &after, org, principal));
    let tag = tag_of(state, involved);
    Ok(ManifestPlan { batch, after, changes, warnings, tag, harms, basis })
}

fn is_disabled(spec: &Spec) -> bool {
    match spec {
        Spec::Site(site) => !site.enabled,
        Spec::Resource(resource) => !resource.enabled,
        Spec::Target(target) => !target.enabled,
        _ => false,
    }
}

/// Copies the settings of an existing target that its entry does not decide.
fn keep_unnamed(settings: &mut Value, old: &TargetSpec, is_of_site: bool) {
    // Sites can't declare these, so they belong to the operator.
    if is_of_site {
        settings["watch"] = json!(old.watch);
    } else if settings.get("tlsVerify").is_some() {
        return;
    } else if settings.get("tlsRoots").is_some() {
        settings["tlsVerify"] = (old.method == Method::Https).into();
        return;
    }
    settings["tlsVerify"] = old.tls_verify.into();
    settings["tlsRoots"] = json!(old.tls_roots);
}

pub(super) struct Planner<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) manifest: &'a Manifest,
    options: PlanOptions,
    pub(super) inventory: Inventory<'a>,
    pub(super) resolver: Resolver<'a>,
    pub(super) batch: Batch,
    /// See [`Basis`].
    pub(super) warnings: Vec<String>,
    disabled: Vec<Key>,
    /// The objects that the document contains, with their paths.
    paths: BTreeMap<Key, String>,
    /// Existing objects that did not belong to the manifest.
    joining: BTreeSet<Key>,
}

impl Planner<'_> {
    /// Adds all objects of the document to the batch.
    fn add_objects(&mut self) -> Result<()> {
        let manifest = self.manifest;
        self.roles()?;
        manifest.domains.iter().try_for_each(|domain| self.domain(domain))?;
        let names: Vec<Names<'_>> = manifest.sites.iter().map(NamedEntry::names).collect();
        for (site, id) in manifest.sites.iter().zip(self.identify(Kind::Site, &names)?) {
            self.site(site, SiteId(id))?;
        }
        // After the sites, because its rules can name them.
        self.org()?;
        self.add_names_of_others();
        let names: Vec<Names<'_>> = manifest.resources.iter().map(NamedEntry::names).collect();
        for (resource, id) in manifest.resources.iter().zip(self.identify(Kind::Resource, &names)?) {
            self.resource(resource, ResourceId(id))?;
        }
        Ok(())
    }

    /// Creates the organisation if it is missing, and sets its rules if the document has them.
    fn org(&mut self) -> Result<()> {
        let manifest = self.manifest;
        let org = &manifest.org;
        let mut spec = match self.state.org_spec(org) {
            Some(_) if manifest.org_rules.is_none() => return Ok(()),
            Some(current) => current.clone(),
            None => OrgSpec { name: org.to_string(), ..OrgSpec::default() },
        };
        if let Some(rules) = &manifest.org_rules {
            let texts: Vec<&str> = rules.iter().map(String::as_str).collect();
            let is_numbered = texts.iter().any(|rule| has_number(rule));
            spec.rules = if is_numbered {
                rules.clone()
            } else {
                number_rules(&texts, &self.state.with_site_names(org, &spec.rules))
            };
        }
        let in_document = |error: ManifestError| ManifestError {
            path: error.path.replacen("org.rules", "org_rules", 1),
            ..error
        };
        self.put(Key::Org(org.clone()), spec.into(), "org").map_err(in_document)
    }

    /// Adds an object with its final settings to the batch.
    pub(super) fn put(&mut self, key: Key, mut spec: Spec, path: &str) -> Result<()> {
        spec.keep_sent_values(self.state.spec(&key));
        let mut written = spec.clone();
        let located = |error| in_object(key.kind(), path, &error);
        spec.prepare(&key, self.state.spec(&key)).map_err(located)?;
        // `prepare` removes current values that contradict new ones. In a document, they are mistakes.
        if written != spec {
            written.prepare(&key, Some(&spec)).map_err(located)?;
        }
        self.state.check_site_ids(&key, &spec).map_err(located)?;
        let spec = self.batch.bind_sites(self.state, &key, &spec).map_err(located)?;
        self.paths.insert(key.clone(), path.to_owned());
        self.batch.put(self.state, key, &spec);
        Ok(())
    }

    /// Adds an object of the document to the manifest. `derived` contains settings that the entry can't have, or their defaults.
    pub(super) fn put_member(&mut self, key: Key, entry: Entry, mut derived: Value) -> Result<()> {
        let before = self.state.spec(&key);
        if let Some(owner) = before.map(manifest_of).filter(|owner| *owner != Some(&self.manifest.name)) {
            let what = key.kind().as_str();
            let needs = |kind, reason: String| Err(ManifestError { kind, ..invalid(&entry.path, reason) });
            match owner {
                None if !self.options.adopt => {
                    let origin =
                        before.and_then(ResourceSpec::of).and_then(|spec| self.state.origin_of(spec));
                    let reason =
                        match origin.and_then(|origin| self.state.name_of(&Key::Site(SiteId(origin.site)))) {
                            Some(site) => format!(
                                "site {site} manages this {what}: remove it here, or take it from the site"
                            ),
                            None => format!("this {what} exists, and belongs to no manifest"),
                        };
                    return needs(ErrorKind::NeedsAdopt, reason);
                }
                Some(other) if !self.options.take_over => {
                    let reason = format!("this {what} belongs to the manifest {other}");
                    return needs(ErrorKind::NeedsTakeOver, reason);
                }
                _ => drop(self.joining.insert(key.clone())),
            }
        }
        if before.is_some_and(is_disabled) && !entry.settings.contains_key("enabled") {
            self.disabled.push(key.clone());
        }
        derived["manifest"] = json!(self.manifest.of_site.is_none().then_some(&self.manifest.name));
        for (name, value) in entry.settings {
            derived[name] = value;
        }
        let located = |error| in_object(key.kind(), &entry.path, &error);
        let public_ports = PortSpec::take_public(&mut derived).map_err(located)?;
        let declared = self.manifest.of_site.as_ref().and_then(|site| site.declared.get(&key));
        let spec = self.resolver.spec(key.kind(), derived, declared.or(before), &entry.path)?;
        if let Some(resource) = ResourceSpec::of(&spec) {
            let old = before.and_then(ResourceSpec::of);
            resource.check_audiences(old, &public_ports).map_err(located)?;
            super::oidc::check_client(self.state, old, resource, &entry.path)?;
        }
        self.put(key, spec, &entry.path)
    }

    fn domain(&mut self, domain: &DomainEntry) -> Result<()> {
        let DomainEntry { entry, name, is_managed, records } = domain;
        let org = &self.manifest.org;
        let known =
            self.inventory.domain_of(name.as_str()).filter(|known| known.name == *name && known.org == *org);
        let id = known.map_or_else(|| DomainId(self.batch.new_id()), |known| known.id);
        let key = Key::Domain(id);
        match self.state.spec(&key) {
            _ if *is_managed => {
                self.put_member(key, entry.clone(), json!({ "orgId": org, "baseDomain": name }))?
            }
            Some(spec) if manifest_of(spec) == Some(&self.manifest.name) => {
                self.put(key, released(spec)?, &entry.path)?
            }
            Some(_) => {}
            None => {
                return Err(invalid(
                    &entry.path,
                    format!("org {org} has no domain {name}: remove `managed: false`"),
                ));
            }
        }
        self.resolver.ids.insert((Kind::Domain, name.to_string()), id.0);
        // The cluster refuses such a domain. Errors about its records would show whether another organisation has it.
        if known.is_none()
            && !self.resolver.principal.can_read_cluster()
            && self.state.name_service.owner_of(name) != Some(org)
        {
            return Ok(());
        }
        for (owner, kind, entry) in records {
            if self.inventory.domain_of(owner.as_str()).is_some_and(|domain| domain.org != *org) {
                return Err(invalid(&entry.path, format!("{owner} belongs to another organisation")));
            }
            let mut settings = entry.settings.clone();
            let stored = self.state.record_sets().get(&(owner.clone(), *kind));
            let values = settings.get_mut("values").and_then(Value::as_array_mut).into_iter().flatten();
            for (position, value) in values.enumerate() {
                let Some(text) = value.as_str() else { continue };
                // A stored value is accepted even if an earlier version had other rules.
                if stored.is_some_and(|set| set.data.iter().any(|data| data.to_string() == text)) {
                    continue;
                }
                let data = self.resolver.services.record(name, *kind, text);
                let data =
                    data.map_err(|error| invalid(&format!("{}.values[{position}]", entry.path), error))?;
                *value = stored
                    .map_or_else(|| data.to_string(), |set| set.known_form(data.clone()).to_string())
                    .into();
            }
            let entry = Entry { path: entry.path.clone(), settings };
            self.put_member(Key::RecordSet(owner.clone(), *kind), entry, json!({}))?;
        }
        Ok(())
    }

    /// Returns the IDs of roles, sites or resources: of the one with this name, of the one with the former name, or a new one.
    pub(super) fn identify(&mut self, kind: Kind, entries: &[Names<'_>]) -> Result<Vec<u64>> {
        let of_kind = self.inventory.objects.iter().filter(|(key, _)| key.kind() == kind);
        let known: BTreeMap<String, u64> =
            of_kind.filter_map(|(key, _)| self.state.name_of(key).zip(key.id())).collect_map();
        let former = |entry: &Names<'_>| {
            let former = entry.former.filter(|_| !known.contains_key(entry.name))?;
            known.get(former).copied()
        };
        let mut renamed = BTreeMap::new();
        for (id, entry) in entries.iter().filter_map(|entry| Some((former(entry)?, entry))) {
            let path = join(entry.path, "renamed_from");
            if let Some(first) = renamed.insert(id, path.clone()) {
                return Err(duplicate(&path, &first, "former name"));
            }
        }
        let id = |entry: &Names<'_>| {
            let same = known.get(entry.name).copied().filter(|id| !renamed.contains_key(id));
            same.or_else(|| former(entry)).unwrap_or_else(|| self.batch.new_id())
        };
        Ok(entries.iter().map(id).collect())
    }

    fn site(&mut self, site: &NamedEntry, id: SiteId) -> Result<()> {
        let NamedEntry { entry, name, .. } = site;
        let before = self.state.get::<SiteSpec>(&Key::Site(id));
        let known = before.map(|site| site.connector_id.clone());
        let derived = json!({
            "orgId": self.manifest.org, "niceId": name, "name": name, "connectorSecret": crate::model::STORED,
            "importedSecret": crate::model::STORED,
            "connectorId": known.unwrap_or_else(|| self.resolver.services.connector_id()),
            "blueprintWarnings": before.map(|site| site.blueprint_warnings.clone()).unwrap_or_default(),
            "blueprintRefusals": before.map(|site| site.blueprint_refusals.clone()).unwrap_or_default(),
        });
        self.resolver.ids.insert((Kind::Site, name.to_string()), id.0);
        self.put_member(Key::Site(id), entry.clone(), derived)
    }

    /// Lets resources refer to the sites and domains that are not part of the manifest.
    fn add_names_of_others(&mut self) {
        for (key, spec) in &self.inventory.objects {
            let is_other = manifest_of(spec) != Some(&self.manifest.name) && !self.paths.contains_key(*key);
            if (is_other || self.manifest.of_site.is_some())
                && matches!(key, Key::Site(_) | Key::Domain(_))
                && let Some((name, id)) = self.state.name_of(key).zip(key.id())
            {
                self.resolver.ids.insert((key.kind(), name), id);
            }
        }
    }

    fn resource(&mut self, resource: &NamedEntry, id: ResourceId) -> Result<()> {
        let NamedEntry { entry: Entry { path, settings }, name, targets, .. } = resource;
        let org = &self.manifest.org;
        let before = self.state.get::<ResourceSpec>(&Key::Resource(id));
        let host = settings.get("fullDomain").and_then(Value::as_str).unwrap_or_default();
        let domains =
            with_parents(host).filter_map(|name| self.resolver.ids.get(&(Kind::Domain, name.to_owned())));
        // A resource stays in its domain, even if there is a longer one now.
        let current = before.filter(|old| old.full_domain.as_str() == host).map(|old| old.domain_id.0);
        let domain = domains.min_by_key(|id| Some(**id) != current).ok_or_else(|| {
            invalid(
                &join(path, "host"),
                format!("org {org} has no domain that contains {host}: add one to domains"),
            )
        })?;
        let origin = self.manifest.of_site.as_ref().and_then(|site| site.origins.get(name));
        let derived =
            json!({ "orgId": org, "niceId": name, "name": name, "domainId": domain, "origin": origin });
        let mut entry = Entry { path: path.clone(), settings: settings.clone() };
        super::oidc::keep_secret(&mut entry)?;
        // Sites can't declare these, so they belong to the operator.
        if self.manifest.of_site.is_some() {
            let aliases = before.map_or_else(|| json!([]), |old| json!(old.aliases));
            entry.settings.insert("aliases".to_owned(), aliases);
        } else {
            super::headers::restore(&mut entry, before)?;
        }
        if let Some(rules) = entry.settings.get_mut("access").and_then(|access| access.get_mut("rules")) {
            let texts: Vec<&str> = rules.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            if !texts.iter().any(|rule| has_number(rule)) {
                let stored = self.state.with_site_names(org, before.map_or(&[], |old| &old.access.rules));
                *rules = number_rules(&texts, &stored).into();
            }
        }
        self.put_member(Key::Resource(id), entry, derived)?;
        self.targets(id, targets)
    }

    /// Replaces the targets of a resource. A target is identified by its site, URL, path and public port.
    fn targets(&mut self, resource: ResourceId, targets: &[Entry]) -> Result<()> {
        let identity = |spec: &Spec| {
            TargetSpec::of(spec).map(|spec| {
                (spec.site_id, spec.method, spec.ip.clone(), spec.port, spec.rule(), spec.public_port)
            })
        };
        let state = self.state;
        let stored: Vec<Key> = state.targets_of(resource).map(|target| Key::Target(target.id)).collect();
        // Commands can create equal targets. They are matched in their order.
        let mut known: BTreeMap<_, Vec<&Key>> = BTreeMap::new();
        for key in stored.iter().rev() {
            known.entry(state.spec(key).and_then(identity)).or_default().push(key);
        }
        let mut paths = BTreeMap::new();
        for Entry { path, settings } in targets {
            let mut settings = Value::Object(settings.clone());
            settings["resourceId"] = resource.0.into();
            let names_verification = settings.get("tlsVerify").is_some();
            let mut spec = self.resolver.spec(Kind::Target, settings.clone(), None, path)?;
            if let Spec::Target(new) = &mut spec
                && !names_verification
            {
                Arc::make_mut(new).verify_by_default(None);
            }
            if !known.contains_key(&identity(&spec)) {
                let prepared = spec.prepare(&Key::Target(TargetId(0)), None);
                prepared.map_err(|error| in_object(Kind::Target, path, &error))?;
            }
            let existing = known.get_mut(&identity(&spec)).and_then(Vec::pop);
            if let Some(first) = paths.insert(identity(&spec), path).filter(|_| existing.is_none()) {
                return Err(duplicate(path, first, "site, url and path"));
            }
            let key = match existing {
                Some(key) => {
                    if let Some(old) = state.get::<TargetSpec>(key) {
                        keep_unnamed(&mut settings, old, self.manifest.of_site.is_some());
                    }
                    if state.spec(key).is_some_and(is_disabled) && settings.get("enabled").is_none() {
                        self.disabled.push(key.clone());
                    }
                    spec = self.resolver.spec(Kind::Target, settings, state.spec(key), path)?;
                    key.clone()
                }
                None => Key::Target(TargetId(self.batch.new_id())),
            };
            self.put(key, spec, path)?;
        }
        for key in stored.iter().filter(|key| !self.paths.contains_key(key)) {
            self.batch.delete(state, key.clone());
        }
        Ok(())
    }

    /// Deletes the objects of the manifest that the document no longer contains.
    fn delete_missing(&mut self) -> Result<()> {
        let members = self.inventory.members(&self.manifest.name).map(|(key, _)| key);
        let members: Vec<&Key> =
            members.filter(|key| key.kind() != Kind::Role || self.manifest.roles.is_some()).collect();
        let missing: Vec<&Key> =
            members.iter().copied().filter(|key| !self.paths.contains_key(key)).collect();
        // A file that ends too early loses one kind, even if records are most of its objects.
        let count = |keys: &[&Key], kind: Option<Kind>| {
            keys.iter().filter(|key| kind.is_none_or(|kind| key.kind() == kind)).count()
        };
        let counts = [None, Some(Kind::Resource), Some(Kind::Role)]
            .map(|kind| (kind, count(&missing, kind), count(&members, kind)));
        let is_many = |(kind, gone, all): &(Option<Kind>, usize, usize)| {
            (*all >= MANY && gone * 2 > *all)
                || (*kind == Some(Kind::Resource)
                    && *all > 1
                    && gone == all
                    && self.manifest.resources.is_empty())
        };
        if let Some((kind, gone, all)) =
            counts.into_iter().find(is_many).filter(|_| !self.options.delete_many)
        {
            let what = kind.map_or("object", Kind::as_str);
            let name = &self.manifest.name;
            let reason = format!("this would delete {gone} of the {all} {what}s of the manifest {name}");
            return Err(ManifestError { kind: ErrorKind::NeedsDeleteMany, ..invalid("", reason) });
        }
        missing.into_iter().for_each(|key| self.batch.delete(self.state, key.clone()));
        Ok(())
    }
}
