//! Protection that a resource has lost.

use std::sync::Arc;

use super::{Judge, Opening, OpeningKind, names::answers, oidc::copy_judged_fields};
use crate::{
    access::{
        sign_in::needs_second_factor,
        summary::{Reach, WebAccess, Work},
    },
    model::{
        AccessSpec, Key, Spec,
        access::VpnAccess,
        record::Resource,
        rules::{Action, ListedRule, ParsedRule, Rule},
        traffic::PortKind,
    },
    state::ClusterState,
};

impl Judge<'_> {
    /// Compares a resource with its earlier settings, or with the resource that it has replaced.
    pub(super) fn compare_resource(&mut self, old: &Resource, new: &Resource) {
        let before = self.before;
        let after = self.after;
        let key = Key::Resource(new.id);
        let was = before.access_of(old.id);
        let is = after.access_of(new.id);
        if was != is {
            self.found.read.insert(Key::Org(new.org.clone()));
        }
        let own_factor =
            |access: &AccessSpec| access.sign_in.as_ref().is_some_and(|users| users.second_factor);
        let lost_factor =
            !was.public && own_factor(was) && !own_factor(is) && !needs_second_factor(after, new);
        let mut kinds = Vec::from_iter((is.public && !was.public).then_some(OpeningKind::Public));
        kinds.extend(self.revived_methods(old, new));
        kinds.extend(lost_factor.then_some(OpeningKind::SecondFactor));
        kinds.extend(lost_rules(was, is).into_iter().map(OpeningKind::Rule));
        let lost_limits =
            was.rule_limits.iter().filter(|list| !is.rule_limits.iter().any(|kept| has_rules(kept, list)));
        kinds.extend(lost_limits.cloned().map(OpeningKind::RuleLimit));
        kinds.extend((was.device && !is.device).then_some(OpeningKind::Device));
        kinds.extend(
            (was.vpn == VpnAccess::Only && is.vpn != VpnAccess::Only).then_some(OpeningKind::VpnOnly),
        );
        let is_public = |private: &PortKind| {
            let targets = before.port_targets(old.id, *private);
            after
                .ports_of(new.id)
                .any(|port| port == *private || !after.port_targets(new.id, port).is_disjoint(&targets))
        };
        kinds.extend(before.private_ports_of(old.id).filter(is_public).map(OpeningKind::Private));
        kinds.extend(raised(was.requests_per_minute, is.requests_per_minute).map(OpeningKind::Rate));
        let rate = raised(was.cluster_requests_per_minute, is.cluster_requests_per_minute);
        kinds.extend(rate.map(OpeningKind::ClusterRate));
        let grace = raised(was.isolated_grace_seconds, is.isolated_grace_seconds);
        kinds.extend(grace.filter(|_| !is.public).map(OpeningKind::Grace));
        kinds.into_iter().for_each(|kind| self.push(&key, Some(&new.host), kind));

        self.found
            .openings
            .extend(unprotected_ports(after, new, |port| before.port_spec(old.id, port).is_none()));
        before.ports_of(old.id).for_each(|port| self.compare_port(old, new, port));

        let (Some(Spec::Resource(earlier)), Some(later)) =
            (before.spec(&Key::Resource(old.id)), after.spec(&key))
        else {
            return;
        };
        let mut earlier = Arc::clone(earlier);
        if let (Some(_), Spec::Resource(later)) = (&earlier.origin, later) {
            // A site had the resource before. What it can do with it follows from the restrictions.
            Arc::make_mut(&mut earlier).origin.clone_from(&later.origin);
        }
        if let Spec::Resource(later) = later
            && earlier.network != later.network
        {
            // `compare_network` judges it.
            Arc::make_mut(&mut earlier).network.clone_from(&later.network);
        }
        if was.public {
            // Everyone had access, so no credential gives more.
            let access = &mut Arc::make_mut(&mut earlier).access;
            (access.pin, access.password, access.basic) =
                (is.pin.clone(), is.password.clone(), is.basic.clone());
        }
        if was.oidc.is_some() || is.oidc.is_some() {
            copy_judged_fields(&mut Arc::make_mut(&mut earlier).access, is);
        }
        self.compare_settings(&key, Some(&new.host), &Spec::Resource(earlier), later);
    }

    /// Returns the stored methods that a second factor has excluded until now.
    pub(super) fn revived_methods(&self, old: &Resource, new: &Resource) -> Option<OpeningKind> {
        let was = self.before.access_of(old.id);
        let is = self.after.access_of(new.id);
        if is.public || !needs_second_factor(self.before, old) || needs_second_factor(self.after, new) {
            return None;
        }
        Some(one_factor_methods(was, is)).filter(|methods| !methods.is_empty()).map(OpeningKind::Methods)
    }

    /// Finds the clients that a port has refused, and that can now connect.
    fn compare_port(&mut self, old: &Resource, new: &Resource, port: PortKind) {
        let key = Key::Resource(new.id);
        let host = Some(&new.host);
        let Some(was) = self.before.port_spec(old.id, port) else { return };
        let Some(is) = self.after.port_spec(new.id, port) else {
            // Without the port tls, the edge itself answers for the name.
            if port == PortKind::Tls && self.after.has_web_target(new.id) {
                let was_open = was.allow.is_empty() && was.deny.is_empty() && answers(self.before, old);
                let kind = if was_open {
                    OpeningKind::Target("its HTTP targets".to_owned())
                } else {
                    OpeningKind::TlsClosed { is_public: self.after.access_of(new.id).public }
                };
                self.push(&key, host, kind);
            }
            return;
        };
        let denied = was.deny.iter().filter(|old| !is.deny.iter().any(|new| new.contains(*old)));
        let denied: Vec<_> = denied.copied().collect();
        if !denied.is_empty() {
            self.push(&key, host, OpeningKind::Denied(port, denied));
        }
        if was.is_limited() && !is.is_limited() {
            let kind = if was.allow.is_empty() {
                OpeningKind::Admitted(port)
            } else {
                OpeningKind::Allowed(port, was.allow.clone())
            };
            self.push(&key, host, kind);
        }
    }
}

/// Names the methods that prove only one factor, and that are the same in both settings.
#[must_use]
pub fn one_factor_methods(one: &AccessSpec, other: &AccessSpec) -> Vec<String> {
    let shared = [("the PIN", &one.pin, &other.pin), ("the password", &one.password, &other.password)];
    let shared = shared.into_iter().filter(|(_, one, other)| one.is_some() && one == other);
    let basic = one.basic.iter().filter(|(user, hash)| other.basic.get(*user) == Some(hash));
    (shared.map(|(name, ..)| name.to_owned()))
        .chain(basic.map(|(user, _)| format!("Basic user {user}")))
        .chain(one.guests.intersection(&other.guests).map(|guest| format!("guest {guest}")))
        .collect()
}

/// Returns the open ports of a resource whose access settings would refuse some strangers. `is_meant` selects the ports.
pub fn unprotected_ports(
    state: &ClusterState,
    resource: &Resource,
    is_meant: impl Fn(PortKind) -> bool,
) -> Vec<Opening> {
    let ports = state.ports_of(resource.id).filter(|port| is_meant(*port));
    let (tls, mut others): (Vec<_>, Vec<_>) = ports.partition(|port| *port == PortKind::Tls);
    // Without a web application, the allowed networks of a port are the intended protection.
    others.retain(|port| {
        state.port_spec(resource.id, *port).is_none_or(|port| !port.is_limited())
            || state.has_web_target(resource.id)
    });
    if tls.is_empty() && others.is_empty() {
        return Vec::new();
    }
    if WebAccess::of(&state.access_policy(resource), &mut Work::for_resource()).strangers == Reach::Everything
    {
        return Vec::new();
    }
    let opening = |ports| Opening {
        key: Key::Resource(resource.id),
        host: Some(resource.host.clone()),
        former: None,
        kind: OpeningKind::Unprotected(ports),
    };
    [tls, others].into_iter().filter(|ports| !ports.is_empty()).map(opening).collect()
}

/// Returns whether a list has all rules of an earlier one that keep visitors out.
fn has_rules(list: &[String], earlier: &[String]) -> bool {
    earlier.iter().all(|rule| list.contains(rule) || ListedRule::new(rule).action == Some(Action::Allow))
}

/// Returns the former limit if the new one is higher. `None` is unlimited.
fn raised<T: Ord + Copy>(was: Option<T>, is: Option<T>) -> Option<T> {
    was.filter(|was| is.is_none_or(|is| is > *was))
}

/// Returns the rules that are used.
fn enabled_rules(access: &AccessSpec) -> impl Iterator<Item = Rule> {
    let parsed = access.rules.iter().filter_map(|text| Some(ParsedRule::stored(text).ok()?.rule));
    parsed.filter(|rule| rule.action.is_some())
}

/// Returns the rules that kept visitors out, and were replaced or removed.
fn lost_rules(was: &AccessSpec, is: &AccessSpec) -> Vec<Rule> {
    if was.rules == is.rules {
        return Vec::new();
    }
    let kept: Vec<Rule> = enabled_rules(is).collect();
    let restricts = |rule: &Rule| match rule.action {
        Some(Action::Deny) => true,
        Some(Action::Pass) if was.public && !was.device => false,
        Some(Action::Pass) => {
            kept.iter().any(|later| later.action == Some(Action::Allow) && later.priority >= rule.priority)
        }
        Some(Action::Allow) | None => false,
    };
    enabled_rules(was).filter(|rule| restricts(rule) && !kept.contains(rule)).collect()
}
