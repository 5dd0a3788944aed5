//! Properties that must be true for every possible log.

use std::collections::BTreeSet;

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    Body, CertificateId, ClusterState, Command, NodeId, Observations, Outcome, Report, SiteId, Timestamp,
    decide::decide,
    explain::why::{About, why},
    model::{
        access::Accesses,
        cluster::{
            keyring::KeyringChange,
            tunnels::{Capacity, TunnelSettings},
        },
        observation::Reachability,
        record::{RecordData, RecordKind, Sealed, Site},
        traffic::PortKind,
    },
    plan,
    values::codec,
};
use proptest::{collection::vec, prelude::*};

use crate::facts::{self, any};

type Log = Vec<Option<Command>>;

fn step(state: &mut ClusterState, index: u64, entry: Option<&Command>) -> Option<Outcome> {
    match entry {
        Some(command) => Some(state.apply(index, command)),
        None => {
            state.advance(index);
            None
        }
    }
}

fn applied(log: &Log) -> ClusterState {
    let mut state = ClusterState::default();
    for (entry, index) in log.iter().zip(1..) {
        step(&mut state, index, entry.as_ref());
    }
    state
}

/// Returns whether two states differ only in data that decisions do not contain.
fn same_content(before: &ClusterState, after: &ClusterState) -> bool {
    let leads = |state: &ClusterState| state.leadership().map(|leads| (leads.term, leads.node));
    before.cluster() == after.cluster()
        && before.settings() == after.settings()
        && leads(before) == leads(after)
        && before.feature_level() == after.feature_level()
        && before.upgrade() == after.upgrade()
        && before.autopilot() == after.autopilot()
        && before.recovery_key() == after.recovery_key()
        && before.nodes() == after.nodes()
        && before.join_tokens() == after.join_tokens()
        && before.orgs() == after.orgs()
        && before.users() == after.users()
        && before.roles() == after.roles()
        && before.api_keys() == after.api_keys()
        && before.sites().values().map(visible_site).eq(after.sites().values().map(visible_site))
        && before.domains() == after.domains()
        && before.resources() == after.resources()
        && before.targets() == after.targets()
        && before.record_sets() == after.record_sets()
        && before.placements() == after.placements()
        && before.registrations() == after.registrations()
        && before.dns() == after.dns()
        && before.legacy_tables().traffic == after.legacy_tables().traffic
        && before.legacy_tables().routing == after.legacy_tables().routing
        && before.specs() == after.specs()
        && visible_access(before) == visible_access(after)
        && visible_accounts(before) == visible_accounts(after)
        && before.sign_in_methods().providers == after.sign_in_methods().providers
        && before.sign_in_methods().mail == after.sign_in_methods().mail
        && before.authority_replacement().next.is_some() == after.authority_replacement().next.is_some()
        && visible_tunnels(before) == visible_tunnels(after)
        && visible_certificates(before) == visible_certificates(after)
        && visible_issuance(before) == visible_issuance(after)
        && visible_keys(before) == visible_keys(after)
}

/// Returns the access settings without data that decisions do not contain: the use of links.
fn visible_access(state: &ClusterState) -> Accesses {
    let mut accesses = state.accesses().clone();
    let ids: Vec<String> = accesses.keys.keys().cloned().collect();
    for id in ids {
        accesses.keys.get_mut(&id).expect("known").uses_left = None;
    }
    accesses
}

/// Returns the data of accounts that decisions contain: passwords, and whether a user has a second factor.
/// Sessions, links and recovery codes are not included.
fn visible_accounts(state: &ClusterState) -> impl PartialEq {
    let accounts = state.accounts();
    let credentials = accounts.credentials.iter().filter(|(user, known)| {
        state.users().contains_key(*user) && (known.has_password() || known.totp.is_some())
    });
    let credentials = credentials.map(|(user, known)| (*user, known.password.clone(), known.totp.is_some()));
    credentials.collect::<Vec<_>>()
}

/// Returns the settings for tunnels without data that decisions do not contain: the last site of each provisioning key.
fn visible_tunnels(state: &ClusterState) -> TunnelSettings {
    let mut tunnels = state.tunnels().clone();
    let ids: Vec<String> = tunnels.provisioning_keys.keys().cloned().collect();
    for id in ids {
        tunnels.provisioning_keys.get_mut(&id).expect("known").last = None;
    }
    tunnels
}

/// Returns the state of the KEKs without data that decisions do not contain: the nodes that have them.
fn visible_keys(state: &ClusterState) -> (u32, Option<u32>, u32) {
    let keys = state.keks();
    (keys.active_number(), keys.next.map(|next| next.number), keys.retired)
}

/// Returns certificates without their encrypted keys, which decisions do not contain.
fn visible_certificates(state: &ClusterState) -> Vec<(CertificateId, u64, u64)> {
    state.certificates().values().map(|c| (c.id, c.generation, c.revision.index)).collect()
}

/// Returns issuers and orders without data that decisions do not contain: rate limits and encrypted keys.
fn visible_issuance(state: &ClusterState) -> String {
    let mut issuance = state.issuance().clone();
    issuance.spent = Default::default();
    issuance.sources = Default::default();
    // Decisions contain the start of a pause, but not its end.
    issuance.held = Default::default();
    let plain = |sealed: &mut Sealed| *sealed = Sealed { kek: 0, wrapped_key: vec![], content: vec![] };
    let directories: Vec<String> = issuance.accounts.keys().cloned().collect();
    for directory in directories {
        plain(&mut issuance.accounts.get_mut(&directory).expect("known").key);
    }
    let ids: Vec<CertificateId> = issuance.renewals.keys().copied().collect();
    for id in ids {
        let order = issuance.renewals.get_mut(&id).expect("known").order.as_mut();
        if let Some(key) = order.and_then(|order| order.key.as_mut()) {
            plain(key);
        }
    }
    format!("{issuance:?}")
}

/// Returns a site without `config_version`, which follows from other changes.
fn visible_site(site: &Site) -> Site {
    Site { config_version: 0, ..site.clone() }
}

fn assert_unique<T: Ord + std::fmt::Debug>(what: &str, values: impl Iterator<Item = T>) {
    let mut seen = BTreeSet::new();
    for value in values {
        assert!(!seen.contains(&value), "{what} {value:?} twice");
        seen.insert(value);
    }
}

/// Checks properties of every state.
fn check(state: &ClusterState) {
    let nodes = || state.nodes().values();
    assert_unique("node name", nodes().map(|n| &n.spec.name));
    let in_place = nodes().filter(|n| n.replaced_by.is_none());
    assert_unique("peer address", in_place.map(|n| n.spec.peer_address));
    let sites = || state.sites().values();
    assert_unique("tunnel address", nodes().map(|n| n.tunnel_address).chain(sites().map(|s| s.address)));
    assert_unique("connector id", sites().map(|s| &s.connector_id));
    assert_unique("site name", sites().map(|s| (&s.org, &s.nice_id)));
    let resources = || state.resources().values();
    assert_unique("resource name", resources().map(|r| (&r.org, &r.nice_id)));
    let node_hosts = state
        .settings()
        .into_iter()
        .flat_map(|s| nodes().filter_map(|n| s.zone.child(n.spec.name.as_str()).ok()));
    let hosts = resources().map(|r| r.host.clone()).chain(state.settings().map(|s| s.control_host.clone()));
    assert_unique("host", hosts.chain(node_hosts));
    assert_unique("tunnel port", state.targets().values().map(|t| (t.site, t.tunnel_port)));
    assert_unique("tunnel key of a connector", state.registrations().values().map(|c| c.tunnel_key));
    assert_unique("domain", state.domains().values().map(|d| &d.name));
    assert_unique("e-mail address", state.users().values().map(|u| &u.email));
    assert_unique("role", state.roles().values().map(|r| (&r.org, &r.name)));
    assert_unique("names of a certificate", state.certificates().values().map(|c| &c.names));

    let org = |id| assert!(state.orgs().contains_key(id), "{id} is used, but does not exist");
    sites().for_each(|s| org(&s.org));
    resources().for_each(|r| org(&r.org));
    state.domains().values().for_each(|d| org(&d.org));
    state.roles().values().for_each(|r| org(&r.org));
    for resource in resources() {
        let domain = state.domains().get(&resource.domain).expect("the domain of a resource");
        assert_eq!(domain.org, resource.org);
        assert!(resource.host.is_within(&domain.name));
    }
    for target in state.targets().values() {
        let resource = state.resources().get(&target.resource).expect("the resource of a target");
        let site = state.sites().get(&target.site).expect("the site of a target");
        assert_eq!(resource.org, site.org, "the target and its site belong to different organisations");
    }
    for user in state.users().values() {
        for (member_of, roles) in &user.memberships {
            org(member_of);
            assert!(roles.iter().all(|role| state.roles().get(role).is_some_and(|r| r.org == *member_of)));
        }
    }
    assert!(state.placements().keys().all(|site| state.sites().contains_key(site)));
    assert!(state.registrations().keys().all(|site| state.sites().contains_key(site)));
    for placement in state.placements().values() {
        assert!(!placement.standbys.contains(&placement.home));
    }
    let traffic = state.legacy_tables().traffic;
    assert!(traffic.balancing.keys().all(|resource| state.resources().contains_key(resource)));
    assert!(traffic.shares.keys().all(|target| state.targets().contains_key(target)));
    assert!(traffic.local_sites.keys().all(|site| state.sites().contains_key(site)));
    assert!(traffic.ports.keys().all(|(resource, _)| state.resources().contains_key(resource)));
    assert!(traffic.ports.iter().all(|((_, kind), rules)| rules.check(*kind).is_ok()));
    assert_unique("port", traffic.ports.keys().map(|(_, kind)| *kind).filter(|kind| *kind != PortKind::Tls));
    let tunnels = state.legacy_tables();
    assert!(tunnels.capacities.keys().all(|node| state.nodes().contains_key(node)));
    assert!(tunnels.capacities.values().all(|c| c.check().is_ok() && *c != Capacity::default()));
    assert!(tunnels.regions.keys().all(|site| state.sites().contains_key(site)));
    for (id, key) in &state.tunnels().provisioning_keys {
        org(&key.org);
        assert!(*id == key.id && key.uses.is_none_or(|uses| key.used <= uses));
    }
    for (name, _) in state.record_sets().keys().filter(|(_, kind)| *kind == RecordKind::Cname) {
        let count = state.record_sets().keys().filter(|(other, _)| other == name).count();
        assert_eq!(count, 1, "{name} has a CNAME record and other records");
    }
}

/// Checks properties of every change.
fn check_step(before: &ClusterState, after: &ClusterState) {
    assert!(after.revision() >= before.revision(), "the revision has decreased");
    assert!(after.time() >= before.time(), "the time has decreased");
    for (site, placement) in before.placements() {
        if let Some(now) = after.placements().get(site) {
            assert!(now.epoch >= placement.epoch, "the epoch of site {site} has decreased");
            assert!(now == placement || now.epoch > placement.epoch, "site {site} moved within an epoch");
        }
    }
    if let (Some(was), Some(is)) = (before.leadership(), after.leadership()) {
        assert!(is.term >= was.term, "the term has decreased");
    }
    for (id, node) in before.nodes() {
        if let Some(now) = after.nodes().get(id) {
            assert_eq!(now.spec.spki, node.spec.spki, "the key of node {id} has changed");
            assert_eq!(
                now.tunnel_address, node.tunnel_address,
                "the tunnel address of node {id} has changed"
            );
        }
    }
}

fn observations() -> impl Strategy<Value = (Observations, Timestamp)> {
    let seen = (any::<bool>(), 0..5000u64)
        .prop_map(|(alive, since)| Reachability { alive, since: Timestamp(since) });
    let report = (
        0..6000u64,
        proptest::collection::btree_map((1..10u64).prop_map(NodeId), seen.clone(), 0..6),
        proptest::collection::btree_map((1..10u64).prop_map(SiteId), seen, 0..4),
    )
        .prop_map(|(at, peers, tunnels)| Report {
            at: Timestamp(at),
            peers,
            tunnels,
            ..Report::default()
        });
    (vec((1..10u64, 0..6000u64, report), 0..6), 0..6000u64).prop_map(|(reports, now)| {
        let mut seen = Observations::default();
        for (node, arrived, report) in reports {
            seen.insert(NodeId(node), Timestamp(arrived), report);
        }
        (seen, Timestamp(now))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(facts::case_count(400)))]

    #[test]
    fn any_log_results_in_the_same_bytes_with_snapshots(log in any::log(), cuts in vec(0..70usize, 0..3)) {
        let whole = applied(&log);
        let mut copy = ClusterState::default();
        for (position, (entry, index)) in log.iter().zip(1..).enumerate() {
            if cuts.contains(&position) {
                copy = ClusterState::decode(&copy.encode().expect("encoded")).expect("decoded");
            }
            // The second copy decodes its commands first.
            let bytes = codec::encode(entry).expect("encoded");
            let entry: Option<Command> = codec::decode(&bytes, codec::COMMAND_MAX).expect("decoded");
            step(&mut copy, index, entry.as_ref());
        }
        prop_assert_eq!(&whole, &copy);
        prop_assert_eq!(whole.encode().expect("encoded"), copy.encode().expect("encoded"));
        prop_assert_eq!(whole.digest().expect("a digest"), copy.digest().expect("a digest"));
    }

    #[test]
    fn names_addresses_and_ports_stay_unique_and_counters_never_decrease(log in any::log()) {
        let mut state = ClusterState::default();
        for (entry, index) in log.iter().zip(1..) {
            let before = state.clone();
            step(&mut state, index, entry.as_ref());
            check(&state);
            check_step(&before, &state);
        }
    }

    #[test]
    fn every_change_adds_exactly_one_decision(log in any::log()) {
        let mut state = ClusterState::default();
        for (entry, index) in log.iter().zip(1..) {
            let before = state.clone();
            let outcome = step(&mut state, index, entry.as_ref());
            let new = state.decisions().since(before.revision());
            prop_assert!(new.len() <= 1);
            prop_assert_eq!(state.decisions().len(), before.decisions().len() + new.len(), "no decision was removed");
            // These commands add a decision without changing records, unless they are repeated.
            let visible = entry.as_ref().is_some_and(|command| {
                let repeated = command.request.is_some_and(|request| before.history().outcome_of(request).is_some());
                !repeated
                    && match &command.body {
                        Body::LeadershipHanded { from, to } => from != to,
                        body => matches!(body, Body::Retired(RetiredBody::CatalogReplaced { .. }) | Body::LineageBegun(_)),
                    }
            });
            // Decisions do not contain the key that encrypts a secret.
            let only_reencrypted = entry.as_ref().is_some_and(|command| {
                matches!(&command.body, Body::Keyring(change) if matches!(**change, KeyringChange::Rewrapped(_)))
            });
            if only_reencrypted
                || !matches!(outcome, Some(Outcome::Done(_)))
                || (same_content(&before, &state) && !visible)
            {
                prop_assert!(new.is_empty(), "{:?} has no visible effect, but added a decision", entry);
                continue;
            }
            prop_assert_eq!(new.len(), 1, "{:?} added no decision", entry);
            let decision = new[0];
            let command = entry.as_ref().expect("a command");
            prop_assert_eq!((decision.revision, decision.at), (state.revision(), state.time()));
            prop_assert_eq!(&decision.cause, &command.cause);
            prop_assert!(!decision.changes.is_empty() && !decision.text().is_empty());
        }
    }

    #[test]
    fn every_state_can_be_explained_and_its_copy_has_the_same_explanation(log in any::log()) {
        let state = applied(&log);
        let copy = ClusterState::decode(&state.encode().expect("encoded")).expect("decoded");
        let nodes = (0..12).map(NodeId).map(About::Node);
        let sites = (0..12).map(SiteId).map(About::Site);
        let hosts = ["demo.test", "a.demo.test", "control.demo.test", "n1.demo.test", "x.y.demo.test", "example.org"];
        let known = state.resources().values().map(|resource| resource.host.clone());
        let hosts: Vec<_> = hosts.map(facts::host).into_iter().chain(known).collect();
        let hosts = hosts.into_iter().flat_map(|host| [About::Host(host.clone()), About::Certificate(host)]);
        for about in nodes.chain(sites).chain(hosts) {
            let text = why(&state, &about).map(|explanation| explanation.to_string());
            prop_assert_eq!(&text, &why(&copy, &about).map(|explanation| explanation.to_string()));
            prop_assert!(text.is_none_or(|text| text.lines().count() >= 2));
        }
    }

    #[test]
    fn explanations_and_dns_answers_contain_the_same_addresses(log in any::log()) {
        let state = applied(&log);
        let plan = plan(&state, NodeId(1));
        let own: BTreeSet<_> = state.record_sets().keys().map(|(name, _)| &**name).collect();
        for resource in state.resources().values().filter(|r| r.enabled && !own.contains(&r.host)) {
            let sets = plan.dns.zones.iter().find_map(|zone| zone.sets.get(&resource.host));
            // The apex of a zone also has other records.
            let answered = sets.into_iter().flatten().flat_map(|(_, set)| &set.data).filter_map(|data| match data {
                RecordData::A(address) => Some(address.to_string()),
                RecordData::Aaaa(address) => Some(address.to_string()),
                _ => None,
            });
            let answered: Vec<String> = answered.collect();
            let answered = if answered.is_empty() { "no address".to_owned() } else { answered.join(", ") };
            let text = why(&state, &About::Host(resource.host.clone())).expect("a host").to_string();
            let expected = format!("DNS answers {answered} (TTL ");
            prop_assert!(text.contains(&expected), "{expected}\n{text}");
        }
    }

    #[test]
    fn a_refusal_changes_nothing(log in any::log()) {
        let mut state = ClusterState::default();
        for (entry, index) in log.iter().zip(1..) {
            // Without a request ID, the state does not remember the refused command.
            let Some(command) = entry.as_ref().map(|c| Command { request: None, ..c.clone() }) else { continue };
            let mut untouched = state.clone();
            if let Outcome::Refused(_) = state.apply(index, &command) {
                untouched.advance(index);
                // Only the time can change.
                prop_assert_eq!(state.time(), untouched.time().max(command.at));
                prop_assert_eq!(state.nodes(), untouched.nodes());
                prop_assert_eq!(state.join_tokens(), untouched.join_tokens());
                prop_assert_eq!(state.orgs(), untouched.orgs());
                prop_assert_eq!(state.users(), untouched.users());
                prop_assert_eq!(state.sites(), untouched.sites());
                prop_assert_eq!(state.domains(), untouched.domains());
                prop_assert_eq!(state.resources(), untouched.resources());
                prop_assert_eq!(state.targets(), untouched.targets());
                prop_assert_eq!(state.placements(), untouched.placements());
                prop_assert_eq!(state.certificates(), untouched.certificates());
                prop_assert_eq!(state.settings(), untouched.settings());
            }
        }
    }

    #[test]
    fn a_repeated_request_is_not_applied_twice(log in any::log(), command in any::command()) {
        let mut state = applied(&log);
        let index = log.len() as u64;
        let client = pangolin_core::values::ClientId([9; 16]);
        let request = Some(pangolin_core::RequestId { client, serial: 1 });
        let command = Command { request, ..command };
        let first = state.apply(index + 1, &command);
        let done_once = state.clone();
        let again = state.apply(index + 2, &command);
        prop_assert_eq!(&first, &again);
        let mut expected = done_once;
        expected.advance(index + 2);
        prop_assert_eq!(&state, &expected);
        let stored = state.history().outcome_of(command.request.expect("a request")).map(|(_, outcome)| outcome);
        prop_assert_eq!(stored, Some(first));
    }

    #[test]
    fn every_state_has_a_plan_for_every_node(log in any::log()) {
        let state = applied(&log);
        for node in (0..12).map(NodeId).chain(state.nodes().keys().copied()) {
            let plan = plan(&state, node);
            prop_assert_eq!(plan.revision, state.revision());
            for zone in &plan.dns.zones {
                for (owner, sets) in zone.sets.iter() {
                    prop_assert!(owner.is_within(&zone.apex));
                    prop_assert!(sets.values().all(|set| !set.data.is_empty()));
                    for (kind, set) in sets {
                        prop_assert!(set.data.iter().all(|d| d.kind() == *kind));
                    }
                }
            }
            if state.nodes().contains_key(&node) && state.settings().is_some() {
                for site in plan.tunnel.sites.values() {
                    prop_assert!(site.offers.iter().all(|id| plan.tunnel.nodes.contains_key(id)));
                }
            }
        }
    }

    #[test]
    fn the_leader_stops_making_decisions_in_any_state(log in any::log(), (seen, now) in observations()) {
        let mut state = applied(&log);
        let mut index = log.len() as u64;
        let Some(leader) = state.leadership().map(|l| l.node) else { return Ok(()) };
        // The first decisions change nodes, later ones the placements that depend on them.
        for _ in 0..3 {
            for command in decide(&state, &seen, leader, now) {
                index += 1;
                let outcome = state.apply(index, &command);
                prop_assert!(matches!(outcome, Outcome::Done(_)), "{} was refused: {:?}", command, outcome);
                check(&state);
            }
        }
        prop_assert_eq!(decide(&state, &seen, leader, now), vec![]);
    }

    #[test]
    fn invalid_commands_are_refused_and_never_panic(bytes in vec(any::<u8>(), 0..300)) {
        let _ = codec::decode::<Command>(&bytes, codec::COMMAND_MAX);
        let _ = ClusterState::decode(&bytes);
    }

    #[test]
    fn a_damaged_command_never_panics(command in any::command(), at in any::<proptest::sample::Index>(), bit in 0..8u8) {
        let mut bytes = codec::encode(&command).expect("encoded");
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        if let Ok(read) = codec::decode::<Command>(&bytes, codec::COMMAND_MAX) {
            ClusterState::default().apply(1, &read);
        }
    }
}
