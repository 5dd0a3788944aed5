//! A manifest is planned again for each pending change, but only for the objects of that change.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering},
};

use pangolin_core::{
    ClusterState,
    access::principal::Principal,
    edit::{
        manifest::{self, Manifest, PlanOptions},
        revert::deadline::lasting_restrictions,
    },
    model::{Batch, Key, Kind, deadline::EarlierSettings},
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::lab::{Lab, full_name, hash, root};
use crate::{blueprints::PlainHashes, facts::full::find};

const OPTIONS: PlanOptions = PlanOptions { adopt: false, take_over: false, delete_many: true };
/// Number of resources that random changes use.
const RESOURCES: usize = 4;

/// Returns a manifest with public resources `r0`, `r1` and so on.
fn document(resources: usize) -> Value {
    let site = |id: &str| json!({ "credentials": { "id": id.repeat(15) } });
    let mut document = json!({
        "version": 1, "manifest": "many", "org": "acme", "org_rules": [],
        "domains": { "other.example": {} }, "sites": { "first": site("f"), "second": site("s") },
    });
    for number in 0..resources {
        let name = format!("r{number}");
        document["resources"][&name] = json!({
            "host": full_name(&name), "access": "public", "targets": [{ "site": "first", "url": "http://app" }],
        });
    }
    document
}

fn whole_batch(state: &ClusterState, manifest: &Manifest) -> Option<Batch> {
    let plan = manifest::plan(state, manifest, &Principal::operator("root"), OPTIONS, &PlainHashes);
    Some(plan.ok()?.batch)
}

fn batch_of(lab: &Lab, document: &Value) -> Option<Batch> {
    whole_batch(&lab.state, &Manifest::read(document).ok()?)
}

fn lab_with(document: &Value) -> Lab {
    let mut lab = Lab::new();
    lab.commit(batch_of(&lab, document).expect("a plan"));
    lab
}

/// The lasting restrictions of a manifest.
struct Lasting {
    earlier: Vec<EarlierSettings>,
    /// Number of operations that were planned to find them.
    operations: usize,
}

/// Returns the lasting restrictions, after checking that plans of the whole manifest find the same. `None`: the manifest
/// does not fit the state.
fn lasting(lab: &Lab, document: &Value) -> Option<Lasting> {
    let manifest = Manifest::read(document).ok()?;
    let batch = whole_batch(&lab.state, &manifest)?;
    let operations = AtomicUsize::new(0);
    let earlier =
        lasting_restrictions(&lab.state, &batch, &|state: &ClusterState, objects: &BTreeSet<Key>| {
            let principal = Principal::operator("root");
            let part =
                manifest::batch_for_objects(state, &manifest, &principal, OPTIONS, &PlainHashes, objects)?;
            operations.fetch_add(part.operations.len(), Ordering::Relaxed);
            Some(part)
        });
    let of_whole = lasting_restrictions(&lab.state, &batch, &|state, _| whole_batch(state, &manifest));
    assert_eq!(earlier, of_whole, "{document}");
    Some(Lasting { earlier, operations: operations.into_inner() })
}

#[test]
fn the_work_for_a_pending_change_does_not_depend_on_the_size_of_the_manifest() {
    let [small, large] = [10, 100].map(|resources| {
        let mut document = document(resources);
        let mut lab = lab_with(&document);
        for number in 0..10 {
            let name = format!("r{number}");
            lab.temporarily(lab.resource_update(&name, &json!({ "enabled": false })));
            document["resources"][&name]["enabled"] = (number % 2 == 0).into();
        }
        lasting(&lab, &document).expect("a plan")
    });
    assert_eq!((small.earlier.len(), large.earlier.len()), (5, 5));
    assert_eq!(small.operations, large.operations);
    assert!(large.operations <= 10 * 4, "{}", large.operations);
}

#[test]
fn a_restriction_lasts_if_its_resource_takes_the_host_name_of_another() {
    let mut document = document(2);
    let mut lab = lab_with(&document);
    lab.temporarily(lab.resource_update("r0", &json!({ "enabled": false })));
    document["resources"]["r0"]["enabled"] = false.into();
    document["resources"]["r0"]["host"] = full_name("r1").into();
    document["resources"]["r1"]["host"] = full_name("r0").into();
    assert_eq!(lasting(&lab, &document).expect("a plan").earlier.len(), 1);
}

#[test]
fn a_restriction_lasts_if_another_entry_needs_a_temporary_secret() {
    let mut document = document(2);
    let mut lab = lab_with(&document);
    // Without its temporary PIN, the entry of `r1` is invalid.
    let pin = json!({ "access": { "public": false, "pin": hash("123456") } });
    lab.temporarily(lab.resource_update("r0", &json!({ "enabled": false })));
    lab.temporarily(lab.resource_update("r1", &pin));
    document["resources"]["r0"]["enabled"] = false.into();
    document["resources"]["r1"]["access"] = json!({ "pin": "stored" });
    let manifest = Manifest::read(&document).expect("valid");
    let batch = whole_batch(&lab.state, &manifest).expect("a plan");
    let earlier = lasting_restrictions(&lab.state, &batch, &|state, objects| {
        manifest::batch_for_objects(
            state,
            &manifest,
            &Principal::operator("root"),
            OPTIONS,
            &PlainHashes,
            objects,
        )
    });
    assert!(earlier.iter().any(|settings| settings.key == find(&lab.state, Kind::Resource, "r0")));
}

/// An edit of the document.
#[derive(Clone, Debug)]
enum Change {
    Resource(usize, &'static str, Value),
    Site(&'static str, bool),
    OrgRules(Value),
    /// Gives a resource another name in the document, but keeps the object.
    Rename(usize),
    RenameSite,
    Delete(usize),
}

impl Change {
    fn apply(&self, document: &mut Value) {
        let name_in = |document: &Value, number: usize| {
            let names = [format!("r{number}"), format!("new{number}")];
            names.into_iter().find(|name| document["resources"].get(name).is_some())
        };
        let remove = |section: &mut Value, name: &str| section.as_object_mut()?.remove(name);
        match self {
            Self::Resource(number, field, value) => {
                let Some(name) = name_in(document, *number) else { return };
                document["resources"][name][*field] = value.clone();
            }
            Self::Site(name, is_enabled) => {
                if let Some(site) = document["sites"].get_mut(*name) {
                    site["enabled"] = (*is_enabled).into();
                }
            }
            Self::OrgRules(rules) => document["org_rules"] = rules.clone(),
            Self::Rename(number) => {
                let old = format!("r{number}");
                let Some(mut resource) = remove(&mut document["resources"], &old) else { return };
                resource["renamed_from"] = old.into();
                document["resources"][format!("new{number}")] = resource;
            }
            Self::RenameSite => {
                let Some(mut site) = remove(&mut document["sites"], "second") else { return };
                site["renamed_from"] = "second".into();
                document["sites"]["third"] = site;
            }
            Self::Delete(number) => {
                let Some(name) = name_in(document, *number) else { return };
                remove(&mut document["resources"], &name);
            }
        }
    }
}

fn change() -> impl Strategy<Value = Change> {
    let target =
        |site: &str, is_enabled: bool| json!([{ "site": site, "url": "http://app", "enabled": is_enabled }]);
    let fields = prop::sample::select(vec![
        ("enabled", json!(false)),
        ("enabled", json!(true)),
        ("access", json!("public")),
        ("access", json!({ "users": ["alice@example.com"] })),
        ("access", json!({ "users": ["alice@example.com", "bob@example.com", "staff"] })),
        ("access", json!({ "pin": { "value": "123456" } })),
        ("rules", json!(["deny path /admin/*"])),
        ("rules", json!([])),
        ("targets", target("first", false)),
        ("targets", target("first", true)),
        ("targets", target("second", true)),
        ("targets", target("third", true)),
        ("targets", target("a", true)),
        ("host", json!("moved.other.example")),
    ]);
    let org_rules = prop::sample::select(vec![json!([]), json!(["deny path /secret/*"])]);
    prop_oneof![
        12 => (0..RESOURCES, fields).prop_map(|(number, (field, value))| Change::Resource(number, field, value)),
        2 => (prop::sample::select(vec!["first", "second", "third"]), any::<bool>())
            .prop_map(|(name, is_enabled)| Change::Site(name, is_enabled)),
        2 => org_rules.prop_map(Change::OrgRules),
        2 => (0..RESOURCES).prop_map(Change::Rename),
        1 => Just(Change::RenameSite),
        1 => (0..RESOURCES).prop_map(Change::Delete),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pangolin_test_support::usually_a_quarter(400)))]

    #[test]
    fn plans_of_parts_find_the_same_restrictions_as_whole_plans(
        temporary in prop::collection::vec(change(), 1..6),
        permanent in prop::collection::vec(change(), 0..4),
    ) {
        let mut document = document(RESOURCES);
        let mut lab = lab_with(&document);
        for change in &temporary {
            let mut changed = document.clone();
            change.apply(&mut changed);
            let batch = batch_of(&lab, &changed);
            if batch.is_some_and(|batch| lab.try_temporarily(batch, &root(), 1).is_ok()) {
                document = changed;
            }
        }
        prop_assert!(lasting(&lab, &document).is_some());
        for change in &permanent {
            change.apply(&mut document);
            lasting(&lab, &document);
        }
    }
}
