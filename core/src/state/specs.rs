//! Reads the settings of objects. They are derived from the tables and from the fields that are stored by name.

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

use imbl::{OrdMap, ordmap::DiffItem};

use super::ClusterState;
use crate::{
    model::{
        AccessSpec, BatchRefusal, CapacitySpec, ClusterSpec, Fault, InvalidSetting, Key, Kind, OfKind,
        OrgSpec, PortName, PortSpec, Refusal, ResourceSpec, SiteSpec, Spec, TargetSpec,
        deadline::{ChangedObject, Deadlines},
        record::Method,
        traffic::PortKind,
    },
    state::tenancy::{counting, sizes},
    values::{NodeId, ResourceId, SiteId, Slug, TargetId, Timestamp, codec::CodecError, feature},
};

/// The fields that the tables do not contain, as JSON with sorted keys and without defaults. An object that uses no such field
/// has no entry.
pub(super) type NamedFields = OrdMap<Key, String>;

/// The resources with ports, private access, maintenance, middlewares or an origin in a blueprint. Periodic tasks only look for these.
pub(super) type UnusualResources = OrdMap<ResourceId, Arc<ResourceSpec>>;

fn is_unusual(spec: &ResourceSpec) -> bool {
    !spec.ports.is_empty()
        || spec.uses_vpn()
        || spec.access.admit_seconds.is_some()
        || spec.maintenance.is_set()
        || !spec.middlewares.is_empty()
        || spec.origin.is_some()
}

/// An object whose settings differ between two states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpecChange<'a> {
    /// The object.
    pub key: &'a Key,
    /// Its earlier settings. `None`: it was created.
    pub before: Option<&'a Spec>,
    /// Its later settings. `None`: it was deleted.
    pub after: Option<&'a Spec>,
}

impl ClusterState {
    /// Returns the settings of all objects.
    #[must_use]
    pub fn specs(&self) -> &OrdMap<Key, Spec> {
        &self.derived.specs
    }

    /// Returns the settings of an object.
    #[must_use]
    pub fn spec(&self, key: &Key) -> Option<&Spec> {
        self.derived.specs.get(key)
    }

    /// Returns the connection to CrowdSec, if there is one.
    #[must_use]
    pub fn crowdsec(&self) -> Option<&crate::model::CrowdSecSpec> {
        self.get(&Key::CrowdSec)
    }

    /// Returns the block lists, sorted by name.
    pub fn block_lists(&self) -> impl Iterator<Item = (&Slug, &crate::model::BlockListSpec)> {
        // They are sorted after the connection to CrowdSec.
        self.derived.specs.range(Key::CrowdSec..).filter_map(|entry| match entry {
            (Key::BlockList(name), Spec::BlockList(spec)) => Some((name, &**spec)),
            _ => None,
        })
    }

    /// Returns the settings of an object with their type.
    #[must_use]
    pub fn get<T: OfKind>(&self, key: &Key) -> Option<&T> {
        T::of(self.derived.specs.get(key)?)
    }

    /// Returns the settings of the whole cluster, or `None` before `init`.
    #[must_use]
    pub fn cluster_spec(&self) -> Option<&ClusterSpec> {
        self.get(&Key::Cluster)
    }

    /// Returns the additional names of the control host: its second name, and the aliases in the settings.
    pub fn control_aliases(&self) -> impl Iterator<Item = &crate::values::HostName> {
        let own = self.settings().map(|settings| &settings.control_host);
        let second = self.second_name().map(|second| &second.name.host);
        let aliases = self.cluster_spec().into_iter().flat_map(|spec| &spec.control_aliases);
        second.into_iter().chain(aliases.filter(move |alias| ![own, second].contains(&Some(alias))))
    }

    /// Returns whether a CDN or a load balancer on another host is in front of the nodes.
    pub(crate) fn has_outside_proxy(&self) -> bool {
        self.cluster_spec().is_some_and(|spec| spec.proxies.keys().any(|it| !it.addr().is_loopback()))
    }

    /// Returns the resources that an operator has put into maintenance for this time.
    pub fn in_maintenance(&self, now: Timestamp) -> impl Iterator<Item = ResourceId> {
        self.unusual_resources().filter(move |(_, spec)| spec.maintenance.is_active(now)).map(|(id, _)| id)
    }

    /// Returns the settings of an organisation.
    #[must_use]
    pub fn org_spec(&self, id: &Slug) -> Option<&OrgSpec> {
        self.get(&Key::Org(id.clone()))
    }

    /// Returns the settings of a site.
    #[must_use]
    pub fn site_spec(&self, id: SiteId) -> Option<&SiteSpec> {
        self.get(&Key::Site(id))
    }

    /// Returns the settings of a resource.
    #[must_use]
    pub fn resource_spec(&self, id: ResourceId) -> Option<&ResourceSpec> {
        self.get(&Key::Resource(id))
    }

    /// Returns the settings of a target.
    #[must_use]
    pub fn target_spec(&self, id: TargetId) -> Option<&TargetSpec> {
        self.get(&Key::Target(id))
    }

    /// Returns the settings of all resources, sorted by ID.
    pub fn resource_specs(&self) -> impl Iterator<Item = (ResourceId, &ResourceSpec)> {
        let all =
            self.derived.specs.range(Key::Resource(ResourceId(0))..=Key::Resource(ResourceId(u64::MAX)));
        all.filter_map(|(key, spec)| Some((ResourceId(key.id()?), ResourceSpec::of(spec)?)))
    }

    /// Returns the settings of the resources with ports, private access, maintenance, middlewares or an origin in a blueprint, sorted by ID.
    pub(crate) fn unusual_resources(&self) -> impl Iterator<Item = (ResourceId, &ResourceSpec)> {
        self.derived.unusual.iter().map(|(id, spec)| (*id, &**spec))
    }

    /// Returns who has access to a resource. One that does not exist admits nobody.
    #[must_use]
    pub fn access_of(&self, id: ResourceId) -> &AccessSpec {
        static NOBODY: LazyLock<AccessSpec> = LazyLock::new(AccessSpec::default);
        self.resource_spec(id).map_or(&NOBODY, |spec| &spec.access)
    }

    /// Returns the open ports of a resource.
    pub fn ports_of(&self, id: ResourceId) -> impl Iterator<Item = PortKind> {
        self.resource_spec(id).into_iter().flat_map(|spec| spec.ports.keys().map(|name| name.0))
    }

    /// Returns the private ports of a resource.
    pub fn private_ports_of(&self, id: ResourceId) -> impl Iterator<Item = PortKind> {
        self.resource_spec(id).into_iter().flat_map(|spec| spec.private_ports.keys().map(|name| name.0))
    }

    /// Returns the private ports of all resources.
    pub fn private_ports(&self) -> impl Iterator<Item = (ResourceId, PortKind, &PortSpec)> {
        self.unusual_resources()
            .flat_map(|(id, spec)| spec.private_ports.iter().map(move |(name, port)| (id, name.0, port)))
    }

    /// Returns the targets that receive the traffic of a port, also disabled ones: those with this public port, or else those
    /// without one.
    #[must_use]
    pub fn port_targets(&self, resource: ResourceId, kind: PortKind) -> BTreeSet<TargetId> {
        let with = |public_port: Option<u16>| -> BTreeSet<TargetId> {
            let targets = self.targets_of(resource).filter(|target| target.method == kind.target_method());
            let ids = targets.map(|target| target.id);
            ids.filter(|id| self.target_spec(*id).and_then(|spec| spec.public_port) == public_port).collect()
        };
        Some(with(kind.number())).filter(|own| !own.is_empty()).unwrap_or_else(|| with(None))
    }

    /// Returns whether a resource has a target for HTTP requests.
    #[must_use]
    pub fn has_web_target(&self, resource: ResourceId) -> bool {
        self.targets_of(resource).any(|target| !matches!(target.method, Method::Tcp | Method::Udp))
    }

    /// Returns the open ports of all resources.
    pub fn open_ports(&self) -> impl Iterator<Item = (ResourceId, PortKind, &PortSpec)> {
        self.unusual_resources()
            .flat_map(|(id, spec)| spec.ports.iter().map(move |(name, port)| (id, name.0, port)))
    }

    /// Returns the settings of an open port.
    #[must_use]
    pub fn port_spec(&self, id: ResourceId, kind: PortKind) -> Option<&PortSpec> {
        self.resource_spec(id)?.ports.get(&PortName(kind))
    }

    /// Returns the nodes that reach the targets of a site directly. Empty: all data nodes. `None`: it has a connector.
    #[must_use]
    pub fn local_nodes(&self, id: SiteId) -> Option<&BTreeSet<NodeId>> {
        self.site_spec(id)?.local.as_ref()
    }

    /// Returns the capacity of a node for sites.
    #[must_use]
    pub fn capacity(&self, id: NodeId) -> CapacitySpec {
        self.get(&Key::Node(id)).cloned().unwrap_or_default()
    }

    /// Returns the objects whose settings differ in `after`, sorted by key.
    pub fn spec_changes<'a>(&'a self, after: &'a Self) -> impl Iterator<Item = SpecChange<'a>> {
        self.derived.specs.diff(&after.derived.specs).map(|item| match item {
            DiffItem::Add(key, new) => SpecChange { key, before: None, after: Some(new) },
            DiffItem::Update { old: (_, old), new: (key, new) } => {
                SpecChange { key, before: Some(old), after: Some(new) }
            }
            DiffItem::Remove(key, old) => SpecChange { key, before: Some(old), after: None },
        })
    }

    /// Like [`Self::spec_changes`], but faster if the objects that might differ are known.
    pub(super) fn changes_among<'a>(
        &'a self,
        after: &'a Self,
        keys: &'a BTreeSet<Key>,
    ) -> impl Iterator<Item = SpecChange<'a>> {
        let all = keys.iter().map(|key| SpecChange { key, before: self.spec(key), after: after.spec(key) });
        all.filter(|change| change.before != change.after)
    }

    /// Returns the organisation to which an object belongs. `None`: it belongs to the cluster.
    #[must_use]
    pub fn owner<'a>(&'a self, key: &'a Key) -> Option<&'a Slug> {
        match key {
            Key::Org(id) | Key::Restriction(id, _) => Some(id),
            Key::Zone(name) => self.name_service.owner_of(name),
            Key::RecordSet(name, _) => self.name_service.owner_of(name),
            Key::Target(id) => {
                Some(&self.publishing.resources.get(&self.publishing.targets.get(id)?.resource)?.org)
            }
            _ => self.spec(key)?.org(),
        }
    }

    /// Returns the name by which users refer to an object with a numeric ID.
    #[must_use]
    pub fn name_of(&self, key: &Key) -> Option<String> {
        Some(match key {
            Key::Node(id) => self.topology.nodes.get(id)?.spec.name.to_string(),
            Key::Role(id) => self.principals.roles.get(id)?.name.clone(),
            Key::User(id) => self.principals.users.get(id)?.email.clone(),
            Key::Site(id) => self.connectivity.sites.get(id)?.nice_id.to_string(),
            Key::Domain(id) => self.name_service.domains.get(id)?.name.to_string(),
            Key::Resource(id) => self.publishing.resources.get(id)?.nice_id.to_string(),
            Key::Target(id) => super::url(self.publishing.targets.get(id)?),
            _ => return None,
        })
    }

    /// Returns the creation time of an object, if its kind has one.
    #[must_use]
    pub fn created_at(&self, key: &Key) -> Option<Timestamp> {
        Some(match key {
            Key::Org(id) => self.principals.orgs.get(id)?.created_at,
            Key::User(id) => self.principals.users.get(id)?.created_at,
            Key::ApiKey(id) => self.principals.api_keys.get(id)?.created_at,
            Key::Site(id) => self.connectivity.sites.get(id)?.created_at,
            Key::Domain(id) => self.name_service.domains.get(id)?.created_at,
            Key::Resource(id) => self.publishing.resources.get(id)?.created_at,
            _ => return None,
        })
    }

    /// Stores the fields of an object that the tables do not contain.
    pub(crate) fn write_named_fields(&mut self, key: &Key, spec: &Spec) {
        match key.kind().shape().named_part(&spec.without_defaults()) {
            Some(part) => self.named_fields.insert(key.clone(), part.to_string()),
            None => self.named_fields.remove(key),
        };
    }

    /// Derives the settings of the objects that have changed since `before`. Returns all that might differ.
    pub(super) fn update_specs(&mut self, before: &Self) -> BTreeSet<Key> {
        let mut keys: BTreeSet<Key> = self.changed_in_tables(before);
        for item in before.named_fields.diff(&self.named_fields) {
            let (DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. }) =
                item;
            keys.insert(key.clone());
        }
        for key in keys.iter().cloned() {
            self.derived.unreadable.remove(&key);
            let spec = self.read_spec(&key).unwrap_or_else(|error| {
                self.derived.unreadable.insert(key.clone(), error);
                // `apply` can't fail, and below feature level 8 it must continue as earlier versions do.
                if key.kind().is_stored_by_name() { None } else { self.read_tables(&key) }
            });
            if let (Key::Resource(id), Some(Spec::Resource(spec))) = (&key, &spec) {
                self.copy_aliases(*id, spec);
            }
            if spec.is_some() && spec.as_ref() == self.derived.specs.get(&key) {
                continue;
            }
            if let Key::Resource(id) = &key {
                self.index_oidc_client(*id, spec.as_ref());
                self.index_network(*id, spec.as_ref());
                self.index_grants(*id, spec.as_ref());
            }
            sizes::measure(&mut self.derived.long_objects, &key, spec.as_ref());
            match (&key, &spec) {
                (Key::Resource(id), Some(Spec::Resource(spec))) if is_unusual(spec) => {
                    self.derived.unusual.insert(*id, Arc::clone(spec));
                }
                (Key::Resource(id), _) => drop(self.derived.unusual.remove(id)),
                _ => {}
            }
            match spec {
                Some(spec) => drop(self.derived.specs.insert(key, spec)),
                None => {
                    self.derived.specs.remove(&key);
                    self.named_fields.remove(&key);
                }
            }
        }
        self.derived.counters = counting::updated(before, self, &keys);
        keys
    }

    fn read_spec(&self, key: &Key) -> Result<Option<Spec>, InvalidSetting> {
        let kind = key.kind();
        let named = self.named_fields.get(key);
        if kind.is_stored_by_name() {
            return named.map(|named| Spec::from_json(kind, &parse(named)?)).transpose();
        }
        let Some(spec) = self.read_tables(key) else { return Ok(None) };
        let Some(named) = named else { return Ok(Some(spec)) };
        let mut json = spec.to_json();
        kind.shape().add_named_part(&mut json, parse(named)?)?;
        Spec::from_json(kind, &json).map(Some)
    }

    /// Refuses a command that has stored settings which can't be read again, because no node could load the next snapshot.
    pub(super) fn refuse_unreadable(&self, before: &Self) -> Result<(), Refusal> {
        match self.derived.unreadable.iter().find(|(key, _)| !before.derived.unreadable.contains_key(*key)) {
            Some((key, error)) if self.feature_level >= feature::EIGHTH => {
                Err(Refusal::Batch(BatchRefusal::new(key, &error.field, Fault::Malformed)))
            }
            _ => Ok(()),
        }
    }

    /// Checks all settings that a decoded state contains as JSON. Without a field, such as a rule, more people might have access.
    pub(super) fn check_readable(&self) -> Result<(), CodecError> {
        let unreadable = |object: String, error: InvalidSetting| {
            let field =
                if error.field.is_empty() { String::new() } else { format!(", field {}", error.field) };
            CodecError::Settings { place: object + &field, cause: error.reason }
        };
        if let Some((key, error)) = self.derived.unreadable.get_min() {
            return Err(unreadable(key.to_string(), error.clone()));
        }
        let read = |kind, json: &str| Spec::from_json(kind, &parse(json)?);
        let Deadlines { pending, ended, .. } = &self.history.deadlines;
        for deadline in pending.values().chain(ended.values().map(|ended| &ended.deadline)) {
            for ChangedObject { key, before, after, .. } in &deadline.objects {
                for json in before.iter().chain(after) {
                    read(key.kind(), json).map_err(|error| {
                        unreadable(format!("{key} in temporary change {}", deadline.id), error)
                    })?;
                }
            }
        }
        for (host, restriction) in self.publishing.restrictions.values().flatten() {
            if !restriction.settings.is_empty() {
                read(Kind::Resource, &restriction.settings)
                    .map_err(|error| unreadable(format!("the restrictions of {host}"), error))?;
            }
        }
        Ok(())
    }
}

fn parse(json: &str) -> Result<serde_json::Value, InvalidSetting> {
    serde_json::from_str(json).map_err(|error| InvalidSetting::new("", error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        model::{Actor, Body},
        samples,
    };

    fn cluster() -> ClusterState {
        let created = Body::ClusterCreated(Box::new(samples::cluster_created("demo.test")));
        ClusterState::default().after(created, Actor::Node(NodeId(1))).expect("created")
    }

    fn with_fields(key: Key, json: &str) -> ClusterState {
        let mut state = cluster();
        state.named_fields.insert(key, json.to_owned());
        state
    }

    fn reload(state: &ClusterState) -> Result<ClusterState, CodecError> {
        ClusterState::decode(&state.encode().expect("encoded"))
    }

    #[test]
    fn a_state_with_unreadable_settings_is_refused_with_the_object_and_the_field() {
        let readable = reload(&with_fields(Key::Cluster, r#"{"requestsOnDisk":true}"#)).expect("decoded");
        assert!(readable.cluster_spec().expect("settings").requests_on_disk);
        for (key, json, expected) in [
            (Key::Cluster, r#"{"requestsOnDisk":"yes"}"#, "cluster, field requestsOnDisk: invalid type"),
            (Key::Cluster, r#"{"later":1}"#, "cluster, field later: unknown field"),
            (Key::Cluster, r#"{"requestsOn"#, "cluster: EOF"),
            (Key::BlockList("spam".parse().expect("a name")), "7", " spam: invalid type"),
        ] {
            let error = reload(&with_fields(key, json)).expect_err(json).to_string();
            assert!(error.contains(expected) && error.contains("start the version"), "{error}");
        }
    }

    #[test]
    fn a_deadline_with_unreadable_settings_is_refused() {
        let object = serde_json::json!({ "key": Key::Cluster, "name": "", "before": "7", "repeated": [] });
        let deadline = crate::model::deadline::Deadline {
            id: crate::values::DeadlineId(3),
            until: Timestamp(2),
            since: Timestamp(1),
            revision: crate::values::Revision::default(),
            author: Actor::Node(NodeId(1)),
            org: None,
            is_by_org: false,
            objects: vec![serde_json::from_value(object).expect("an object")],
            departures: BTreeSet::new(),
            last_object_id: 0,
        };
        let mut state = cluster();
        state.history.deadlines.pending.insert(deadline.id, deadline);
        let error = reload(&state).expect_err("unreadable").to_string();
        assert!(error.contains("cluster in temporary change 3"), "{error}");
    }

    #[test]
    fn from_level_8_no_command_stores_unreadable_settings() {
        let before = cluster();
        let mut after = with_fields(Key::Cluster, r#"{"requestsOnDisk":"yes"}"#);
        after.update_specs(&before);
        after.feature_level = feature::SEVENTH;
        assert_eq!(after.refuse_unreadable(&before), Ok(()));
        assert_eq!(after.cluster_spec(), before.cluster_spec());
        after.feature_level = feature::EIGHTH;
        let refusal = BatchRefusal::new(&Key::Cluster, "requestsOnDisk", Fault::Malformed);
        assert_eq!(after.refuse_unreadable(&before), Err(Refusal::Batch(refusal)));
    }
}
