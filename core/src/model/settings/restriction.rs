//! What a site and the operators have each stated about one host name. [`crate::edit::restriction`] derives what is served.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Grant, Grants, Key, MaintenanceSpec, OidcSpec, PortName, PortSpec, ProxyVersion, ResourceSpec, Settings,
    invalid::Checked,
};
use crate::model::{
    access::{ISOLATED_GRACE, VpnAccess},
    rules::split_rule,
};

/// The changes of operators to a name that a site publishes, and the site's own declaration. Without such changes, this object
/// does not exist, and the resource is the declaration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
#[schemars(extend("x-level" = 5, "x-writer" = "cluster"))]
pub struct RestrictionSpec {
    /// The site's last accepted statement. It ends with the resource.
    #[schemars(extend("x-restore" = "current"))]
    pub declared: Declaration,
    /// What operators have added.
    #[schemars(extend("x-restore" = "current"))]
    pub added: Additions,
    /// What operators have closed, or a hand-over has kept. It admits nobody.
    #[schemars(extend("x-restore" = "current"))]
    pub limits: SiteLimits,
}

/// The declared settings that operators can overrule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Declaration {
    /// Whether these are the settings from before a hand-over or an upgrade, because the site has sent none since.
    pub provisional: bool,
    /// Whether the site admits everyone.
    pub public: bool,
    /// The site's methods and people.
    pub grants: Grants,
    /// Whether the site has named users or roles, even if they were deleted since. If an operator has admitted all members, this
    /// also stays after the site has removed the last one.
    pub names_people: bool,
    /// The site's earlier methods that stay in service, because the limits refuse their successors.
    pub fallback: Grants,
    /// The site's rules, without numbers.
    pub rules: Vec<String>,
    /// The site's ports, with their PROXY protocol.
    pub ports: BTreeMap<PortName, Option<ProxyVersion>>,
    /// Whether the site admits visitors only through the VPN.
    #[schemars(extend("x-level" = 6))]
    pub private: bool,
    /// The site's ports in the VPN.
    #[schemars(extend("x-level" = 6))]
    pub private_ports: BTreeSet<PortName>,
    /// The site's maintenance page.
    pub maintenance: MaintenanceSpec,
}

/// The access that operators give.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Additions {
    /// Whether everyone has access, until the site changes its methods.
    pub public: bool,
    /// Methods and people.
    pub grants: Grants,
    /// Rules, in their order.
    pub rules: Vec<AddedRules>,
    /// Origins of other sites whose scripts can use the resource.
    pub origins: Vec<String>,
    /// Seconds for which people can admit their network.
    pub admit_seconds: Option<u32>,
    /// Ports in the VPN.
    pub private_ports: BTreeMap<PortName, PortSpec>,
    /// The client of OpenID Connect.
    #[schemars(extend("x-level" = 6))]
    pub oidc: Option<Box<OidcSpec>>,
    /// The people who were named for its tokens while the resource was public. They don't protect it. Null: none were named.
    #[schemars(extend("x-level" = 6))]
    pub token_users: Option<BTreeSet<Grant>>,
    /// Whether they need a second factor.
    #[schemars(extend("x-level" = 6))]
    pub token_second_factor: bool,
    /// Whether the resource is exempt from the rules of its organisation.
    #[schemars(extend("x-level" = 6))]
    pub skip_org_rules: bool,
}

/// Consecutive rules of operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct AddedRules {
    /// The rules, without numbers.
    pub rules: Vec<String>,
    /// The site's rules that the operator has left before them. Only these are exceptions to them.
    pub after: Vec<String>,
    /// Whether the resource was public. Then `allow` was not meant to skip a sign-in that the site adds later.
    pub was_public: bool,
}

/// What a site can't change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct SiteLimits {
    /// Whether the name is disabled.
    pub disabled: bool,
    /// The ports that the name had when it was disabled. No other name can use them.
    pub disabled_ports: BTreeSet<PortName>,
    /// The only methods and people that the site can use. Null: all.
    pub grants: Option<BTreeSet<Grant>>,
    /// Whether users need a second factor.
    pub second_factor: bool,
    /// Whether visitors need a known device.
    pub device: bool,
    /// Whether VPN profiles are accepted or required.
    pub vpn: VpnAccess,
    /// The site's rules when an operator protected the name. Only these can skip the protection.
    pub exemptions: Vec<String>,
    /// The site's `allow` and `pass` rules that an operator has removed.
    pub removed_rules: Vec<String>,
    /// Lists of rules that an operator has narrowed, or a hand-over has kept.
    pub rule_lists: Vec<Vec<String>>,
    /// Seconds for which an isolated node accepts credentials.
    pub isolated_grace_seconds: Option<u64>,
    /// Maximum number of requests per minute of one client at one node.
    pub requests_per_minute: Option<u32>,
    /// The same at all nodes together.
    pub cluster_requests_per_minute: Option<u32>,
    /// The networks and limits of ports.
    pub ports: BTreeMap<PortName, PortSpec>,
    /// The same for the site's ports in the VPN.
    #[schemars(extend("x-level" = 6))]
    pub private_ports: BTreeMap<PortName, PortSpec>,
    /// Closed ports.
    pub closed_ports: BTreeSet<PortName>,
    /// Middlewares of Traefik.
    pub middlewares: Vec<String>,
    /// The operator's maintenance page.
    pub maintenance: MaintenanceSpec,
}

impl Default for SiteLimits {
    fn default() -> Self {
        Self {
            disabled: false,
            disabled_ports: BTreeSet::new(),
            grants: None,
            second_factor: false,
            device: false,
            vpn: VpnAccess::Off,
            exemptions: Vec::new(),
            removed_rules: Vec::new(),
            rule_lists: Vec::new(),
            isolated_grace_seconds: Some(ISOLATED_GRACE.as_secs()),
            requests_per_minute: None,
            cluster_requests_per_minute: None,
            ports: BTreeMap::new(),
            private_ports: BTreeMap::new(),
            closed_ports: BTreeSet::new(),
            middlewares: Vec::new(),
            maintenance: MaintenanceSpec::default(),
        }
    }
}

/// Returns stored rules without their numbers.
pub(crate) fn without_numbers(rules: &[String]) -> Vec<String> {
    rules.iter().filter_map(|rule| Some(split_rule(rule).ok()?.2.to_owned())).collect()
}

impl ResourceSpec {
    /// Returns whether a site has declared it in `private-resources`.
    pub(crate) fn is_declared_private(&self) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.needs.private)
    }
}

impl Declaration {
    /// Returns the declaration that results in these settings if no operator changes them.
    pub(crate) fn of(spec: &ResourceSpec) -> Self {
        let grants = spec.access.grants();
        let provisional = spec.origin.as_deref().is_some_and(super::Origin::is_undeclared);
        let private = spec.is_declared_private();
        Self {
            provisional,
            private,
            private_ports: spec.private_ports.keys().filter(|_| private).copied().collect(),
            public: spec.access.public,
            names_people: !provisional && grants.keys().any(|grant| grant.key().is_some()),
            grants,
            fallback: Grants::new(),
            rules: without_numbers(&spec.access.rules),
            ports: spec.ports.iter().map(|(name, port)| (*name, port.proxy_protocol)).collect(),
            maintenance: spec.maintenance.clone(),
        }
    }
}

impl RestrictionSpec {
    /// Returns a declaration without changes of operators.
    pub(crate) fn only(declared: Declaration) -> Self {
        Self { declared, ..Self::default() }
    }

    /// Returns whether the changes of operators are the same in both.
    pub(crate) fn has_same_changes(&self, other: &Self) -> bool {
        self.added == other.added && self.limits == other.limits
    }

    /// Returns the settings to store. `None` if operators have changed nothing.
    pub(crate) fn into_stored(self) -> Option<super::Spec> {
        (!self.has_same_changes(&Self::default())).then(|| self.into())
    }

    /// Removes everything that ends with the site's resource.
    pub(crate) fn end_declaration(&mut self) {
        (self.declared, self.added.public) = (Declaration::default(), false);
    }

    /// Removes the client of OpenID Connect, and the people who get its tokens.
    pub(crate) fn remove_client(&mut self) {
        self.added.oidc = None;
        self.added.token_users = None;
        self.added.token_second_factor = false;
    }

    /// Removes the users and roles that `exists` rejects.
    pub(crate) fn retain_people(&mut self, exists: impl Fn(&Key) -> bool) {
        self.retain_grants(&|grant| grant.key().is_none_or(|key| exists(&key)));
    }

    /// Removes grants from all lists. A name that has had one stays protected.
    pub(crate) fn retain_grants(&mut self, stays: &dyn Fn(&Grant) -> bool) {
        let was_protected = self.declared.public && !self.added.grants.is_empty();
        for grants in [&mut self.declared.grants, &mut self.declared.fallback, &mut self.added.grants] {
            grants.retain(|grant, _| stays(grant));
        }
        self.limits.grants.iter_mut().for_each(|limit| limit.retain(stays));
        self.added.token_users.iter_mut().for_each(|list| list.retain(stays));
        if was_protected && self.added.grants.is_empty() {
            self.limits.grants.get_or_insert_with(|| [Grant::SignIn].into());
        }
    }
}

impl Settings for RestrictionSpec {
    /// All values come from the prepared settings of resources.
    fn prepare(&mut self, _: &Key, _: Option<&Self>) -> Checked {
        Ok(())
    }
}
