//! The rules of an organisation. They apply to all its resources that are not exempt, and can only make the result stricter.
//!
//! The first rule that matches decides: `deny` refuses the request, `pass` keeps an `allow` rule of the resource from skipping the
//! sign-in, and `allow` leaves the decision to the resource. An organisation can have thousands of resources, so their policies
//! share one parsed list.

use std::{
    collections::BTreeMap,
    fmt,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use super::{Access, AccessPolicy, Location, RequestFacts, check_access, device::ClientDevice};
use crate::{
    model::{
        Key, OrgSpec, ResourceSpec, Spec,
        record::Resource,
        rules::{Action, ParsedRule, Rule, RuleError},
    },
    plan::serving_resource,
    state::ClusterState,
    values::{HostName, Slug, Timestamp},
};

/// The rules of one organisation. They are parsed when a policy first needs them.
pub struct OrgRules {
    org: Arc<OrgSpec>,
    parsed: OnceLock<Result<Arc<[Rule]>, RuleError>>,
}

impl OrgRules {
    /// Parses stored rules.
    ///
    /// # Errors
    /// A rule is invalid.
    pub fn parse(stored: &[String]) -> Result<Arc<[Rule]>, RuleError> {
        stored.iter().map(|text| ParsedRule::stored(text).map(|parsed| parsed.rule)).collect()
    }

    pub(super) fn parsed(&self) -> Result<Arc<[Rule]>, RuleError> {
        self.parsed.get_or_init(|| Self::parse(&self.org.rules)).clone()
    }
}

impl PartialEq for OrgRules {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.org, &other.org) || self.org.rules == other.org.rules
    }
}

impl Eq for OrgRules {}

impl fmt::Debug for OrgRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.org.rules).finish()
    }
}

/// Returns the same [`OrgRules`] for all resources of an organisation, until its rules change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SharedOrgRules(BTreeMap<Slug, Arc<OrgRules>>);

impl SharedOrgRules {
    /// Returns the rules that apply to a resource. `None` if there are none.
    pub(crate) fn of(&mut self, state: &ClusterState, resource: &Resource) -> Option<Arc<OrgRules>> {
        let Some(Spec::Org(org)) = state.spec(&Key::Org(resource.org.clone())) else { return None };
        if org.rules.is_empty() || state.access_of(resource.id).skip_org_rules {
            return None;
        }
        let current = OrgRules { org: Arc::clone(org), parsed: OnceLock::new() };
        if self.0.get(&resource.org).is_none_or(|known| **known != current) {
            self.0.insert(resource.org.clone(), Arc::new(current));
        }
        self.0.get(&resource.org).cloned()
    }

    /// Removes the lists of organisations that no longer have rules.
    pub(crate) fn remove_unused(&mut self, state: &ClusterState) {
        self.0.retain(|org, _| !state.org_rules(org).is_empty());
    }
}

impl ClusterState {
    /// Returns the stored rules of an organisation.
    #[must_use]
    pub fn org_rules(&self, org: &Slug) -> &[String] {
        self.org_spec(org).map_or(&[][..], |spec| &spec.rules)
    }

    /// Returns the stored rules of a resource's organisation, or none if the resource is exempt.
    #[must_use]
    pub fn org_rules_for(&self, resource: &Resource) -> &[String] {
        if self.access_of(resource.id).skip_org_rules { &[] } else { self.org_rules(&resource.org) }
    }

    /// Returns the organisations whose rules differ in `after`, and that still exist.
    #[must_use]
    pub fn orgs_with_changed_rules(&self, after: &Self) -> Vec<Slug> {
        let changed = self.spec_changes(after).filter_map(|change| match (change.key, change.after) {
            (Key::Org(org), Some(Spec::Org(new))) if new.rules != self.org_rules(org) => Some(org.clone()),
            _ => None,
        });
        changed.collect()
    }

    /// Returns the resource that serves the issuer of an identity provider, if the rules of its organisation can refuse requests.
    #[must_use]
    pub fn restricted_issuer(&self, issuer: &str) -> Option<&Resource> {
        let host: HostName = issuer.split(['/', ':']).filter(|part| !part.is_empty()).nth(1)?.parse().ok()?;
        let resource = serving_resource(self, &host).filter(|resource| self.serves_web(resource))?;
        let is_public = self.access_of(resource.id).public;
        let restricts = |rule: &Rule| match rule.action {
            Some(Action::Deny) => true,
            Some(Action::Pass) => !is_public,
            Some(Action::Allow) | None => false,
        };
        let rules = OrgRules::parse(self.org_rules_for(resource)).ok()?;
        rules.iter().any(restricts).then_some(resource)
    }

    /// Returns whether a name would lose the rules of its organisation if `successor` served it instead of `resource`.
    pub(crate) fn loses_org_rules(&self, resource: &Resource, successor: &ResourceSpec) -> bool {
        (successor.access.skip_org_rules || successor.org_id != resource.org)
            && !self.org_rules_for(resource).is_empty()
    }
}

/// Returns the rule of an organisation that denies `GET /` to a client, also with a known device.
#[must_use]
pub fn denying_rule(
    rules: &Arc<[Rule]>,
    client: IpAddr,
    place: Location<'_>,
    now: Timestamp,
) -> Option<Rule> {
    let host: HostName = "application.test".parse().ok()?;
    let policy = AccessPolicy { public: true, org_rules: Arc::clone(rules), ..AccessPolicy::default() };
    let device = ClientDevice::Known { person: None, until: Timestamp(u64::MAX) };
    let anonymous = RequestFacts::anonymous(&host, client, now);
    let request = RequestFacts { method: "GET", path: "/", place, device: Some(&device), ..anonymous };
    let result = check_access(&policy, &request);
    policy.rule(result.reason).filter(|_| result.access == Access::Deny).cloned()
}
