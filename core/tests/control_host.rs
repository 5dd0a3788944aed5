//! Another name for the control host.

use pangolin_core::{
    Actor, Body, ClusterState, DomainId, NodeId, Observations, Report, ResourceId, Timestamp,
    decide::certificates::certificates_wanted,
    explain::{
        control_host::{removal_obstacles, zone_for},
        problems::Situation,
    },
    model::{
        Batch, Key, ResourceSpec, Spec,
        cluster::control_host::{ControlHostChange, ControlName},
        delegation::{DelegationSeen, ParentAnswer},
        legacy::{CatalogChange, RetiredBody},
        record::{
            RecordData,
            RecordKind::{Cname, Ns},
            RecordSet,
        },
    },
    plan::{challenge_names, dns_of},
    values::feature,
};

use crate::facts::{self, applied, beginning, host, slug};

fn cluster() -> ClusterState {
    let mut state = applied(&beginning());
    facts::upgrade(&mut state, feature::NEWEST);
    state
}

fn after(state: &ClusterState, body: Body) -> Result<ClusterState, String> {
    state.after(body, Actor::Operator("root".to_owned())).map_err(|refusal| refusal.to_string())
}

fn set(state: &ClusterState, name: &str) -> Result<ClusterState, String> {
    let name = ControlName { zone: zone_for(state, &host(name)).ok_or("no zone")?, host: host(name) };
    after(state, Body::ControlHost(ControlHostChange::Set(name).into()))
}

fn publish(state: &ClusterState, name: &str) -> Result<ClusterState, String> {
    let org = slug("acme");
    let domain = DomainId(3);
    let created = CatalogChange::ResourceCreated {
        id: None,
        org,
        nice_id: None,
        name: name.into(),
        domain,
        host: host(name),
    };
    after(state, Body::Retired(RetiredBody::Catalog(created.into())))
}

fn remove(state: &ClusterState, name: &str) -> ClusterState {
    after(state, Body::ControlHost(ControlHostChange::Removed(host(name)).into())).expect("removed")
}

/// Returns the names of the control host and of `n1` in DNS.
fn served(state: &ClusterState) -> Vec<&'static str> {
    let zones = dns_of(state).zones;
    let names = ["control.demo.test", "n1.demo.test", "control.new.test", "n1.new.test"];
    names.into_iter().filter(|name| zones.iter().any(|zone| zone.sets.contains_key(&host(name)))).collect()
}

#[test]
fn both_names_work_until_one_is_removed() {
    let before = cluster();
    let both = set(&before, "control.new.test").expect("set");
    assert_eq!((served(&both).len(), challenge_names(&both, &host("shop.test")).len()), (4, 3));
    assert!(certificates_wanted(&both).concat().contains(&host("*.new.test")));
    assert_eq!(set(&both, "control.new.test").expect("repeated").second_name(), both.second_name());
    assert!(set(&both, "control.third.test").is_err_and(|error| error.contains("remove control.demo.test")));
    assert_eq!(served(&remove(&both, "control.demo.test")), ["control.new.test", "n1.new.test"]);

    let back = remove(&set(&both, "control.demo.test").expect("set"), "control.new.test");
    assert_eq!((back.settings(), served(&back)), (before.settings(), served(&before)));
    assert_eq!(certificates_wanted(&back), certificates_wanted(&before));
}

#[test]
fn a_name_that_an_organisation_uses_is_refused() {
    let mut state = cluster();
    for name in ["*.apps.demo.test", "a.deep.demo.test"] {
        state = publish(&state, name).expect("created");
    }
    for (name, expected) in [
        ("hello.demo.test", "the resource hello.demo.test of org acme"),
        ("login.apps.demo.test", "the resource *.apps.demo.test"),
        ("deep.demo.test", "the resource a.deep.demo.test"),
        ("n1.new.test", "n1.new.test"),
        ("*.new.test", "wildcard"),
        ("example.co.uk", "no zone"),
        ("203.0.113.21", "no zone"),
    ] {
        let error = set(&state, name).map(drop).expect_err(name);
        assert!(error.contains(expected), "{name}: {error}");
    }
}

#[test]
fn no_resource_gets_a_removed_name() {
    let state = remove(&set(&cluster(), "control.new.test").expect("set"), "control.demo.test");
    assert!(publish(&state, "control.demo.test").is_err());
    let state = publish(&state, "*.demo.test").expect("created");
    let plan = pangolin_core::plan::plan(&state, NodeId(1));
    assert_eq!(plan.edge.routes.get(&host("control.demo.test")), Some(&Default::default()));
}

#[test]
fn records_that_control_the_new_name_are_refused_and_not_restored() {
    let domain = CatalogChange::DomainCreated { id: None, org: slug("acme"), name: host("new.test") };
    let state = after(&cluster(), Body::Retired(RetiredBody::Catalog(domain.into()))).expect("created");
    let changed = set(&state, "control.new.test").expect("set");
    for (name, kind) in [
        ("control.new.test", Cname),
        ("_acme-challenge.new.test", Cname),
        ("*.new.test", Cname),
        ("new.test", Ns),
    ] {
        let data = vec![if kind == Ns { RecordData::Ns } else { RecordData::Cname }(host("other.test"))];
        let record =
            CatalogChange::RecordSetSet { name: host(name), kind, set: Some(RecordSet { ttl: 60, data }) };
        let with_record = after(&state, Body::Retired(RetiredBody::Catalog(record.into()))).expect("added");
        assert!(
            set(&with_record, "control.new.test").is_err_and(|error| error.contains("record of")),
            "{name}"
        );
        let restored =
            pangolin_core::edit::revert::restore(&changed, &with_record, None, &|_| None).expect("restored");
        assert_eq!(
            (restored.after.record_sets(), restored.withheld.len()),
            (changed.record_sets(), 1),
            "{name}"
        );
    }
}

#[test]
fn a_restore_leaves_the_name_of_a_resource_to_the_new_control_host() {
    let then = cluster();
    let id = ResourceId(4);
    let removed =
        after(&then, Body::Retired(RetiredBody::Catalog(CatalogChange::ResourceRemoved(id).into())))
            .expect("removed");
    let spec = then.resource_spec(id).expect("a resource").clone();
    let spec = Spec::from(ResourceSpec { full_domain: host("old.demo.test"), ..spec });
    let mut batch = Batch::default();
    batch.put(&then, Key::Resource(id), &spec);
    let renamed = after(&then, Body::Batch(Box::new(batch))).expect("renamed");
    for (state, expected) in [(removed, None), (renamed, Some(host("old.demo.test")))] {
        let state = publish(&state, "later.demo.test").expect("created");
        let now = set(&state, "hello.demo.test").expect("set");
        let restored = pangolin_core::edit::revert::restore(&now, &then, None, &|_| None).expect("restored");
        assert_eq!(restored.after.resource_spec(id).map(|spec| spec.full_domain.clone()), expected);
        assert!(restored.after.resource_at(&host("later.demo.test")).is_none(), "the rest is restored");
        assert!(restored.withheld.iter().any(|text| text.contains("resource")), "{:?}", restored.withheld);
    }
}

#[test]
fn records_that_point_to_the_former_names_are_an_obstacle() {
    let state = set(&cluster(), "control.new.test").expect("set");
    let now = Timestamp(1);
    let server = |name| ParentAnswer::Servers([(host(name), Default::default())].into());
    for (answer, count) in [
        (server("n1.demo.test"), 1),
        (server("n1.new.test"), 0),
        (ParentAnswer::Alias(host("control.demo.test")), 1),
        (ParentAnswer::Alias(host("_acme-challenge.shop.test.demo.test")), 1),
        (ParentAnswer::Alias(host("hello.demo.test")), 0),
    ] {
        let delegations = [(host("shop.test"), DelegationSeen::new(now, answer.clone()))].into();
        let mut seen = Observations::default();
        seen.insert(NodeId(1), now, Report { delegations, ..Report::default() });
        let situation = Situation {
            state: state.clone(),
            seen,
            now,
            clock: now,
            node: NodeId(1),
            voters: [NodeId(1)].into(),
            has_leader: true,
            clocks: Default::default(),
            agents: Default::default(),
            state_size: 0,
        };
        assert_eq!(
            removal_obstacles(&situation, state.second_name().expect("a name")).len(),
            count,
            "{answer:?}"
        );
    }
}
