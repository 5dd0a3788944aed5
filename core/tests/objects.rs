//! Changes of single objects: other settings do not change, and refused commands change nothing.

use pangolin_core::{
    Body, ClusterState, Object, Outcome, Refusal, ResourceId, SiteId, TargetId,
    model::{
        legacy::{
            Action, CatalogChange, HealthCheckPatch, ObjectChange, Patch, PortPatch, RetiredBody,
            TargetPatch, TrafficChange,
        },
        record::{HealthCheck, Method},
        traffic::{PortKind, PortRules, Share},
    },
};

use crate::facts::{applied, beginning, command};

const TARGET: TargetId = TargetId(5);

fn apply(state: &mut ClusterState, body: Body) -> Outcome {
    state.apply(state.revision().index + 1, &command(0, body))
}

fn apply_action(state: &mut ClusterState, action: Action) -> Outcome {
    apply(state, Body::Retired(RetiredBody::Object(Box::new(ObjectChange { condition: None, action }))))
}

fn update(state: &mut ClusterState, patch: TargetPatch) {
    let done = apply_action(state, Action::Update(Object::Target(TARGET), Patch::Target(patch)));
    assert_eq!(done, Outcome::Done(None));
}

fn check(patch: HealthCheckPatch) -> TargetPatch {
    TargetPatch { health_check: Some(Some(patch)), ..Default::default() }
}

#[test]
fn changes_of_different_settings_are_all_kept() {
    let mut state = applied(&beginning());
    update(&mut state, TargetPatch { port: Some(81), ..Default::default() });
    update(&mut state, TargetPatch { enabled: Some(false), weight: Some(7), ..Default::default() });
    update(&mut state, TargetPatch { method: Some(Method::Https), priority: Some(1), ..Default::default() });
    let target = &state.targets()[&TARGET];
    assert_eq!((target.port, target.enabled, target.method), (81, false, Method::Https));
    assert_eq!(target.host, "127.0.0.1");
    assert_eq!(state.legacy_tables().traffic.share(TARGET), Share { weight: 7, priority: 1 });
}

#[test]
fn a_health_check_keeps_other_settings_and_starts_with_defaults() {
    let mut state = applied(&beginning());
    let path = |text: &str| Some(Some(text.to_owned()));
    let defaults = HealthCheck::default();
    for (patch, expected) in [
        (
            HealthCheckPatch { interval: Some(7), ..Default::default() },
            HealthCheck { interval: 7, ..defaults.clone() },
        ),
        (
            HealthCheckPatch { path: path("/a"), unhealthy_threshold: Some(9), ..Default::default() },
            HealthCheck { path: Some("/a".into()), interval: 7, unhealthy_threshold: 9, ..defaults },
        ),
        (
            HealthCheckPatch { path: path("/b"), ..Default::default() },
            HealthCheck { path: Some("/b".into()), interval: 7, unhealthy_threshold: 9, ..defaults.clone() },
        ),
        (
            HealthCheckPatch { path: Some(None), ..Default::default() },
            HealthCheck { interval: 7, unhealthy_threshold: 9, ..defaults },
        ),
    ] {
        update(&mut state, check(patch.clone()));
        assert_eq!(state.targets()[&TARGET].health_check, Some(expected), "{patch:?}");
    }
    update(&mut state, TargetPatch { health_check: Some(None), ..Default::default() });
    assert_eq!(state.targets()[&TARGET].health_check, None);
}

#[test]
fn the_rules_of_a_port_keep_other_settings() {
    let mut state = applied(&beginning());
    let resource = ResourceId(4);
    let kind = PortKind::Tcp(25_565);
    let rules = PortRules { idle: 77, ..PortRules::usual(kind) };
    let opened = TrafficChange::PortOpened { resource, kind, rules };
    apply(&mut state, Body::Retired(RetiredBody::Traffic(Box::new(opened))));
    let patch = |kind| Patch::Port(kind, PortPatch { connections: Some(200), ..Default::default() });
    let object = Object::Resource(resource);
    assert_eq!(apply_action(&mut state, Action::Update(object.clone(), patch(kind))), Outcome::Done(None));
    let rules = &state.legacy_tables().traffic.ports[&(resource, kind)];
    assert_eq!((rules.connections, rules.idle), (200, 77));
    let closed = apply_action(&mut state, Action::Update(object, patch(PortKind::Tls)));
    assert!(matches!(closed, Outcome::Refused(Refusal::Invalid(_))), "{closed:?}");
}

#[test]
fn an_object_is_created_with_all_its_settings_or_not_at_all() {
    let mut state = applied(&beginning());
    let created = || CatalogChange::TargetCreated {
        id: None,
        resource: ResourceId(4),
        site: SiteId(2),
        method: Method::Http,
        host: "10.0.0.1".to_owned(),
        port: 80,
        health_check: None,
    };
    let settings = |weight| {
        Patch::Target(TargetPatch { weight: Some(weight), enabled: Some(false), ..Default::default() })
    };
    let refused = apply_action(&mut state, Action::Create(created(), settings(999)));
    assert!(matches!(refused, Outcome::Refused(Refusal::Invalid(_))), "{refused:?}");
    assert_eq!(state.targets().len(), 1);
    let Outcome::Done(Some(Object::Target(id))) =
        apply_action(&mut state, Action::Create(created(), settings(9)))
    else {
        panic!("no target was created")
    };
    assert!(!state.targets()[&id].enabled);
    assert_eq!(state.legacy_tables().traffic.share(id).weight, 9);
}

#[test]
fn a_tag_depends_only_on_the_settings_of_its_object() {
    let mut state = applied(&beginning());
    let objects = [Object::Site(SiteId(2)), Object::Resource(ResourceId(4)), Object::Target(TARGET)];
    let tags = |state: &ClusterState| objects.clone().map(|object| state.tag(&object).expect("a tag"));
    let before = tags(&state);
    update(&mut state, TargetPatch { weight: Some(2), ..Default::default() });
    let after = tags(&state);
    assert_eq!((&before[..2], before[2] == after[2]), (&after[..2], false));
    assert_eq!(state.tag(&Object::Target(TargetId(99))), None);

    let remove = |tag| {
        let action = Action::Catalog(CatalogChange::TargetRemoved(TARGET));
        Body::Retired(RetiredBody::Object(Box::new(ObjectChange {
            condition: Some((Object::Target(TARGET), tag)),
            action,
        })))
    };
    let refused = Outcome::Refused(Refusal::Changed(Object::Target(TARGET)));
    assert_eq!(apply(&mut state, remove(before[2])), refused);
    assert_eq!(apply(&mut state, remove(after[2])), Outcome::Done(None));
}
