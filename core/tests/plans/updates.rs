//! A plan that is updated from state to state equals the plan that is derived from nothing.

use std::{ptr, sync::LazyLock};

use pangolin_core::{
    ClusterState, NodeId,
    model::{Batch, Key, Kind, Spec},
    plan::{Plan, Planner, dns_of, plan},
};
use proptest::{collection::vec, prelude::*, sample::Index, test_runner::RngSeed};
use serde_json::{Value, json};

use crate::facts::{
    any as generated, case_count,
    full::{commit, find, full_cluster, put, small_cluster},
    host,
};

const NODE: NodeId = NodeId(1);

/// New settings of an object. `None` deletes it.
type Edit = (Key, Option<Value>);

/// Returns the state after an edit, or `None` if the edit is refused.
fn edited(state: &ClusterState, (key, json): &Edit) -> Option<ClusterState> {
    let mut state = state.clone();
    let mut batch = Batch::default();
    let before = state.spec(key)?;
    match json {
        Some(json) => {
            let mut spec = Spec::from_json(key.kind(), json).ok()?;
            spec.prepare(key, Some(before)).ok()?;
            batch.put(&state, key.clone(), &spec);
        }
        None => batch.delete(&state, key.clone()),
    }
    commit(&mut state, batch).ok().map(|_| state)
}

fn with_field(state: &ClusterState, key: &Key, field: &str, value: Value) -> ClusterState {
    let mut json = state.spec(key).expect("an object").to_json();
    json[field] = value;
    edited(state, &(key.clone(), Some(json))).unwrap_or_else(|| panic!("{key}: {field} is refused"))
}

/// Returns copies of an object in which one field is missing, or one switch has the other value.
fn variations(json: &Value) -> Vec<Value> {
    match json {
        Value::Bool(value) => vec![Value::Bool(!value)],
        Value::Object(fields) => {
            let of_field = |(name, value): (&String, &Value)| {
                let mut without = fields.clone();
                without.remove(name);
                let with = |value| {
                    let mut with = json.clone();
                    with[name] = value;
                    with
                };
                variations(value).into_iter().map(with).chain([Value::Object(without)]).collect::<Vec<_>>()
            };
            fields.iter().flat_map(of_field).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns an edit for each setting of each object, so that a new setting is tested without a change of this file.
fn edits(state: &ClusterState) -> Vec<Edit> {
    let of_object = |(key, spec): (&Key, &Spec)| {
        let changed = variations(&spec.to_json()).into_iter().map(Some);
        changed.chain([None]).map(|json| (key.clone(), json)).collect::<Vec<_>>()
    };
    state.specs().iter().flat_map(of_object).collect()
}

/// Adds a public resource next to `wiki.full.example`.
fn add_resource(state: &mut ClusterState, name: &str, host: &str) {
    let domain = find(state, Kind::Domain, "full.example").id();
    let json = json!({
        "orgId": "full", "niceId": name, "name": name, "domainId": domain, "fullDomain": host,
        "access": { "public": true },
    });
    let mut batch = Batch::default();
    let key = Kind::Resource.key(batch.new_id()).expect("a key");
    put(&mut batch, state, &key, &json);
    commit(state, batch).expect("a resource");
}

/// The full cluster with a wildcard: as it is, with everything enabled, and with a connector instead of a local site.
static STATES: LazyLock<[ClusterState; 3]> = LazyLock::new(|| {
    let mut disabled = full_cluster();
    add_resource(&mut disabled, "any", "*.full.example");
    let keys =
        disabled.specs().keys().filter(|key| matches!(key, Key::Site(_) | Key::Resource(_) | Key::Target(_)));
    let local = keys.fold(disabled.clone(), |state, key| with_field(&state, key, "enabled", json!(true)));
    let remote = with_field(&local, &find(&local, Kind::Site, "rack"), "local", Value::Null);
    [disabled, local, remote]
});

static EDITS: LazyLock<Vec<Edit>> = LazyLock::new(|| edits(&STATES[2]));

fn check_update(planner: &mut Planner, state: &ClusterState) {
    planner.update(state);
    assert_eq!(*planner.plan(), plan(state, NODE));
}

#[test]
fn a_change_of_any_setting_reaches_the_plan() {
    for state in &*STATES {
        let mut planner = Planner::new(state, NODE);
        let mut effective = 0;
        let first = planner.plan().clone();
        assert_eq!(first.dns, dns_of(state));
        for after in edits(state).iter().filter_map(|edit| edited(state, edit)) {
            check_update(&mut planner, &after);
            effective += usize::from(planner.plan().edge != first.edge);
            check_update(&mut planner, state);
        }
        assert!(effective >= 10, "only {effective} edits have changed the edge plan");
        assert!(!planner.repair());
    }
}

#[test]
fn unchanged_parts_are_shared() {
    let state = &STATES[2];
    let mut planner = Planner::new(state, NODE);
    let before = planner.plan().clone();
    let target = Key::Target(before.edge.routes[&host("hello.demo.test")].targets[0].id);
    planner.update(&with_field(state, &target, "weight", json!(7)));
    let updated = planner.plan().clone();
    assert!(!planner.repair());
    for after in [&updated, planner.plan()] {
        for (name, route) in before.edge.routes.iter() {
            assert_eq!(
                ptr::eq(route, &after.edge.routes[name]),
                name.as_str() != "hello.demo.test",
                "{name}"
            );
        }
        assert!(before.tunnel.sites.iter().all(|(id, site)| ptr::eq(site, &after.tunnel.sites[id])));
        for (before, after) in before.dns.zones.iter().zip(&after.dns.zones) {
            assert!(before.sets.iter().all(|(name, sets)| ptr::eq(sets, &after.sets[name])));
        }
    }
}

#[test]
fn names_that_are_added_one_by_one_share_their_record_sets() {
    let mut state = STATES[2].clone();
    let mut planner = Planner::new(&state, NODE);
    for name in ["one", "two"] {
        add_resource(&mut state, name, &format!("{name}.full.example"));
        planner.update(&state);
    }
    let Plan { dns, .. } = planner.plan();
    let sets = |name| dns.zones.iter().find_map(|zone| zone.sets.get(&host(name))).expect("record sets");
    assert!(ptr::eq(sets("one.full.example"), sets("two.full.example")));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: case_count(150), rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_updated_plan_equals_a_new_one_for_any_log(log in generated::log(), skip in 2..12u64) {
        let mut state = ClusterState::default();
        let mut each = Planner::new(&state, NODE);
        let mut skipping = Planner::new(&state, NODE);
        for (command, index) in log.iter().flatten().zip(1u64..) {
            state.apply(index, command);
            check_update(&mut each, &state);
            if index % skip == 0 {
                check_update(&mut skipping, &state);
            }
        }
        // A snapshot shares nothing with the earlier state, and a recovery can lead to any state.
        check_update(&mut skipping, &ClusterState::decode(&state.encode()?)?);
        check_update(&mut skipping, &small_cluster());
    }

    #[test]
    fn an_updated_plan_equals_a_new_one_for_any_edits(
        first in 0..3usize,
        steps in vec((any::<Index>(), generated::command(), any::<bool>()), 1..20),
    ) {
        let mut state = STATES[first].clone();
        let mut planner = Planner::new(&state, NODE);
        for (edit, command, is_skipped) in steps {
            state = edited(&state, edit.get(EDITS.as_slice())).unwrap_or(state);
            state.apply(state.revision().index + 1, &command);
            if !is_skipped {
                check_update(&mut planner, &state);
            }
        }
        check_update(&mut planner, &state);
    }
}
