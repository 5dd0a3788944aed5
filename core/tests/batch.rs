//! Settings by kind, and the command that changes them.

mod history;

use std::collections::BTreeSet;

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    Body, ClusterState, NodeId, Refusal, ResourceId, Revision, SiteId, TargetId,
    decide::certificates::certificates_wanted,
    model::{Batch, Fault, Form, Key, Kind, ResourceSpec, Shape, Spec, TargetSpec, record::RecordKind},
};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::facts::{
    self, any, command,
    full::{commit, find, full_cluster, put, small_cluster},
    host, slug,
};

/// Returns a batch that merges changes into existing objects, and deletes those whose changes are null.
fn edit(state: &ClusterState, changes: &[(&Key, Value)]) -> Batch {
    let mut batch = Batch::default();
    for (key, change) in changes {
        match state.spec(key) {
            _ if change.is_null() => batch.delete(state, (*key).clone()),
            Some(spec) => put(&mut batch, state, key, &spec.merged(change).expect("valid").to_json()),
            None => put(&mut batch, state, key, change),
        }
    }
    batch
}

/// Returns the batch that leads from the settings of one state to those of another.
fn difference(from: &ClusterState, to: &ClusterState) -> Batch {
    let mut batch = Batch::default();
    batch.restores = Some(Revision::default());
    for change in from.spec_changes(to) {
        // A batch can change a node, but not add or remove one.
        if matches!(change.key, Key::Node(_)) && change.before.zip(change.after).is_none() {
            continue;
        }
        match change.after {
            Some(spec) => batch.put(from, change.key.clone(), spec),
            None => batch.delete(from, change.key.clone()),
        }
    }
    batch
}

fn last_decision(state: &ClusterState) -> String {
    state.decisions().all().last().expect("a decision").text()
}

/// Collects the paths of all fields, or of those in a value.
fn fields(path: &str, shape: &Shape, value: Option<&Value>, found: &mut BTreeSet<String>) {
    found.insert(path.to_owned());
    match (&shape.form, value) {
        (Form::Object(all), _) => {
            for (name, field) in
                all.iter().filter(|(name, _)| value.is_none_or(|value| value.get(*name).is_some()))
            {
                fields(&format!("{path}.{name}"), field, value.map(|value| &value[name]), found);
            }
        }
        (Form::List(inner) | Form::Map(inner), None) => fields(path, inner, None, found),
        (Form::List(inner), Some(Value::Array(items))) => {
            items.iter().for_each(|item| fields(path, inner, Some(item), found))
        }
        (Form::Map(inner), Some(Value::Object(items))) => {
            items.values().for_each(|item| fields(path, inner, Some(item), found))
        }
        _ => {}
    }
}

#[test]
fn every_setting_is_stored_and_read_again() {
    let state = crate::facts::full::with_network(full_cluster());
    let mut all = BTreeSet::new();
    let mut set = BTreeSet::new();
    // Restrictions follow from the changes of resources. The tests of blueprints store them, and read them again.
    Kind::ALL
        .iter()
        .filter(|kind| **kind != Kind::Restriction)
        .for_each(|kind| fields(kind.as_str(), kind.shape(), None, &mut all));
    for (key, spec) in state.specs() {
        fields(key.kind().as_str(), key.kind().shape(), Some(&spec.without_defaults()), &mut set);
        assert_eq!(Spec::from_json(key.kind(), &spec.without_defaults()).as_ref(), Ok(spec));
    }
    // Only public ports admit networks.
    all.remove("resource.privatePorts.admitSeconds");
    let missing: Vec<&String> = all.difference(&set).collect();
    assert!(
        missing.is_empty(),
        "set these in facts/full.rs, and check that they have `x-level`: {missing:?}"
    );
    assert_eq!(ClusterState::decode(&state.encode().expect("encoded")).expect("decoded"), state);
}

#[test]
fn every_object_can_be_deleted_and_created_again() {
    let small = small_cluster();
    let full = full_cluster();
    let mut state = full.clone();
    commit(&mut state, difference(&full, &small)).expect("deleted");
    assert_eq!(
        (state.legacy_tables().traffic, state.legacy_tables().routing, state.dns()),
        (small.legacy_tables().traffic, small.legacy_tables().routing, small.dns())
    );
    assert_eq!(
        (state.accesses(), state.accounts(), state.sign_in_methods()),
        (small.accesses(), small.accounts(), small.sign_in_methods())
    );
    let batch = difference(&state, &full);
    commit(&mut state, batch).expect("created");
    assert_eq!(state.specs(), full.specs());
}

#[test]
fn a_field_that_nobody_uses_changes_no_bytes() {
    let mut state = small_cluster();
    let key = Key::Site(SiteId(2));
    let tag = |state: &ClusterState| state.spec(&Key::Site(SiteId(2))).map(Spec::tag);
    let has_field = |state: &ClusterState| {
        state.encode().expect("encoded").windows(11).any(|part| part == b"{\"manifest\"")
    };
    let before = tag(&state);
    for (manifest, is_stored) in [(json!("shop"), true), (Value::Null, false)] {
        let batch = edit(&state, &[(&key, json!({ "manifest": manifest }))]);
        commit(&mut state, batch).expect("accepted");
        assert_eq!((has_field(&state), tag(&state) != before), (is_stored, is_stored));
    }
}

#[test]
fn objects_can_swap_names_and_ports() {
    let mut state = full_cluster();
    let wiki = find(&state, Kind::Resource, "wiki");
    let open = find(&state, Kind::Resource, "open");
    let changes = [
        (&open, json!({ "fullDomain": "wiki.full.example", "niceId": "wiki", "ports": { "2053/udp": {} } })),
        (
            &wiki,
            json!({ "fullDomain": "open.full.example", "niceId": "open", "ports": { "2053/udp": null } }),
        ),
    ];
    let batch = edit(&state, &changes);
    commit(&mut state, batch).expect("accepted");
    assert_eq!(
        state.resource_for(&host("wiki.full.example")).map(|resource| Key::Resource(resource.id)),
        Some(open)
    );
    assert_eq!(ClusterState::decode(&state.encode().expect("encoded")).expect("decoded"), state);
}

#[test]
fn a_refused_batch_changes_nothing_and_names_the_field() {
    let state = full_cluster();
    let key = |kind, name| find(&state, kind, name);
    let wiki = key(Kind::Resource, "wiki");
    let open = key(Kind::Resource, "open");
    let rack = key(Kind::Site, "rack");
    let domain = key(Kind::Domain, "full.example");
    let target = key(Kind::Target, "https://10.0.0.5:8443");
    let org = Key::Org(slug("full"));
    let admin = key(Kind::Role, "Admin");
    let hello = Key::Resource(ResourceId(4));
    let of_port = key(Kind::Target, "udp://10.0.0.5:53");
    let new = Kind::Domain.key(Batch::default().new_id()).expect("a key");
    let records = |name, kind| Key::RecordSet(host(name).into(), kind);
    let alias = records("full.example", RecordKind::Cname);
    let foreign = records("other.example", RecordKind::A);
    for (key, change, field, text) in [
        (&open, json!({ "fullDomain": "wiki.full.example" }), "fullDomain", "is taken by resource"),
        (&open, json!({ "fullDomain": "a.example.org" }), "fullDomain", "not in the domain full.example"),
        (&hello, json!({ "fullDomain": "n1.demo.test" }), "fullDomain", "is taken by node 1"),
        (&hello, json!({ "fullDomain": "control.demo.test" }), "fullDomain", "is taken by cluster"),
        (&open, json!({ "domainId": 3 }), "domainId", "there is no domain 3"),
        (&open, json!({ "ports": { "2053/udp": {} } }), "ports", "is taken by resource"),
        (&open, json!({ "ports": { "80/tcp": {} } }), "ports", "80/tcp can't be opened"),
        (
            &wiki,
            json!({ "access": { "signIn": { "roles": [1] } } }),
            "access.signIn.roles",
            "there is no role 1",
        ),
        (
            &wiki,
            json!({ "access": { "signIn": { "users": [999] } } }),
            "access.signIn.users",
            "there is no user 999",
        ),
        (&target, json!({ "siteId": 2 }), "siteId", "there is no site 2"),
        (&rack, json!({ "connectorId": "abcdefghijklmno" }), "connectorId", "is taken by site 2"),
        (
            &new,
            json!({ "orgId": "acme", "baseDomain": "a.full.example" }),
            "baseDomain",
            "is taken by domain",
        ),
        (&new, json!({ "orgId": "none", "baseDomain": "none.example" }), "orgId", "there is no org none"),
        (&alias, json!({ "values": ["example.org."] }), "", "CNAME"),
        (&foreign, json!({ "values": ["192.0.2.1"] }), "", "not in a zone"),
        (&rack, Value::Null, "", "still used by target"),
        (&of_port, Value::Null, "", "last own target of the open port 2053/udp"),
        (&of_port, json!({ "publicPort": null }), "", "last own target"),
        (&of_port, json!({ "method": "tcp" }), "", "last own target"),
        (&domain, Value::Null, "", "still used by resource"),
        (&org, Value::Null, "", "still used by site"),
        (&admin, Value::Null, "administrators", "exactly one role for administrators"),
    ] {
        let mut after = state.clone();
        let batch = edit(&state, &[(&Key::Mail, json!({ "port": 25 })), (key, change)]);
        let Err(Refusal::Batch(problem)) = commit(&mut after, batch) else {
            panic!("{key}: {field} was accepted")
        };
        assert_eq!((&problem.key, problem.field.as_str()), (key, field));
        assert!(problem.to_string().contains(text), "{problem}");
        assert_eq!(after.specs(), state.specs());
    }
}

#[test]
fn a_batch_is_refused_if_an_object_has_changed() {
    let mut state = small_cluster();
    let key = Key::Target(TargetId(5));
    let first = edit(&state, &[(&key, json!({ "port": 81 }))]);
    let second = edit(&state, &[(&key, json!({}))]);
    commit(&mut state, first).expect("accepted");
    assert!(
        matches!(commit(&mut state, second), Err(Refusal::Batch(problem)) if problem.fault == Fault::Changed)
    );
}

#[test]
fn organisations_can_only_change_what_belongs_to_them() {
    let mut state = full_cluster();
    let actor = facts::full::add_key(&mut state, "KEYOFTHEFULLORG", &json!({ "orgId": "full" }));
    let key = |kind, name| find(&state, kind, name);
    let open = key(Kind::Resource, "open");
    let rack = key(Kind::Site, "rack");
    let org = Key::Org(slug("full"));
    let new = Kind::Domain.key(Batch::default().new_id()).expect("a key");
    let ports: serde_json::Map<_, _> = (2000..2005).map(|port| (format!("{port}/tcp"), json!({}))).collect();
    for (key, change, expected) in [
        (&open, json!({ "name": "Other", "ports": { "2500/tcp": {} } }), None),
        (&org, json!({ "secondFactor": false }), None),
        (&key(Kind::Role, "staff"), Value::Null, None),
        (&open, Value::Null, None),
        (&key(Kind::Resource, "wiki"), json!({ "name": "Other" }), None),
        (&key(Kind::Resource, "wiki"), Value::Null, Some("can change middlewares")),
        (&key(Kind::Resource, "wiki"), json!({ "middlewares": [] }), Some("can change middlewares")),
        (&new, json!({ "orgId": "full", "baseDomain": "a.full.example" }), None),
        (&new, json!({ "orgId": "full", "baseDomain": "other.example" }), Some("has no domain above")),
        (&new, json!({ "orgId": "acme", "baseDomain": "a.demo.test" }), Some("only administrators")),
        (&open, json!({ "ports": { "22/tcp": {} } }), Some("can open the ports 2000 to 3000")),
        (&open, json!({ "ports": ports }), Some("at most 5 open ports of org full")),
        (&rack, json!({ "local": [] }), Some("can change local")),
        (&org, json!({ "limits": { "ports": 99 } }), Some("can change limits")),
        (&key(Kind::User, "ada@example.com"), json!({ "name": "Eve" }), Some("only administrators")),
        (&Key::Resource(ResourceId(4)), Value::Null, Some("only administrators")),
        (&Key::Mail, Value::Null, Some("only administrators")),
    ] {
        let result = state.preview(&edit(&state, &[(key, change.clone())]), actor.clone());
        match (result.map(drop).map_err(|refusal| refusal.to_string()), expected) {
            (Ok(()), None) => {}
            (Err(text), Some(part)) if text.contains(part) => {}
            (result, _) => panic!("{key}, {change}: {result:?}"),
        }
    }
}

#[test]
fn invalid_values_name_their_field() {
    let state = full_cluster();
    let wiki = find(&state, Kind::Resource, "wiki");
    let target = Key::Target(TargetId(5));
    for (key, change, field) in [
        (&target, json!({ "weight": 0 }), "weight"),
        (&target, json!({ "port": "80" }), "port"),
        (&target, json!({ "healthcheck": {} }), "healthcheck"),
        (&target, json!({ "healthCheck": ["/"] }), "healthCheck"),
        (&target, json!({ "healthCheck": { "interval": 0 } }), "healthCheck.interval"),
        (&target, json!({ "rewritePath": "/" }), "rewritePath"),
        (&target, json!({ "resourceId": 9 }), "resourceId"),
        (&target, json!({ "path": "/a:/.//b" }), "path"),
        (&target, json!({ "path": "/a", "rewritePath": "/a:/.//b" }), "rewritePath"),
        (&wiki, json!({ "redirects": [{ "path": "/a:/.//b", "to": "/" }] }), "redirects[0]"),
        (&wiki, json!({ "ports": { "2053": null } }), "ports.2053"),
        (&wiki, json!({ "ports": { "02053/udp": {} } }), "ports.02053/udp"),
        (&wiki, json!({ "access": { "basic": { "CI": null } } }), "access.basic.CI"),
        (&wiki, json!({ "access": { "pin": "123456" } }), "access.pin"),
        (&wiki, json!({ "access": { "basic": { "new": "stored" } } }), "access.basic.new"),
        (&wiki, json!({ "access": { "rules": ["1 deny", "2 forbid"] } }), "access.rules[1]"),
        (&wiki, json!({ "ports": { "2053/udp": { "perSource": 11 } } }), "ports.2053/udp.perSource"),
        (&wiki, json!({ "redirects": [{ "to": "/", "code": 301 }] }), "redirects[0].code"),
    ] {
        let before = state.spec(key).expect("settings");
        let result = before.merged(&change).and_then(|mut spec| spec.prepare(key, Some(before)));
        assert_eq!(result.map_err(|error| error.field), Err(field.to_owned()), "{change}");
    }
}

#[test]
fn clients_can_send_back_what_they_have_read() {
    for (key, spec) in full_cluster().specs() {
        let shown = spec.without_secrets();
        assert!(
            !["argon2", "wrapped_key", "[7,7"].iter().any(|secret| shown.to_string().contains(secret)),
            "{shown}"
        );
        let mut again = spec.merged(&shown).expect("accepted");
        assert_eq!((again.prepare(key, Some(spec)), &again), (Ok(()), spec));
    }
}

#[test]
fn decisions_name_fields_and_objects_but_no_secrets() {
    let state = full_cluster();
    let wiki = find(&state, Kind::Resource, "wiki");
    let target = Key::Target(TargetId(5));
    let records = Key::RecordSet(host("full.example").into(), RecordKind::Mx);
    for (key, change, expected) in [
        (
            &target,
            json!({ "port": 81, "healthCheck": { "path": "/" } }),
            r#"healthCheck = {"path":"/"}, port 8080 -> 81"#,
        ),
        (
            &wiki,
            json!({ "access": { "pin": null, "signIn": { "roles": [] } } }),
            "access.pin stored removed, access.signIn.roles staff removed",
        ),
        (
            &wiki,
            json!({ "requestHeaders": [{ "name": "x-one", "value": "new" }] }),
            r#": requestHeaders {"name":"x-one","value":"stored"} replaced"#,
        ),
        (&Key::Node(NodeId(1)), json!({ "sites": null }), "node n1 (id 1): sites 9 removed"),
        (&records, json!({ "ttl": 90 }), "record set full.example: MX.ttl 60 -> 90"),
        (&Key::Mail, json!({ "port": 25 }), "the cluster: mail.port 465 -> 25"),
    ] {
        let mut after = state.clone();
        commit(&mut after, edit(&state, &[(key, change)])).expect("accepted");
        assert!(last_decision(&after).ends_with(expected), "{}", last_decision(&after));
    }
    for (change, expected) in [
        (json!({ "access": { "signIn": { "roles": [] } } }), vec![("access.signIn.roles", "staff", "")]),
        (json!({ "name": "no list" }), vec![]),
    ] {
        let mut after = state.clone();
        commit(&mut after, edit(&state, &[(&wiki, change)])).expect("accepted");
        let decision = after.decisions().all().pop().expect("a decision");
        let pangolin_core::model::decision::ChangeKind::Edited(edits) = &decision.changes[0].what else {
            panic!("{decision:?}")
        };
        let entries =
            edits.iter().filter_map(|edit| Some((edit.list()?, edit.before.as_str(), edit.after.as_str())));
        assert_eq!(entries.collect::<Vec<_>>(), expected);
    }
    let created = last_decision(&state);
    assert!(created.contains("secondFactor = true") && !created.contains("[7,7"), "{created}");
}

#[test]
fn a_long_batch_is_staged_and_applied_at_once() {
    let mut state = small_cluster();
    let mut batch = Batch::default();
    for number in 0..2000 {
        let id = ResourceId(batch.new_id());
        let resource = ResourceSpec::new(
            slug("acme"),
            pangolin_core::DomainId(3),
            host(&format!("app{number}.demo.test")),
        );
        batch.put(&state, Key::Resource(id), &resource.into());
        let target = Key::Target(TargetId(batch.new_id()));
        batch.put(&state, target, &TargetSpec::new(id, SiteId(2), "10.0.0.5".to_owned(), 80).into());
    }
    let bodies = batch.clone().into_bodies().expect("encoded");
    let [_, .., last @ Body::StagedBatch { .. }] = bodies.as_slice() else { panic!("not staged") };
    let outcome = state.clone().apply(100, &command(100, last.clone())).into_result();
    assert!(matches!(outcome, Err(Refusal::Batch(problem)) if problem.fault == Fault::Malformed));
    commit(&mut state, batch).expect("accepted");
    let ports: BTreeSet<u16> = state.targets().values().map(|target| target.tunnel_port).collect();
    assert_eq!((state.resources().len(), ports.len()), (2001, 2001));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pangolin_test_support::usually_a_quarter(256)))]

    /// The commands of earlier versions are the model for batches.
    #[test]
    fn a_batch_has_the_same_effect_as_earlier_commands(commands in prop::collection::vec(any::command(), 0..60)) {
        let mut state = small_cluster();
        for command in commands {
            let before = state.clone();
            state.apply(state.revision().index + 1, &command);
            if !matches!(command.body, Body::Retired(RetiredBody::Catalog(_)) | Body::Retired(RetiredBody::Object(_)) | Body::Retired(RetiredBody::Traffic(_)) | Body::Retired(RetiredBody::Routing(_)) | Body::Dns(_)
                | Body::Access(_) | Body::Account(_) | Body::Identity(_) | Body::Certificates(_) | Body::Retired(RetiredBody::LimitsSet(_)))
            {
                continue;
            }
            let mut other = before.clone();
            prop_assert_eq!(commit(&mut other, difference(&before, &state)).err(), None, "{:?}", command.body);
            prop_assert_eq!(other.specs(), state.specs());
            prop_assert_eq!((other.legacy_tables().traffic, other.legacy_tables().routing, other.targets()), (state.legacy_tables().traffic, state.legacy_tables().routing, state.targets()));
            prop_assert_eq!(&other.legacy_tables().access, &state.legacy_tables().access);
            prop_assert_eq!(other.record_sets(), state.record_sets());
        }
        prop_assert_eq!(&ClusterState::decode(&state.encode()?)?, &state);
        // These two read indexes instead of all resources.
        let ports: usize = state.resource_specs().map(|(_, spec)| spec.ports.len()).sum();
        prop_assert_eq!(state.open_ports().count(), ports);
        let wanted = certificates_wanted(&state).concat();
        for host in state.resources().values().filter(|resource| resource.enabled).map(|resource| &resource.host) {
            prop_assert!(wanted.iter().any(|name| name == host || name.covers(host)), "{}", host);
        }
    }
}
