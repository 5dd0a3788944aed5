//! Warnings about the access settings of a resource.

use pangolin_core::{
    ClusterState,
    access::{Action, ParsedRule, account::PlannedSignIn, ipv6_warning, rule_warnings},
    record,
};

use super::pangolin;
use crate::widening::{blocked_by_second_factor, unprotected_ports};

/// Settings that probably have another effect than expected.
pub(super) fn warnings(state: &ClusterState, resource: &record::Resource) -> Vec<String> {
    let settings = state.access_of(resource.id);
    let mut warnings: Vec<String> = settings.rules.iter().flat_map(|rule| rule_warnings(rule)).collect();
    warnings.extend(ipv6_warning(&settings.rules));
    warnings.extend(unprotected_ports(state, resource, |_| true));
    let applies_rules = pangolin::applies_rules(settings);
    if !applies_rules && settings.rules.len() > 1 {
        warnings.push(format!(
            "the rules of {0} have no effect, because rule 0 skips them: run `pangolinctl access set {0} --no-rule 0`, or set \
             applyRules",
            resource.host
        ));
    }
    let rules = || {
        let used = settings.rules.iter().filter(|_| applies_rules);
        used.filter_map(|rule| Some(ParsedRule::stored(rule).ok()?.rule))
    };
    if settings.device {
        let allowed = rules().filter(|rule| rule.action == Some(Action::Allow));
        warnings.extend(
            allowed.map(|rule| format!("rule {} gives access without a known device", rule.priority)),
        );
        let has_authority =
            state.org_spec(&resource.org).is_some_and(|org| !org.device_authorities.is_empty());
        if !has_authority && state.devices().issued.is_empty() {
            warnings
                .push("nobody has a device yet: run `pangolinctl device add EMAIL --name NAME`".to_owned());
        }
    }
    if settings.public {
        warnings.extend(rules().filter(|rule| rule.action == Some(Action::Pass)).map(|rule| {
            format!(
                "rule {} gives access without signing in, because {} is public",
                rule.priority, resource.host
            )
        }));
        return warnings;
    }
    let has_guests = !settings.guests.is_empty();
    if has_guests && state.identity().mail.is_none() {
        warnings.push(
            "guests get no codes, because the cluster has no mail server: run `pangolinctl mail set`"
                .to_owned(),
        );
    }
    let sign_in = PlannedSignIn::of(state, resource);
    warnings.extend(blocked_by_second_factor(state, resource));
    let has_method = settings.pin.is_some()
        || settings.password.is_some()
        || !settings.basic.is_empty()
        || sign_in.is_some()
        || has_guests;
    let has_key = || state.accesses().keys.values().any(|key| key.resource == resource.id);
    if !has_method && !has_key() {
        warnings.push(format!(
            "nobody has access to {}: add users, guests, a PIN, a password or Basic credentials, or create a share link",
            resource.host
        ));
    }
    let allowed = rules().filter(|rule| rule.action == Some(Action::Allow));
    warnings.extend(allowed.filter(|_| has_method).map(|rule| {
        format!(
            "rule {} gives access without signing in. To only exclude the others, use deny, for example \
             \"{} deny country not DE\"",
            rule.priority, rule.priority
        )
    }));
    warnings
}
