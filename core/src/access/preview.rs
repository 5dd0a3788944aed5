//! Repeats the access check for logged requests, with the current settings and with changed ones.
//!
//! Where the log lacks a fact, the check runs with each possible value. If the effects differ, the effect is unknown.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    Access, AccessPolicy, Basic, Location, Pass, PlannedAccess, Reason, RequestFacts, RequestKind, Session,
    check_access,
    device::{self, ClientDevice},
    sign_in::roles_in,
    sites::AtSites,
    vpn::NetworkFacts,
};
use crate::{
    model::{
        record::Resource,
        request_log::{LoggedCredentials, LoggedRequest, Visitor},
        rules::{PlaceQuery, Rule, Values},
    },
    state::ClusterState,
    values::{CollectMap, ResourceId, Timestamp},
};

/// Most visitors with an example, for each effect.
const EXAMPLES_MAX: usize = 30;
/// How the log shows an access token in the address. The path of the service follows.
const TOKEN_IN_PATH: &str = "/.pangolin/t/…";
const FOREVER: Timestamp = Timestamp(u64::MAX);

impl LoggedCredentials {
    /// Returns what the log keeps of a request. `has_unchecked_basic`: it has Basic credentials that are not in the facts.
    #[must_use]
    pub fn of(policy: &AccessPolicy, request: &RequestFacts<'_>, has_unchecked_basic: bool) -> Self {
        let factors = |session| match session {
            Some(Session::Open { factors, until, .. }) if until > request.now => factors.max(1),
            _ => 0,
        };
        let is_valid = |pass| matches!(pass, Some(Pass::Known { until, has_uses: true }) if until.is_none_or(|until| until > request.now));
        Self {
            session_factors: factors(request.session),
            token_factors: factors(request.personal_token),
            has_pin: request.pin.is_some() && request.pin == policy.pin,
            has_password: request.password.is_some() && request.password == policy.password,
            is_guest: request.mail.is_some(),
            has_link: is_valid(request.link),
            has_token: is_valid(request.token),
            token_in_basic: request.token_in_basic,
            has_basic: (!has_unchecked_basic).then_some(request.basic == Some(Basic::Correct)),
            has_device: policy.uses_device().then(|| device::check(policy, request).is_ok()),
            is_websocket: request.kind == RequestKind::WebSocket,
            is_preflight: request.kind == RequestKind::Preflight,
            is_cross_origin: request.cross_origin,
            overrides_method: request.method_override.is_some(),
            profile_factors: factors(request.network.profile),
            is_admitted: request.network.admitted_until.is_some_and(|until| until > request.now),
            is_embedded: request.network.is_embedded,
        }
    }
}

/// The access settings of a resource before and after a change. `None`: it has no settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AccessChange {
    /// The resource.
    pub resource: ResourceId,
    /// The current settings, and the new ones.
    pub settings: [Option<PlannedAccess>; 2],
}

/// One request that stands for those of a visitor.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Example {
    /// The visitor.
    pub visitor: Visitor,
    /// Number of this visitor's requests with the same effect.
    pub requests: u64,
    /// Method and path.
    pub request: String,
    /// Why the new settings refuse or admit it.
    pub reason: String,
}

/// Requests with the same effect.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Affected {
    /// Their number.
    pub requests: u64,
    /// Some of their visitors. People are preferred to addresses.
    pub examples: Vec<Example>,
}

impl Affected {
    fn add_example(&mut self, visitor: &Visitor, requests: u64, describe: impl FnOnce() -> (String, String)) {
        match self.examples.binary_search_by(|known| known.visitor.cmp(visitor)) {
            Ok(at) => self.examples[at].requests += requests,
            Err(at) if at < EXAMPLES_MAX => {
                let (request, reason) = describe();
                self.examples.insert(at, Example { visitor: visitor.clone(), requests, request, reason });
                self.examples.truncate(EXAMPLES_MAX);
            }
            Err(_) => {}
        }
    }
}

/// What a change would have done to logged requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    /// Number of all requests.
    pub requests: u64,
    /// Those that only the current settings admit.
    pub refused: Affected,
    /// Those that only the new settings admit.
    pub admitted: Affected,
    /// Numbers of those with an unknown effect, by the fact that the log lacks.
    pub unknown: BTreeMap<String, u64>,
}

impl Tally {
    /// Adds the result of another node.
    pub fn merge(&mut self, other: Self) {
        self.requests += other.requests;
        for (own, other) in [(&mut self.refused, other.refused), (&mut self.admitted, other.admitted)] {
            own.requests += other.requests;
            for Example { visitor, requests, request, reason } in other.examples {
                own.add_example(&visitor, requests, || (request, reason));
            }
        }
        for (fact, count) in other.unknown {
            *self.unknown.entry(fact).or_default() += count;
        }
    }
}

/// Whether the new settings admit a request, and why. `None`: the current ones do the same.
type Effect = Option<(bool, Reason)>;

/// The facts that the rules of two policies ask for. They are found once, because that reads all rules.
#[derive(Debug)]
struct NeededFacts {
    location: PlaceQuery,
    device: bool,
    /// The sites in the rules, for a client that is at none of them.
    away: AtSites,
    /// The same for a client that is at all of them.
    there: AtSites,
}

impl NeededFacts {
    fn of(policies: &[AccessPolicy; 2]) -> Self {
        let [before, after] = policies.each_ref().map(AccessPolicy::uses_location);
        let [away, there] = [false, true].map(|is_there| -> AtSites {
            policies.iter().flat_map(AccessPolicy::sites).map(|site| (site, is_there)).collect_map()
        });
        Self {
            location: before.union(after),
            device: policies.iter().any(AccessPolicy::uses_device),
            away,
            there,
        }
    }
}

/// Compares the settings of one change.
#[derive(Debug)]
pub struct Replay<'a> {
    state: &'a ClusterState,
    resource: &'a Resource,
    change: &'a AccessChange,
    policies: [AccessPolicy; 2],
    /// Set at the first request, because most resources of an organisation have none.
    needed: OnceLock<NeededFacts>,
    /// Whether examples name the host, because the result covers several resources.
    pub(super) names_host: bool,
    /// The result so far.
    pub tally: Tally,
}

impl<'a> Replay<'a> {
    /// Returns `None` if the resource does not exist.
    #[must_use]
    pub fn new(state: &'a ClusterState, change: &'a AccessChange) -> Option<Self> {
        let mut policies = change.settings.each_ref().map(|settings| match settings {
            // With an invalid rule, the edge admits nobody.
            Some(settings) => settings.policy().unwrap_or_default(),
            None => AccessPolicy { public: true, ..AccessPolicy::default() },
        });
        // A secret gets its final generation only when it is saved.
        if let [Some(before), Some(after)] = &change.settings {
            policies[1]
                .pin
                .iter_mut()
                .filter(|_| before.settings.pin != after.settings.pin)
                .for_each(|new| *new = u64::MAX);
            policies[1]
                .password
                .iter_mut()
                .filter(|_| before.settings.password != after.settings.password)
                .for_each(|new| *new = u64::MAX);
        }
        Some(Self {
            state,
            resource: state.resources().get(&change.resource)?,
            change,
            policies,
            needed: OnceLock::new(),
            names_host: false,
            tally: Tally::default(),
        })
    }

    /// Sets the rules of the organisation that apply before and after the change.
    pub(super) fn set_org_rules(&mut self, lists: [Arc<[Rule]>; 2]) {
        for (policy, rules) in self.policies.iter_mut().zip(lists) {
            policy.org_rules = rules;
        }
        self.needed = OnceLock::new();
    }

    fn needed(&self) -> &NeededFacts {
        self.needed.get_or_init(|| NeededFacts::of(&self.policies))
    }

    /// Returns whether the country of a client is needed, and whether its autonomous system is.
    #[must_use]
    pub fn uses_location(&self) -> PlaceQuery {
        self.needed().location
    }

    /// Adds a request to the resource. It is left out if it had no access check.
    pub fn add(&mut self, request: &LoggedRequest, place: Location<'_>) {
        let Some(credentials) = request.credentials else { return };
        self.tally.requests += 1;
        match self.effect(request, credentials, place) {
            Ok(None) => {}
            Ok(Some((is_admitted, reason))) => {
                let affected = if is_admitted { &mut self.tally.admitted } else { &mut self.tally.refused };
                affected.requests += 1;
                affected.add_example(&request.visitor(), 1, || {
                    let owner =
                        if matches!(reason, Reason::OrgRule { .. }) { " of the organisation" } else { "" };
                    let rule = self.policies[1].rule(reason).map(|rule| format!("rule {rule}{owner}"));
                    let host = if self.names_host { self.resource.host.as_str() } else { "" };
                    (
                        format!("{} {host}{}", request.method, request.path),
                        rule.unwrap_or_else(|| reason.to_string()),
                    )
                });
            }
            Err(fact) => *self.tally.unknown.entry(fact.to_owned()).or_default() += 1,
        }
    }

    /// The error is the fact that the log lacks.
    fn effect(
        &self,
        request: &LoggedRequest,
        logged: LoggedCredentials,
        place: Location<'_>,
    ) -> Result<Effect, &'static str> {
        let path = request.path.strip_prefix(TOKEN_IN_PATH).unwrap_or(&request.path);
        if path.ends_with('…') && self.policies.iter().any(AccessPolicy::uses_path) {
            return Err("the whole path");
        }
        let mut rules = self.policies.iter().flat_map(AccessPolicy::all_rules);
        if logged.overrides_method
            && rules.any(|rule| rule.uses(|values| matches!(values, Values::Methods(_))))
        {
            return Err("the method in a header field");
        }
        let name = request.user.as_deref();
        let user = name
            .and_then(|email| self.state.user_with_email(email))
            .filter(|user| !self.state.is_suspended(user.id));
        let roles = user.map(|user| roles_in(self.state, user, &self.resource.org)).unwrap_or_default();
        let session = |factors| {
            let user = &user.filter(|_| factors > 0)?.email;
            Some(Session::Open { user, roles: &roles, factors, until: FOREVER, idle: Duration::ZERO })
        };
        let pass = Pass::Known { until: None, has_uses: true };
        let device = ClientDevice::Known { person: None, until: FOREVER };
        let facts = RequestFacts {
            now: request.start(),
            host: &self.resource.host,
            method: &request.method,
            method_override: None,
            path,
            client: request.client,
            place,
            kind: match logged {
                LoggedCredentials { is_websocket: true, .. } => RequestKind::WebSocket,
                LoggedCredentials { is_preflight: true, .. } => RequestKind::Preflight,
                _ => RequestKind::Page,
            },
            origin: Some("null"),
            cross_origin: logged.is_cross_origin,
            session: session(logged.session_factors),
            pin: self.policies[0].pin.filter(|_| logged.has_pin),
            password: self.policies[0].password.filter(|_| logged.has_password),
            mail: name.filter(|_| logged.is_guest),
            link: logged.has_link.then_some(pass),
            token: logged.has_token.then_some(pass),
            personal_token: session(logged.token_factors),
            token_in_basic: logged.token_in_basic,
            basic: None,
            device: (logged.has_device == Some(true)).then_some(&device),
            network: NetworkFacts {
                profile: session(logged.profile_factors),
                admitted_until: logged.is_admitted.then_some(FOREVER),
                is_embedded: logged.is_embedded,
                ..NetworkFacts::default()
            },
            failures: 0,
            isolated: Duration::ZERO,
        };
        let hashes = self.change.settings.each_ref().map(|side| side.as_ref()?.settings.basic.get(name?));
        let basic = hashes.map(|hash| logged.has_basic == Some(true) && hash.is_some() && hash == hashes[0]);

        // The log does not say which addresses the sites had at that time.
        let NeededFacts { away, there, device: uses_device, .. } = self.needed();
        let facts = RequestFacts { place: Location { sites: Some(away), ..place }, ..facts };
        let mut cases = vec![("", facts, basic)];
        if !there.is_empty() {
            let place = Location { sites: Some(there), ..place };
            cases.push(("the address of the site", RequestFacts { place, ..cases[0].1.clone() }, basic));
        }
        if logged.has_basic.is_none() {
            cases.extend(
                [[true, true], [false, true], [true, false]]
                    .map(|basic| ("the Basic credentials", cases[0].1.clone(), basic)),
            );
        }
        if logged.has_device.is_none() && *uses_device {
            for (_, facts, basic) in cases.clone() {
                cases.push(("the device", RequestFacts { device: Some(&device), ..facts }, basic));
            }
        }
        if logged.is_cross_origin {
            let origins = self.policies.iter().flat_map(|policy| &policy.origins);
            // Origins in the same lists have the same effect.
            let kinds: BTreeMap<_, _> = origins
                .map(|origin| {
                    (self.policies.each_ref().map(|policy| policy.origins.contains(origin)), origin)
                })
                .collect_map();
            for (_, facts, basic) in cases.clone() {
                cases.extend(kinds.values().map(|origin| {
                    ("the origin", RequestFacts { origin: Some(origin), ..facts.clone() }, basic)
                }));
            }
        }
        let mut effects = cases.into_iter().map(|(fact, facts, basic)| (fact, self.compare(facts, basic)));
        let first = effects.next().and_then(|(_, effect)| effect);
        let other = effects.find(|(_, effect)| effect.unzip().0 != first.unzip().0);
        other.map_or(Ok(first), |(fact, _)| Err(fact))
    }

    /// `basic`: whether the Basic credentials are correct before and after the change.
    fn compare(&self, mut facts: RequestFacts<'_>, basic: [bool; 2]) -> Effect {
        let [before, after] = [0, 1].map(|side| {
            facts.basic = basic[side].then_some(Basic::Correct);
            let result = check_access(&self.policies[side], &facts);
            (matches!(result.access, Access::Allow(_) | Access::Preflight), result.reason)
        });
        (before.0 != after.0).then_some(after)
    }
}
