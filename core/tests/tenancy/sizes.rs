//! Objects count with their encoded size, and a full state still has room for protection.

use pangolin_core::{
    Actor, Body, Cause, ClusterState, Command, FeatureLevel, Outcome, ResourceId, SiteId, TargetId,
    model::{Action, Batch, Key, Operation, Secret, certificates::CertificatesChange},
    state::tenancy::{STATE_MAX, largest_org, staged_limit, state_limit, usage},
    values::feature,
};
use serde_json::{Value, json};

use super::{
    apply, certificate,
    facts::{
        applied, beginning, command,
        full::{add_key, commit},
        slug, upgrade,
    },
};

const SITE: Key = Key::Site(SiteId(2));
const RESOURCE: Key = Key::Resource(ResourceId(4));

fn batch(state: &ClusterState, key: &Key, changes: &Value) -> Batch {
    let mut batch = Batch::default();
    batch.put(state, key.clone(), &state.spec(key).expect("an object").merged(changes).expect("valid"));
    batch
}

fn change(state: &ClusterState, key: &Key, changes: &Value) -> Body {
    Body::Batch(Box::new(batch(state, key, changes)))
}

fn objects(state: &ClusterState) -> u64 {
    usage(state, &slug("acme")).objects
}

/// Returns a cluster in which `acme` has room for this many more objects, and an API key of `acme`.
fn cluster(level: FeatureLevel, room: u64) -> (ClusterState, Actor) {
    let mut state = applied(&beginning());
    upgrade(&mut state, level);
    let key = add_key(&mut state, "KEYOFACMEABCDEF", &json!({ "orgId": "acme" }));
    let limits =
        batch(&state, &Key::Org(slug("acme")), &json!({ "limits": { "objects": objects(&state) + room } }));
    commit(&mut state, limits).expect("accepted");
    (state, key)
}

fn is_applied(state: &mut ClusterState, actor: &Actor, body: Body) -> bool {
    let command = Command { cause: Cause::new(actor.clone(), ""), ..command(state.time().0, body) };
    matches!(apply(state, &command), Outcome::Done(_))
}

fn long_role(bytes: usize) -> Value {
    json!({ "blueprints": { "roles": ["r".repeat(bytes)] } })
}

fn large_certificate() -> Body {
    let Body::Certificates(mut change) = certificate(&["shop.demo.test"]) else { panic!("a certificate") };
    if let CertificatesChange::Imported(imported) = &mut *change {
        imported.chain = vec![vec![1; 50 * 512]; 2];
    }
    Body::Certificates(change)
}

#[test]
fn long_settings_and_imported_certificates_count_by_their_size() {
    let (state, key) = cluster(feature::FOURTH, 1000);
    let rules = json!({ "access": { "rules": ["10 deny path /a", "20 deny path /b"], "public": false } });
    let header = json!({ "requestHeaders": [{ "name": "x-a", "value": "v".repeat(2048) }] });
    for (body, more) in [
        (change(&state, &RESOURCE, &rules), 2),
        (change(&state, &RESOURCE, &header), 5),
        (change(&state, &SITE, &long_role(100 * 512)), 100),
        (change(&state, &Key::Target(TargetId(5)), &json!({ "tlsRoots": vec!["A".repeat(5120); 8] })), 80),
        (change(&state, &Key::Org(slug("acme")), &json!({ "deviceAuthorities": ["A".repeat(5120)] })), 10),
        (large_certificate(), 101),
    ] {
        let after = state.after(body, key.clone()).expect("accepted");
        assert_eq!(objects(&after) - objects(&state), more);
        assert_eq!(ClusterState::decode(&after.encode().expect("encoded")).expect("decoded"), after);
    }
}

#[test]
fn apply_counts_sizes_from_level_4() {
    for level in [feature::THIRD, feature::FOURTH] {
        let (state, key) = cluster(level, 50);
        for body in [change(&state, &SITE, &long_role(100 * 512)), large_certificate()] {
            let operator = Actor::Operator("root".to_owned());
            assert!(state.after(body.clone(), operator).is_ok());
            assert_eq!(is_applied(&mut state.clone(), &key, body), level == feature::THIRD);
        }
    }
}

#[test]
fn an_organisation_at_its_limit_has_a_limited_reserve_for_small_additions() {
    let (mut state, key) = cluster(feature::FOURTH, 0);
    let limit = objects(&state);
    let hash = format!("$argon2id${}", "h".repeat(240));
    let mut resource = state.resource_spec(ResourceId(4)).expect("a resource").clone();
    let mut protected = Batch::default();
    (resource.access.pin, resource.access.password) = (Some(Secret(hash.clone())), Some(Secret(hash)));
    protected.put(&state, RESOURCE, &resource.into());
    let protected = Body::Batch(Box::new(protected));
    assert!(is_applied(&mut state, &key, protected) && objects(&state) > limit);
    assert!(!is_applied(&mut state, &key, certificate(&["shop.demo.test"])), "a new object");
    let refused = (1..100).find(|step| {
        let longer = change(&state, &SITE, &long_role(step * 512));
        !is_applied(&mut state, &key, longer)
    });
    assert!(refused.is_some() && objects(&state) == 2 * limit + 32, "{refused:?}");
    let shorter = change(&state, &SITE, &long_role(512));
    assert!(is_applied(&mut state, &key, shorter));
}

#[test]
fn protection_has_more_room_in_the_state_than_new_objects() {
    let (state, _) = cluster(feature::FOURTH, 0);
    let limit = |key, changes| state_limit(&state, &change(&state, key, &changes)).map(|bytes| bytes >> 20);
    assert_eq!(state_limit(&state, &large_certificate()), Some(STATE_MAX));
    assert_eq!(limit(&SITE, long_role(20_000)), Some(96));
    assert_eq!(
        limit(
            &RESOURCE,
            json!({ "access": { "pin": null, "rules": ["10 deny net 192.0.2.0/24 and path /a"] } })
        ),
        Some(112)
    );
    assert_eq!(limit(&RESOURCE, json!({ "enabled": false })), Some(120));
    assert_eq!(limit(&RESOURCE, json!({ "name": "x" })), None);
}

#[test]
fn a_change_in_parts_has_the_limit_of_the_whole_change() {
    let (state, _) = cluster(feature::FOURTH, 0);
    let limit = |change: Body| {
        let Body::Batch(mut batch) = change else { panic!("not a batch") };
        let resource = batch.operations[0].clone();
        let deletion =
            |id| Operation { key: Key::Resource(ResourceId(id)), action: Action::Delete, ..resource.clone() };
        batch.operations.extend((100..30_000).map(deletion));
        let bodies = batch.into_bodies().expect("encoded");
        assert!(bodies.len() > 2 && bodies.iter().all(|body| state_limit(&state, body).is_none()));
        staged_limit(&state, &bodies).map(|(limit, _)| limit >> 20)
    };
    assert_eq!(limit(change(&state, &RESOURCE, &json!({ "name": "x" }))), None);
    assert_eq!(limit(change(&state, &RESOURCE, &json!({ "enabled": false }))), Some(120));
    assert_eq!(limit(change(&state, &SITE, &long_role(20_000))), Some(96));
}

#[test]
fn the_largest_organisation_is_found_by_size() {
    let mut state = crate::facts::full::full_cluster();
    assert_eq!(largest_org(&state), Some(&slug("full")));
    let longer = batch(&state, &SITE, &long_role(100 * 512));
    commit(&mut state, longer).expect("accepted");
    assert_eq!(largest_org(&state), Some(&slug("acme")));
}
