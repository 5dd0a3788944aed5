//! Checks that a restore never brings back revoked or used credentials, and never reuses a number.

use std::collections::BTreeMap;

use pangolin_core::{
    Body, ClusterState, Command, Epoch, NodeId, Object, Outcome, Refusal, ResourceId, Revision, SiteId,
    TargetId,
    model::{
        Key, LineageBegun, ZoneSpec,
        access::{AccessChange, AccessKey, AccessKeyKind, AccessSettings, SharedSecret},
        certificates::CertificatesChange,
        dns::{AnswerPolicy, DnsChange},
        legacy::{
            CatalogChange, RetiredAccess, RetiredBody, RetiredCertificates, RetiredDns, Routing,
            RoutingChange, TargetRouting, TrafficChange,
        },
        record::{Digest, KeyScope, NodeSpec},
        routing::{PathMatch, PathRule, Redirect},
        traffic::{Balancing, PortKind, PortRules, Share},
    },
    state::{begin_index, legacy::Catalog},
    values::{codec::FORMAT, feature},
};
use proptest::prelude::*;

use crate::facts::{self, any, beginning, command, spec};

type Log = Vec<Option<Command>>;

fn run(state: &mut ClusterState, log: &Log, mut inspect: impl FnMut(&ClusterState)) {
    for entry in log {
        let index = state.revision().index + 1;
        match entry {
            Some(command) => drop(state.apply(index, command)),
            None => state.advance(index),
        }
        inspect(state);
    }
}

/// Replaces the current catalog in small parts, as a node does.
fn restore(state: &mut ClusterState, catalog: &Catalog) -> Outcome {
    let (bytes, digest) = catalog.encode().expect("encoded");
    let mut apply = |body| {
        let index = state.revision().index + 1;
        state.apply(index, &command(0, body))
    };
    let chunks: Vec<_> = bytes.chunks(100).collect();
    for (chunk, part) in chunks.iter().zip(0..) {
        let staged = apply(Body::CatalogStaged { catalog: digest, part, bytes: chunk.to_vec() });
        assert!(matches!(staged, Outcome::Done(_)), "{staged:?}");
    }
    let parts = u32::try_from(chunks.len()).expect("few");
    apply(Body::Retired(RetiredBody::CatalogReplaced { catalog: digest, parts, from: Revision::default() }))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pangolin_test_support::usually_a_quarter(150)))]

    #[test]
    fn a_restore_never_revives_credentials_or_reuses_numbers(early in any::log(), late in any::log()) {
        let mut highest: BTreeMap<SiteId, Epoch> = BTreeMap::new();
        let mut update_highest = |state: &ClusterState| {
            for (site, placement) in state.placements() {
                let known = highest.entry(*site).or_default();
                *known = (*known).max(placement.epoch);
            }
        };
        let mut state = ClusterState::default();
        run(&mut state, &early, &mut update_highest);
        let catalog = state.catalog();
        run(&mut state, &late, &mut update_highest);

        if state.cluster().is_none() {
            return Ok(());
        }
        let before = state.clone();
        let outcome = restore(&mut state, &catalog);
        if let Outcome::Refused(refusal) = &outcome {
            // This is only correct if nodes or settings have changed, so that restored names conflict with them.
            let conflict = matches!(refusal, Refusal::NameTaken { .. } | Refusal::Invalid(_));
            prop_assert!(conflict, "{refusal:?}");
            prop_assert_eq!(before.catalog(), state.catalog());
            return Ok(());
        }
        prop_assert_eq!(before.nodes(), state.nodes());
        prop_assert_eq!(before.join_tokens(), state.join_tokens());
        prop_assert_eq!(before.certificates(), state.certificates());
        prop_assert_eq!(before.leadership(), state.leadership());
        prop_assert_eq!(before.history().remembered_requests(), state.history().remembered_requests());
        prop_assert!(before.time() <= state.time() && before.revision() < state.revision());
        for (id, key) in state.api_keys() {
            prop_assert_eq!(Some(key), before.api_keys().get(id), "API key {} is valid again", id);
        }
        for (id, user) in state.users() {
            let was = before.users().get(id);
            prop_assert!(!user.administrator || was.is_some_and(|was| was.administrator));
            for (org, roles) in &user.memberships {
                let held = was.and_then(|was| was.memberships.get(org));
                prop_assert!(held.is_some_and(|held| roles.is_subset(held)), "{} has old permissions again", user.email);
            }
        }
        for (id, site) in state.sites() {
            match before.sites().get(id) {
                Some(was) => {
                    prop_assert_eq!(&site.connector_id, &was.connector_id);
                    prop_assert_eq!(&site.connector_secret, &was.connector_secret);
                    prop_assert!(site.config_version > was.config_version || before.revision().index == 0);
                }
                None => prop_assert_eq!(site.connector_secret, Digest([0; 32])),
            }
        }
        for (site, placement) in state.placements() {
            prop_assert_eq!(Some(placement), before.placements().get(site));
        }
        // The epoch of a restored site is higher than all its earlier ones.
        for site in state.sites().keys().copied().collect::<Vec<_>>() {
            let Some(home) = state.nodes().keys().next().copied() else { continue };
            let index = state.revision().index + 1;
            state.apply(index, &command(0, Body::SitePlaced { site, home, standbys: vec![] }));
            let epoch = state.placements().get(&site).expect("placed").epoch;
            prop_assert!(epoch > highest.get(&site).copied().unwrap_or_default(), "site {site}: epoch {epoch}");
        }
        // The next object gets a new number.
        let change = CatalogChange::UserCreated {
            id: None,
            email: "new@restored.example".to_owned(),
            name: "New".to_owned(),
            administrator: false,
        };
        let index = state.revision().index + 1;
        if let Outcome::Done(Some(Object::User(id))) =
            state.apply(index, &command(0, Body::Retired(RetiredBody::Catalog(Box::new(change)))))
        {
            for old in [&before, &state] {
                let used = old.sites().keys().map(|id| id.0).chain(old.resources().keys().map(|id| id.0));
                let used = used.chain(old.domains().keys().map(|id| id.0)).chain(old.targets().keys().map(|id| id.0));
                prop_assert!(used.max().unwrap_or(0) < id.0);
            }
        }
    }

    #[test]
    fn a_new_lineage_keeps_the_catalog_and_starts_above_all_numbers(log in any::log()) {
        let mut state = ClusterState::default();
        run(&mut state, &log, |_| {});
        let before = state.clone();
        let index = begin_index(before.revision().index);
        let begun = LineageBegun {
            lineage: before.revision().lineage + 1,
            node: NodeId(index),
            spec: Some(spec("new", 99)),
            from: before.revision(),
        };
        let outcome = state.apply(index, &command(0, Body::LineageBegun(Box::new(begun))));
        if matches!(outcome, Outcome::Refused(_)) {
            return Ok(());
        }
        prop_assert_eq!(before.catalog(), state.catalog());
        prop_assert_eq!(before.api_keys(), state.api_keys());
        prop_assert_eq!(before.certificates(), state.certificates());
        prop_assert!(state.revision() > before.revision());
        prop_assert!(state.join_tokens().is_empty());
        prop_assert_eq!(state.nodes().keys().copied().collect::<Vec<_>>(), vec![NodeId(index)]);
    }

    #[test]
    fn invalid_catalogs_are_refused(bytes in proptest::collection::vec(any::<u8>(), 1..300)) {
        use sha2::Digest as _;
        prop_assume!(bytes != [FORMAT], "an empty catalog is valid");
        let mut state = ClusterState::default();
        for (command, index) in beginning().iter().zip(1..) {
            state.apply(index, command);
        }
        let before = state.catalog();
        let catalog = Digest(sha2::Sha256::digest(&bytes).into());
        state.apply(20, &command(0, Body::CatalogStaged { catalog, part: 0, bytes }));
        let outcome = state.apply(21, &command(0, Body::Retired(RetiredBody::CatalogReplaced { catalog, parts: 1, from: Revision::default() })));
        prop_assert!(matches!(outcome, Outcome::Refused(_)));
        prop_assert_eq!(before, state.catalog());
    }
}

#[test]
fn a_restore_brings_back_objects_but_not_their_credentials() {
    let mut state = ClusterState::default();
    for (command, index) in beginning().iter().zip(1..) {
        state.apply(index, command);
    }
    let backup = state.clone();
    let changes = [
        CatalogChange::ResourceRemoved(4.to_string().parse().expect("an id")),
        CatalogChange::SiteRemoved(SiteId(2)),
    ];
    for change in changes {
        let index = state.revision().index + 1;
        let outcome =
            state.apply(index, &command(index, Body::Retired(RetiredBody::Catalog(Box::new(change)))));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    assert_eq!(backup.catalog().sites_without_credentials(&state).count(), 1);
    assert_eq!(restore(&mut state, &backup.catalog()), Outcome::Done(None));
    assert_eq!((state.resources(), state.targets()), (backup.resources(), backup.targets()));
    let site = state.sites().get(&SiteId(2)).expect("the restored site");
    assert_eq!((site.address, site.connector_secret), (backup.sites()[&SiteId(2)].address, Digest([0; 32])));
}

#[test]
fn a_restore_brings_back_ports_weights_and_local_sites() {
    let mut state = facts::applied(&beginning());
    let apply = |state: &mut ClusterState, body| {
        let index = state.revision().index + 1;
        let outcome = state.apply(index, &command(0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    };
    let resource = ResourceId(4);
    let kind = PortKind::Tcp(2222);
    for change in [
        TrafficChange::BalancingSet { resource, balancing: Balancing::Cookie },
        TrafficChange::ShareSet { target: TargetId(5), share: Share { weight: 3, priority: 1 } },
        TrafficChange::PortOpened { resource, kind, rules: PortRules::usual(kind) },
        TrafficChange::LocalSiteSet { site: SiteId(2), nodes: Some(vec![]) },
    ] {
        apply(&mut state, Body::Retired(RetiredBody::Traffic(Box::new(change))));
    }
    let catalog = state.catalog();
    let expected = state.legacy_tables().traffic.clone();
    apply(
        &mut state,
        Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(resource)))),
    );
    apply(&mut state, Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::SiteRemoved(SiteId(2))))));
    assert!(
        state.legacy_tables().traffic.is_empty(),
        "the settings were removed with their objects: {:?}",
        state.legacy_tables().traffic
    );
    let outcome = restore(&mut state, &catalog);
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    assert_eq!(state.legacy_tables().traffic, &expected);
}

#[test]
fn a_restore_brings_back_routing_settings() {
    let mut state = facts::applied(&beginning());
    facts::upgrade(&mut state, feature::SECOND);
    let apply = |state: &mut ClusterState, body| {
        let index = state.revision().index + 1;
        let outcome = state.apply(index, &command(0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    };
    let resource = ResourceId(4);
    let path = |path: &str| PathRule { kind: PathMatch::Prefix, path: path.to_owned() };
    let routing = TargetRouting { path: Some(path("/api")), ..TargetRouting::default() };
    let redirect = Redirect { to: "/new".to_owned(), status: 302, keep_path: true };
    for change in [
        RoutingChange::TargetSet { target: TargetId(5), routing },
        RoutingChange::RedirectSet { resource, path: path("/old"), redirect: Some(redirect) },
    ] {
        apply(&mut state, Body::Retired(RetiredBody::Routing(Box::new(change))));
    }
    let catalog = state.catalog();
    let expected = state.legacy_tables().routing.clone();
    apply(
        &mut state,
        Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(resource)))),
    );
    assert_eq!(state.legacy_tables().routing, &Routing::default());
    assert_eq!(restore(&mut state, &catalog), Outcome::Done(None));
    assert_eq!(state.legacy_tables().routing, &expected);
}

#[test]
fn a_restore_brings_back_access_settings_but_not_changed_secrets_or_revoked_keys() {
    let mut state = facts::applied(&beginning());
    facts::upgrade(&mut state, feature::SECOND);
    let apply = |state: &mut ClusterState, change| {
        let index = state.revision().index + 1;
        let outcome = state.apply(index, &command(0, Body::Access(Box::new(change))));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    };
    let resource = ResourceId(4);
    let secret = |hash: &str| Some(SharedSecret { generation: 0, hash: format!("$argon2id${hash}") });
    let set = |pin: &str, rule: &str| {
        AccessChange::Retired(RetiredAccess::Set {
            resource,
            settings: Some(Box::new(AccessSettings {
                pin: secret(pin),
                rules: vec![rule.to_owned()],
                ..AccessSettings::default()
            })),
        })
    };
    let key = |name: &str| AccessChange::KeyCreated {
        id: format!("{name:0>15}"),
        key: Box::new(AccessKey {
            resource,
            kind: AccessKeyKind::Token,
            name: name.to_owned(),
            secret: Digest([1; 32]),
            created: Default::default(),
            until: None,
            uses_left: None,
        }),
    };
    let before = state.catalog();
    apply(&mut state, set("old", "1 deny"));
    apply(&mut state, key("a"));
    apply(&mut state, key("b"));
    let backup = state.catalog();
    apply(&mut state, set("new", "2 deny"));
    apply(&mut state, AccessChange::KeyRevoked(format!("{:0>15}", "a")));
    let now = state.clone();
    assert_eq!(restore(&mut state, &backup), Outcome::Done(None));
    let settings = &state.legacy_tables().access[&resource];
    assert_eq!(settings.rules, ["1 deny"]);
    assert_eq!(settings.pin, now.legacy_tables().access[&resource].pin);
    assert_eq!(state.accesses().keys, now.accesses().keys);

    // A backup from a version before 0.2 contains no settings.
    assert_eq!(restore(&mut state, &before), Outcome::Done(None));
    assert_eq!(state.legacy_tables().access[&resource].rules, ["1 deny"]);

    let removal = Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(resource))));
    let mut later = state.clone();
    let index = state.revision().index + 1;
    later.apply(index, &command(0, removal));
    let without = later.catalog();
    assert_eq!(restore(&mut later, &backup), Outcome::Done(None));
    let pin = later.legacy_tables().access[&resource].pin.as_ref().expect("a PIN");
    assert!(pin.hash.ends_with("old"));
    assert!(later.accesses().keys.is_empty(), "the keys were deleted with the resource");

    let last_backup = state.catalog();
    assert_eq!(restore(&mut state, &without), Outcome::Done(None));
    assert!(state.accesses().keys.is_empty() && state.legacy_tables().access.is_empty());
    assert_eq!(restore(&mut state, &last_backup), Outcome::Done(None));
    assert_eq!(state.accesses().keys, now.accesses().keys);
}

#[test]
fn a_restore_brings_back_dns_settings_but_not_removed_keys() {
    let mut state = facts::applied(&beginning());
    let apply = |state: &mut ClusterState, body| {
        let index = state.revision().index + 1;
        let outcome = state.apply(index, &command(0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    };
    let dns = |change| Body::Dns(Box::new(change));
    let certificates = |change| Body::Certificates(Box::new(change));
    let resource = ResourceId(4);
    let zone = facts::host("demo.test");
    let key = facts::host("transfer.key");
    let address = "192.0.2.53:53".parse().expect("an address");
    let signing = |key: u8| DnsChange::SigningStarted {
        zone: zone.clone(),
        public: vec![key; 64],
        private: facts::sealed(),
    };
    let secondary = |key| DnsChange::Retired(RetiredDns::SecondarySet { zone: zone.clone(), address, key });
    for change in [
        DnsChange::Retired(RetiredDns::PolicySet { resource, policy: AnswerPolicy::All }),
        DnsChange::Retired(RetiredDns::RegionSet {
            network: "10.0.0.0/8".parse().expect("a network"),
            region: Some(facts::slug("eu")),
        }),
        DnsChange::TransferKeySet { name: key.clone(), secret: Some(facts::sealed()) },
        secondary(Some(key.clone())),
    ] {
        apply(&mut state, dns(change));
    }
    apply(
        &mut state,
        certificates(CertificatesChange::Retired(RetiredCertificates::IssuersSet(vec![facts::issuer()]))),
    );
    let catalog = state.catalog();
    let expected = state.dns().clone();
    // Removes all of these settings.
    apply(
        &mut state,
        Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(resource)))),
    );
    apply(&mut state, dns(secondary(None)));
    apply(
        &mut state,
        certificates(CertificatesChange::Retired(RetiredCertificates::IssuerRemoved(facts::issuer().name))),
    );
    let mut other = state.clone();
    assert!(matches!(restore(&mut state, &catalog), Outcome::Done(_)));
    assert_eq!(state.dns(), &expected);
    assert_eq!(state.issuance().issuers, [facts::issuer()]);
    // A removed key is not restored, and a signed zone keeps its current key.
    apply(&mut other, dns(DnsChange::TransferKeySet { name: key, secret: None }));
    apply(&mut other, dns(signing(7)));
    let with_other_key = {
        let mut earlier = facts::applied(&beginning());
        apply(&mut earlier, dns(signing(1)));
        earlier.catalog()
    };
    assert!(matches!(restore(&mut other, &catalog), Outcome::Done(_)));
    let signed = other.get::<ZoneSpec>(&Key::Zone(zone.clone())).expect("a signed zone");
    assert!(other.dns().transfer_keys.is_empty() && signed.secondaries.is_empty());
    assert!(matches!(restore(&mut other, &with_other_key), Outcome::Done(_)));
    assert_eq!(other.dns().zone_keys[&zone].public, vec![7; 64]);
    apply(&mut other, dns(DnsChange::SigningStopped(zone.clone())));
    assert!(matches!(restore(&mut other, &with_other_key), Outcome::Done(_)));
    assert_eq!(other.dns().zone_keys[&zone].public, vec![1; 64]);
}

#[test]
fn a_second_restore_brings_back_credentials_and_permissions() {
    let spec = |name, n| NodeSpec { feature_level: feature::SECOND, ..spec(name, n) };
    let mut commands = beginning();
    commands[0].body = facts::created(spec("n1", 1));
    commands[3].body = facts::admitted(1, spec("n2", 2));
    let mut state = facts::applied(&commands[..4]);
    let backup = state.catalog();
    let org = || facts::slug("acme");
    let key = CatalogChange::ApiKeyCreated {
        id: "KEYOFACMEABCDEF".to_owned(),
        name: "acme".to_owned(),
        scope: KeyScope::Org(org()),
        secret: Digest([1; 32]),
    };
    let user = CatalogChange::UserCreated {
        id: None,
        email: "ann@demo.test".to_owned(),
        name: "Ann".to_owned(),
        administrator: true,
    };
    for body in commands
        .iter()
        .skip(4)
        .map(|command| command.body.clone())
        .chain([key, user].map(|change| Body::Retired(RetiredBody::Catalog(Box::new(change)))))
    {
        let index = state.revision().index + 1;
        let outcome = state.apply(index, &command(index, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    let before = state.clone();
    assert_eq!(restore(&mut state, &backup), Outcome::Done(None));
    assert!(state.sites().is_empty() && state.api_keys().is_empty() && state.users().is_empty());
    let last_backup = before.catalog();
    assert_eq!(last_backup.sites_without_credentials(&state).count(), 0);
    assert_eq!(last_backup.users_with_fewer_rights(&state).count(), 0);

    let mut other = state.clone();
    assert_eq!(restore(&mut state, &last_backup), Outcome::Done(None));
    let secret = |state: &ClusterState| state.sites()[&SiteId(2)].connector_secret;
    assert_eq!(secret(&state), secret(&before));
    assert_eq!((state.api_keys(), state.users()), (before.api_keys(), before.users()));

    // This organisation has the same name as the removed one, but is a new one, so it does not get the key.
    let created = CatalogChange::OrgCreated { id: org(), name: "Another".to_owned() };
    let index = other.revision().index + 1;
    other.apply(index, &command(1_000_000, Body::Retired(RetiredBody::Catalog(Box::new(created)))));
    let another = other.catalog();
    assert_eq!(restore(&mut other, &another), Outcome::Done(None));
    assert!(other.api_keys().is_empty());
}
