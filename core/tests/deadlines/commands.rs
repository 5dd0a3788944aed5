//! The rule for deadlines: afterwards, nobody gets in who would not get in if the temporary changes had never been made.
//!
//! A twin of the cluster gets the same commands without the temporary ones. `PROPTEST_CASES` and `PROPTEST_RNG_SEED` select other cases.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
    time::Duration,
};

use pangolin_core::{
    ClusterState, DeadlineId, Timestamp,
    access::{
        Access, Basic, RequestFacts, Session, check_access,
        device::ClientDevice,
        ports::{PortEntry, PortGuard},
        sign_in::roles_in,
    },
    edit::revert::deadline::{closed_at, lasting_restrictions, overdue, with_restrictions},
    model::{Batch, Key, Kind, Order, Spec, access::VpnAccess},
};
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::{
    fields::{FIELDS, Field, KINDS},
    lab::{HOUR, Lab, hash, root},
};
use crate::facts::{full::find, slug};

const AFTER_ALL_DEADLINES: Timestamp = Timestamp(1000 * HOUR);

/// The objects whose settings the commands change.
#[derive(Clone)]
struct Objects {
    resource: Key,
    target: Key,
    site: Key,
    user: Key,
}

impl Objects {
    /// Adds a target to `wiki`.
    fn create(lab: &mut Lab) -> Self {
        let resource = lab.resource("wiki").expect("a resource");
        let site = find(&lab.state, Kind::Site, "b");
        let settings =
            json!({ "resourceId": resource.id(), "siteId": site.id(), "ip": "10.0.0.6", "port": 81 });
        lab.commit(lab.creation(Kind::Target, &settings));
        let target = Key::Target(*lab.state.targets().keys().next_back().expect("a target"));
        Self { resource, target, site, user: lab.user("alice") }
    }

    fn key(&self, kind: Kind) -> Key {
        match kind {
            Kind::Resource => self.resource.clone(),
            Kind::Target => self.target.clone(),
            Kind::Site => self.site.clone(),
            Kind::User => self.user.clone(),
            _ => Key::Org(slug("acme")),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Verb {
    Set,
    /// Adds the entries of the value to a list. For other fields, it sets the value.
    Add,
    /// The same for a removal.
    Remove,
}

/// What an operator asks for. Unlike a batch, it has a meaning for any state.
#[derive(Clone, Debug)]
struct Command {
    kind: Kind,
    path: String,
    verb: Verb,
    value: Value,
}

fn field_of<'a>(settings: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(settings, |value, name| &mut value[name])
}

impl Command {
    fn set(kind: Kind, path: &str, value: Value) -> Self {
        Self { kind, path: path.to_owned(), verb: Verb::Set, value }
    }

    /// Returns `None` if the command is refused.
    fn batch(&self, state: &ClusterState, objects: &Objects) -> Option<Batch> {
        let key = objects.key(self.kind);
        let mut settings = state.spec(&key)?.to_json();
        let field = field_of(&mut settings, &self.path);
        let mut entries = field.as_array().cloned().unwrap_or_default();
        *field = match (self.verb, self.value.as_array()) {
            (Verb::Add | Verb::Remove, Some(named)) => {
                entries.retain(|entry| !named.iter().any(|one| is_same_entry(entry, one)));
                if matches!(self.verb, Verb::Add) {
                    entries.extend(named.iter().cloned());
                }
                entries.into()
            }
            _ => self.value.clone(),
        };
        if self.kind == Kind::Resource {
            self.complete(&mut settings["access"]);
        }
        let mut spec = Spec::from_json(self.kind, &settings).ok()?;
        spec.prepare(&key, state.spec(&key)).ok()?;
        let mut batch = Batch::default();
        batch.put(state, key, &spec);
        state.preview_settings(&batch, root()).ok().map(|_| batch)
    }

    /// As in the API, a method protects a public resource, and a public one has neither people nor the VPN.
    fn complete(&self, access: &mut Value) {
        let methods = ["access.pin", "access.password", "access.basic", "access.signIn", "access.guests"];
        let is_empty = [Value::Null, json!({}), json!([])].contains(&self.value);
        if self.path.starts_with("access.signIn.") || (methods.contains(&self.path.as_str()) && !is_empty) {
            access["public"] = json!(false);
        }
        if access["public"] == true {
            for (name, value) in [
                ("signIn", Value::Null),
                ("guests", json!([])),
                ("vpn", json!("off")),
                ("admitSeconds", Value::Null),
            ] {
                access[name] = value;
            }
        }
    }
}

/// Rules are the same if they have the same number.
fn is_same_entry(one: &Value, other: &Value) -> bool {
    let number = |entry: &Value| entry.as_str()?.split([' ', ':']).next()?.parse::<u32>().ok();
    one == other || (number(one).is_some() && number(one) == number(other))
}

#[derive(Clone, Debug)]
enum Step {
    Permanent(Command),
    /// With the hours until its deadline.
    Temporary(Command, u64),
    /// The next deadline passes.
    Deadline,
}

impl Step {
    /// As in the API, the same secret gets another hash each time.
    fn with_salt(&self, salt: usize) -> Self {
        let mut step = self.clone();
        if let Self::Permanent(command) | Self::Temporary(command, _) = &mut step {
            let text = command.value.to_string().replace(&hash(""), &hash(&format!("{salt}$")));
            command.value = text.parse().expect("JSON");
        }
        step
    }
}

/// Each case uses a few fields, so that its commands often affect each other.
fn steps() -> impl Strategy<Value = Vec<Step>> {
    let public = FIELDS.iter().find(|field| field.path == "access.public").expect("a field").clone();
    let topic = (vec(select(FIELDS.clone()), 1..4), any::<bool>());
    topic.prop_flat_map(move |(mut fields, has_public)| {
        fields.extend(has_public.then(|| public.clone()));
        let command = move || {
            let verbs = select(vec![Verb::Set, Verb::Set, Verb::Add, Verb::Remove]);
            (select(fields.clone()), any::<prop::sample::Index>(), verbs).prop_map(|(field, index, verb)| Command {
                value: index.get(&field.samples).clone(),
                kind: field.kind,
                path: field.path,
                verb,
            })
        };
        let temporary = || (command(), 1..4_u64).prop_map(|(command, hours)| Step::Temporary(command, hours));
        let later = prop_oneof![6 => command().prop_map(Step::Permanent), 3 => temporary(), 1 => Just(Step::Deadline)];
        (vec(command().prop_map(Step::Permanent), 0..4), temporary(), vec(later, 1..5))
            .prop_map(|(earlier, first, later)| [earlier, vec![first], later].concat())
    })
}

/// A cluster, and its twin without temporary changes.
struct Twins {
    objects: Objects,
    real: Lab,
    twin: Lab,
}

impl Twins {
    fn after(steps: &[Step]) -> Self {
        static START: LazyLock<(Objects, Lab)> = LazyLock::new(|| {
            let mut lab = Lab::new();
            (Objects::create(&mut lab), lab)
        });
        let (objects, lab) = START.clone();
        let mut twins = Self { objects, real: lab.clone(), twin: lab };
        steps.iter().enumerate().for_each(|(index, step)| twins.run(&step.with_salt(index)));
        twins
    }

    fn run(&mut self, step: &Step) {
        let objects = &self.objects;
        match step {
            Step::Permanent(command) => {
                let edit = |state: &ClusterState| command.batch(state, objects);
                let Some(batch) = edit(&self.real.state) else { return };
                // Access that is repeated stays temporary, and the command says so. The twin would lose its people instead.
                let is_declined = command.path == "access.public"
                    && command.value == true
                    && self.real.settings(&objects.resource)["access"]["public"] == true;
                let earlier = lasting_restrictions(&self.real.state, &batch, &|state, _| edit(state));
                self.real
                    .apply(&root(), with_restrictions(batch, earlier).expect("encoded"))
                    .expect("accepted");
                if let Some(batch) = edit(&self.twin.state).filter(|_| !is_declined) {
                    self.twin.commit(batch);
                }
            }
            Step::Temporary(command, hours) => {
                // A change without an effect is refused.
                let _ = command
                    .batch(&self.real.state, objects)
                    .map(|batch| self.real.try_temporarily(batch, &root(), *hours));
            }
            Step::Deadline => drop(self.due().first().map(|id| self.real.end(*id))),
        }
    }

    fn due(&self) -> Vec<DeadlineId> {
        overdue(&self.real.state, AFTER_ALL_DEADLINES).iter().map(|deadline| deadline.id).collect()
    }

    fn end_all(&mut self) {
        for id in self.due() {
            self.real.end(id);
        }
    }

    /// Returns a visitor who gets in at `state`, but not at the twin.
    fn intruder(&self, state: &ClusterState) -> Option<String> {
        admitted(state, &self.objects).difference(&admitted(&self.twin.state, &self.objects)).next().cloned()
    }
}

/// Describes the sample requests and connections that the checks of the edge admit.
fn admitted(state: &ClusterState, objects: &Objects) -> BTreeSet<String> {
    let settings = KINDS.map(|kind| (kind, state.spec(&objects.key(kind)).expect("there").to_json()));
    let settings = BTreeMap::from(settings);
    let value =
        |field: &Field| field.path.split('.').fold(&settings[&field.kind], |value, name| &value[name]);
    let is_enabled = |field: &&Field| field.path != "enabled" || value(field) == true;
    if !FIELDS.iter().all(|field| is_enabled(&field)) {
        return BTreeSet::new();
    }
    let mut found = requests(state, objects);
    let Some(Spec::Resource(spec)) = state.spec(&objects.resource) else { panic!("no resource") };
    if !found.is_empty() {
        // Traefik and the limiters decide about these.
        let missing = ["office@file", "compress@file"]
            .into_iter()
            .filter(|name| !spec.middlewares.iter().any(|own| own == name));
        found.extend(missing.map(|name| format!("a visitor whom {name} refuses")));
        for field in FIELDS.iter().filter(|field| field.order == Some(Order::Lower)) {
            let limit = value(field).as_u64().unwrap_or(u64::MAX);
            found.extend(
                [601, 1201]
                    .into_iter()
                    .filter(|used| *used <= limit)
                    .map(|used| format!("a visitor with {used} of {}", field.path)),
            );
        }
    }
    // These give rights that no request shows.
    for field in
        FIELDS.iter().filter(|field| field.order == Some(Order::Off) && !field.path.starts_with("access."))
    {
        found.extend((value(field) == true).then(|| format!("{} of {:?}", field.path, field.kind)));
    }
    for (name, port) in &spec.ports {
        let guard = PortGuard { rules: &port.rules(name.0), is_private: false, admits_networks: false };
        let clients = [[192, 0, 2, 1], [198, 51, 100, 1], [203, 0, 113, 1]].into_iter();
        let clients = clients.filter(|client| guard.entry((*client).into(), false) == PortEntry::Open);
        found.extend(clients.map(|client| format!("{client:?} at {name}")));
    }
    found
}

fn requests(state: &ClusterState, objects: &Objects) -> BTreeSet<String> {
    let Key::Resource(id) = objects.resource else { panic!("no resource") };
    let resource = &state.resources()[&id];
    let access = state.access_of(id);
    let policy = state.access_policy(resource);
    let until = Timestamp(9);
    let device = ClientDevice::Known { person: None, until };
    let stranger = RequestFacts::anonymous(&resource.host, [203, 0, 113, 1].into(), Timestamp(1));
    let users: Vec<_> = state.users().values().filter(|user| !state.is_suspended(user.id)).collect();
    let roles: Vec<_> = users.iter().map(|user| roles_in(state, user, &resource.org)).collect();
    let mut visitors = vec![("anyone".to_owned(), stranger.clone())];
    let mut found = BTreeSet::new();
    for (user, roles) in users.iter().zip(&roles) {
        for factors in [1, 2] {
            let person =
                Some(Session::Open { user: &user.email, roles, factors, until, idle: Duration::ZERO });
            let name = format!("{} with {factors} factors", user.name);
            let mut in_vpn = RequestFacts { session: person, ..stranger.clone() };
            visitors.push((name.clone(), in_vpn.clone()));
            in_vpn.network.profile = person;
            visitors.push((format!("{name} in the VPN"), in_vpn.clone()));
            let with_profile = RequestFacts { session: None, ..in_vpn };
            let has_private_port = state.resource_spec(id).is_some_and(|spec| !spec.private_ports.is_empty());
            if has_private_port
                && matches!(check_access(&policy.for_ports(true), &with_profile).access, Access::Allow(_))
            {
                found.insert(format!("{name} at the private port"));
            }
            // If the VPN is required, the profile replaces the sign-in of the same person.
            let is_required = access.vpn == VpnAccess::Only;
            let way = if is_required { "in the VPN" } else { "with only the profile" };
            visitors.push((format!("{name} {way}"), with_profile));
        }
    }
    for secret in ["1", "2"] {
        let is_known = |stored: Option<&pangolin_core::model::Secret<String>>| {
            stored.is_some_and(|stored| stored.0.ends_with(&format!("${secret}")))
        };
        let pin = if is_known(access.pin.as_ref()) { policy.pin } else { None };
        let password = if is_known(access.password.as_ref()) { policy.password } else { None };
        let basic = is_known(access.basic.get("bot")).then_some(Basic::Correct);
        visitors.push((format!("PIN {secret}"), RequestFacts { pin, ..stranger.clone() }));
        visitors.push((format!("password {secret}"), RequestFacts { password, ..stranger.clone() }));
        visitors.push((format!("Basic {secret}"), RequestFacts { basic, ..stranger.clone() }));
    }
    for guest in ["guest@example.org", "other@example.org"] {
        visitors.push((guest.to_owned(), RequestFacts { mail: Some(guest), ..stranger.clone() }));
    }
    let mut television = stranger.clone();
    television.network.admitted_until = Some(until);
    visitors.push(("an admitted network".to_owned(), television));
    for (name, visitor) in visitors {
        let script = RequestFacts {
            method: "POST",
            origin: Some("https://a.example"),
            cross_origin: true,
            ..visitor.clone()
        };
        let variants =
            [("/", visitor.clone()), ("/a", visitor.clone()), ("/b", visitor), ("/script", script)];
        for (path, variant) in variants {
            for device in [None, Some(&device)] {
                let request = RequestFacts { path, device, ..variant.clone() };
                if matches!(check_access(&policy, &request).access, Access::Allow(_)) {
                    found.insert(format!("{name} at {path}, device: {}", device.is_some()));
                }
            }
        }
    }
    found
}

proptest! {
    #![proptest_config(ProptestConfig { cases: pangolin_test_support::usually_a_quarter(400), rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn nobody_gets_in_who_would_not_without_the_temporary_commands(steps in steps()) {
        let mut twins = Twins::after(&steps);
        let without_quorum = closed_at(&twins.real.state, AFTER_ALL_DEADLINES);
        twins.end_all();
        prop_assert_eq!(twins.intruder(&twins.real.state), None, "after the reverts");
        prop_assert_eq!(twins.intruder(&without_quorum), None, "without a quorum");
    }
}

#[test]
fn requirements_return_and_repeated_restrictions_stay_without_refusing_anyone_else() {
    let resource = |path: &str, value: Value| Command::set(Kind::Resource, path, value);
    let permanent = |path: &str, value: Value| Step::Permanent(resource(path, value));
    let temporary = |path: &str, value: Value| Step::Temporary(resource(path, value), 1);
    let suspension = Command::set(Kind::User, "suspended", json!(true));
    let public = temporary("access.public", json!(true));
    let members = permanent("access.signIn.members", json!(true));
    let [office, compress] = [json!(["office@file"]), json!(["compress@file"])];
    for (steps, kind, path, expected) in [
        (
            vec![permanent("access.vpn", json!("only")), public.clone(), members],
            Kind::Resource,
            "access.vpn",
            json!("only"),
        ),
        (
            vec![
                permanent("access.signIn.secondFactor", json!(true)),
                public.clone(),
                permanent("access.pin", json!(hash("2"))),
            ],
            Kind::Resource,
            "access.signIn.secondFactor",
            json!(true),
        ),
        (
            vec![public.clone(), permanent("access.vpn", json!("only"))],
            Kind::Resource,
            "access.vpn",
            json!("only"),
        ),
        (
            vec![
                permanent("middlewares", office),
                temporary("middlewares", json!([])),
                permanent("middlewares", compress),
            ],
            Kind::Resource,
            "middlewares",
            json!(["compress@file", "office@file"]),
        ),
        (
            vec![temporary("access.pin", Value::Null), permanent("access.pin", Value::Null)],
            Kind::Resource,
            "access.pin",
            Value::Null,
        ),
        (
            vec![Step::Temporary(suspension.clone(), 1), Step::Permanent(suspension)],
            Kind::User,
            "suspended",
            json!(true),
        ),
        (
            vec![public, permanent("access.public", json!(true))],
            Kind::Resource,
            "access.public",
            json!(false),
        ),
    ] {
        let mut twins = Twins::after(&steps);
        twins.end_all();
        let mut settings = twins.real.settings(&twins.objects.key(kind));
        assert_eq!(*field_of(&mut settings, path), expected, "{steps:?}");
        assert_eq!(twins.real.settings(&twins.objects.resource)["enabled"], true, "{steps:?}");
    }
}
