//! Answers "who can get in?" for the web address and the ports of a resource.
//!
//! The summary has no reading of the settings of its own. [`classes`] divides all requests into the classes that the rules
//! distinguish, with one sample each. [`web`] and [`ports`] pass the samples to the checks that the edge uses, and [`mod@dead_rules`]
//! names the rules that decide none of them. [`text`] writes the result in a few words, and [`sentence`] completely.
//!
//! A stranger is a visitor without any credential, from any address. If the samples don't cover all requests, because of the
//! limit of [`Work`] or unusual patterns, the summary never reports that strangers get nothing while a rule might admit them.

mod classes;
mod dead_rules;
mod networks;
mod ports;
mod samples;
mod sentence;
mod text;
mod tokens;
mod web;
mod work;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::{
    dead_rules::{
        DeadRule, changed_dead_rules, dead_org_rules, dead_rule_warnings, dead_rules, stored_dead_rules,
    },
    networks::{Certainty, NetworkBypass},
    ports::PortAccess,
    sentence::{is_shortened, who_gets_in},
    text::RuleScope,
    tokens::TokenAccess,
    web::{AccessMethod, WebAccess},
    work::{SUMMARY_WORK_MAX, Work},
};
pub(crate) use dead_rules::{GuardedPorts, guards_ports};
pub(crate) use networks::{containment, enabled_networks_for, inclusion, inclusion_at, literal_address};
pub(crate) use web::SCOPES_MAX;

use super::{AccessPolicy, PlannedAccess, org_rules::SharedOrgRules};
use crate::{
    model::{record::Resource, traffic::PortKind},
    state::ClusterState,
};

/// Most roles and users that a summary names.
const AUDIENCE_MAX: usize = 4;

/// Who can get in to a resource, according to the checks that visitors meet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AccessSummary {
    /// Up to 4 of the roles and users that can sign in. `Members` stands for all members. Empty if the resource is public.
    pub audience: Vec<String>,
    /// The web address. Null if the resource has only ports, or if the port `tls` replaces it.
    pub web: Option<WebAccess>,
    /// The ports, in groups with the same access.
    pub ports: Vec<PortAccess>,
    /// Who gets tokens of OpenID Connect, which does not limit visitors. Null if the resource is no client.
    #[serde(default)]
    pub tokens: Option<TokenAccess>,
    /// If the resource is a network: its addresses, such as `10.0.0.0/24`. `ports` then has one group, with ranges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// The networks whose people reach a target without these checks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bypasses: Vec<NetworkBypass>,
}

/// How much a visitor without any credential gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Reach {
    /// No request, from no address.
    Nothing,
    /// Every request, from every address.
    Everything,
    /// Some requests, or it is not known that there are none.
    #[serde(other)]
    Part,
}

impl AccessSummary {
    /// Returns the summary of a resource. Share links and access tokens are credentials that it does not list.
    #[must_use]
    pub fn of(state: &ClusterState, resource: &Resource, work: &mut Work) -> Self {
        let Some(spec) = state.resource_spec(resource.id) else { return Self::default() };
        let policy = state.policy_with(resource, &mut work.org_rules);
        work.within(SUMMARY_WORK_MAX, |work| Self {
            audience: if spec.access.public { Vec::new() } else { audience(state, resource) },
            tokens: TokenAccess::of(state, resource),
            network: spec.network.as_ref().map(|network| network.addresses.to_string()),
            bypasses: NetworkBypass::all(state, resource),
            ports: ports::summarise(spec, &policy, work),
            web: state.serves_web(resource).then(|| WebAccess::of(&policy, work)),
        })
    }

    /// Returns whether it is certain that a stranger gets nothing.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.is_everywhere(Reach::Nothing)
    }

    /// Returns whether a stranger gets everything.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_everywhere(Reach::Everything)
    }

    fn is_everywhere(&self, reach: Reach) -> bool {
        let web = self.web.iter().map(|web| web.strangers);
        let mut all = web.chain(self.ports.iter().map(|group| group.strangers)).peekable();
        all.peek().is_some() && all.all(|found| found == reach)
    }
}

impl ClusterState {
    /// Returns the policy that the edge checks for a resource.
    #[must_use]
    pub fn access_policy(&self, resource: &Resource) -> AccessPolicy {
        self.policy_with(resource, &mut SharedOrgRules::default())
    }

    fn policy_with(&self, resource: &Resource, shared: &mut SharedOrgRules) -> AccessPolicy {
        match PlannedAccess::without_keys(self, resource) {
            // With an invalid rule, the edge refuses all requests.
            Some(planned) => {
                let planned = PlannedAccess { org_rules: shared.of(self, resource), ..planned };
                planned.policy().unwrap_or_default().with_site_names(self, &resource.org)
            }
            None => AccessPolicy { public: true, ..AccessPolicy::default() },
        }
    }

    /// Returns whether a resource has only ports or a network, and nothing that a browser could open.
    #[must_use]
    pub fn has_only_ports(&self, resource: &Resource) -> bool {
        self.resource_spec(resource.id).is_some_and(|spec| {
            let has_ports =
                !(spec.ports.is_empty() && spec.private_ports.is_empty()) || spec.network.is_some();
            has_ports && spec.redirects.is_empty() && !self.has_web_target(resource.id)
        })
    }

    /// Returns whether the access settings decide about the HTTPS requests of a resource.
    pub(crate) fn serves_web(&self, resource: &Resource) -> bool {
        !self.has_only_ports(resource) && self.port_spec(resource.id, PortKind::Tls).is_none()
    }
}

fn audience(state: &ClusterState, resource: &Resource) -> Vec<String> {
    let Some(sign_in) = &state.access_of(resource.id).sign_in else { return Vec::new() };
    let members = sign_in.members.then(|| "Members".to_owned());
    let roles = sign_in.roles.iter().filter_map(|id| Some(state.roles().get(id)?.name.clone()));
    let users = sign_in.users.iter().filter(|id| !state.is_suspended(**id));
    let users = users.filter_map(|id| Some(state.users().get(id)?.email.clone()));
    members.into_iter().chain(roles).chain(users).take(AUDIENCE_MAX).collect()
}
