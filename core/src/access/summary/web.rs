//! Who can open the web address of a resource.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Reach, RuleScope,
    classes::classes,
    samples::{Sample, Value},
    work::Work,
};
use crate::{
    access::{Access, AccessPolicy, Basic, Reason, RequestFacts, Session, check_access, rules},
    model::{
        access::{ADMINISTRATORS, VpnAccess},
        rules::{Action, Rule, Values},
    },
    values::Timestamp,
};

/// Most rules that a summary describes in each list.
pub(crate) const SCOPES_MAX: usize = 10;
const NEVER: Timestamp = Timestamp(u64::MAX);

/// Who can open a web address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WebAccess {
    /// How much a visitor without any credential gets.
    pub strangers: Reach,
    /// Such a visitor gets in unless a rule with conditions decides otherwise.
    pub open_by_default: bool,
    /// Up to 10 rules with conditions that admit such a visitor.
    pub open: Vec<RuleScope>,
    /// Up to 10 rules that keep such a visitor out.
    pub restricted: Vec<RuleScope>,
    /// Up to 10 rules of the organisation that deny requests. `restricted` has them only if the address is open by default.
    #[serde(default)]
    pub denied_by_org: Vec<RuleScope>,
    /// Rules deny some requests, whatever their credentials are.
    pub denies_some: bool,
    /// Some requests that no rule denies need a credential.
    #[serde(default)]
    pub needs_credentials: bool,
    /// Rules deny all requests.
    pub denies_all: bool,
    /// False if the rules are too many or too unusual for an exact result. Then the lists can be incomplete.
    pub exact: bool,
    /// The credentials that give access, apart from share links and access tokens.
    pub methods: Vec<AccessMethod>,
    /// These credentials count only from a known device.
    pub needs_device: bool,
    /// All requests must come through the VPN.
    pub needs_vpn: bool,
}

/// A credential that gives access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AccessMethod {
    /// The account of a listed person.
    Account,
    /// The VPN profile of a listed person.
    Profile,
    /// A network that a listed person has admitted.
    Network,
    /// The code of a guest.
    Guest,
    /// The PIN.
    Pin,
    /// The shared password.
    Password,
    /// Basic credentials.
    Basic,
    /// A known device, without any other credential.
    Device,
    /// One that a later version has added.
    #[serde(other)]
    Other,
}

impl WebAccess {
    /// Returns who passes the check of a policy.
    #[must_use]
    pub fn of(policy: &AccessPolicy, work: &mut Work) -> Self {
        // Without rules there is one class, so the limit of a list does not apply.
        let mut own = Work::for_resource();
        let work = if policy.all_rules().next().is_none() { &mut own } else { work };
        let mut found = Findings::default();
        let classes = classes(policy, work);
        let has_limits = !(policy.rule_limits.is_empty() && policy.org_rules.is_empty());
        let unlimited = has_limits.then(|| with_rules(policy, policy.rules.clone()));
        let is_checked = classes.all.iter().all(|class| {
            work.spend(2 * class.steps)
                .and_then(|()| found.add(policy, unlimited.as_ref(), &class.sample))
                .is_some()
        });
        let exact = classes.is_complete && is_checked;
        let strangers = match (found.admits_stranger, found.refuses_stranger) {
            (true, false) if exact => Reach::Everything,
            (false, _) if exact || !might_admit_strangers(policy) => Reach::Nothing,
            _ => Reach::Part,
        };
        let mut methods = methods(policy);
        if found.admits_device && !methods.contains(&AccessMethod::Device) {
            methods.push(AccessMethod::Device);
        }
        found.is_open_by_default |= found.admits_stranger && has_only_exceptions(policy);
        if found.is_open_by_default {
            found
                .restricted
                .extend(found.denied_by_org.values().map(|rule| ((rule.priority, rule.text()), *rule)));
        }
        let denies = |rule: &Rule| rule.action == Some(Action::Deny);
        let restriction =
            |rule: &Rule| RuleScope { partial: can_be_overridden(policy, rule), ..RuleScope::of(rule) };
        Self {
            strangers,
            open_by_default: found.is_open_by_default,
            open: found.open.into_values().take(SCOPES_MAX).map(RuleScope::of).collect(),
            restricted: found.restricted.into_values().take(SCOPES_MAX).map(restriction).collect(),
            denied_by_org: found.denied_by_org.into_values().take(SCOPES_MAX).map(restriction).collect(),
            denies_some: found.denies_some || (!exact && policy.all_rules().any(denies)),
            needs_credentials: found.needs_credentials || !exact,
            denies_all: exact && !found.passes_some,
            exact,
            methods,
            needs_device: policy.device,
            needs_vpn: policy.vpn == VpnAccess::Only,
        }
    }
}

/// Returns whether an earlier rule of the organisation, or of a rule limit, lets requests pass that a rule of this list would stop.
/// Such a rule admits nobody itself, so no opening names it.
fn can_be_overridden(policy: &AccessPolicy, rule: &Rule) -> bool {
    let lists = policy.rule_limits.iter().map(Vec::as_slice).chain([&policy.org_rules[..]]);
    let scope = RuleScope::of(rule);
    let overrides = |other: &Rule| {
        other.priority < rule.priority
            && other.action > rule.action
            && scope.shares_paths(&RuleScope::of(other))
    };
    lists.filter(|list| list.contains(rule)).flatten().any(overrides)
}

/// What the samples have shown.
#[derive(Default)]
struct Findings<'a> {
    admits_stranger: bool,
    refuses_stranger: bool,
    /// A known device gets in without another credential, where a stranger does not.
    admits_device: bool,
    needs_credentials: bool,
    is_open_by_default: bool,
    denies_some: bool,
    passes_some: bool,
    /// By their numbers.
    open: BTreeMap<u32, &'a Rule>,
    /// By their numbers and texts, because rule limits have their own numbers.
    restricted: BTreeMap<(u32, String), &'a Rule>,
    /// By their numbers.
    denied_by_org: BTreeMap<u32, &'a Rule>,
}

impl<'a> Findings<'a> {
    /// `unlimited` is the policy with only its own rules, if it has others. `None`: the rules can't check the sample.
    fn add(
        &mut self,
        policy: &'a AccessPolicy,
        unlimited: Option<&AccessPolicy>,
        sample: &Sample,
    ) -> Option<()> {
        let request = sample.facts();
        let decision = rules::find(policy, &request).ok()?;
        let is_denied = decision.is_some_and(|(action, _)| action == Action::Deny);
        let is_open = is_admitted(policy, &request);
        self.denies_some |= is_denied;
        self.passes_some |= !is_denied;
        self.needs_credentials |= !is_denied && !is_open;
        // Other lists only restrict, so an opening is among the resource's own rules.
        let own_rule = |request: &RequestFacts<'_>| {
            let decision = rules::find(unlimited.unwrap_or(policy), request).ok()?;
            Some(decision.and_then(|(_, reason)| policy.rule(reason)))
        };
        if sample.has_device {
            if !is_open {
                return Some(());
            }
            let stranger = sample.with(&Value::Device(false));
            if !is_admitted(policy, &stranger.facts()) {
                self.admits_device = true;
                return Some(());
            }
            // The opening for the stranger describes this request too, unless it is only for requests without a device.
            if !own_rule(&stranger.facts())?.is_some_and(asks_about_device) {
                return Some(());
            }
        }
        let rule = decision.and_then(|(_, reason)| policy.rule(reason));
        if is_open {
            self.admits_stranger = true;
            match own_rule(&request)?.filter(|rule| !rule.conditions.is_empty()) {
                Some(rule) => _ = self.open.insert(rule.priority, rule),
                None => self.is_open_by_default = true,
            }
        } else if let Some((Action::Deny, Reason::OrgRule { priority })) = decision {
            self.refuses_stranger = true;
            self.denied_by_org.extend(rule.map(|rule| (priority, rule)));
        } else {
            self.refuses_stranger = true;
            let restricting = rule.filter(|rule| rule.action != Some(Action::Allow));
            self.restricted.extend(restricting.map(|rule| ((rule.priority, rule.text()), rule)));
        }
        Some(())
    }
}

fn asks_about_device(rule: &Rule) -> bool {
    rule.conditions.iter().any(|condition| matches!(condition.values, Values::Device))
}

fn is_admitted(policy: &AccessPolicy, request: &RequestFacts<'_>) -> bool {
    matches!(check_access(policy, request).access, Access::Allow(_))
}

/// Returns the policy with other rules, and without the lists that limit them.
fn with_rules(policy: &AccessPolicy, rules: Vec<Rule>) -> AccessPolicy {
    AccessPolicy {
        rules,
        rule_limits: Vec::new(),
        org_rules: Arc::default(),
        users: policy.users.clone(),
        mail: policy.mail.iter().take(1).cloned().collect(),
        origins: Vec::new(),
        ..*policy
    }
}

/// Returns whether an address is public, and each rule that restricts it has conditions. Its `allow` rules might cover all other
/// requests, but the exceptions describe it better.
fn has_only_exceptions(policy: &AccessPolicy) -> bool {
    let restricts_all = |rule: &Rule| rule.conditions.is_empty() && rule.action != Some(Action::Allow);
    !policy.all_rules().any(restricts_all)
        && is_admitted(&with_rules(policy, Vec::new()), &Sample::default().facts())
}

/// Returns whether a stranger would get in if the most lenient rule matched, or none.
fn might_admit_strangers(policy: &AccessPolicy) -> bool {
    let lenient = policy.rules.iter().find(|rule| rule.action == Some(Action::Allow));
    let always = lenient.map(|rule| Rule { conditions: Vec::new(), is_unclear: false, ..*rule });
    is_admitted(&with_rules(policy, Vec::from_iter(always)), &Sample::default().facts())
}

/// Returns the credentials with which a request that no rule denies gets in.
pub(super) fn methods(policy: &AccessPolicy) -> Vec<AccessMethod> {
    use AccessMethod as M;
    let policy = with_rules(policy, Vec::new());
    let without_device = Sample::default();
    let with_device = without_device.with(&Value::Device(true));
    if is_admitted(&policy, &without_device.facts()) {
        return Vec::new();
    }
    if is_admitted(&policy, &with_device.facts()) {
        return vec![M::Device];
    }
    let roles = [ADMINISTRATORS.to_owned()];
    let person = Session::Open { user: "", roles: &roles, factors: 2, until: NEVER, idle: Duration::ZERO };
    let guest = policy.mail.first().map(|entry| entry.replacen("*@", "guest@", 1));
    let gives_access = |method: &M| {
        let mut request = with_device.facts();
        match method {
            M::Account => request.session = Some(person),
            M::Profile => request.network.profile = Some(person),
            // Only a listed person can admit a network.
            M::Network => request.network.admitted_until = policy.users.first().map(|_| NEVER),
            M::Guest => request.mail = guest.as_deref(),
            M::Pin => request.pin = policy.pin,
            M::Password => request.password = policy.password,
            M::Basic => request.basic = Some(Basic::Correct),
            M::Device | M::Other => {}
        }
        is_admitted(&policy, &request)
    };
    [M::Account, M::Profile, M::Network, M::Guest, M::Pin, M::Password, M::Basic]
        .into_iter()
        .filter(gives_access)
        .collect()
}
