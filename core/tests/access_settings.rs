//! Access settings, share links and access tokens in the state.

use pangolin_core::{
    Body, ClusterState, NodeId, Outcome, ResourceId, Timestamp,
    model::{
        access::{ACCESS_RULES_MAX, AccessChange, AccessKey, AccessKeyKind, AccessSettings, SharedSecret},
        legacy::{CatalogChange, RetiredAccess, RetiredBody},
        record::Digest,
    },
    plan,
    state::RESOURCE_KEYS_MAX,
    values::feature,
};

use crate::facts::{self, applied, beginning, command, host};

const RESOURCE: ResourceId = ResourceId(4);
const NOW: u64 = 1_000_000;

fn cluster() -> ClusterState {
    let mut state = applied(&beginning());
    facts::upgrade(&mut state, feature::SECOND);
    state
}

fn apply(state: &mut ClusterState, at: u64, change: AccessChange) -> Outcome {
    state.apply(state.revision().index + 1, &command(at, Body::Access(Box::new(change))))
}

fn set(state: &mut ClusterState, settings: Option<AccessSettings>) -> Outcome {
    apply(
        state,
        NOW,
        AccessChange::Retired(RetiredAccess::Set { resource: RESOURCE, settings: settings.map(Box::new) }),
    )
}

fn secret(hash: &str) -> Option<SharedSecret> {
    Some(SharedSecret { generation: 0, hash: format!("$argon2id${hash}") })
}

fn key(kind: AccessKeyKind, until: Option<u64>, uses_left: Option<u32>) -> AccessKey {
    AccessKey {
        resource: RESOURCE,
        kind,
        name: "family".to_owned(),
        secret: Digest([1; 32]),
        created: Timestamp(0),
        until: until.map(Timestamp),
        uses_left,
    }
}

fn create(state: &mut ClusterState, at: u64, n: usize, key: AccessKey) -> Outcome {
    apply(state, at, AccessChange::KeyCreated { id: format!("{n:015}"), key: Box::new(key) })
}

fn reason(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done(_) => "done".to_owned(),
        Outcome::Refused(refusal) => refusal.to_string(),
    }
}

#[test]
fn invalid_access_settings_are_refused_with_the_reason() {
    let rules = |rules: &[&str]| AccessSettings {
        rules: rules.iter().map(ToString::to_string).collect(),
        ..AccessSettings::default()
    };
    let basic = |user: &str| AccessSettings {
        basic: [(user.to_owned(), "$argon2id$x".to_owned())].into(),
        ..AccessSettings::default()
    };
    let origin =
        |origin: &str| AccessSettings { origins: vec![origin.to_owned()], ..AccessSettings::default() };
    let many: Vec<String> = (0..=ACCESS_RULES_MAX).map(|n| format!("{n} deny")).collect();
    let long = format!("1 deny path /{}", "a".repeat(1000));
    for (settings, expected) in [
        (rules(&["10 deny country not DE", "5 allow net 10.0.0.0/8"]), "done"),
        (rules(&["ten deny"]), "invalid priority"),
        (rules(&["10 deny path /\u{1b}[2J"]), "control character"),
        (rules(&["10 deny", "10 allow"]), "two rules with the number 10"),
        (rules(&[&long]), "longer than 1000 bytes"),
        (rules(&many.iter().map(String::as_str).collect::<Vec<_>>()), "100 rules"),
        (basic("ada"), "done"),
        (basic("a:b"), "invalid user name"),
        (basic(""), "invalid user name"),
        (
            AccessSettings { pin: Some(SharedSecret { generation: 0, hash: "123456".into() }), ..basic("a") },
            "hash",
        ),
        (origin("https://app.example:8443"), "done"),
        (origin("capacitor://localhost"), "done"),
        (origin("https://app.example/"), "invalid origin"),
        (origin("app.example"), "invalid origin"),
        (AccessSettings { requests_per_minute: Some(0), ..AccessSettings::default() }, "1 or more"),
    ] {
        let outcome = set(&mut cluster(), Some(settings.clone()));
        assert!(reason(&outcome).contains(expected), "{settings:?}: {outcome:?}");
    }
    let mut state = cluster();
    set(&mut state, Some(rules(&["10 deny", "5 allow"])));
    assert_eq!(state.legacy_tables().access[&RESOURCE].rules, ["5 allow", "10 deny"]);
    set(&mut state, Some(AccessSettings::public()));
    assert!(state.legacy_tables().access.is_empty(), "the default has no entry");
}

#[test]
fn a_pin_has_a_new_generation_after_each_change() {
    let mut state = cluster();
    let with = |pin| Some(AccessSettings { pin, ..AccessSettings::default() });
    let generation = |state: &ClusterState| {
        state.legacy_tables().access[&RESOURCE].pin.as_ref().expect("a PIN").generation
    };
    set(&mut state, with(secret("a")));
    let first = generation(&state);
    set(
        &mut state,
        Some(AccessSettings { rules: vec!["1 deny".into()], pin: secret("a"), ..with(None).expect("some") }),
    );
    assert_eq!(generation(&state), first, "the same PIN");
    set(&mut state, with(secret("b")));
    let second = generation(&state);
    assert!(second > first);
    set(&mut state, None);
    set(&mut state, with(secret("a")));
    assert!(generation(&state) > second, "a removed PIN does not reset the generation");
    let decisions = format!("{:?}", state.decisions().all());
    assert!(decisions.contains("PIN") && !decisions.contains("argon2id"), "{decisions}");
}

#[test]
fn a_link_works_until_it_expires_or_is_used_up() {
    use AccessKeyKind::{Link, Token};
    let mut state = cluster();
    let used = |state: &mut ClusterState, at, n: usize| {
        reason(&apply(state, at, AccessChange::LinkUsed(format!("{n:015}"))))
    };
    for (n, key, expected) in [
        (1, key(Link, Some(NOW + 10), Some(2)), "done"),
        (2, key(Link, None, None), "done"),
        (3, key(Token, None, None), "done"),
        (3, key(Token, None, None), "already in use"),
        (4, key(Link, Some(NOW), None), "in the future"),
        (4, key(Link, None, Some(0)), "at least 1 use"),
        (4, key(Token, None, Some(1)), "not counted"),
        (4, AccessKey { resource: ResourceId(99), ..key(Link, None, None) }, "no resource 99"),
        (4, AccessKey { name: " ".into(), ..key(Link, None, None) }, "name"),
    ] {
        let outcome = create(&mut state, NOW, n, key);
        assert!(reason(&outcome).contains(expected), "{n}: {outcome:?}");
    }
    let decisions = state.decisions().len();
    assert_eq!(used(&mut state, NOW, 1), "done");
    assert_eq!(used(&mut state, NOW, 1), "done");
    assert!(used(&mut state, NOW, 1).contains("no uses left"));
    assert_eq!(used(&mut state, NOW, 2), "done");
    assert_eq!(state.decisions().len(), decisions, "the use of a link is not a decision");
    assert!(used(&mut state, NOW, 3).contains("no share link"), "a token is not a link");
    assert!(used(&mut state, NOW + 10, 1).contains("has expired"));
    assert_eq!(state.accesses().keys.len(), 3);
    create(&mut state, NOW + 10, 4, key(Link, None, None));
    assert_eq!(state.accesses().keys.len(), 3, "the expired link was removed");

    let revoke = AccessChange::KeyRevoked(format!("{:015}", 2));
    assert_eq!(reason(&apply(&mut state, NOW, revoke.clone())), "done");
    assert!(reason(&apply(&mut state, NOW, revoke)).contains("no share link or access token"));
    for n in 5..3 + RESOURCE_KEYS_MAX {
        assert_eq!(reason(&create(&mut state, NOW, n, key(Token, None, None))), "done", "{n}");
    }
    assert!(reason(&create(&mut state, NOW, 999, key(Token, None, None))).contains("200 share links"));
}

#[test]
fn the_edge_plan_contains_access_settings_until_the_resource_is_removed() {
    let mut state = cluster();
    let access =
        |state: &ClusterState| plan(state, NodeId(1)).edge.routes[&host("hello.demo.test")].access.clone();
    assert_eq!(access(&state), None, "public");
    create(&mut state, NOW, 1, key(AccessKeyKind::Token, None, None));
    // The edge needs the token to remove it from requests.
    assert!(access(&state).is_some_and(|planned| planned.settings.public && planned.keys.len() == 1));
    set(&mut state, Some(AccessSettings { pin: secret("a"), ..AccessSettings::default() }));
    let planned = access(&state).expect("protected");
    assert!(planned.settings.pin.is_some() && planned.keys.contains_key("000000000000001"));

    let removed = Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::ResourceRemoved(RESOURCE))));
    state.apply(state.revision().index + 1, &command(NOW, removed));
    assert_eq!(state.accesses(), &Default::default());
}
