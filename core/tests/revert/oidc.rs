//! Clients of OpenID Connect: what they open, who gets their tokens, and what returns.

use pangolin_core::{
    ClusterState, ResourceId,
    access::summary::{AccessSummary, Work},
    edit::{
        credential_warnings::credential_warnings,
        openings::{OpeningKind, TokenOpening, judge},
        revert::{is_undoable, restore, undo},
    },
    model::{AccessSpec, Batch, Key, Kind, ResourceSpec, decision::WHOLE_CHANGES_MAX},
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{edited, restored, undone};
use crate::facts::{
    full::{commit, find, full_cluster, put},
    slug,
};

const OWN: &str = "https://photos.full.example/callback";
const APP: &str = "app.photos:/callback";
const FOREIGN: &str = "https://fotos.example.org/callback";

fn photos(state: &ClusterState) -> Key {
    find(state, Kind::Resource, "photos")
}

fn access(state: &ClusterState) -> &AccessSpec {
    &state.get::<ResourceSpec>(&photos(state)).expect("there").access
}

/// Replaces the access settings of `photos`. Unlike a request, it can set secrets.
fn with_access(state: &ClusterState, access: &Value) -> ClusterState {
    let key = photos(state);
    let mut json = state.spec(&key).expect("there").to_json();
    json["access"] = access.clone();
    let mut batch = Batch::default();
    put(&mut batch, state, &key, &json);
    let mut after = state.clone();
    commit(&mut after, batch).expect("accepted");
    after
}

/// Returns the cluster with all settings, in which the organisation requires no second factor and has no rules.
fn cluster() -> ClusterState {
    edited(&full_cluster(), &[(&Key::Org(slug("full")), json!({ "secondFactor": false, "rules": [] }))])
}

fn client(secret: u8, redirects: &[&str]) -> Value {
    json!({ "secret": vec![secret; 32], "redirects": redirects })
}

fn public(users: &Value, client: &Value) -> Value {
    json!({ "public": true, "signIn": users, "oidc": client })
}

fn texts(before: &ClusterState, after: &ClusterState) -> Vec<String> {
    judge(before, after).openings.iter().map(ToString::to_string).collect()
}

#[test]
fn each_new_way_to_tokens_is_one_opening() {
    let state = cluster();
    let role = find(&state, Kind::Role, "staff").id();
    let user = find(&state, Kind::User, "ada@example.com").id();
    let with = |client: Value| public(&json!({}), &client);
    let of = |users: Value| public(&users, &client(1, &[OWN]));
    let base = with(client(1, &[OWN]));
    let no_client = json!({ "public": true });
    let no_secret = with(json!({ "publicClient": true, "redirects": [OWN] }));
    let strict = of(json!({ "secondFactor": true }));
    let members = of(json!({ "members": true }));
    let listed = of(json!({ "roles": [role], "users": [user] }));
    for (old, new, expected) in [
        (&no_client, &base, Some("can now sign people in with OpenID Connect")),
        (&base, &with(client(2, &[OWN])), Some("has a new secret")),
        (&base, &no_secret, Some("gets tokens without a secret")),
        (&base, &with(client(1, &[OWN, APP])), Some("can now return to app.photos:/callback")),
        (
            &base,
            &with(client(1, &[FOREIGN])),
            Some("not one of its names: https://fotos.example.org/callback"),
        ),
        (&base, &members, Some("for photos.full.example: all members")),
        (&base, &listed, Some("for photos.full.example: role staff, ada@example.com")),
        (&of(Value::Null), &base, Some("for photos.full.example: administrators")),
        (&strict, &base, Some("no longer require a second factor")),
        (&strict, &no_client, None),
        (&strict, &of(Value::Null), None),
        (&strict, &json!({ "signIn": { "members": true } }), None),
        (&no_secret, &base, None),
        (&members, &listed, None),
        (&with(client(1, &[OWN, FOREIGN])), &with(client(1, &[FOREIGN])), None),
    ] {
        let before = with_access(&state, old);
        match (&texts(&before, &with_access(&before, new))[..], expected) {
            ([], None) => {}
            ([only], Some(part)) if only.contains(part) => {}
            (found, _) => panic!("{old} -> {new}: {found:?}"),
        }
    }
}

#[test]
fn changes_outside_the_client_can_open_its_tokens() {
    let full = full_cluster();
    let side_effects = |after: &ClusterState| -> Vec<OpeningKind> {
        let kinds = judge(&full, after).openings.into_iter().map(|opening| opening.kind);
        kinds.filter(|kind| matches!(kind, OpeningKind::Tokens(_)) && !kind.is_direct()).collect()
    };
    assert_eq!(side_effects(&cluster()), [OpeningKind::Tokens(TokenOpening::SecondFactor)]);
    let renamed = edited(&full, &[(&photos(&full), json!({ "fullDomain": "pictures.full.example" }))]);
    assert_eq!(side_effects(&renamed), [], "the address has ended with its name");
}

#[test]
fn a_restore_returns_nothing_that_was_withdrawn() {
    let state = cluster();
    let members = json!({ "members": true });
    let earlier = public(&members, &client(1, &[OWN, APP]));
    let then = with_access(&state, &earlier);
    for later in [
        json!({ "public": true }),
        public(&members, &client(1, &[OWN])),
        public(&members, &client(1, &[FOREIGN])),
        public(&members, &client(2, &[OWN, APP])),
        public(&json!({}), &client(1, &[OWN, APP])),
        public(&Value::Null, &client(1, &[OWN, APP])),
        public(&json!({ "members": true, "secondFactor": true }), &client(1, &[OWN, APP])),
    ] {
        let now = with_access(&then, &later);
        let (state, withheld) = restored(&now, &then);
        assert_eq!(access(&state), access(&now), "{later}");
        assert_eq!(withheld.len(), 1, "{later}: {withheld:?}");
    }
    // The users of tokens don't limit the visitors of a resource that is protected again.
    let protected = with_access(&state, &json!({ "signIn": members }));
    let now = with_access(&protected, &public(&json!({}), &client(1, &[OWN])));
    assert_eq!(access(&restored(&now, &protected).0), access(&protected));
}

#[test]
fn a_restore_moves_the_redirect_addresses_back_with_the_name() {
    let then = with_access(&cluster(), &public(&json!({}), &client(1, &[OWN, APP])));
    let moved = json!({ "oidc": { "redirects": ["https://pictures.full.example/callback"] } });
    let now =
        edited(&then, &[(&photos(&then), json!({ "fullDomain": "pictures.full.example", "access": moved }))]);
    let state = restored(&now, &then).0;
    assert_eq!(Vec::from_iter(&access(&state).oidc.as_ref().expect("a client").redirects), [OWN]);
}

fn settings(user: Option<u64>, role: Option<u64>) -> impl Strategy<Value = Value> {
    let users = any::<[bool; 4]>().prop_map(move |[members, has_user, has_role, factor]| {
        let users = Vec::from_iter(user.filter(|_| has_user));
        let roles = Vec::from_iter(role.filter(|_| has_role));
        json!({ "members": members, "users": users, "roles": roles, "secondFactor": factor })
    });
    let redirects = prop::sample::subsequence(vec![OWN, APP, FOREIGN], 1..=3);
    let clients = (0..3u8, redirects).prop_map(|(secret, redirects)| match secret {
        0 => json!({ "publicClient": true, "redirects": redirects }),
        _ => client(secret, &redirects),
    });
    (any::<bool>(), prop::option::of(users), prop::option::of(clients)).prop_map(|(public, users, client)| {
        let users = users.filter(|_| !public || client.is_some());
        json!({ "public": public, "signIn": users, "oidc": client })
    })
}

#[test]
fn a_restore_is_valid_and_gives_no_token_that_is_refused_now() {
    let state = cluster();
    let user = find(&state, Kind::User, "ada@example.com");
    let state = edited(&state, &[(&user, json!({ "administrator": false }))]);
    let role = find(&state, Kind::Role, "staff").id();
    let key = photos(&state);
    let (Key::User(id), Key::Resource(resource)) = (user.clone(), key.clone()) else { panic!("other kinds") };
    let gets_token = |state: &ClusterState, factors: u8| {
        state.oidc_client(resource).is_some_and(|client| client.check_user(id, factors).is_ok())
    };
    proptest!(|(earlier in settings(user.id(), role), later in settings(user.id(), role))| {
        let then = with_access(&state, &earlier);
        let now = with_access(&then, &later);
        let (result, _) = restored(&now, &then);
        let mut checked = result.spec(&key).expect("there").clone();
        prop_assert!(checked.prepare(&key, None).is_ok());
        prop_assert_eq!(judge(&now, &result).openings, []);
        for factors in [1, 2] {
            prop_assert!(gets_token(&now, factors) || !gets_token(&result, factors));
        }
        if let Some(client) = &access(&result).oidc {
            let current = access(&now).oidc.as_ref().expect("a client");
            prop_assert!(client.redirects.is_subset(&current.redirects) && client.secret == current.secret);
        }
    });
}

#[test]
fn an_undo_returns_a_removed_client_but_no_replaced_secret() {
    let members = json!({ "members": true });
    let before = with_access(&cluster(), &public(&members, &client(1, &[OWN])));
    let removed = with_access(&before, &json!({ "public": true }));
    let deleted = edited(&before, &[(&photos(&before), Value::Null)]);
    let no_secret =
        with_access(&before, &public(&members, &json!({ "publicClient": true, "redirects": [OWN] })));
    for now in [&removed, &deleted, &no_secret] {
        assert_eq!(access(&undone(now, &before, now).0), access(&before));
    }

    let replaced = with_access(&before, &public(&members, &client(2, &[OWN])));
    let reversal = undo(&replaced, &before, &replaced, &|_| None).expect("prepared");
    assert_eq!(reversal.changes, [""; 0]);
    assert_eq!(reversal.withheld, ["change resource photos.full.example: access.oidc.secret replaced"]);
    let is_offered =
        |state: &ClusterState| is_undoable(state, state.decisions().all().last().expect("a decision"));
    assert!(is_offered(&removed) && !is_offered(&replaced));

    let both = with_access(&before, &public(&members, &client(2, &[APP])));
    assert_eq!(access(&undone(&both, &before, &both).0), access(&replaced));
}

#[test]
fn a_client_does_not_return_if_another_resource_has_its_id() {
    let then = cluster();
    let deleted = edited(&then, &[(&photos(&then), Value::Null)]);
    let client_id = &access(&then).oidc.as_ref().expect("a client").client_id;
    let nas = find(&then, Kind::Resource, "nas");
    let now = edited(&deleted, &[(&nas, json!({ "access": { "oidc": { "clientId": client_id } } }))]);
    for (state, withheld) in [restored(&now, &then), undone(&now, &then, &deleted)] {
        assert_eq!(*access(&state), AccessSpec { oidc: None, sign_in: None, ..access(&then).clone() });
        assert!(
            withheld.iter().any(|text| text.contains("photos.full.example: access.oidc")),
            "{withheld:?}"
        );
    }
}

#[test]
fn the_history_does_not_contain_the_digest_of_a_secret() {
    let mut state = with_access(&cluster(), &json!({ "public": true }));
    for settings in [
        public(&json!({}), &client(211, &[APP])),
        public(&json!({}), &client(212, &[APP])),
        json!({ "public": true }),
    ] {
        state = with_access(&state, &settings);
        let stored = format!("{:?}", state.decisions().all().last().expect("a decision").changes);
        assert!(
            stored.contains("access.oidc") && !stored.contains("211,") && !stored.contains("212,"),
            "{stored}"
        );
    }
}

#[test]
fn the_subject_of_a_user_survives_a_restore_and_a_new_address() {
    let then = full_cluster();
    let key = find(&then, Kind::User, "eve@example.com");
    let Key::User(id) = &key else { panic!("no user") };
    let subject = |state: &ClusterState| state.oidc_subject(&state.users()[id]);
    let renamed = edited(&then, &[(&key, json!({ "email": "eva@example.com" }))]);
    assert_eq!(subject(&renamed), subject(&then));
    let deleted = edited(&then, &[(&key, Value::Null)]);
    assert_eq!(subject(&restored(&deleted, &then).0), subject(&then));
    assert_eq!(subject(&undone(&deleted, &then, &deleted).0), subject(&then));

    let other = Kind::User.key(Batch::default().new_id()).expect("a key");
    let reused = edited(&deleted, &[(&other, json!({ "email": "eve@example.com", "name": "Eve" }))]);
    let successor = reused.user_with_email("eve@example.com").expect("a user");
    assert_ne!(reused.oidc_subject(successor), subject(&then));
}

#[test]
fn a_summary_names_who_gets_tokens_but_not_as_protection() {
    let state = cluster();
    let id = ResourceId(photos(&state).id().expect("an ID"));
    let members = json!({ "members": true });
    let own = client(1, &[OWN]);
    for (settings, expected) in [
        (public(&members, &own), "Anyone; tokens of OpenID Connect for Members"),
        (public(&Value::Null, &own), "Anyone; no one gets tokens of OpenID Connect"),
        (
            public(&json!({ "secondFactor": true }), &own),
            "Anyone; tokens of OpenID Connect for Administrators, with a second factor",
        ),
        (json!({ "signIn": members, "oidc": own }), "Members; tokens of OpenID Connect for Members"),
    ] {
        let state = with_access(&state, &settings);
        let summary = AccessSummary::of(&state, &state.resources()[&id], &mut Work::for_resource());
        assert_eq!(summary.to_string(), expected);
        let is_public = access(&state).public;
        assert_eq!((summary.is_open(), summary.audience.is_empty()), (is_public, is_public), "{expected}");
    }
}

fn without_photos(state: &ClusterState) -> ClusterState {
    edited(state, &[(&photos(state), Value::Null)])
}

fn has_secret(state: &ClusterState) -> bool {
    access(state).oidc.as_ref().expect("a client").secret.is_some()
}

#[test]
fn a_deleted_client_returns_with_its_secret_only_if_that_was_not_replaced() {
    let members = json!({ "members": true });
    let then = with_access(&cluster(), &public(&members, &client(1, &[OWN])));
    let with_address = with_access(&then, &public(&members, &client(1, &[OWN, APP])));
    assert_eq!(access(&restored(&without_photos(&with_address), &then).0), access(&then));

    let replaced = with_access(&then, &public(&members, &client(2, &[OWN])));
    let deleted = without_photos(&replaced);
    let reversal = restore(&deleted, &then, None, &|_| None).expect("prepared");
    assert!(
        reversal.changes.iter().any(|text| text.contains("needs a new secret")),
        "{:?}",
        reversal.changes
    );
    let (state, withheld) = restored(&deleted, &then);
    assert!(!has_secret(&state));
    assert!(withheld.iter().any(|text| text.contains("access.oidc.secret")), "{withheld:?}");
    assert!(!has_secret(&restored(&state, &then).0), "a second restore");
    assert!(!has_secret(&restored(&without_photos(&state), &then).0), "a second deletion");
    assert_eq!(access(&undone(&deleted, &replaced, &deleted).0), access(&replaced));
}

#[test]
fn an_undo_of_an_earlier_removal_returns_no_secret_that_was_replaced_since() {
    let members = json!({ "members": true });
    let before = with_access(&cluster(), &public(&members, &client(1, &[OWN])));
    let removals: [&dyn Fn(&ClusterState) -> ClusterState; 3] =
        [&without_photos, &|state| with_access(state, &json!({ "public": true })), &|state| {
            with_access(state, &public(&members, &json!({ "publicClient": true, "redirects": [OWN] })))
        }];
    for (number, remove) in removals.into_iter().enumerate() {
        let after = remove(&before);
        let returned = undone(&after, &before, &after).0;
        let now = remove(&with_access(&returned, &public(&members, &client(2, &[OWN]))));
        assert!(!has_secret(&undone(&now, &before, &after).0), "removal {number}");
    }
}

#[test]
fn a_deleted_resource_returns_without_its_replaced_pin_and_passwords() {
    let state = cluster();
    let wiki = find(&state, Kind::Resource, "wiki");
    let then = edited(&state, &[(&wiki, json!({ "origin": null }))]);
    let access_in = |state: &ClusterState| state.get::<ResourceSpec>(&wiki).expect("there").access.clone();
    let old = access_in(&then);
    let other = format!("{}A", old.pin.as_ref().expect("a PIN").0);
    for (field, value, expected) in [
        ("pin", json!(other), AccessSpec { pin: None, ..old.clone() }),
        ("password", Value::Null, AccessSpec { password: None, ..old.clone() }),
        ("basic", json!({ "ci": other }), AccessSpec { basic: [].into(), ..old.clone() }),
        ("basic", json!({ "ci": old.basic["ci"].0, "ci2": other }), old),
    ] {
        let mut json = then.spec(&wiki).expect("there").to_json();
        json["access"][field] = value;
        let mut batch = Batch::default();
        put(&mut batch, &then, &wiki, &json);
        let mut changed = then.clone();
        commit(&mut changed, batch).expect("accepted");
        let now = edited(&changed, &[(&wiki, Value::Null)]);
        assert_eq!(access_in(&restored(&now, &then).0), expected, "{field}");
    }
}

#[test]
fn a_secret_does_not_return_if_the_history_might_hide_its_replacement() {
    let then = with_access(&cluster(), &public(&json!({}), &client(1, &[OWN])));
    let key = photos(&then);
    // Roles are listed before resources.
    let roles: Vec<Key> =
        (0..WHOLE_CHANGES_MAX as u64).map(|id| Kind::Role.key(900 + id).expect("a key")).collect();
    // Without settings, it deletes the resource.
    let with_many_others = |state: &ClusterState, name: &str, settings: Option<&Value>| {
        let mut batch = Batch::default();
        for role in &roles {
            put(&mut batch, state, role, &json!({ "orgId": "full", "name": format!("{name} {role}") }));
        }
        match settings {
            Some(settings) => put(&mut batch, state, &key, settings),
            None => batch.delete(state, key.clone()),
        }
        let mut after = state.clone();
        commit(&mut after, batch).expect("accepted");
        after
    };
    assert!(has_secret(&restored(&with_many_others(&then, "a", None), &then).0));
    let mut settings = then.spec(&key).expect("there").to_json();
    settings["access"]["oidc"]["secret"] = json!(vec![2; 32]);
    let replaced = with_many_others(&then, "a", Some(&settings));
    for now in [without_photos(&replaced), with_many_others(&replaced, "b", None)] {
        assert!(!has_secret(&restored(&now, &then).0));
    }
    // Nobody can change a resource while it is deleted.
    let deleted = without_photos(&then);
    let mut now = deleted.clone();
    for name in ["a", "b"] {
        let mut batch = Batch::default();
        for role in &roles {
            put(&mut batch, &now, role, &json!({ "orgId": "full", "name": format!("{name} {role}") }));
        }
        let last = Kind::Role.key(1999).expect("a key");
        put(&mut batch, &now, &last, &json!({ "orgId": "full", "name": name }));
        commit(&mut now, batch).expect("accepted");
    }
    assert!(has_secret(&undone(&now, &then, &deleted).0));

    let mut later = with_access(&then, &public(&json!({}), &client(2, &[OWN])));
    let mut number = 0;
    while later.decisions().latest_edit(&key.object(), &["access.oidc.secret"]).is_some() {
        number += 1;
        later = edited(&later, &[(&key, json!({ "name": format!("Photos {number}") }))]);
    }
    assert!(!has_secret(&restored(&without_photos(&later), &then).0));
}

#[test]
fn the_addresses_at_a_removed_alias_end_with_it() {
    const AT_ALIAS: &str = "https://pictures.full.example:8443/callback";
    let start = cluster();
    let key = photos(&start);
    let addresses = json!({ "redirects": [APP, FOREIGN, OWN, AT_ALIAS], "logoutRedirects": [AT_ALIAS] });
    let change = json!({ "aliases": ["pictures.full.example"], "access": { "oidc": addresses } });
    let before = edited(&with_access(&start, &public(&json!({}), &client(1, &[OWN]))), &[(&key, change)]);
    let after = edited(&before, &[(&key, json!({ "aliases": [] }))]);
    let oidc = access(&after).oidc.as_ref().expect("a client");
    assert_eq!(Vec::from_iter(&oidc.redirects), [APP, FOREIGN, OWN]);
    assert!(oidc.logout_redirects.is_empty());
    assert!(credential_warnings(&before, &after).concat().contains(AT_ALIAS));
}
