//! What a site can publish with blueprints and labels, and when it is unpublished.

mod aliases;
mod oidc;
mod private;
mod restrictions;
mod two_owners;

use std::collections::BTreeSet;

use pangolin_core::{
    Actor, Cause, ClusterState, Command, FeatureLevel, HostName, InvalidValue, SiteId, Timestamp,
    access::principal::Principal,
    edit::{
        blueprint::{self, Container, Input, Outcome, Request},
        manifest::{self, Manifest, PlanOptions, SecretKind, Services},
        restriction,
    },
    model::{
        Batch, BlueprintSource, Kind, ResourceSpec, Spec,
        record::{RecordData, RecordKind},
    },
    values::feature,
};
use serde_json::{Value, json};

use crate::facts::{
    self,
    full::{commit, find, put},
    slug,
};

const NOW: Timestamp = Timestamp(1_000_000);
pub(crate) const PIN: &str = "auth.pincode=012345";

pub(crate) struct PlainHashes;

impl Services for PlainHashes {
    fn check_secret(&self, _: SecretKind, _: &str) -> Result<(), InvalidValue> {
        Ok(())
    }

    fn hash(&self, secret: &str, _: Option<&str>) -> String {
        format!("$argon2id$1${secret}")
    }

    fn connector_id(&self) -> String {
        String::new()
    }

    fn record(&self, _: &HostName, _: RecordKind, _: &str) -> Result<RecordData, InvalidValue> {
        Err(InvalidValue::new("no records"))
    }
}

/// Returns a cluster with the sites `a` and `b`, which can use `apps.acme.example`, and the resource `blog` of a manifest.
pub(crate) fn cluster() -> ClusterState {
    cluster_at(feature::NEWEST)
}

pub(crate) fn cluster_at(level: FeatureLevel) -> ClusterState {
    let site = |id: &str| json!({ "credentials": { "id": id.repeat(15) }, "blueprints": { "domains": ["apps.acme.example"] } });
    let document = json!({
        "version": 1, "manifest": "m1", "org": "acme", "domains": { "acme.example": {} },
        "sites": { "a": site("a"), "b": site("b") }, "resources": { "blog": { "host": "blog.apps.acme.example" } },
    });
    let mut state = facts::applied(&facts::beginning());
    let manifest = Manifest::read(&document).expect("valid");
    facts::upgrade(&mut state, level);
    let plan =
        manifest::plan(&state, &manifest, &Principal::operator("root"), PlanOptions::default(), &PlainHashes);
    commit(&mut state, plan.expect("a plan").batch).expect("accepted");
    state
}

/// Commits a batch as the API does, and returns the warnings.
fn request(state: &mut ClusterState, mut batch: Batch) -> String {
    let before = state.clone();
    let warnings = restriction::record_changes(state, &mut batch).expect("valid");
    commit(state, batch).expect("accepted");
    assert_eq!(&ClusterState::decode(&state.encode().expect("encoded")).expect("decoded"), state);
    [warnings, restriction::site_warnings(&before, state)].concat().join("; ")
}

fn edit(state: &mut ClusterState, kind: Kind, name: &str, changes: &Value) -> String {
    let key = find(state, kind, name);
    let mut batch = Batch::default();
    let mut changed = state.spec(&key).expect("there").merged(changes).expect("valid");
    if let (Spec::Resource(spec), Some(enabled)) = (&mut changed, changes["enabled"].as_bool()) {
        std::sync::Arc::make_mut(spec).set_enabled(enabled);
    }
    put(&mut batch, state, &key, &changed.to_json());
    request(state, batch)
}

fn commit_as(state: &mut ClusterState, actor: Actor, batch: Batch) {
    for body in batch.into_bodies().expect("encoded") {
        let command =
            Command { cause: Cause::new(actor.clone(), ""), ..facts::command(state.time().0 + 1, body) };
        state.apply(state.revision().index + 1, &command).into_result().expect("accepted");
    }
}

fn send(state: &mut ClusterState, site: &str, input: Input<'_>, gone: &[&str]) -> Outcome {
    let site = SiteId(find(state, Kind::Site, site).id().expect("an ID"));
    let source =
        if matches!(input, Input::Text(_)) { BlueprintSource::File } else { BlueprintSource::Labels };
    let gone: BTreeSet<_> = gone.iter().map(|name| slug(name)).collect();
    let request = Request { site, source, input, gone: &gone, now: NOW };
    let outcome = blueprint::plan(state, request, &PlainHashes).expect("allowed");
    commit_as(state, Actor::Connector(site), outcome.batch.clone());
    outcome
}

/// Sends one container for each key, with the labels `PATH=VALUE`.
pub(crate) fn labels(state: &mut ClusterState, site: &str, keys: &[(&str, &str)], gone: &[&str]) -> Outcome {
    let container = |(key, more): &(&str, &str)| {
        let all = format!("full-domain={key}.apps.acme.example targets[0].port=80 {more}");
        let labels = all.split(' ').filter_map(|label| label.split_once('='));
        let labels =
            labels.map(|(path, value)| (format!("pangolin.public-resources.{key}.{path}"), value.to_owned()));
        Container {
            name: (*key).to_owned(),
            state: "running".to_owned(),
            ports: None,
            labels: labels.collect(),
        }
    };
    send(state, site, Input::Containers(&keys.iter().map(container).collect::<Vec<_>>()), gone)
}

/// Returns whether a resource is enabled, if it exists.
fn enabled(state: &ClusterState, name: &str) -> Option<bool> {
    let is_named = |spec: &&ResourceSpec| spec.org_id == slug("acme") && spec.nice_id == Some(slug(name));
    state.resource_specs().map(|(_, spec)| spec).find(is_named).map(|spec| spec.enabled)
}

#[test]
fn a_site_stays_within_its_permission_and_one_mistake_stops_no_other_container() {
    let mut base = cluster();
    labels(&mut base, "a", &[("wiki", PIN)], &[]);
    for (key, more, part) in [
        ("new", "", "--without-login"),
        (
            "new",
            "auth.pincode=012345 rules[0].action=allow rules[0].match=path rules[0].value=/*",
            "--without-login",
        ),
        ("new", "auth.pincode=012345 full-domain=www.acme.example", "--allow"),
        ("new", "mode=tcp proxy-port=2222", "--port"),
        ("new", "auth.sso-enabled=true auth.sso-roles[0]=staff", "--role"),
        ("new", "auth.pincode=012345 targets[0].site=a", "its own targets"),
        ("new", "auth.pincode=012345 full-domain=blog.apps.acme.example", "is taken"),
        ("blog", PIN, "the manifest m1"),
        ("wiki", PIN, "site a"),
    ] {
        let mut state = base.clone();
        let errors = labels(&mut state, "b", &[(key, more), ("shop", PIN)], &[]).errors;
        assert!(matches!(&errors[..], [only] if only.contains(part)), "{more}: {errors:?}");
        assert_eq!((enabled(&state, "new"), enabled(&state, "shop")), (None, Some(true)));
        assert!(
            base.spec_changes(&state)
                .all(|change| change.before.is_none() || change.key.kind() == Kind::Site)
        );
        assert_eq!(labels(&mut state, "b", &[(key, more), ("shop", PIN)], &[]).batch.changes().count(), 0);
    }
}

#[test]
fn a_container_that_has_gone_is_disabled_and_returns_with_its_id() {
    let mut state = cluster();
    labels(&mut state, "a", &[("wiki", PIN)], &[]);
    let before = state.clone();
    let restart = labels(&mut state, "a", &[], &[]);
    assert_eq!((restart.batch.changes().count(), restart.missing.len()), (0, 1));
    labels(&mut state, "a", &[], &["wiki"]);
    assert_eq!(enabled(&state, "wiki"), Some(false));
    assert!(blueprint::withdrawn(&state, NOW).is_none());
    assert!(blueprint::withdrawn(&state, Timestamp(NOW.0 + 7 * 86_400_000)).is_some());
    labels(&mut state, "a", &[("wiki", PIN)], &[]);
    assert_eq!(state.specs(), before.specs());

    // A protection that can't be applied unpublishes the resource.
    labels(&mut state, "a", &[("wiki", "auth.pincode=012345 auth.mtls.enabled=true")], &[]);
    assert_eq!(enabled(&state, "wiki"), Some(false));
    // Another key can use the host name of a container that has gone.
    labels(&mut state, "a", &[("docs", "auth.pincode=012345 full-domain=wiki.apps.acme.example")], &[]);
    assert_eq!((enabled(&state, "wiki"), enabled(&state, "docs")), (None, Some(true)));
}

#[test]
fn the_decisions_of_operators_last() {
    let mut state = cluster();
    labels(&mut state, "a", &[("wiki", PIN)], &[]);
    edit(&mut state, Kind::Resource, "wiki", &json!({ "enabled": false }));
    labels(&mut state, "a", &[], &["wiki"]);
    // The site can't replace the resource, and can't wait until it is deleted.
    labels(&mut state, "a", &[("docs", "auth.pincode=012345 full-domain=wiki.apps.acme.example")], &[]);
    assert_eq!(enabled(&state, "docs"), None);
    assert!(blueprint::withdrawn(&state, Timestamp(NOW.0 + 7 * 86_400_000)).is_none());
    labels(&mut state, "a", &[("wiki", "auth.pincode=012345 enabled=true")], &[]);
    assert_eq!(enabled(&state, "wiki"), Some(false));
    labels(&mut state, "a", &[("wiki", PIN), ("shop", PIN), ("news", PIN)], &[]);
    edit(&mut state, Kind::Resource, "shop", &json!({ "middlewares": ["crowdsec@file"] }));
    for domains in [json!(["other.acme.example"]), json!([])] {
        let mut state = state.clone();
        edit(&mut state, Kind::Site, "a", &json!({ "blueprints": { "domains": domains } }));
        let batch = blueprint::withdrawn(&state, NOW).expect("a batch");
        commit_as(&mut state, Actor::Leader(pangolin_core::NodeId(1)), batch);
        let all = |state: &ClusterState| ["wiki", "shop", "news", "blog"].map(|name| enabled(state, name));
        assert_eq!(all(&state), [Some(false), Some(false), None, Some(true)]);
        assert!(blueprint::withdrawn(&state, NOW).is_none());
        edit(&mut state, Kind::Site, "a", &json!({ "blueprints": { "domains": ["apps.acme.example"] } }));
        labels(&mut state, "a", &[("wiki", PIN), ("shop", PIN), ("news", PIN)], &[]);
        assert_eq!(all(&state), [Some(false), Some(true), Some(true), Some(true)]);
        assert!(state.resource_specs().any(|(_, spec)| spec.middlewares == ["crowdsec@file"]));
    }
    let moved = [("shop", "auth.pincode=012345 full-domain=new.apps.acme.example")];
    let errors = labels(&mut state, "a", &moved, &[]).errors;
    assert!(errors[0].contains("from shop.apps.acme.example to new.apps.acme.example"), "{errors:?}");
}

#[test]
fn a_container_that_has_gone_is_disabled_while_the_others_exceed_a_limit() {
    let mut state = cluster();
    labels(&mut state, "a", &[("wiki", PIN), ("k0", PIN)], &[]);
    let keys: Vec<String> = (0..=200).map(|number| format!("k{number}")).collect();
    let many: Vec<(&str, &str)> = keys.iter().map(|key| (key.as_str(), PIN)).collect();
    assert!(labels(&mut state, "a", &many, &["wiki"]).errors[0].contains("too many resources"));
    assert_eq!((enabled(&state, "wiki"), enabled(&state, "k0")), (Some(false), Some(true)));
}

#[test]
fn a_file_with_a_mistake_is_not_applied() {
    let file = |state: &mut ClusterState, keys: &[&str]| {
        let mut resources = json!({});
        for key in keys {
            resources[key] =
                json!({ "full-domain": format!("{key}.apps.acme.example"), "auth": { "pincode": "012345" } });
        }
        send(state, "a", Input::Text(&json!({ "public-resources": resources }).to_string()), &[]).errors.len()
    };
    let mut state = cluster();
    assert_eq!(file(&mut state, &["wiki"]), 0);
    assert_eq!(file(&mut state, &["shop", "no name"]), 2);
    assert_eq!((enabled(&state, "wiki"), enabled(&state, "shop")), (Some(true), None));
    assert_eq!(file(&mut state, &["shop"]), 0);
    assert_eq!((enabled(&state, "wiki"), enabled(&state, "shop")), (None, Some(true)));
    // A site can't delete middlewares, so their resource is disabled.
    edit(&mut state, Kind::Resource, "shop", &json!({ "middlewares": ["crowdsec@file"] }));
    assert_eq!(file(&mut state, &["wiki"]), 0);
    assert_eq!((enabled(&state, "wiki"), enabled(&state, "shop")), (Some(true), Some(false)));
}
