//! Restore and undo: what returns, and what stays withdrawn.

mod oidc;

use pangolin_core::{
    Body, ClusterState, NodeId, ResourceId, Timestamp,
    access::{Access, Basic, Location, RequestFacts, RequestKind, Session, check_access, sign_in::roles_in},
    edit::{
        openings::{OpeningKind, TokenOpening, judge},
        revert::{Reversal, RevertError, restore, undo},
    },
    model::{
        Batch, Form, Key, Kind, ResourceSpec, Restore, Shape, SiteSpec, UserSpec, ZoneSpec,
        cluster::keyring::{KeyringChange, Rewrapped},
        record::{Digest, NodeSpec, Sealed},
    },
};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::facts::{
    self, command,
    full::{commit, find, full_cluster, put, small_cluster},
    host, sealed, slug,
};

fn run(state: &ClusterState, bodies: impl IntoIterator<Item = Body>) -> ClusterState {
    let mut state = state.clone();
    for body in bodies {
        let index = state.revision().index + 1;
        let at = state.time().0 + 1;
        state.apply(index, &command(at, body)).into_result().expect("accepted");
    }
    state
}

/// Merges changes into objects, and deletes those whose changes are null.
fn edited(state: &ClusterState, changes: &[(&Key, Value)]) -> ClusterState {
    let mut after = state.clone();
    let mut batch = Batch::default();
    for (key, change) in changes {
        match state.spec(key) {
            _ if change.is_null() => batch.delete(state, (*key).clone()),
            Some(spec) => put(&mut batch, state, key, &spec.merged(change).expect("valid").to_json()),
            None => put(&mut batch, state, key, change),
        }
    }
    commit(&mut after, batch).expect("accepted");
    after
}

/// Applies a reversal, and checks that its preview was right. Returns the state and what did not return.
fn reverted(now: &ClusterState, reversal: Result<Reversal, RevertError>) -> (ClusterState, Vec<String>) {
    let Reversal { bodies, after, withheld, .. } = reversal.expect("prepared");
    let state = run(now, bodies);
    assert_eq!(state.specs(), after.specs());
    (state, withheld)
}

fn restored(now: &ClusterState, then: &ClusterState) -> (ClusterState, Vec<String>) {
    reverted(now, restore(now, then, None, &|_| None))
}

fn undone(now: &ClusterState, before: &ClusterState, after: &ClusterState) -> (ClusterState, Vec<String>) {
    reverted(now, undo(now, before, after, &|_| None))
}

/// Returns the objects and fields that differ.
fn differences(one: &ClusterState, other: &ClusterState) -> Vec<String> {
    let fields = one.spec_changes(other).flat_map(|change| {
        let kind = change.key.kind().as_str();
        match change.before.zip(change.after) {
            Some((old, new)) => {
                old.changes_to(new).iter().map(|field| format!("{kind} {}", field.path.join("."))).collect()
            }
            None => vec![kind.to_owned()],
        }
    });
    fields.collect()
}

/// Deletes everything that [`full_cluster`] has added, except objects of one kind.
fn without_objects(full: &ClusterState, kept: Option<Kind>) -> ClusterState {
    let mut state = full.clone();
    let small = small_cluster();
    let mut batch = Batch::default();
    for change in full.spec_changes(&small).filter(|change| Some(change.key.kind()) != kept) {
        match change.after {
            Some(spec) => batch.put(full, change.key.clone(), spec),
            None => batch.delete(full, change.key.clone()),
        }
    }
    commit(&mut state, batch).expect("deleted");
    state
}

#[test]
fn every_setting_returns_after_a_deletion_except_credentials_and_rights() {
    let full = full_cluster();
    let empty = without_objects(&full, None);
    let options = ["user localCredentials", "user viewer"];
    let rights =
        [&["user administrator", options[0], "user memberships.full", options[1]][..], &options[..1]]
            .concat();
    let lost = [
        &rights[..],
        &["API key", "site connectorSecret", "site importedSecret", "resource access.signIn.users"],
    ]
    .concat();
    let (state, withheld) = undone(&empty, &full, &empty);
    assert_eq!(differences(&state, &full), lost);
    assert_eq!(withheld.len(), 5, "{withheld:?}");
    assert_eq!(withheld[2], "create API key robot (FULLFULLFULLKEY)");

    let (state, withheld) = restored(&empty, &full);
    assert_eq!(
        differences(&state, &full),
        [
            &[
                "cluster banExemptions.203.0.113.0/24",
                "cluster clearCookies",
                "cluster defaultsLevel",
                "cluster idleLimitSeconds",
                "cluster locationDatabases.country",
                "cluster orgInvitations",
                "cluster proxies.192.0.2.0/24",
                "cluster requestDiskMib",
                "cluster requestsOnDisk"
            ],
            &lost[..],
            &[
                "identity provider",
                "Postgres connection",
                "Valkey connection",
                "backup bucket",
                "CrowdSec connection",
                "block list",
                "block list"
            ]
        ]
        .concat()
    );
    assert_eq!(withheld.len(), 7, "{withheld:?}");
    assert!(
        full.specs()
            .keys()
            .all(|key| state.spec(key).is_none() || state.created_at(key) == full.created_at(key))
    );

    // A resource still names a user who was not deleted.
    let empty = without_objects(&full, Some(Kind::User));
    let wiki = find(&full, Kind::Resource, "wiki");
    assert_eq!(restored(&empty, &full).0.spec(&wiki), full.spec(&wiki));
    assert_eq!(undone(&empty, &full, &empty).0.spec(&wiki), full.spec(&wiki));
}

#[test]
fn a_restore_can_be_undone_with_the_credentials_that_it_removed() {
    let full = full_cluster();
    let (empty, _) = restored(&full, &small_cluster());
    assert!(!empty.orgs().contains_key(&slug("full")) && empty.api_keys().len() < full.api_keys().len());
    let (state, withheld) = reverted(&empty, restore(&empty, &full, Some(&empty), &|_| None));
    // The key has ended with its owner.
    let lost = ["user localCredentials", "user viewer", "API key"].map(str::to_owned).to_vec();
    assert_eq!((differences(&state, &full), withheld.len()), (lost.clone(), 2));
    let (by_undo, withheld) = undone(&empty, &full, &empty);
    assert_eq!((differences(&by_undo, &full), withheld.len()), (lost, 2));

    // Credentials that were deleted afterwards do not return a second time.
    let deleted = without_objects(&state, None);
    let lost = differences(&restored(&deleted, &full).0, &full);
    assert!(
        lost.contains(&"site connectorSecret".to_owned()) && lost.contains(&"API key".to_owned()),
        "{lost:?}"
    );
}

/// Returns the fields that need a decision for restores: those of the object, and those inside stricter ones.
fn decisions(prefix: &str, shape: &'static Shape) -> Vec<(String, &'static Shape)> {
    let fields = match &shape.form {
        Form::Object(fields) => fields,
        Form::Map(entry) => return decisions(prefix, entry),
        _ => return Vec::new(),
    };
    let with_inner = |(name, field): (&String, &'static Shape)| {
        let path = format!("{prefix}{name}");
        let is_open = field.restore == Some(Restore::Stricter) && field.stricter.is_none();
        let inner = if is_open { decisions(&format!("{path}."), field) } else { Vec::new() };
        [(path, field)].into_iter().chain(inner)
    };
    fields.iter().flat_map(with_inner).collect()
}

#[test]
fn every_field_has_a_decision_for_restores() {
    let fields: Vec<_> =
        Kind::ALL.iter().flat_map(|kind| decisions(&format!("{} ", kind.as_str()), kind.shape())).collect();
    assert!(fields.iter().any(|(path, _)| path == "resource access.signIn.members"));
    let missing: Vec<_> =
        fields.iter().filter(|(_, field)| field.restore.is_none()).map(|(path, _)| path).collect();
    assert!(missing.is_empty(), "add x-restore to these fields, see model/restore.rs: {missing:?}");
}

#[test]
fn an_object_that_reuses_an_id_is_another_object() {
    let full = full_cluster();
    let org = Key::Org(slug("full"));
    // After a restore, users could return with their memberships.
    let (empty, _) = restored(&full, &small_cluster());
    let mut now = empty.clone();
    let mut batch = Batch::default();
    put(&mut batch, &now, &org, &json!({ "name": "Another customer" }));
    let created = command(now.time().0 + 1000, Body::Batch(Box::new(batch)));
    now.apply(now.revision().index + 1, &created).into_result().expect("accepted");

    let (state, withheld) = restored(&now, &full);
    let of_org = |state: &ClusterState| {
        let own = state.specs().iter().filter(|(key, _)| state.owner(key) == Some(&slug("full")));
        own.map(|(key, spec)| (key.clone(), spec.clone())).collect::<Vec<_>>()
    };
    assert_eq!(of_org(&state), of_org(&now));
    let expected = "create resource wiki.full.example: org full was deleted, and another one has its ID now";
    assert!(withheld.iter().any(|text| text == expected), "{withheld:?}");
    assert!(state.users().values().all(|user| !user.memberships.contains_key(&slug("full"))));
    assert!(matches!(undo(&now, &full, &empty, &|_| None), Err(RevertError::Conflict(_))));
}

#[test]
fn a_change_is_refused_if_an_object_that_the_judge_has_read_changes_first() {
    let full = full_cluster();
    let wiki = find(&full, Kind::Resource, "wiki");
    let wildcard = Key::Resource(ResourceId(900));
    let domain = full.get::<ResourceSpec>(&wiki).expect("there").domain_id;
    let spec = json!({ "orgId": "full", "name": "All", "domainId": domain, "fullDomain": "*.full.example" });
    let before = edited(&full, &[(&wildcard, spec)]);
    let mut batch = Batch::default();
    batch.delete(&before, wiki.clone());
    let judgement = judge(&before, &edited(&before, &[(&wiki, Value::Null)]));
    assert!(
        matches!(judgement.openings[..], [ref only] if matches!(only.kind, OpeningKind::Taken { is_public: false, .. }))
    );
    judgement.add_conditions(&before, &mut batch);

    let unrelated = find(&full, Kind::Resource, "open");
    commit(&mut edited(&before, &[(&unrelated, json!({ "name": "Other" }))]), batch.clone())
        .expect("accepted");
    commit(&mut edited(&before, &[(&wildcard, json!({ "access": { "public": true } }))]), batch)
        .expect_err("a conflict");
}

#[test]
fn withdrawn_access_stays_withdrawn() {
    let full = full_cluster();
    let [wiki, open, nas] = ["wiki", "open", "nas"].map(|name| find(&full, Kind::Resource, name));
    let site = find(&full, Kind::Site, "rack");
    let user = find(&full, Kind::User, "ada@example.com");
    let org = Key::Org(slug("full"));
    let sso = Key::Provider(slug("sso"));
    let on = json!({ "enabled": true });
    let no_factor = json!({ "secondFactor": false });
    let all_nodes = json!({ "enabled": true, "local": [] });
    let target = find(&full, Kind::Target, "https://10.0.0.5:8443");
    let unverified = json!({ "tlsVerify": false, "tlsRoots": [] });
    let then = edited(&full, &[(&wiki, on), (&site, all_nodes), (&org, no_factor), (&target, unverified)]);
    let then = edited(&then, &[(&open, json!({ "compression": false }))]);
    let port = |change: Value| json!({ "ports": { "2053/udp": change } });
    let longer_ban = json!({ "bans": { "203.0.113.0/24": { "until": "2101-01-01T00:00:00Z" } } });
    let shorter_exemption =
        json!({ "banExemptions": { "203.0.113.0/24": { "until": "2099-01-01T00:00:00Z" } } });
    let mut covered = Vec::new();
    for (key, change) in [
        (&wiki, json!({ "enabled": false })),
        (&site, json!({ "blueprints": { "domains": [] } })),
        (&Key::Mail, json!({ "oauth": { "refreshToken": null } })),
        (&target, json!({ "tlsVerify": true, "tlsServerName": "other.example" })),
        (&wiki, json!({ "access": { "pin": null, "password": null, "basic": { "ci": null } } })),
        (&wiki, json!({ "access": { "signIn": null, "guests": [], "origins": [] } })),
        (&wiki, json!({ "access": { "signIn": { "members": false, "users": [], "roles": [] } } })),
        (&wiki, json!({ "access": { "guests": ["one@example.org"] } })),
        (&wiki, json!({ "access": { "isolatedGraceSeconds": 5, "requestsPerMinute": 5 } })),
        (&wiki, json!({ "access": { "rules": ["5 deny", "10 deny path /admin/*"] } })),
        (&wiki, json!({ "access": { "ruleLimits": [["deny path /limited"], ["deny"]] } })),
        (&wiki, port(Value::Null)),
        (&wiki, port(json!({ "allow": ["192.0.2.0/25"], "deny": ["192.0.2.1/32", "192.0.2.2/32"] }))),
        (&wiki, port(json!({ "allow": ["198.51.100.0/24"] }))),
        (&open, json!({ "access": { "public": false, "guests": ["one@example.org"] } })),
        (&open, json!({ "ports": { "tls": { "allow": ["192.0.2.0/24"] } } })),
        (&open, json!({ "middlewares": ["crowdsec@file"] })),
        (&nas, json!({ "access": { "vpn": "off", "admitSeconds": 30 } })),
        (&nas, json!({ "access": { "vpn": "only", "admitSeconds": null } })),
        (&nas, json!({ "access": { "oidc": null } })),
        (&nas, json!({ "ports": { "9000/tcp": { "admitSeconds": 30 } } })),
        (&nas, json!({ "privatePorts": { "22/tcp": null } })),
        (
            &nas,
            json!({ "privatePorts": { "22/tcp": { "allow": ["192.0.2.0/25"], "deny": ["192.0.2.1/32", "192.0.2.2/32"] } } }),
        ),
        (&org, json!({ "secondFactor": true, "sessionLimitSeconds": 60 })),
        (&user, json!({ "administrator": false, "memberships": { "full": null } })),
        (&site, json!({ "enabled": false, "local": [1], "connectorSecret": null })),
        (&site, json!({ "local": null })),
        (&target, json!({ "tlsVerify": true, "tlsRoots": ["BAUG"] })),
        (
            &sso,
            json!({ "domains": [], "orgId": null, "emailsVerified": false, "secondFactor": false, "roles": [] }),
        ),
        (&sso, json!({ "issuer": "https://other.test" })),
        (&sso, Value::Null),
        (&Key::Cluster, json!({ "proxies": { "192.0.2.0/24": null } })),
        (&Key::Cluster, json!({ "scanners": "ban" })),
        (&Key::Cluster, longer_ban.clone()),
        (&Key::Cluster, shorter_exemption.clone()),
        (&org, json!({ "rules": ["5 deny path /new", "10 deny path /internal/*"] })),
        (&org, longer_ban),
        (&org, shorter_exemption),
    ] {
        let now = edited(&then, &[(key, change.clone())]);
        let (state, withheld) = restored(&now, &then);
        assert_eq!(differences(&state, &now), [""; 0], "{change}");
        assert_eq!(withheld.len(), 1, "{change}: {withheld:?}");
        // An undo gives the access again, and reports it.
        let undone = undo(&now, &then, &now, &|_| None).expect("prepared");
        let kinds = undone.openings.iter().map(|opening| &opening.kind);
        let reported = kinds.filter(|kind| {
            matches!(
                kind,
                OpeningKind::Settings(..)
                    | OpeningKind::Created(_)
                    | OpeningKind::Tokens(TokenOpening::Client)
                    | OpeningKind::Ban(_)
            )
        });
        assert_eq!(reported.count(), usize::from(![&user, &Key::Mail].contains(&key)), "{change}");
        covered.extend(differences(&then, &now));
    }
    let with_lan = facts::full::with_network(then.clone());
    let lan = find(&with_lan, Kind::Resource, "lan");
    for network in [
        Value::Null,
        json!({ "siteId": find(&with_lan, Kind::Site, "right").id() }),
        json!({ "addresses": "10.0.0.0/29" }),
        json!({ "ports": ["80-81/tcp"] }),
        json!({ "includedTargets": [] }),
    ] {
        let now = edited(&with_lan, &[(&lan, json!({ "network": network }))]);
        assert_eq!(differences(&restored(&now, &with_lan).0, &now), [""; 0], "{network}");
        covered.extend(differences(&with_lan, &now));
    }
    // Requests can't set these secrets directly.
    let replaced = json!(Sealed { content: vec![9], ..sealed() });
    for (key, field) in [
        (Key::Mail, "/credentials/password"),
        (Key::AlertChannel(slug("hook")), "/webhook"),
        (Key::Heartbeat, "/webhook"),
    ] {
        let mut now = then.clone();
        let mut json = then.spec(&key).expect("there").to_json();
        let mut batch = Batch::default();
        *json.pointer_mut(field).expect("a field") = replaced.clone();
        put(&mut batch, &now, &key, &json);
        commit(&mut now, batch).expect("accepted");
        assert_eq!(differences(&restored(&now, &then).0, &now), [""; 0], "{key}");
        covered.extend(differences(&then, &now));
    }
    // A field that is marked as stricter, but has no simple order, needs a function. These cases show that it has one.
    let fields = Kind::ALL.iter().flat_map(|kind| decisions(&format!("{} ", kind.as_str()), kind.shape()));
    let own =
        fields.filter(|(_, field)| field.restore == Some(Restore::Stricter) && field.stricter.is_none());
    let without_port =
        |path: &str| path.replace(".2053/udp", "").replace(".9000/tcp", "").replace(".22/tcp", "");
    let is_covered = |path: &str| {
        covered.iter().any(|one| without_port(one).replace(".203.0.113.0/24", "").starts_with(path))
    };
    // The tests of zones and of blueprints have the first two. Private ports admit no networks.
    let missing: Vec<_> = own.map(|(path, _)| path).filter(|path| !is_covered(path)).collect();
    assert_eq!(
        missing,
        ["zone signingKey", "resource origin", "resource privatePorts.admitSeconds"],
        "add a case for each new field"
    );
    // A port tls that stays excludes the earlier compression.
    let compressed = edited(&then, &[(&open, json!({ "compression": true }))]);
    let tls = json!({ "compression": false, "ports": { "tls": { "allow": ["192.0.2.0/24"] } } });
    let now = edited(&compressed, &[(&open, tls)]);
    assert_eq!(restored(&now, &compressed).0.spec(&open), now.spec(&open));
    // The authorities of the system don't replace the earlier certificates.
    let now = edited(&full, &[(&target, json!({ "tlsRoots": [] }))]);
    assert_eq!(restored(&now, &full).0.spec(&target), full.spec(&target));
}

#[test]
fn a_restore_protects_a_resource_again_and_its_undo_opens_it() {
    let full = full_cluster();
    let wiki = find(&full, Kind::Resource, "wiki");
    // These would end with the opening.
    let no_secrets = json!({ "access": { "pin": null, "password": null, "basic": { "ci": null } } });
    let then = edited(&full, &[(&wiki, no_secrets)]);
    let now =
        edited(&then, &[(&wiki, json!({ "name": "Mistake", "access": { "public": true, "rules": [] } }))]);
    let reversal = restore(&now, &then, None, &|_| None);
    let changes = &reversal.as_ref().expect("prepared").changes;
    assert!(
        changes[0].starts_with("change resource wiki.full.example: ")
            && changes[0].contains("public true -> false")
    );
    let (state, withheld) = reverted(&now, reversal);
    assert_eq!((differences(&state, &then), withheld), (vec![], vec![]));
    assert_eq!(reverted(&state, restore(&state, &now, Some(&state), &|_| None)).0.specs(), now.specs());
    // A change after the restore is a decision of an operator.
    let later = edited(&state, &[(&wiki, json!({ "access": { "guests": [] } }))]);
    let (last, _) = reverted(&later, restore(&later, &now, Some(&state), &|_| None));
    assert!(!last.get::<ResourceSpec>(&wiki).expect("there").access.public);
}

#[test]
fn a_resource_that_replaced_a_deleted_one_limits_its_access() {
    let then = full_cluster();
    let open = find(&then, Kind::Resource, "open");
    let mut protected = then.spec(&open).expect("there").to_json();
    protected["access"] = json!({});
    let now = edited(&then, &[(&open, Value::Null), (&Key::Resource(ResourceId(900)), protected)]);
    assert!(!restored(&now, &then).0.get::<ResourceSpec>(&open).expect("it is back").access.public);
}

#[test]
fn a_local_site_whose_nodes_have_left_does_not_return_for_all_nodes() {
    let full = full_cluster();
    let site = find(&full, Kind::Site, "rack");
    let spec =
        NodeSpec { feature_level: full.nodes()[&NodeId(1)].spec.feature_level, ..facts::spec("n9", 9) };
    let joined = run(
        &full,
        [Body::TokenCreated(facts::token(9, Timestamp(100_000)).into()), facts::admitted(9, spec)],
    );
    let node = *joined.nodes().keys().next_back().filter(|id| **id != NodeId(1)).expect("a new node");
    let then = edited(&joined, &[(&site, json!({ "local": [node] }))]);
    let (state, withheld) = restored(&without_objects(&full, None), &then);
    assert_eq!(state.get::<SiteSpec>(&site).expect("it is back").local, None);
    assert!(withheld.iter().any(|text| text.contains("local = n9")), "{withheld:?}");
}

#[test]
fn a_restore_keeps_the_backup_bucket_and_an_undo_reverts_it() {
    let full = full_cluster();
    let key = Key::BackupBucket;
    let moved = edited(&full, &[(&key, json!({ "bucket": "other" }))]);
    let deleted = edited(&full, &[(&key, Value::Null)]);
    for (then, now) in [(&full, &moved), (&full, &deleted), (&deleted, &full)] {
        assert_eq!(restored(now, then).0.spec(&key), now.spec(&key));
    }
    for now in [&moved, &deleted] {
        assert_eq!(undone(now, &full, now).0.spec(&key), full.spec(&key));
    }
}

#[test]
fn a_signed_zone_keeps_its_key() {
    let full = full_cluster();
    let zone = Key::Zone(host("demo.test"));
    let unsigned = edited(&full, &[(&zone, Value::Null)]);
    let key = json!({ "signingKey": { "public": vec![2; 64], "private": sealed(), "made_at": 6 } });
    let now = edited(&unsigned, &[(&zone, key)]);
    for then in [&full, &unsigned] {
        assert_eq!(restored(&now, then).0.spec(&zone), now.spec(&zone));
    }
    assert_eq!(undone(&now, &unsigned, &now).0.spec(&zone), now.spec(&zone));
}

#[test]
fn secrets_of_a_retired_key_are_encrypted_again_or_stay_away() {
    let full = full_cluster();
    let zone = Key::Zone(host("demo.test"));
    let own = Sealed { content: vec![9], ..sealed() };
    let key = json!({ "signingKey": { "public": vec![2; 64], "private": own, "made_at": 6 } });
    let unsigned = edited(&full, &[(&zone, Value::Null)]);
    let then = edited(&unsigned, &[(&zone, key)]);
    let reseal = |old: &Sealed| Some(Sealed { kek: 2, ..old.clone() });
    let mut steps = vec![KeyringChange::Made { number: 2, fingerprint: Digest([2; 32]) }];
    steps.extend(full.nodes().keys().map(|node| KeyringChange::Held { node: *node, number: 2 }));
    let all = unsigned
        .sealed()
        .into_iter()
        .filter_map(|(place, old)| Some(Rewrapped { place, sealed: reseal(old)? }));
    steps.extend([
        KeyringChange::Activated(2),
        KeyringChange::Rewrapped(all.collect()),
        KeyringChange::Retired(1),
    ]);
    let now = run(&unsigned, steps.into_iter().map(|step| Body::Keyring(Box::new(step))));

    let (state, withheld) = restored(&now, &then);
    assert_eq!((state.specs(), withheld), (now.specs(), vec!["create zone demo.test".to_owned()]));
    let (state, withheld) = reverted(&now, restore(&now, &then, None, &reseal));
    assert!(withheld.is_empty() && state.get::<ZoneSpec>(&zone).is_some(), "{withheld:?}");
    assert!(state.sealed().iter().all(|(_, sealed)| sealed.kek == 2));
}

#[test]
fn an_undo_keeps_later_changes_or_names_them() {
    let before = full_cluster();
    let wiki = find(&before, Kind::Resource, "wiki");
    let open = find(&before, Kind::Resource, "open");
    let after = edited(&before, &[(&wiki, json!({ "name": "Mistake", "access": { "pin": null } }))]);
    let now = edited(&after, &[(&wiki, json!({ "access": { "guests": [] } })), (&open, Value::Null)]);
    assert_eq!(
        differences(&undone(&now, &before, &after).0, &before),
        ["resource access.guests", "resource"]
    );

    let error = |now: &ClusterState, before, after| {
        undo(now, before, after, &|_| None).expect_err("a conflict").to_string()
    };
    let renamed = edited(&after, &[(&wiki, json!({ "name": "Better" }))]);
    let now = edited(&renamed, &[(&wiki, json!({ "enabled": true }))]);
    let expected =
        format!("name of resource wiki.full.example was changed later, by revision {}", renamed.revision());
    assert!(error(&now, &before, &after).starts_with(&expected), "{}", error(&now, &before, &after));
    let deleted = edited(&after, &[(&wiki, Value::Null)]);
    assert!(error(&deleted, &before, &after).contains(&format!("by revision {}", deleted.revision())));

    // The undo of a creation would delete a later target.
    let without = edited(&before, &[(&open, Value::Null)]);
    let created = edited(&without, &[(&open, before.spec(&open).expect("there").to_json())]);
    assert_eq!(undone(&created, &without, &created).0.specs(), without.specs());
    let site = find(&before, Kind::Site, "rack").id();
    let target = json!({ "resourceId": open.id(), "siteId": site, "ip": "10.0.0.6", "port": 80 });
    let now = edited(&created, &[(&Kind::Target.key(900).expect("a key"), target)]);
    assert!(error(&now, &without, &created).contains(&format!("by revision {}", now.revision())));

    // A public resource would lose its later guests.
    let protected = edited(&before, &[(&open, json!({ "access": { "public": false } }))]);
    let now = edited(&protected, &[(&open, json!({ "access": { "guests": ["one@example.org"] } }))]);
    assert!(error(&now, &before, &protected).starts_with("access.guests of resource open.full.example"));
}

#[test]
fn an_undo_withdraws_rights_but_grants_none() {
    let full = full_cluster();
    let user = find(&full, Kind::User, "ada@example.com");
    let less = edited(&full, &[(&user, json!({ "administrator": false }))]);
    let (state, withheld) = undone(&less, &full, &less);
    assert_eq!(state.specs(), less.specs());
    assert_eq!(withheld, ["change user ada@example.com: administrator false -> true"]);
    let more = edited(&less, &[(&user, json!({ "administrator": true }))]);
    assert!(!undone(&more, &less, &more).0.get::<UserSpec>(&user).expect("there").administrator);
}

fn access_settings(user: u64, role: u64) -> impl Strategy<Value = Value> {
    let some = |all: Vec<Value>| prop::sample::subsequence(all.clone(), 0..=all.len());
    let secret = || prop::sample::select(vec![Value::Null, json!("$argon2id$one"), json!("$argon2id$two")]);
    let users = (any::<bool>(), some(vec![json!(user)]), some(vec![json!(role)]), any::<bool>()).prop_map(
        |(members, users, roles, factor)| json!({ "members": members, "users": users, "roles": roles, "secondFactor": factor }),
    );
    let action = prop::sample::select(vec!["allow", "pass", "deny"]);
    let condition = prop::sample::select(vec!["", " path /a", " method POST", " country DE"]);
    let rules = prop::collection::btree_map(1..5, (action, condition), 0..4);
    let guests = some(vec![json!("*@example.org"), json!("one@example.org")]);
    let origins = some(vec![json!("https://a.example")]);
    let people = (prop::option::of(users), guests);
    (prop::bool::weighted(0.3), secret(), secret(), secret(), people, origins, rules).prop_map(
        |(public, pin, password, basic, people, origins, rules)| {
            let (users, guests) = if public { (None, Vec::new()) } else { people };
            let rules: Vec<_> = rules.iter().map(|(number, (action, what))| format!("{number} {action}{what}")).collect();
            json!({
                "public": public, "pin": pin, "password": password, "signIn": users, "guests": guests, "origins": origins,
                "basic": if basic.is_null() { json!({}) } else { json!({ "ci": basic }) }, "rules": rules,
            })
        },
    )
}

/// Returns whether each of many requests has access. Visitors know the secret `known`.
fn admitted(state: &ClusterState, key: &Key, user: &Key, known: &str) -> Vec<bool> {
    let Key::User(user) = user else { panic!("no user") };
    let spec = &state.get::<ResourceSpec>(key).expect("there").access;
    let name = host("wiki.full.example");
    let plan = pangolin_core::plan(state, NodeId(1));
    let Some(access) = plan.edge.routes.get(&name).expect("a route").access.as_ref() else {
        return vec![true; 160];
    };
    let policy = access.policy().expect("valid rules");
    let roles = roles_in(state, &state.users()[user], &slug("full"));
    let user = user.to_string();
    let knows =
        |secret: Option<&pangolin_core::model::Secret<String>>| secret.is_some_and(|hash| hash.0 == known);
    let session = |factors| Session::Open {
        user: &user,
        roles: &roles,
        factors,
        until: Timestamp(9),
        idle: Default::default(),
    };
    let request = |n: usize| RequestFacts {
        now: Timestamp(1),
        host: &name,
        method: ["GET", "POST"][n % 2],
        method_override: None,
        path: ["/", "/a"][n / 2 % 2],
        client: [198, 51, 100, 1].into(),
        place: Location { country: [None, Some("FR")][n / 4 % 2], ..Location::default() },
        kind: RequestKind::Page,
        origin: Some("https://a.example"),
        cross_origin: n / 8 % 2 == 1,
        session: [(1, session(1)), (2, session(2))]
            .into_iter()
            .find(|(at, _)| *at == n / 16)
            .map(|(_, session)| session),
        pin: policy.pin.filter(|_| n / 16 == 3 && knows(spec.pin.as_ref())),
        password: policy.password.filter(|_| n / 16 == 4 && knows(spec.password.as_ref())),
        basic: (n / 16 == 5 && knows(spec.basic.get("ci"))).then_some(Basic::Correct),
        mail: (n / 16).checked_sub(6).and_then(|at| ["one@example.org", "two@example.org"].get(at).copied()),
        link: (n / 16 == 8).then_some(pangolin_core::access::Pass::Known { until: None, has_uses: true }),
        token: None,
        personal_token: None,
        network: Default::default(),
        token_in_basic: false,
        device: None,
        failures: 0,
        isolated: Default::default(),
    };
    (0..160).map(|n| matches!(check_access(&policy, &request(n)).access, Access::Allow(_))).collect()
}

#[test]
fn a_restore_admits_no_request_that_is_refused_now() {
    let full = full_cluster();
    let wiki = find(&full, Kind::Resource, "wiki");
    let user = find(&full, Kind::User, "ada@example.com");
    let org = Key::Org(slug("full"));
    let role = find(&full, Kind::Role, "staff");
    let settings =
        || (access_settings(user.id().expect("an ID"), role.id().expect("an ID")), prop::bool::weighted(0.2));
    let set = |state: &ClusterState, (access, factor): (Value, bool)| {
        let mut state = edited(
            state,
            &[(&org, json!({ "secondFactor": factor })), (&user, json!({ "administrator": false }))],
        );
        let mut json = state.spec(&wiki).expect("there").to_json();
        let mut batch = Batch::default();
        (json["access"], json["enabled"]) = (access, true.into());
        put(&mut batch, &state, &wiki, &json);
        commit(&mut state, batch).expect("accepted");
        state
    };
    proptest!(|(earlier in settings(), later in settings())| {
        let then = set(&full, earlier);
        let now = set(&then, later);
        let (state, withheld) = restored(&now, &then);
        for known in ["$argon2id$one", "$argon2id$two"] {
            let [before, after] = [&now, &state].map(|state| admitted(state, &wiki, &user, known));
            let opened = before.iter().zip(after).position(|(before, after)| after && !before);
            prop_assert_eq!(opened, None, "{:?}", state.spec(&wiki));
        }
        prop_assert_eq!(judge(&now, &state).openings, []);
        prop_assert_eq!(withheld.is_empty(), state.specs() == then.specs());
    });
}

#[test]
fn a_restore_and_an_undo_keep_the_expiry_of_a_key() {
    let key = Key::ApiKey("EXPIRINGEXPIRIN".to_owned());
    let secret = vec![1; 32];
    let unlimited = edited(&small_cluster(), &[(&key, json!({ "name": "old", "secret": secret }))]);
    let deleted = edited(&unlimited, &[(&key, Value::Null)]);
    let end = Timestamp(4_000_000_000_000);
    let settings = json!({ "name": "new", "secret": secret, "expiresAt": end.to_string() });
    let limited = edited(&deleted, &[(&key, settings)]);
    let renamed = edited(&limited, &[(&key, json!({ "name": "newer" }))]).at(end);
    for (state, _) in [restored(&renamed, &unlimited), undone(&renamed, &limited, &renamed)] {
        assert_eq!(state.api_key_expiry("EXPIRINGEXPIRIN"), Some(end));
    }
}
