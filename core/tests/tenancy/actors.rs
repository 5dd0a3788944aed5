//! `apply` checks the rights of users and of their API keys again.

use pangolin_core::{
    Actor, Body, ClusterState, NodeId, Refusal, Timestamp, UserId,
    model::{
        Batch, Key, Kind,
        access::{AccountChange, AccountLink, PeopleChange, PersonalToken},
        record::{AdminState, Digest},
        traffic::PortKind,
    },
};
use serde_json::{Value, json};

use super::{
    certificate,
    facts::{
        full::{add_key, commit, put, small_cluster},
        slug,
    },
    port, provisioning_key, signing,
};

fn batch(state: &ClusterState, key: &Key, settings: &Value) -> Batch {
    let mut batch = Batch::default();
    let merged = state.spec(key).map(|spec| spec.merged(settings).expect("valid").to_json());
    put(&mut batch, state, key, merged.as_ref().unwrap_or(settings));
    batch
}

fn new(state: &ClusterState, kind: Kind, settings: &Value) -> Body {
    let key =
        kind.key(Batch::default().new_id()).unwrap_or_else(|| Key::ApiKey("THENEWKEYABCDEF".to_owned()));
    Body::Batch(Box::new(batch(state, &key, settings)))
}

fn change(state: &mut ClusterState, key: &Key, settings: &Value) {
    commit(state, batch(state, key, settings)).expect("accepted");
}

fn add_user(state: &mut ClusterState, email: &str, memberships: &Value) -> UserId {
    let user = new(state, Kind::User, &json!({ "email": email, "name": "x", "memberships": memberships }));
    *state = state.after(user, Actor::Operator("root".to_owned())).expect("a user");
    state.user_with_email(email).expect("a user").id
}

/// Returns a cluster in which Ada administers `acme`, which has the zone of the cluster, and `a-shop`, but not `other`.
fn cluster() -> (ClusterState, UserId) {
    let mut state = small_cluster();
    for org in ["a-shop", "other"] {
        change(&mut state, &Key::Org(slug(org)), &json!({ "name": org }));
    }
    let role = |org| {
        state.roles().values().find(|role| role.org == slug(org) && role.administrators).expect("a role").id
    };
    let memberships = json!({ "acme": [role("acme")], "a-shop": [role("a-shop")], "other": [] });
    let ada = add_user(&mut state, "lovelace@example.com", &memberships);
    (state, ada)
}

fn refusal(state: &ClusterState, actor: &Actor, body: &Body) -> Option<String> {
    state.after(body.clone(), actor.clone()).err().as_ref().map(Refusal::to_string)
}

#[test]
fn users_without_rights_can_change_their_own_name_and_nothing_else() {
    let (mut state, ada) = cluster();
    let bob = add_user(&mut state, "babbage@example.com", &json!({}));
    for (user, settings, is_allowed) in [
        (bob, json!({ "name": "Charles" }), true),
        (bob, json!({ "name": "Charles", "administrator": true }), false),
        (bob, json!({ "memberships": { "acme": [] } }), false),
        (ada, json!({ "name": "Charles" }), false),
    ] {
        let body = Body::Batch(Box::new(batch(&state, &Key::User(user), &settings)));
        assert_eq!(refusal(&state, &Actor::User(bob), &body).is_none(), is_allowed, "{settings}");
    }
}

#[test]
fn a_change_is_refused_if_the_right_has_ended_in_the_meantime() {
    let (mut state, ada) = cluster();
    let key = add_key(&mut state, "KEYOFADAABCDEFG", &json!({ "userId": ada }));
    let viewers = new(&state, Kind::Role, &json!({ "orgId": "acme", "name": "viewers", "viewers": true }));
    state = state.after(viewers, Actor::User(ada)).expect("a role");
    let viewers = state.roles().values().find(|role| role.name == "viewers").expect("a role").id;
    let role = new(&state, Kind::Role, &json!({ "orgId": "acme", "name": "staff" }));
    for body in [role, provisioning_key(1), certificate(&["shop.demo.test"])] {
        for actor in [&Actor::User(ada), &key] {
            assert_eq!(refusal(&state, actor, &body), None, "{actor}: {body:?}");
            for withdrawal in [
                json!({ "suspended": true }),
                json!({ "memberships": { "acme": [] } }),
                json!({ "memberships": { "acme": [viewers], "a-shop": [] }, "viewer": true }),
            ] {
                let mut later = state.clone();
                change(&mut later, &Key::User(ada), &withdrawal);
                assert!(refusal(&later, actor, &body).is_some(), "{actor}, {withdrawal}: {body:?}");
            }
        }
        let read_only = &mut state.clone();
        let key = add_key(read_only, "READONLYABCDEFG", &json!({ "readOnly": true }));
        assert!(refusal(read_only, &key, &body).is_some_and(|text| text.contains("not have the right")));
    }
}

#[test]
fn only_current_administrators_of_the_cluster_change_it() {
    let (mut state, ada) = cluster();
    let key = add_key(&mut state, "KEYOFADAABCDEFG", &json!({ "userId": ada }));
    let drain = Body::NodeAdmin { node: NodeId(1), admin: AdminState::Drained };
    for (settings, is_allowed) in [
        (json!({ "viewer": true }), false),
        (json!({ "administrator": true }), true),
        (json!({ "suspended": true }), false),
    ] {
        change(&mut state, &Key::User(ada), &settings);
        for actor in [&Actor::User(ada), &key] {
            assert_eq!(refusal(&state, actor, &drain).is_none(), is_allowed, "{actor}: {settings}");
        }
    }
}

#[test]
fn administrators_of_organisations_have_their_limits() {
    let (mut state, ada) = cluster();
    change(&mut state, &Key::Org(slug("a-shop")), &json!({ "limits": { "objects": 1 } }));
    let role = |org: &str| new(&state, Kind::Role, &json!({ "orgId": org, "name": "staff" }));
    let resource = |host: &str| {
        new(
            &state,
            Kind::Resource,
            &json!({ "orgId": "acme", "domainId": 3, "name": "x", "fullDomain": host }),
        )
    };
    let key = |org: Value, user: Value| {
        new(
            &state,
            Kind::ApiKey,
            &json!({ "name": "x", "secret": vec![1; 32], "orgId": org, "userId": user }),
        )
    };
    let promotion = batch(&state, &Key::User(ada), &json!({ "administrator": true }));
    for (body, expected) in [
        (role("acme"), None),
        (role("a-shop"), Some("of org a-shop")),
        (role("other"), Some("only administrators")),
        (Body::Batch(Box::new(promotion)), Some("only administrators")),
        (resource("new.demo.test"), None),
        (resource("_acme-challenge.demo.test"), Some("only administrators")),
        (resource("login.control.demo.test"), Some("the cluster needs control.demo.test")),
        (signing("demo.test"), Some("only administrators")),
        (certificate(&["*.demo.test"]), Some("only administrators")),
        (port(PortKind::Tcp(22)), Some("not have the right")),
        (key("acme".into(), json!(ada)), None),
        (key("acme".into(), Value::Null), Some("same owner")),
        (key("other".into(), json!(ada)), Some("only administrators")),
        (key(Value::Null, json!(ada)), Some("only administrators")),
    ] {
        match (refusal(&state, &Actor::User(ada), &body), expected) {
            (None, None) => {}
            (Some(text), Some(part)) if text.contains(part) => {}
            (result, _) => panic!("{body:?}: {result:?}"),
        }
    }
}

#[test]
fn users_change_only_their_own_account() {
    let (mut state, ada) = cluster();
    let bob = add_user(&mut state, "babbage@example.com", &json!({ "acme": [] }));
    let account = |change| Body::Account(Box::new(change));
    let id = "LINKOFBOBABCDEF".to_owned();
    let password = "$argon2id$hash".to_owned();
    let link = AccountLink { user: Some(bob), secret: Digest([1; 32]), until: Timestamp(u64::MAX / 2) };
    let invitation = account(AccountChange::LinkCreated { id: id.clone(), link });
    state = state.after(invitation.clone(), Actor::Operator("root".to_owned())).expect("a link");
    let token = |by_administrator| {
        let token = PersonalToken {
            user: bob,
            name: "git".to_owned(),
            secret: Digest([1; 32]),
            created: Timestamp(0),
            until: None,
            resource: None,
            factors: 1,
            by_administrator,
        };
        Body::People(Box::new(PeopleChange::TokenCreated { id: id.clone(), token }))
    };
    for (body, is_self_service) in [
        (
            account(AccountChange::LinkUsed {
                id: id.clone(),
                administrator: None,
                password: password.clone(),
            }),
            true,
        ),
        (account(AccountChange::PasswordSet { user: bob, password, keep: None }), true),
        (account(AccountChange::SecondFactorSet { user: bob, factor: None, session: None }), true),
        (account(AccountChange::SessionsEnded { user: bob, id: None }), true),
        (token(false), true),
        (token(true), false),
        (invitation, false),
    ] {
        assert_eq!(refusal(&state, &Actor::User(bob), &body).is_none(), is_self_service, "{body:?}");
        let by_other = refusal(&state, &Actor::User(ada), &body);
        assert!(by_other.is_some_and(|text| text.contains("not have the right")), "{body:?}");
    }
}

#[test]
fn a_mail_alone_does_not_give_rights_in_the_api() {
    let (mut state, ada) = cluster();
    assert!(!state.allows_reset_by_mail(ada));
    change(&mut state, &Key::User(ada), &json!({ "memberships": { "acme": [], "a-shop": [] } }));
    assert!(state.allows_reset_by_mail(ada));
}

#[test]
fn a_key_that_expires_changes_nothing_afterwards_and_creates_no_longer_key() {
    let (mut state, _) = cluster();
    let end = Timestamp(4_000_000_000_000);
    let key = add_key(&mut state, "EXPIRINGEXPIRIN", &json!({ "expiresAt": end.to_string() }));
    let secret = vec![2; 32];
    for (expiry, is_allowed) in [(None, false), (Some(Timestamp(end.0 + 1)), false), (Some(end), true)] {
        let expiry = expiry.map(|at| at.to_string());
        let body =
            new(&state, Kind::ApiKey, &json!({ "name": "next", "secret": secret, "expiresAt": expiry }));
        assert_eq!(refusal(&state, &key, &body).is_none(), is_allowed, "{expiry:?}");
    }
    let role = new(&state, Kind::Role, &json!({ "orgId": "acme", "name": "late" }));
    assert_eq!(refusal(&state.at(Timestamp(end.0 - 1)), &key, &role), None);
    assert!(refusal(&state.at(end), &key, &role).is_some());
}
