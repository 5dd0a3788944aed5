//! Applies the restrictions of feature level 4 to what a site declares, as nodes of version 0.4 do.

use super::record::{Restriction, rule_action, rule_conditions, rule_text};
use crate::{
    model::{
        AccessSpec, OfKind as _, PortName, PortSpec, ResourceSpec,
        rules::{number_rules, print_rule},
        traffic::PortKind,
    },
    state::{ClusterState, narrow::narrow},
};

/// Returns a stored rule without its number, in the same spelling for the same rule.
fn printed(rule: &str) -> String {
    print_rule(rule).map(|(_, text)| text).unwrap_or_default()
}

impl Restriction {
    /// Returns the settings to serve for those that a site has declared.
    pub(crate) fn apply(&self, state: &ClusterState, declared: &ResourceSpec) -> ResourceSpec {
        let mut served = declared.clone();
        served.enabled &= !self.is_disabled;
        served.origin.iter_mut().for_each(|origin| origin.disabled_by_site &= !self.is_disabled);
        served.ports.retain(|name, _| !self.closed_ports.contains(name));
        let limit = self.limit().unwrap_or_else(|| declared.unrestricted());
        for (name, port) in &limit.ports {
            let proxy_protocol = served.ports.get(name).map(|declared| declared.proxy_protocol);
            // Without the port tls, the edge would serve the name to the networks that the port excludes.
            let protects =
                *name == PortName(PortKind::Tls) && !(port.allow.is_empty() && port.deny.is_empty());
            if let Some(proxy_protocol) = proxy_protocol.or(protects.then_some(None)) {
                served.ports.insert(*name, PortSpec { proxy_protocol, ..port.clone() });
            }
        }
        if !limit.middlewares.is_empty() {
            served.middlewares.clone_from(&limit.middlewares);
        }
        // The site's own maintenance is the stricter one while it is switched on.
        if limit.maintenance.is_set() && !served.maintenance.enabled {
            served.maintenance.clone_from(&limit.maintenance);
        }
        // A site can declare only methods and rules.
        served.access =
            AccessSpec { rules: self.rules(&declared.access, &limit.access), ..limit.access.clone() };
        served.access.copy_methods(&self.methods(state, declared, &limit));
        served
    }

    /// Returns the operator's own methods, and those of the site as far as the operator has left them.
    fn methods(&self, state: &ClusterState, declared: &ResourceSpec, limit: &ResourceSpec) -> AccessSpec {
        let wanted = &declared.access;
        let allowed = &limit.access;
        if allowed.public {
            return wanted.clone();
        }
        let narrowed = narrow(&declared.clone().into(), &limit.clone().into(), state);
        let narrowed = ResourceSpec::of(&narrowed).map(|spec| spec.access.clone()).unwrap_or_default();
        // Methods from before a hand-over stay only while the site declares none.
        let is_own = |field: &str| {
            self.own_methods.contains(field) || (wanted.public && self.handed_methods.contains(field))
        };
        let mut access = allowed.clone();
        // The site can replace and remove its own secrets.
        if !is_own("pin") {
            access.pin = access.pin.and(wanted.pin.clone());
        }
        if !is_own("password") {
            access.password = access.password.and(wanted.password.clone());
        }
        let basic = access.basic.into_iter().filter_map(|(user, hash)| {
            let hash = if is_own(&format!("basic.{user}")) { hash } else { wanted.basic.get(&user)?.clone() };
            Some((user, hash))
        });
        access.basic = basic.collect();
        if !is_own("signIn") {
            access.sign_in = narrowed.sign_in;
        }
        if !is_own("guests") {
            access.guests = narrowed.guests;
        }
        if let Some(users) = &mut access.sign_in {
            users.users.retain(|id| state.users().contains_key(id));
            users.roles.retain(|id| state.roles().contains_key(id));
        }
        access
    }

    /// Returns the rules of the limit up to the operator's last one, and then those of the site.
    fn rules(&self, declared: &AccessSpec, limit: &AccessSpec) -> Vec<String> {
        let has_action = |rule: &str, action: &str| printed(rule).starts_with(action);
        let last = limit.rules.iter().rposition(|rule| self.is_own_rule(rule));
        let mut first: Vec<&String> = limit.rules.iter().take(last.map_or(0, |last| last + 1)).collect();
        let wanted: Vec<String> = declared.rules.iter().map(|rule| printed(rule)).collect();
        let earlier: Vec<String> =
            first.iter().filter(|rule| !self.is_own_rule(rule)).map(|rule| printed(rule)).collect();
        if !wanted.starts_with(&earlier) {
            // The site has changed its rules among them. The earlier ones stay only to limit what the operator's rules allow.
            let gives_access = first.iter().any(|rule| self.is_own_rule(rule) && !has_action(rule, "deny"));
            first.retain(|rule| self.is_own_rule(rule) || (gives_access && !has_action(rule, "allow")));
        }
        // A rule of one side does not skip the sign-in that the other side requires. As `pass`, it still skips later rules.
        let as_pass = |rule: &str| format!("pass {}", rule_conditions(rule));
        let skips_sign_in =
            |rule: &str| has_action(rule, "allow") && !declared.public && !wanted.contains(&printed(rule));
        let mut rules: Vec<String> = first
            .iter()
            .map(|rule| if skips_sign_in(rule) { as_pass(rule) } else { rule_text(rule).to_owned() })
            .collect();
        let is_among =
            |rules: &[&String], rule: &str| rules.iter().any(|known| printed(known) == printed(rule));
        let known: Vec<&String> = limit.rules.iter().collect();
        let stored: Vec<String> = limit.rules.iter().map(|rule| printed(rule)).collect();
        let mut served: Vec<String> = first.iter().map(|rule| printed(rule)).collect();
        for rule in declared.rules.iter().filter(|rule| !is_among(&first, rule)) {
            // An `allow` that the operator has seen counts only behind the rules that have limited it.
            let text = printed(rule);
            let mut limiting = stored.iter().take_while(|known| **known != text);
            let is_limited = limiting.all(|known| known.starts_with("allow") || served.contains(known));
            served.push(text);
            rules.push(match rule_action(rule) {
                "allow" if is_limited && is_among(&known, rule) => rule_text(rule).to_owned(),
                "pass" if is_among(&known, rule) => rule_text(rule).to_owned(),
                "allow" | "pass" if self.has_removed_rule => continue,
                "allow" if !limit.public || limit.device => as_pass(rule),
                _ => rule_text(rule).to_owned(),
            });
        }
        number_rules(&rules.iter().map(String::as_str).collect::<Vec<_>>(), &limit.rules)
    }
}
