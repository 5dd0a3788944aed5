//! Compares two states to find out what a command has changed.
//!
//! The maps are persistent, so only the parts that the two states do not share are compared.

mod access;
mod accounts;
mod databases;
mod deadlines;
mod devices;
mod dns;
mod dns_providers;
mod floating;
pub(crate) mod grants;
mod issuance;
mod keyring;
mod logouts;
mod memberships;
mod oidc;
mod problems;
pub(crate) mod settings;
mod tunnels;
mod vpn;
mod whole;

use imbl::{OrdMap, ordmap::DiffItem};

pub(crate) use self::dns::{Difference, added_or_removed, differences};
use crate::model::legacy::RetiredBody;
use crate::{
    model::{
        Body, Object,
        cluster::keyring::KeyringChange,
        decision::{
            Aspect, CHANGES_MAX, Change, ChangeKind, Decision, Edit, NodeName, Subject, VALUE_MAX,
            WHOLE_BYTES_MAX, WHOLE_CHANGES_MAX,
        },
        record::{
            ApiKey, Certificate, Connector, Digest, Domain, HealthCheck, JoinToken, KeyScope, Method, Node,
            Org, Placement, RecoveryPublic, Resource, Role, Settings, Site, Target, Upgrade, UpgradeNode,
            UpgradeStep, User,
        },
    },
    state::{ClusterState, legacy::labels::autopilot_edits},
    values::{CertificateId, HostName, NodeId, cut, feature, url_host},
};

impl ClusterState {
    /// Returns the changes from this state to `after`, the result of the command `body`.
    pub(super) fn changes_to(&self, after: &Self, body: &Body) -> Changed {
        let found = after.command_change(body).into_iter().collect();
        let room = if self.feature_level >= feature::EIGHTH { WHOLE_BYTES_MAX } else { 0 };
        let found = Changed { first: found, more: 0, limit: WHOLE_CHANGES_MAX, room };
        // Encryption with another key is not a change for users.
        if matches!(body, Body::Keyring(change) if matches!(**change, KeyringChange::Rewrapped(_))) {
            return found;
        }
        self.add_changes_to(after, found)
    }

    /// Returns all changes of a decision that lists only the first ones. The decision has changed this state to `after`.
    #[must_use]
    pub fn all_changes_of(&self, decision: &Decision, after: &Self) -> Vec<Change> {
        let of_command = |change: &&Change| {
            matches!(change.what, ChangeKind::LineageBegun { .. } | ChangeKind::Restored { .. })
        };
        let first = decision.changes.iter().take_while(of_command).cloned().collect();
        self.add_changes_to(after, Changed { first, more: 0, limit: usize::MAX, room: usize::MAX }).first
    }

    fn add_changes_to(&self, after: &Self, found: Changed) -> Changed {
        let mut changes = Changes { before: self, after, found };
        if after.time < self.time {
            return changes.of_time_reset();
        }
        changes.cluster();
        changes.nodes();
        // The order is part of the stored decisions.
        match changes.has_labels() {
            true => changes.users_and_orgs(),
            false => changes.settings(),
        }
        changes.sites();
        changes.published();
        changes.certificates();
        changes.dns();
        changes.issuance();
        changes.keyring();
        if changes.has_labels() {
            changes.traffic();
            changes.routing();
        }
        changes.access();
        changes.credentials();
        changes.identity();
        changes.tunnels();
        changes.limits();
        changes.devices();
        changes.problems();
        changes.databases();
        changes.dns_providers();
        changes.vpn();
        changes.pending_memberships();
        changes.floating();
        changes.withdrawals();
        changes.oidc_keys();
        changes.deadlines();
        changes.sign_outs();
        changes.grants();
        changes.found
    }

    /// Returns a change that only the command shows, not the records.
    fn command_change(&self, body: &Body) -> Option<Change> {
        let what = match body {
            Body::LeadershipHanded { from, to } if from != to => {
                ChangeKind::Handed { from: self.node_name(*from), to: self.node_name(*to) }
            }
            Body::LineageBegun(begun) => {
                ChangeKind::LineageBegun { lineage: begun.lineage, from: begun.from }
            }
            Body::Tunnels(change) => return self.tunnels_change(change),
            Body::People(change) => return self.departure(change),
            Body::Oidc(change) => return self.abandoned_logouts(change),
            Body::Retired(RetiredBody::CatalogReplaced { from, .. }) => ChangeKind::Restored { from: *from },
            Body::Batch(batch) => ChangeKind::Restored { from: batch.restores? },
            _ => return None,
        };
        Some(Change { subject: Subject::cluster(), what })
    }

    /// Returns a node with its name. For removed nodes, this is the last known name.
    #[must_use]
    pub fn node_name(&self, id: NodeId) -> NodeName {
        let known = self.topology.nodes.get(&id).map(|node| node.spec.name.to_string());
        let name = known.or_else(|| {
            let left = self.history.decisions.latest(&Object::Node(id), Aspect::Existence)?;
            left.name_of(id).map(str::to_owned)
        });
        NodeName { id, name: name.unwrap_or_default() }
    }
}

/// The changes made by a command.
pub(super) struct Changed {
    /// The first changes, up to the limit of a decision.
    pub(super) first: Vec<Change>,
    /// Number of further changes. A restored catalog can have 100,000.
    pub(super) more: u32,
    /// Maximum length of `first`.
    limit: usize,
    /// Bytes that are left for whole values, and for more than [`CHANGES_MAX`] changes.
    room: usize,
}

impl Changed {
    fn is_full(&self) -> bool {
        self.first.len() >= if self.room > 0 { self.limit } else { CHANGES_MAX }
    }

    fn push(&mut self, change: impl FnOnce() -> Change) {
        if self.is_full() {
            self.more = self.more.saturating_add(1);
            return;
        }
        let change = change();
        self.room = self.room.saturating_sub(change.size());
        self.first.push(change);
    }
}

/// Collects the changes between two states.
pub(crate) struct Changes<'a> {
    pub(crate) before: &'a ClusterState,
    pub(crate) after: &'a ClusterState,
    found: Changed,
}

/// The states in which the two versions of a record exist.
#[derive(Clone, Copy)]
pub(crate) struct States<'a> {
    before: &'a ClusterState,
    after: &'a ClusterState,
}

/// A record that can be the subject of a change.
pub(crate) trait Record: Clone + PartialEq {
    fn subject(&self, state: &ClusterState) -> Subject;

    /// Returns the values that differ.
    fn edits(&self, _after: &Self, _states: States<'_>) -> Edits {
        Edits::default()
    }

    /// Returns other changes, such as a new status.
    fn transitions(&self, _after: &Self, _state: &ClusterState) -> Vec<ChangeKind> {
        Vec::new()
    }
}

/// Collects values that differ.
#[derive(Default)]
pub(crate) struct Edits(Vec<Edit>);

impl Edits {
    pub(crate) fn value<T: PartialEq>(
        mut self,
        field: &str,
        before: &T,
        after: &T,
        text: impl Fn(&T) -> String,
    ) -> Self {
        if before != after {
            let [before, after] = [before, after].map(|value| cut(&text(value), VALUE_MAX));
            self.0.push(Edit { field: field.to_owned(), before, after });
        }
        self
    }

    pub(crate) fn text<T: PartialEq + ToString>(self, field: &str, before: &T, after: &T) -> Self {
        self.value(field, before, after, ToString::to_string)
    }

    pub(crate) fn optional<T: PartialEq + ToString>(
        self,
        field: &str,
        before: &Option<T>,
        after: &Option<T>,
    ) -> Self {
        self.value(field, before, after, |value| value.as_ref().map(ToString::to_string).unwrap_or_default())
    }

    pub(crate) fn flag(self, field: &str, before: bool, after: bool) -> Self {
        self.value(field, &before, &after, |flag| if *flag { "yes" } else { "no" }.to_owned())
    }

    fn secret(self, field: &str, before: Digest, after: Digest) -> Self {
        self.value(field, &before, &after, |_| String::new())
    }

    /// Adds a change without showing the values.
    fn changed_secret(self, field: &str) -> Self {
        self.secret(field, Digest([0; 32]), Digest([1; 32]))
    }

    pub(crate) fn into_change(self) -> Option<ChangeKind> {
        (!self.0.is_empty()).then_some(ChangeKind::Edited(self.0))
    }
}

impl Changes<'_> {
    /// Returns whether changes of settings have the English labels of earlier versions, instead of the names of fields.
    pub(crate) fn has_labels(&self) -> bool {
        self.before.feature_level < feature::THIRD
    }

    pub(crate) fn push(&mut self, subject: Subject, what: ChangeKind) {
        self.found.push(|| Change { subject, what });
    }

    /// Adds edits, if there are any. Edits of removed objects are ignored.
    pub(crate) fn edited(&mut self, subject: impl Into<Option<Subject>>, edits: Edits) {
        if let Some((subject, what)) = subject.into().zip(edits.into_change()) {
            self.push(subject, what);
        }
    }

    pub(crate) fn records<K: Ord, V: Record>(&mut self, of: impl Fn(&ClusterState) -> &OrdMap<K, V>) {
        let before = self.before;
        let after = self.after;
        for item in of(before).diff(of(after)) {
            match item {
                DiffItem::Add(_, record) => {
                    self.found.push(|| Change { subject: record.subject(after), what: ChangeKind::Made });
                }
                DiffItem::Remove(_, record) => {
                    self.found.push(|| Change { subject: record.subject(before), what: ChangeKind::Gone });
                }
                DiffItem::Update { old: (_, old), new: (_, new) } => {
                    let edited = old.edits(new, States { before, after }).into_change();
                    for what in old.transitions(new, after).into_iter().chain(edited) {
                        self.found.push(|| Change { subject: new.subject(after), what });
                    }
                }
            }
        }
    }

    /// Returns the new time and the credentials that have ended. Corrected times of other records are not changes.
    fn of_time_reset(mut self) -> Changed {
        self.edited(Subject::cluster(), Edits::default().text("time", &self.before.time, &self.after.time));
        self.records(|state| &state.topology.join_tokens);
        self.access();
        self.credentials();
        self.tunnels();
        self.devices();
        self.found
    }

    fn cluster(&mut self) {
        let before = self.before;
        let after = self.after;
        if before.setup.cluster.is_none() && after.setup.cluster.is_some() {
            self.push(Subject::cluster(), ChangeKind::Made);
        }
        if let (Some(old), Some(new)) = (&before.setup.settings, &after.setup.settings) {
            self.edited(Subject::cluster(), settings_edits(old, new));
        }
        let [old, new] = [before, after]
            .map(|state| state.second_name().map_or("none", |second| second.name.host.as_str()));
        self.edited(Subject::cluster(), Edits::default().text("second name of the control host", &old, &new));
        // The first feature level is set by `init`, so it is not a change.
        if before.setup.cluster.is_some() {
            let level = Edits::default().text("feature level", &before.feature_level, &after.feature_level);
            self.edited(Subject::cluster(), level);
        }
        let stage = |upgrade: &Option<Upgrade>| match upgrade {
            None => "none",
            Some(Upgrade { rollback: false, .. }) => "under way",
            Some(Upgrade { rollback: true, .. }) => "being rolled back",
        };
        let old = stage(&before.setup.upgrade);
        let new = stage(&after.setup.upgrade);
        self.edited(Subject::cluster(), Edits::default().text("upgrade", &old, &new));
        if self.has_labels() {
            self.edited(
                Subject::cluster(),
                autopilot_edits(&before.topology.autopilot, &after.topology.autopilot),
            );
        }
        let has_next = |state: &ClusterState| state.cluster_keys.authority_replacement.next.is_some();
        let next = Edits::default().flag(
            "new authority for connections between nodes",
            has_next(before),
            has_next(after),
        );
        self.edited(Subject::cluster(), next);
        if let (Some(old), Some(new)) = (&before.setup.cluster, &after.setup.cluster)
            && old.authority.certificate != new.authority.certificate
        {
            let edits = Edits::default().changed_secret("authority for connections between nodes");
            self.edited(Subject::cluster(), edits);
        }
        let named = |key: &Option<RecoveryPublic>| {
            key.iter().flat_map(|key| &key.0[..4]).map(|byte| format!("{byte:02x}")).collect()
        };
        let old = before.recovery_key();
        let new = after.recovery_key();
        self.edited(Subject::cluster(), Edits::default().value("recovery key", &old, &new, named));
        if let Some(leads) = after.topology.leadership
            && before
                .topology
                .leadership
                .is_none_or(|known| (known.term, known.node) != (leads.term, leads.node))
        {
            let earlier = before.topology.leadership.map(|known| before.node_name(known.node));
            let leader = after.node_name(leads.node);
            self.push(Subject::cluster(), ChangeKind::Leads { term: leads.term, leader, before: earlier });
        }
    }

    fn nodes(&mut self) {
        self.records(|state| &state.topology.nodes);
        let before = self.before;
        let after = self.after;
        if let (Some(old), Some(new)) = (&before.setup.upgrade, &after.setup.upgrade) {
            let step = |node: &UpgradeNode| match node.step {
                UpgradeStep::Waiting => "waiting",
                UpgradeStep::UnderWay => "under way",
                UpgradeStep::Done => "done",
            };
            for (id, node) in &new.nodes {
                let known = old.nodes.get(id).map_or("", step);
                let edits = Edits::default().text("upgrade", &known, &step(node));
                self.edited(after.topology.nodes.get(id).map(|node| node.subject(after)), edits);
            }
        }
        self.records(|state| &state.topology.join_tokens);
    }

    fn sites(&mut self) {
        let before = self.before;
        let after = self.after;
        if self.has_labels() {
            self.records(|state| &state.connectivity.sites);
        }
        for Difference { key, old, new } in
            differences(&before.connectivity.placements, &after.connectivity.placements)
        {
            // The placement of a removed site is removed with it, which is not reported separately.
            if let (Some(site), Some(new)) = (after.connectivity.sites.get(key), new) {
                self.push(site.subject(after), placed(old, new, after));
            }
        }
        for Difference { key, old, new } in
            differences(&before.connectivity.registrations, &after.connectivity.registrations)
        {
            let what = new.and_then(|new| registered(old, new));
            if let (Some(site), Some(what)) = (after.connectivity.sites.get(key), what) {
                self.push(site.subject(after), what);
            }
        }
    }

    fn certificates(&mut self) {
        let before = self.before;
        let after = self.after;
        for Difference { key, old, new } in differences(&before.tls.certificates, &after.tls.certificates) {
            let what = match new {
                // Only the encryption of the private key has changed.
                Some(new) if old.is_some_and(|old| old.generation == new.generation) => continue,
                Some(Certificate { generation, not_after, .. }) => {
                    ChangeKind::Issued { generation: *generation, not_after: *not_after }
                }
                None => ChangeKind::Gone,
            };
            let names = new.or(old).map(|certificate| certificate.names.as_slice());
            self.push(certificate_named(*key, names.unwrap_or_default(), after), what);
        }
    }
}

fn settings_edits(before: &Settings, after: &Settings) -> Edits {
    let Settings { zone, control_host, tunnel_network, ttl } = before;
    Edits::default()
        .text("zone", zone, &after.zone)
        .text("control host", control_host, &after.control_host)
        .text("tunnel network", tunnel_network, &after.tunnel_network)
        .text("TTL", ttl, &after.ttl)
}

fn placed(old: Option<&Placement>, new: &Placement, after: &ClusterState) -> ChangeKind {
    ChangeKind::Placed {
        home: after.node_name(new.home),
        from: old.map(|old| after.node_name(old.home)),
        standbys: new.standbys.iter().map(|id| after.node_name(*id)).collect(),
        epoch: new.epoch,
    }
}

fn registered(old: Option<&Connector>, new: &Connector) -> Option<ChangeKind> {
    let Connector { tunnel_key, version, multi_homed, since: _ } = new;
    match old {
        Some(old) if old.tunnel_key == *tunnel_key => Edits::default()
            .text("version of the connector", &old.version, version)
            .flag("tunnels to several nodes", old.multi_homed, *multi_homed)
            .into_change(),
        _ => Some(ChangeKind::Registered {
            version: version.clone(),
            multi_homed: *multi_homed,
            first: old.is_none(),
        }),
    }
}

fn certificate_named(id: CertificateId, names: &[HostName], state: &ClusterState) -> Subject {
    let org = names.iter().find_map(|name| state.name_service.owner_of(name)).cloned();
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    Subject { object: Object::Certificate(id), name: names.join(", "), org }
}

impl Record for Node {
    fn subject(&self, _: &ClusterState) -> Subject {
        Subject { object: Object::Node(self.id), name: self.spec.name.to_string(), org: None }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        let old = &self.spec;
        let new = &after.spec;
        let addresses = |addresses: &Vec<std::net::IpAddr>| {
            addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        Edits::default()
            .text("name", &old.name, &new.name)
            .text("peer address", &old.peer_address, &new.peer_address)
            .secret("certificate key", old.spki, new.spki)
            .value("public addresses", &old.public_addresses, &new.public_addresses, addresses)
            .text("HTTPS port", &old.https_port, &new.https_port)
            .text("tunnel endpoint", &old.tunnel_endpoint, &new.tunnel_endpoint)
            .secret("tunnel key", Digest(old.tunnel_key.0), Digest(new.tunnel_key.0))
            .optional("region", &old.region, &new.region)
            .text("version", &old.version, &new.version)
            .text("highest feature level", &old.feature_level, &new.feature_level)
            .flag("votes by an operator's wish", self.promoted, after.promoted)
            .optional("replaced by", &self.replaced_by, &after.replaced_by)
    }

    fn transitions(&self, after: &Self, _: &ClusterState) -> Vec<ChangeKind> {
        let judged = (self.verdict != after.verdict).then_some(ChangeKind::Judged(after.verdict));
        let wanted = (self.admin != after.admin).then_some(ChangeKind::Wanted(after.admin));
        judged.into_iter().chain(wanted).collect()
    }
}

impl Record for JoinToken {
    fn subject(&self, _: &ClusterState) -> Subject {
        Subject { object: Object::Token(self.id), name: String::new(), org: None }
    }

    fn transitions(&self, after: &Self, state: &ClusterState) -> Vec<ChangeKind> {
        // The same ID with other properties is a new token.
        let another = (Self { used: after.used, ..self.clone() } != *after).then_some(ChangeKind::Made);
        let used = after.used.filter(|_| self.used.is_none());
        another.into_iter().chain(used.map(|(_, node)| ChangeKind::Used(state.node_name(node)))).collect()
    }
}

impl Record for Org {
    fn subject(&self, _: &ClusterState) -> Subject {
        Subject { object: Object::Org(self.id.clone()), name: self.name.clone(), org: Some(self.id.clone()) }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default().text("name", &self.name, &after.name)
    }
}

impl Record for User {
    fn subject(&self, _: &ClusterState) -> Subject {
        Subject { object: Object::User(self.id), name: self.email.clone(), org: None }
    }

    fn edits(&self, after: &Self, States { before: before_state, after: after_state }: States<'_>) -> Edits {
        let memberships = |user: &Self, state: &ClusterState| {
            let memberships = user.memberships.iter().map(|(org, roles)| {
                let roles = roles
                    .iter()
                    .filter_map(|id| state.principals.roles.get(id))
                    .map(|role| role.name.as_str());
                format!("{org} ({})", roles.collect::<Vec<_>>().join(", "))
            });
            memberships.collect::<Vec<_>>().join(", ")
        };
        let old = memberships(self, before_state);
        let new = memberships(after, after_state);
        Edits::default()
            .text("name", &self.name, &after.name)
            .flag("administrator", self.administrator, after.administrator)
            .text("memberships", &old, &new)
    }
}

impl Record for Role {
    fn subject(&self, _: &ClusterState) -> Subject {
        let name = format!("{}/{}", self.org, self.name);
        Subject { object: Object::Role(self.id), name, org: Some(self.org.clone()) }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default().text("name", &self.name, &after.name)
    }
}

impl Record for ApiKey {
    fn subject(&self, _: &ClusterState) -> Subject {
        let org = match &self.scope {
            KeyScope::Cluster => None,
            KeyScope::Org(org) => Some(org.clone()),
        };
        Subject { object: Object::ApiKey(self.id.clone()), name: self.name.clone(), org }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default().text("name", &self.name, &after.name)
    }
}

impl Record for Site {
    fn subject(&self, _: &ClusterState) -> Subject {
        let name = format!("{}/{}", self.org, self.nice_id);
        Subject { object: Object::Site(self.id), name, org: Some(self.org.clone()) }
    }

    /// Ignores `config_version`, because it follows from other changes.
    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default()
            .text("name", &self.name, &after.name)
            .flag("enabled", self.enabled, after.enabled)
            .text("connector id", &self.connector_id, &after.connector_id)
            .secret("credentials of the connector", self.connector_secret, after.connector_secret)
            .text("address", &self.address, &after.address)
    }
}

impl Record for Domain {
    fn subject(&self, _: &ClusterState) -> Subject {
        let org = Some(self.org.clone());
        Subject { object: Object::Domain(self.id), name: self.name.to_string(), org }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default().text("name", &self.name, &after.name)
    }
}

impl Record for Resource {
    fn subject(&self, _: &ClusterState) -> Subject {
        let org = Some(self.org.clone());
        Subject { object: Object::Resource(self.id), name: self.host.to_string(), org }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        Edits::default().text("name", &self.name, &after.name).text("host", &self.host, &after.host).flag(
            "enabled",
            self.enabled,
            after.enabled,
        )
    }
}

/// Returns the URL of a target.
pub(crate) fn url(target: &Target) -> String {
    format!("{}://{}:{}", scheme(target.method), url_host(&target.host), target.port)
}

/// Returns the URL scheme of a protocol.
pub(crate) fn scheme(method: Method) -> &'static str {
    match method {
        Method::Http => "http",
        Method::Https => "https",
        Method::H2c => "h2c",
        Method::Tcp => "tcp",
        Method::Udp => "udp",
    }
}

impl Record for Target {
    fn subject(&self, state: &ClusterState) -> Subject {
        let resource = state.publishing.resources.get(&self.resource);
        let site = state.connectivity.sites.get(&self.site);
        let mut name = match state.feature_level >= feature::SECOND {
            true => url(self),
            // The first version has no brackets around IPv6 addresses.
            false => format!("{}://{}:{}", scheme(self.method), self.host, self.port),
        };
        if let Some(site) = site {
            name.push_str(&format!(" behind {}/{}", site.org, site.nice_id));
        }
        if let Some(resource) = resource {
            name.push_str(&format!(" for {}", resource.host));
        }
        let org = resource.map(|resource| &resource.org).or(site.map(|site| &site.org)).cloned();
        Subject { object: Object::Target(self.id), name, org }
    }

    fn edits(&self, after: &Self, _: States<'_>) -> Edits {
        let check = |check: &Option<HealthCheck>| {
            let Some(check) = check else { return "none".to_owned() };
            let path = check.path.as_deref().unwrap_or("a connection");
            format!(
                "{path} every {} s, {} s each, {} times",
                check.interval, check.timeout, check.unhealthy_threshold
            )
        };
        Edits::default()
            .value("method", &self.method, &after.method, |method| scheme(*method).to_owned())
            .text("host", &self.host, &after.host)
            .text("port", &self.port, &after.port)
            .flag("enabled", self.enabled, after.enabled)
            .value("health check", &self.health_check, &after.health_check, check)
    }
}
