//! What each kind of object opens when it is created, changed or deleted, and new credentials.

use std::collections::BTreeSet;

use imbl::{OrdMap, ordmap::DiffItem};

use super::{Judge, OpeningKind, unprotected_ports};
use crate::{
    access::org_rules::OrgRules,
    edit::trust::is_kept_trust,
    model::{
        ClusterSpec, Key, Spec, TargetSpec, UserSpec,
        access::{ANY_DOMAIN, IdentityProvider, includes_guest},
        rules::Action,
    },
    state::{SpecChange, edits, kind_and_name, url, without_new_access},
    values::{HostName, Slug},
};

impl Judge<'_> {
    pub(super) fn compare_object(&mut self, SpecChange { key, before: old, after: new }: SpecChange<'_>) {
        let before = self.before;
        let after = self.after;
        match key {
            // These decide where the cluster sends something, not who has access.
            Key::Node(_)
            | Key::Domain(_)
            | Key::Zone(_)
            | Key::RecordSet(..)
            | Key::Issuer(_)
            | Key::DnsProvider(_)
            | Key::Mail
            | Key::Postgres
            | Key::Valkey
            | Key::Heartbeat
            | Key::BackupBucket
            | Key::CrowdSec
            | Key::BlockList(_)
            | Key::AlertChannel(_) => return,
            // Only the resource that follows from it is served.
            Key::Restriction(..) => return,
            Key::Resource(id) => {
                match (before.resources().get(id), after.resources().get(id)) {
                    (Some(old), Some(new)) => self.compare_resource(old, new),
                    (None, Some(new)) => self.found.openings.extend(unprotected_ports(after, new, |_| true)),
                    (_, None) => {}
                }
                if let Some(new) = after.resources().get(id) {
                    self.compare_client(new);
                    self.compare_network(before.resources().get(id), new);
                }
                self.compare_inner_network(*id);
                return;
            }
            Key::Target(id) => {
                self.compare_target(key);
                self.compare_target_in_networks(*id);
            }
            Key::Cluster => self.compare_proxies(),
            Key::Org(_) if is_kept_trust(before, after, key) => return,
            Key::Org(org) => {
                self.compare_org_rules(org);
                self.compare_org(org);
            }
            Key::Role(_) => {}
            Key::Provider(_) | Key::User(_) | Key::ApiKey(_) | Key::Site(_) if old.is_none() => {
                self.push(key, None, OpeningKind::Created(kind_and_name(key, after, before)));
            }
            Key::User(_) => self.compare_suspension(key),
            Key::Provider(_) | Key::ApiKey(_) | Key::Site(_) => {}
        }
        if let Key::Provider(id) = key {
            self.compare_provider(id);
        }
        if let Some((old, new)) = old.zip(new) {
            let old = &self.compare_bans(key, old, new);
            self.compare_settings(key, None, old, new);
        }
    }

    /// Finds the fields whose new values give more access.
    pub(super) fn compare_settings(&mut self, key: &Key, host: Option<&HostName>, old: &Spec, new: &Spec) {
        let mut strict = without_new_access(new, old, self.before);
        // Digests don't show what a location database contains, and a warning for each update would hide the real ones.
        if let (Spec::Cluster(strict), Spec::Cluster(new)) = (&mut strict, new) {
            std::sync::Arc::make_mut(strict).location_databases.clone_from(&new.location_databases);
        }
        if let (Spec::Org(strict), Spec::Org(new)) = (&mut strict, new) {
            std::sync::Arc::make_mut(strict).trust_checks &= new.trust_checks;
        }
        if strict != *new {
            let edits =
                edits(SpecChange { key, before: Some(&strict), after: Some(new) }, self.before, self.after);
            self.push(key, host, OpeningKind::Settings(kind_and_name(key, self.after, self.before), edits));
        }
    }

    /// Every field that is not named here can lead visitors to another service.
    fn compare_target(&mut self, key: &Key) {
        let (Key::Target(id), Some(new)) = (key, self.after.get::<TargetSpec>(key)) else { return };
        let is_same = self.before.get::<TargetSpec>(key).is_some_and(|old| {
            let TargetSpec { enabled, weight, priority, tls_verify, tls_roots, sent_values, .. } =
                new.clone();
            // A check with its own request reaches another service, like a target.
            let TargetSpec { health_check, health_request, .. } =
                if new.health_request.is_set() { old } else { new }.clone();
            *new == TargetSpec {
                health_request,
                sent_values,
                enabled,
                health_check,
                weight,
                watch: new.watch,
                priority,
                tls_verify,
                tls_roots,
                ..old.clone()
            }
        });
        if let Some(target) = self.after.targets().get(id).filter(|_| !is_same) {
            let host = self.after.resources().get(&target.resource).map(|resource| &resource.host);
            self.push(key, host, OpeningKind::Target(url(target)));
        }
    }

    /// Finds the rules of an organisation that kept visitors out, and were replaced or removed.
    fn compare_org_rules(&mut self, org: &Slug) {
        let was = self.before.org_rules(org);
        let Some(new) = self.after.org_spec(org).filter(|new| new.rules != was) else { return };
        let earlier = OrgRules::parse(was).unwrap_or_default();
        let kept = OrgRules::parse(&new.rules).unwrap_or_default();
        for rule in earlier.iter() {
            if matches!(rule.action, Some(Action::Deny | Action::Pass)) && !kept.contains(rule) {
                self.push(&Key::Org(org.clone()), None, OpeningKind::OrgRule(org.clone(), rule.clone()));
            }
        }
    }

    fn compare_org(&mut self, org: &Slug) {
        let [was, is] =
            [self.before, self.after].map(|state| state.org_spec(org).map(|org| org.second_factor));
        if (was, is) != (Some(true), Some(false)) {
            return;
        }
        // A resource that has changed as well is judged by itself.
        for resource in self.after.resources_of(org) {
            let key = Key::Resource(resource.id);
            let is_unchanged = self.before.spec(&key) == self.after.spec(&key);
            if let Some(kind) = self.revived_methods(resource, resource).filter(|_| is_unchanged) {
                self.push(&key, Some(&resource.host), kind);
            }
            if is_unchanged {
                self.compare_token_factor(resource);
            }
        }
    }

    /// Rules see the address of a proxy that is no longer trusted, instead of those of its clients.
    fn compare_proxies(&mut self) {
        let [was, is] = [self.before, self.after].map(|state| state.cluster_spec());
        let is_lost = |(was, is): (&ClusterSpec, &ClusterSpec)| {
            was.proxies.keys().any(|one| !is.proxies.contains_key(one))
        };
        if !was.zip(is).is_some_and(is_lost) {
            return;
        }
        let checks_address = |rule: &String| {
            let mut words = rule.split_whitespace();
            words.any(|word| {
                ["net", "country", "asn", "site"].iter().any(|kind| word.eq_ignore_ascii_case(kind))
            })
        };
        let after = self.after;
        let orgs: BTreeSet<&Slug> =
            after.orgs().keys().filter(|org| after.org_rules(org).iter().any(checks_address)).collect();
        let resources = after.resource_specs().filter(|(_, spec)| {
            spec.access.rules.iter().chain(spec.access.rule_limits.iter().flatten()).any(checks_address)
                || (!spec.access.skip_org_rules && orgs.contains(&spec.org_id))
        });
        let hosts: Vec<HostName> = resources.map(|(_, spec)| spec.full_domain.clone()).collect();
        if !hosts.is_empty() {
            self.push(&Key::Cluster, None, OpeningKind::Proxy(hosts));
        }
    }

    /// A suspension also excludes the user's address as a guest.
    fn compare_suspension(&mut self, key: &Key) {
        let Some(UserSpec { email, suspended: true, .. }) = self.before.get(key) else { return };
        let is_freed = match self.after.get::<UserSpec>(key) {
            Some(user) => user.email != *email,
            None => {
                self.after.resource_specs().any(|(_, spec)| includes_guest(spec.access.guests.iter(), email))
            }
        };
        if is_freed {
            self.push(key, None, OpeningKind::Address(email.clone()));
        }
    }

    fn compare_provider(&mut self, id: &Slug) {
        let Some(is) = self.after.sign_in_methods().providers.get(id) else { return };
        let was = self.before.sign_in_methods().providers.get(id);
        let was = was.filter(|was| was.issuer.trim_end_matches('/') == is.issuer.trim_end_matches('/'));
        let confirms = |provider: &IdentityProvider, email: &str| {
            email.rsplit_once('@').is_some_and(|(_, domain)| provider.confirms(domain))
        };
        let emails = self.after.users().values().filter(|user| user.administrator).map(|user| &user.email);
        let new = emails.filter(|email| confirms(is, email) && !was.is_some_and(|was| confirms(was, email)));
        let key = Key::Provider(id.clone());
        let new = new.cloned().collect::<Vec<_>>();
        if !new.is_empty() {
            self.push(&key, None, OpeningKind::Administrators(id.clone(), new));
        }
        let open_org = |provider: &IdentityProvider| {
            provider.org.clone().filter(|_| provider.domains.contains(ANY_DOMAIN))
        };
        if let Some(org) = open_org(is).filter(|org| was.and_then(open_org).as_ref() != Some(org)) {
            self.push(&key, None, OpeningKind::Membership(is.issuer.clone(), org));
        }
    }

    /// Finds new credentials that are not part of any settings.
    pub(super) fn compare_credentials(&mut self) {
        let before = self.before;
        let after = self.after;
        let invited = before.invitations().diff(after.invitations()).any(|item| match item {
            DiffItem::Update { old: (_, old), new: (_, new) } => new.iter().any(|one| !old.contains(one)),
            other => matches!(other, DiffItem::Add(..)),
        });
        for (is_new, name) in [
            (grows(&before.accesses().keys, &after.accesses().keys), "share link or access token"),
            (grows(&before.accounts().links, &after.accounts().links), "link for an account"),
            (grows(&before.accounts().credentials, &after.accounts().credentials), "password"),
            (grows(&before.grants().tokens, &after.grants().tokens), "personal token"),
            (grows(&before.devices().issued, &after.devices().issued), "device"),
            (
                grows(&before.tunnels().provisioning_keys, &after.tunnels().provisioning_keys),
                "provisioning key",
            ),
            (grows(&before.dns().transfer_keys, &after.dns().transfer_keys), "transfer key"),
            (grows(before.join_tokens(), after.join_tokens()), "join token"),
            (invited, "invitation"),
            (grows(&before.vpn().profiles, &after.vpn().profiles), "VPN profile"),
            (after.vpn().is_enabled && !before.vpn().is_enabled, "VPN gateway"),
        ] {
            if is_new {
                self.push(&Key::Cluster, None, OpeningKind::Created(format!("a new {name}")));
            }
        }
    }
}

fn grows<K: Ord + Clone, V: Clone + PartialEq>(before: &OrdMap<K, V>, after: &OrdMap<K, V>) -> bool {
    !before.ptr_eq(after) && before.diff(after).any(|item| matches!(item, DiffItem::Add(..)))
}
