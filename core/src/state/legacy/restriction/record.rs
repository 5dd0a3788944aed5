//! What operators have restricted for a host name that a site publishes.
//!
//! Architecture invariant: `apply` calls [`Restriction::record`], so its results must not change within a feature level.

use std::collections::BTreeSet;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    model::{AccessSpec, PortName, PortSpec, ResourceSpec, Spec, UsersSpec},
    values::HostName,
};

/// The restrictions of one host name. They are stored apart from the resource, which its site can replace and delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restriction {
    /// Whether an operator has disabled the name.
    pub(crate) is_disabled: bool,
    /// The [limit](Self::limit), as JSON without defaults. Empty if it restricts nothing.
    pub(crate) settings: String,
    /// The methods of the limit that an operator has set, by their fields. The site has set the others.
    pub(crate) own_methods: BTreeSet<String>,
    /// The methods that the resource had when an operator handed it to its site.
    pub(crate) handed_methods: BTreeSet<String>,
    /// The conditions of the rules that an operator has set. Their numbers and actions can differ when they are served.
    own_rules: BTreeSet<String>,
    /// Whether an operator has removed a rule with which the site gave access.
    pub(crate) has_removed_rule: bool,
    /// The ports that an operator has closed.
    pub(crate) closed_ports: BTreeSet<PortName>,
}

/// The restrictions of an organisation, by host name.
pub(crate) type Restrictions = OrdMap<HostName, Restriction>;

/// Returns a stored rule without its number.
pub(crate) fn rule_text(rule: &str) -> &str {
    rule.split_once(' ').map_or(rule, |(_, text)| text)
}

/// Returns a stored rule without its number and its action.
pub(crate) fn rule_conditions(rule: &str) -> &str {
    rule_text(rule).split_once(' ').map_or("", |(_, conditions)| conditions)
}

/// Returns the first word after the number of a rule.
pub(crate) fn rule_action(rule: &str) -> &str {
    rule.split_whitespace().nth(1).unwrap_or_default()
}

/// Returns each method of a resource with its field, and with a text that changes when the method does.
fn methods(access: &AccessSpec) -> BTreeSet<(String, String)> {
    let secrets = [("pin", &access.pin), ("password", &access.password)];
    let secrets = secrets.into_iter().filter_map(|(name, hash)| Some((name.to_owned(), hash.clone()?.0)));
    let basic = access.basic.iter().map(|(user, hash)| (format!("basic.{user}"), hash.0.clone()));
    let users = access.sign_in.as_ref().map(|UsersSpec { members, users, roles, second_factor: _ }| {
        ("signIn".to_owned(), format!("{members} {users:?} {roles:?}"))
    });
    let guests = (!access.guests.is_empty()).then(|| ("guests".to_owned(), format!("{:?}", access.guests)));
    secrets.chain(basic).chain(users).chain(guests).collect()
}

impl AccessSpec {
    /// Replaces everything that decides who can sign in.
    pub(crate) fn copy_methods(&mut self, from: &Self) {
        let Self { public, pin, password, basic, sign_in, guests, .. } = from.clone();
        (self.public, self.pin, self.password, self.basic) = (public, pin, password, basic);
        (self.sign_in, self.guests) = (sign_in, guests);
    }
}

/// Copies a value that an operator has changed.
fn follow<T: Clone + PartialEq>(limit: &mut T, old: &T, new: &T) {
    if old != new {
        limit.clone_from(new);
    }
}

impl Restriction {
    /// Returns the access, the ports, the middlewares and the maintenance that operators have decided.
    pub(crate) fn limit(&self) -> Option<ResourceSpec> {
        serde_json::from_str(&self.settings).ok()
    }

    /// Returns whether an operator has set a rule of the limit.
    pub(crate) fn is_own_rule(&self, rule: &str) -> bool {
        self.own_rules.contains(rule_conditions(rule))
    }

    /// Returns about how many bytes the state needs for it.
    pub(crate) fn size(&self) -> usize {
        let texts: usize =
            self.own_methods.union(&self.handed_methods).chain(&self.own_rules).map(String::len).sum();
        256 + self.settings.len() + texts + 16 * self.closed_ports.len()
    }

    /// Records that an operator has changed a site's resource from `old` to `new`.
    pub(crate) fn record(&mut self, old: &ResourceSpec, new: &ResourceSpec) {
        let ResourceSpec { enabled, access, ports, middlewares, maintenance, .. } = new;
        let by_site =
            |spec: &ResourceSpec| spec.origin.as_ref().is_some_and(|origin| origin.disabled_by_site);
        if *enabled != old.enabled || by_site(old) != by_site(new) {
            self.is_disabled = !enabled && (old.enabled || !by_site(new));
        }
        let open = new.unrestricted();
        let known = self.limit().unwrap_or_else(|| open.clone());
        let mut limit = ResourceSpec { access: known.access, ports: known.ports, ..open.clone() };
        (limit.middlewares, limit.maintenance) = (known.middlewares, known.maintenance);
        follow(&mut limit.middlewares, &old.middlewares, middlewares);
        follow(&mut limit.maintenance, &old.maintenance, maintenance);
        if !limit.maintenance.is_set() {
            limit.maintenance.clone_from(&open.maintenance);
        }
        if old.access != *access {
            self.record_access(&mut limit.access, &old.access, access);
        }
        let names = old.ports.keys().chain(ports.keys());
        for name in names.filter(|name| old.ports.get(name) != ports.get(name)) {
            self.closed_ports.remove(name);
            limit.ports.remove(name);
            match ports.get(name).map(|port| PortSpec { proxy_protocol: None, ..port.clone() }) {
                Some(port) if port == PortSpec::default() => {}
                Some(port) => drop(limit.ports.insert(*name, port)),
                None => drop(self.closed_ports.insert(*name)),
            }
        }
        self.settings =
            if limit == open { String::new() } else { Spec::from(limit).without_defaults().to_string() };
    }

    fn record_access(&mut self, limit: &mut AccessSpec, old: &AccessSpec, new: &AccessSpec) {
        let AccessSpec {
            public,
            sign_in,
            device,
            rules,
            isolated_grace_seconds: grace,
            requests_per_minute: rate,
            cluster_requests_per_minute: cluster_rate,
            ..
        } = new;
        let was = methods(old);
        let is = methods(new);
        if (old.public, &old.sign_in, &was) != (*public, sign_in, &is) {
            limit.copy_methods(&if *public { AccessSpec::public() } else { new.clone() });
            let is_own =
                |method: &&(String, String)| !was.contains(method) || self.own_methods.contains(&method.0);
            let own = is.iter().filter(|_| !public).filter(is_own);
            self.own_methods = own.map(|(name, _)| name.clone()).collect();
            self.handed_methods.retain(|field| !public && is.iter().any(|(name, _)| name == field));
        }
        follow(&mut limit.device, &old.device, device);
        follow(&mut limit.isolated_grace_seconds, &old.isolated_grace_seconds, grace);
        follow(&mut limit.requests_per_minute, &old.requests_per_minute, rate);
        follow(&mut limit.cluster_requests_per_minute, &old.cluster_requests_per_minute, cluster_rate);

        let is_gone = |rule: &str| !rules.iter().any(|kept| rule_text(kept) == rule_text(rule));
        let mut giving = old.rules.iter().filter(|rule| matches!(rule_action(rule), "allow" | "pass"));
        self.has_removed_rule |= giving.any(|rule| is_gone(rule) && !self.is_own_rule(rule));
        let own = rules.iter().filter(|rule| !old.rules.contains(rule) || self.is_own_rule(rule));
        self.own_rules = own.map(|rule| rule_conditions(rule).to_owned()).collect();
        let matter = !limit.public || limit.device || self.has_removed_rule || !self.own_rules.is_empty();
        limit.rules = if matter { rules.clone() } else { Vec::new() };
    }
}
