//! Manifests: plans, errors and export.

mod drift;
mod oidc;
mod roles;

use std::cell::Cell;

use pangolin_core::{
    ClusterState, HostName, InvalidValue, NodeId,
    access::principal::Principal,
    edit::manifest::{
        self, ErrorKind, Manifest, ManifestError, ManifestPlan, OBJECTS_MAX, PlanOptions, SecretKind,
        Services, Source, export,
    },
    model::{
        Batch, Key, Kind, Spec,
        record::{RecordData, RecordKind},
    },
};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::facts::{
    self,
    full::{commit, find, put, small_cluster},
    slug,
};

/// Hashes and IDs without randomness. As with a salt, each hash is different.
#[derive(Default)]
struct Counter(Cell<u32>);

impl Counter {
    fn next(&self) -> u32 {
        self.0.replace(self.0.get() + 1)
    }
}

impl Services for Counter {
    fn check_secret(&self, _: SecretKind, secret: &str) -> Result<(), InvalidValue> {
        if secret.len() < 6 { Err(InvalidValue::new("too short")) } else { Ok(()) }
    }

    fn hash(&self, secret: &str, stored: Option<&str>) -> String {
        let same = stored.filter(|stored| stored.ends_with(&format!("${secret}")));
        same.map_or_else(|| format!("$argon2id${}${secret}", self.next()), str::to_owned)
    }

    fn connector_id(&self) -> String {
        format!("{:015}", self.next())
    }

    fn record(&self, _: &HostName, kind: RecordKind, value: &str) -> Result<RecordData, InvalidValue> {
        RecordData::from_printed(kind, value).ok_or_else(|| InvalidValue::new("invalid value"))
    }
}

/// Returns the cluster with all settings, except those that record what sites have published. Documents don't have them.
fn full_cluster() -> ClusterState {
    let mut state = facts::full::full_cluster();
    let mut batch = Batch::default();
    for (key, field) in [
        (find(&state, Kind::Site, "rack"), "blueprintWarnings"),
        (find(&state, Kind::Resource, "wiki"), "origin"),
    ] {
        let mut spec = state.spec(&key).expect("there").merged(&json!({ field: null })).expect("valid");
        spec.prepare(&key, Some(&spec.clone())).expect("valid");
        if let Spec::Resource(resource) = &mut spec {
            std::sync::Arc::make_mut(resource).rule_ids.clear();
        }
        batch.put(&state, key, &spec);
    }
    commit(&mut state, batch).expect("accepted");
    // Files don't contain what clients of Pangolin's API have sent.
    let mut batch = Batch::default();
    for (key, spec) in state.specs() {
        let mut settings = spec.to_json();
        if settings.as_object_mut().and_then(|fields| fields.remove("sentValues")).is_some() {
            batch.put(&state, key.clone(), &Spec::from_json(key.kind(), &settings).expect("valid"));
        }
    }
    commit(&mut state, batch).expect("accepted");
    state
}

const NONE: PlanOptions = PlanOptions { adopt: false, take_over: false, delete_many: false };
const ALL: PlanOptions = PlanOptions { adopt: true, take_over: true, delete_many: true };

fn operator() -> Principal {
    Principal::operator("root")
}

fn plan_as(
    state: &ClusterState,
    document: &Value,
    principal: &Principal,
    options: PlanOptions,
) -> Result<ManifestPlan, ManifestError> {
    let services = Counter(Cell::new(state.revision().index as u32 * 10_000));
    manifest::plan(state, &Manifest::read(document)?, principal, options, &services)
}

fn plan(state: &ClusterState, document: &Value, options: PlanOptions) -> Result<ManifestPlan, ManifestError> {
    plan_as(state, document, &operator(), options)
}

/// Applies a document, and checks that a second apply changes nothing.
fn apply(state: &mut ClusterState, document: &Value, options: PlanOptions) -> Vec<String> {
    let first = plan(state, document, options).unwrap_or_else(|error| panic!("{error}"));
    let lines = lines(&first);
    commit(state, first.batch).expect("accepted");
    assert_eq!(state.specs(), first.after.specs());
    assert_eq!(plan(state, document, NONE).expect("a plan").batch.changes().count(), 0, "{document}");
    lines
}

/// Returns the changes, with the fields of updates.
fn lines(plan: &ManifestPlan) -> Vec<String> {
    let line = |change: &manifest::PlannedChange| {
        let mut fields: Vec<&str> =
            change.edits.iter().map(|(edit, _)| edit.list().unwrap_or(&edit.field)).collect();
        fields.dedup();
        match (change.existed, change.exists, change.kind.as_str()) {
            (false, _, kind) => format!("+ {kind} {}", change.name),
            (_, false, kind) => format!("- {kind} {}", change.name),
            (.., kind) => format!("~ {kind} {}: {}", change.name, fields.join(", ")),
        }
    };
    plan.changes.iter().map(line).collect()
}

/// Merges changes as in RFC 7396.
fn merged(document: &Value, changes: &Value) -> Value {
    let Value::Object(changes) = changes else { return changes.clone() };
    let mut fields = document.as_object().cloned().unwrap_or_default();
    for (name, change) in changes {
        let old = fields.remove(name).unwrap_or_default();
        fields.extend((!change.is_null()).then(|| (name.clone(), merged(&old, change))));
    }
    fields.into()
}

fn edit(state: &mut ClusterState, key: &Key, change: &Value) {
    let mut batch = Batch::default();
    let spec = state.spec(key).expect("an object");
    put(&mut batch, state, key, &spec.merged(change).expect("valid").to_json());
    commit(state, batch).expect("accepted");
}

fn document(name: &str, objects: &Value) -> Value {
    merged(&json!({ "version": 1, "manifest": name, "org": "acme" }), objects)
}

/// Returns a cluster in which only `wiki` belongs to a manifest, and the export of this manifest.
fn cluster() -> (ClusterState, Value) {
    let mut state = small_cluster();
    let base = json!({
        "domains": { "example.com": {} }, "sites": { "a": {}, "b": {} },
        "resources": { "blog": { "host": "blog.example.com", "access": "public" } },
    });
    apply(&mut state, &document("base", &base), NONE);
    let released = manifest::release(&state, &slug("acme"), &slug("base"), &operator()).expect("a plan");
    commit(&mut state, released.batch).expect("accepted");
    let wiki = json!({ "host": "wiki.example.com", "access": "public", "targets": [target("a", 80)] });
    let written = document("m1", &json!({ "resources": { "wiki": wiki } }));
    apply(&mut state, &written, NONE);
    assert_eq!(export(&state, &slug("acme"), Some(&slug("m1"))).as_ref(), Some(&written));
    assert_eq!(export(&state, &slug("acme"), Some(&slug("base"))), None);
    (state, written)
}

fn target(site: &str, port: u16) -> Value {
    json!({ "site": site, "url": format!("http://10.0.0.5:{port}") })
}

fn wiki(change: Value) -> Value {
    json!({ "resources": { "wiki": change } })
}

fn records(records: Value) -> Value {
    json!({ "domains": { "example.com": { "managed": false, "records": records } } })
}

#[test]
fn plans_contain_only_what_differs() {
    let (state, base) = cluster();
    let docs = json!({ "host": "docs.example.com", "access": "public", "targets": [target("a", 80)] });
    let renamed = merged(&docs, &json!({ "renamed_from": "wiki" }));
    let blog = json!({ "host": "blog.example.com", "access": "public", "balancing": "cookie" });
    let old = "- target http://10.0.0.5:80 at a of wiki";
    let cases: &[(Value, PlanOptions, &[&str])] = &[
        (json!({}), NONE, &[]),
        (wiki(json!({ "targets": [{ "site": "A", "url": "HTTP://10.0.0.5/" }] })), NONE, &[]),
        (json!({ "resources": { "shop": { "host": "shop.example.com" } } }), NONE, &["+ resource shop"]),
        (wiki(Value::Null), NONE, &["- resource wiki", old]),
        (json!({ "resources": { "blog": blog } }), ALL, &["~ resource blog: balancing, manifest"]),
        (json!({ "manifest": "m2" }), ALL, &["~ resource wiki: manifest"]),
        (
            json!({ "resources": { "wiki": null, "docs": renamed } }),
            NONE,
            &["~ resource docs: host, name, short name"],
        ),
        (
            json!({ "resources": { "wiki": null, "docs": docs } }),
            NONE,
            &["- resource wiki", "+ resource docs", old, "+ target http://10.0.0.5:80 at a of docs"],
        ),
        (
            wiki(json!({ "targets": [target("a", 81)] })),
            NONE,
            &[old, "+ target http://10.0.0.5:81 at a of wiki"],
        ),
        (
            wiki(json!({ "targets": [merged(&target("a", 80), &json!({ "health_check": "/up" }))] })),
            NONE,
            &["~ target http://10.0.0.5:80 at a of wiki: health_check"],
        ),
        (wiki(json!({ "rules": ["deny path /admin/*"] })), NONE, &["~ resource wiki: access.rules"]),
        (
            records(json!([{ "name": "mail", "type": "A", "values": ["192.0.2.1"] }])),
            NONE,
            &["+ record set mail.example.com A"],
        ),
        (json!({ "org": "new", "resources": null }), NONE, &["+ org new", "+ role Admin"]),
    ];
    for (change, options, expected) in cases {
        assert_eq!(apply(&mut state.clone(), &merged(&base, change), *options), *expected, "{change}");
    }
}

#[test]
fn errors_name_the_place_and_the_remedy() {
    let (state, base) = cluster();
    let targets = |change: Value| wiki(json!({ "targets": [merged(&target("a", 80), &change)] }));
    let access = |access: Value| wiki(json!({ "access": access }));
    let record = |name: &str, value: &str| records(json!([{ "name": name, "type": "A", "values": [value] }]));
    let cases = [
        (json!({ "version": 2 }), "version", "`version: 1`"),
        (json!({ "resource": {} }), "resource", "did you mean resources?"),
        (
            json!({ "resources": { "blog": { "host": "blog.example.com" } } }),
            "resources.blog",
            "belongs to no manifest",
        ),
        (json!({ "resources": { "WIKI": { "host": "a.example.com" } } }), "resources.wiki", "same name"),
        (json!({ "manifest": "m2" }), "resources.wiki", "belongs to the manifest m1"),
        (
            targets(json!({ "healthcheck": "/" })),
            "resources.wiki.targets[0].healthcheck",
            "mean health_check?",
        ),
        (
            wiki(json!({ "response_headers": [{ "X-Frame-Options": "DENY" }] })),
            "resources.wiki.response_headers",
            "[{name: X-Frame-Options, value: DENY}]",
        ),
        (targets(json!({ "port": 1 })), "resources.wiki.targets[0].port", "unknown field"),
        (targets(json!({ "site": "c" })), "resources.wiki.targets[0].site", "no site \"c\""),
        (targets(json!({ "url": "http://a b" })), "resources.wiki.targets[0].url", "a b"),
        (
            targets(json!({ "health_check": { "unhealthy_threshold": 0 } })),
            "resources.wiki.targets[0].health_check.unhealthy_threshold",
            "use 1 to 100",
        ),
        (
            wiki(json!({ "targets": [target("a", 80), target("a", 80)] })),
            "resources.wiki.targets[1]",
            "as resources.wiki.targets[0]",
        ),
        (wiki(json!({ "host": null })), "resources.wiki", "missing field host"),
        (wiki(json!({ "name": 2024 })), "resources.wiki.name", "put it in quotes"),
        (wiki(json!({ "host": "wiki.example.org" })), "resources.wiki.host", "no domain that contains"),
        (wiki(json!({ "host": "blog.example.com" })), "resources.wiki.host", "taken by resource blog"),
        (
            wiki(json!({ "ports": { "443/tcp": { "public": true } } })),
            "resources.wiki.ports",
            "443/tcp can't be opened",
        ),
        (wiki(json!({ "rules": ["5 deny path /a", "deny path /b"] })), "resources.wiki.rules[1]", "or none"),
        (access(json!("open")), "resources.wiki.access", "use public"),
        (access(json!({ "pin": "012345" })), "resources.wiki.access.pin", "{env: NAME}, {file: PATH}"),
        (access(json!({ "device": [{}] })), "resources.wiki.access.device", "not a list or fields"),
        (access(json!({ "guests": vec![0; 5001] })), "resources.wiki.access.guests", "too many entries"),
        (access(json!({ "pin": "stored" })), "resources.wiki.access.pin", "no value is stored"),
        (access(json!({ "pin": { "env": "PIN" } })), "resources.wiki.access.pin", "only pangolinctl"),
        (access(json!({ "pin": { "value": "1" } })), "resources.wiki.access.pin", "too short"),
        (
            access(json!({ "users": ["family"] })),
            "resources.wiki.access.sign_in.roles[0]",
            "no role \"family\"",
        ),
        (record("mail", "x"), "domains.example.com.records[0].values[0]", "invalid value"),
        (record("mail.example.com", "192.0.2.1"), "domains.example.com.records[0].name", "are relative"),
        (record("example.org.", "192.0.2.1"), "domains.example.com.records[0].name", "not in the domain"),
    ];
    for (change, path, part) in cases {
        let error = plan(&state, &merged(&base, &change), NONE).err().unwrap_or_else(|| panic!("{change}"));
        assert!(error.path == path && error.reason.contains(part), "{change}: {error}");
        assert!(!error.to_string().contains("012345"));
    }
}

fn many(count: usize) -> Value {
    let resource = |n| {
        let target = json!({ "site": "a", "url": format!("http://host-{n}") });
        (format!("r{n}"), json!({ "host": format!("r{n}.example.com"), "targets": [target] }))
    };
    document("many", &json!({ "resources": Value::Object((0..count).map(resource).collect()) }))
}

#[test]
fn deleting_most_objects_needs_an_option() {
    for (before, after, is_refused) in
        [(4, 0, true), (4, 1, true), (4, 2, false), (3, 1, false), (2, 0, true), (1, 0, false)]
    {
        let (mut state, _) = cluster();
        apply(&mut state, &many(before), NONE);
        let kind = plan(&state, &many(after), NONE).err().map(|error| error.kind);
        assert_eq!(kind, is_refused.then_some(ErrorKind::NeedsDeleteMany));
        assert_eq!(apply(&mut state, &many(after), ALL).len(), 2 * (before - after));
    }
}

#[test]
fn large_manifests_are_applied_up_to_a_limit() {
    let (mut state, _) = cluster();
    assert_eq!(apply(&mut state, &many(1000), NONE).len(), 2000);
    let error = Manifest::read(&many(OBJECTS_MAX / 2 + 1)).err().expect("too many");
    assert!(error.reason.contains("the limit is 20000"), "{error}");
}

#[test]
fn hosts_can_be_swapped_and_targets_reordered() {
    let (mut state, base) = cluster();
    let with = |wiki: &str, shop: &str, targets: [Value; 2]| {
        let resources = json!({ "wiki": { "host": wiki, "targets": targets }, "shop": { "host": shop } });
        merged(&base, &json!({ "resources": resources }))
    };
    apply(
        &mut state,
        &with("wiki.example.com", "shop.example.com", [target("a", 80), target("b", 80)]),
        NONE,
    );
    let swapped = with("shop.example.com", "wiki.example.com", [target("b", 80), target("a", 80)]);
    assert_eq!(apply(&mut state, &swapped, NONE), ["~ resource wiki: host", "~ resource shop: host"]);
}

#[test]
fn a_rename_keeps_the_id_and_a_replacement_warns() {
    let (mut state, base) = cluster();
    let id = find(&state, Kind::Resource, "wiki");
    let docs = json!({ "host": "docs.example.com" });
    let replaced = merged(&base, &json!({ "resources": { "wiki": null, "docs": docs } }));
    let warnings = plan(&state, &replaced, NONE).expect("a plan").warnings;
    assert!(warnings[0].contains("`renamed_from: wiki`") && warnings[1].contains("nobody has access"));
    apply(
        &mut state,
        &merged(&replaced, &json!({ "resources": { "docs": { "renamed_from": "wiki" } } })),
        NONE,
    );
    assert_eq!(find(&state, Kind::Resource, "docs"), id);
    assert!(state.resource_for(&facts::host("wiki.example.com")).is_none());
}

#[test]
fn an_unchecked_target_beside_a_checked_one_gets_a_warning() {
    let (state, base) = cluster();
    let checked = merged(&target("b", 80), &json!({ "health_check": "/" }));
    for (path, count) in [(Value::Null, 1), (json!("/api"), 0)] {
        let targets = json!([target("a", 80), merged(&checked, &json!({ "path": path }))]);
        let planned =
            plan(&state, &merged(&base, &wiki(json!({ "targets": targets }))), NONE).expect("a plan");
        let about_a = planned.warnings.iter().filter(|text| text.contains("at a of wiki gets no traffic"));
        assert_eq!(about_a.count(), count, "{:?}", planned.warnings);
    }
}

#[test]
fn manual_changes_are_reverted_except_for_enabled() {
    let (mut state, base) = cluster();
    let key = find(&state, Kind::Resource, "wiki");
    let target = find(&state, Kind::Target, "http://10.0.0.5:80");
    edit(&mut state, &key, &json!({ "enabled": false }));
    edit(&mut state, &target, &json!({ "enabled": false }));
    assert_eq!(plan(&state, &base, NONE).expect("a plan").changes, []);
    edit(&mut state, &key, &json!({ "balancing": "cookie" }));
    let reverted = plan(&state, &base, NONE).expect("a plan");
    assert_eq!(lines(&reverted), ["~ resource wiki: balancing"]);
    assert_eq!(reverted.changes[0].edits[0].1.as_ref().map(|last| last.revision), Some(state.revision()));
}

#[test]
fn middlewares_and_blueprints_stay_until_a_document_names_them() {
    let (mut state, base) = cluster();
    let base = merged(&base, &json!({ "sites": { "a": {} } }));
    apply(&mut state, &base, ALL);
    let resource = find(&state, Kind::Resource, "wiki");
    let site = find(&state, Kind::Site, "a");
    edit(&mut state, &resource, &json!({ "middlewares": ["crowdsec@file"] }));
    edit(&mut state, &site, &json!({ "blueprints": { "domains": ["example.com"] } }));
    assert_eq!(plan(&state, &base, NONE).expect("a plan").changes, []);
    for change in
        [wiki(json!({ "middlewares": [] })), json!({ "sites": { "a": { "blueprints": { "domains": [] } } } })]
    {
        assert_eq!(plan(&state, &merged(&base, &change), NONE).expect("a plan").changes.len(), 1, "{change}");
    }
}

#[test]
fn the_tag_covers_only_the_objects_involved() {
    let (state, base) = cluster();
    let wanted = merged(&base, &wiki(json!({ "answers": "nearest" })));
    let tag = manifest::tag(&state, &slug("acme"), &slug("m1"));
    for (key, change, is_involved) in [
        (Key::Node(NodeId(1)), json!({ "weight": 2 }), false),
        (find(&state, Kind::Resource, "blog"), json!({ "name": "Other" }), false),
        (find(&state, Kind::Site, "b"), json!({ "name": "Other" }), false),
        (find(&state, Kind::Site, "a"), json!({ "name": "Other" }), true),
        (find(&state, Kind::Resource, "wiki"), json!({ "name": "Other" }), true),
        (find(&state, Kind::Target, "http://10.0.0.5:80"), json!({ "weight": 2 }), true),
    ] {
        let mut changed = state.clone();
        let earlier = plan(&state, &wanted, NONE).expect("a plan");
        edit(&mut changed, &key, &change);
        assert_eq!(earlier.tag, tag);
        assert_eq!(plan(&changed, &wanted, NONE).expect("a plan").tag != tag, is_involved, "{key}");
        assert_eq!(commit(&mut changed, earlier.batch).is_err(), is_involved, "{key}");
    }
}

#[test]
fn secrets_change_only_if_their_values_do() {
    let (mut state, base) = cluster();
    let with = |pin: Value| merged(&base, &wiki(json!({ "access": { "pin": pin } })));
    let sources = Manifest::read(&with(json!({ "env": "PIN" }))).expect("valid").sources;
    assert_eq!(sources, [("resources.wiki.access.pin".to_owned(), Source::Env("PIN".to_owned()))]);
    apply(&mut state, &with(json!({ "value": "012345" })), NONE);
    assert_eq!(export(&state, &slug("acme"), Some(&slug("m1"))), Some(with(json!("stored"))));
    assert!(apply(&mut state, &with(json!("stored")), NONE).is_empty());
    assert_eq!(apply(&mut state, &with(json!({ "value": "543210" })), NONE), ["~ resource wiki: access.pin"]);
}

#[test]
fn a_contradiction_is_an_error_even_if_one_of_its_values_is_stored() {
    let state = full_cluster();
    let exported = export(&state, &slug("full"), None).expect("a document");
    let error = plan(&state, &merged(&exported, &wiki(json!({ "access": { "public": true } }))), NONE).err();
    assert_eq!(error.map(|error| error.path).as_deref(), Some("resources.wiki.access.public"));
}

#[test]
fn keys_of_organisations_stay_within_them() {
    let mut state = full_cluster();
    let mut batch = Batch::default();
    let stranger = Kind::User.key(batch.new_id()).expect("a key");
    put(&mut batch, &state, &stranger, &json!({ "email": "joe@example.com", "name": "Joe" }));
    commit(&mut state, batch).expect("accepted");
    let key = facts::full::add_key(&mut state, "KEYOFTHEFULLORG", &json!({ "orgId": "full" }));
    let key = Principal::of(&state, key);
    let users =
        |email: &str| json!({ "resources": { "open": { "access": { "public": false, "users": [email] } } } });
    let exported = |state: &ClusterState| export(state, &slug("full"), None).expect("a document");
    let foreign = json!({ "records": [{ "name": "x", "type": "A", "values": ["192.0.2.1"] }] });
    for (change, expected) in [
        (users("ada@example.com"), None),
        (json!({ "sites": { "new": { "local": ["n1"] } } }), Some("only administrators of the cluster")),
        (
            json!({ "sites": { "new": { "credentials": { "secret": { "hash": "" } } } } }),
            Some("can import hashes"),
        ),
        (
            json!({ "resources": { "open": { "access": { "pin": { "hash": "" } } } } }),
            Some("can import hashes"),
        ),
        (json!({ "domains": { "other.example": {} } }), Some("an administrator of the cluster can add it")),
        (json!({ "domains": { "demo.test": foreign } }), Some("only administrators of the cluster")),
        (json!({ "resources": { "open": { "targets": [target("home", 80)] } } }), Some("no site")),
    ] {
        match (plan_as(&state, &merged(&exported(&state), &change), &key, ALL).err(), expected) {
            (None, None) => {}
            (Some(error), Some(part)) if error.reason.contains(part) => {}
            (error, _) => panic!("{change}: {error:?}"),
        }
    }
    let named = merged(&exported(&state), &users("joe@example.com"));
    apply(&mut state, &named, NONE);
    let open = find(&state, Kind::Resource, "open");
    let joe = state.user_with_email("joe@example.com").expect("created").id;
    edit(&mut state, &open, &json!({ "access": { "signIn": { "users": [joe] } } }));
    assert_eq!(plan_as(&state, &named, &key, NONE).expect("a plan").changes, []);
}

/// Returns the settings of the objects of the organisation `full`, with names instead of IDs.
fn settings(state: &ClusterState) -> Vec<String> {
    let kinds = [Kind::Site, Kind::Domain, Kind::RecordSet, Kind::Resource, Kind::Target];
    let is_included = |key: &Key| kinds.contains(&key.kind()) && state.owner(key) == Some(&slug("full"));
    let text = |(key, spec): (&Key, &Spec)| {
        let mut json = spec.without_secrets();
        // A new secret replaces the imported one.
        json["importedSecret"] = Value::Null;
        key.kind().shape().visit_references(&mut json, &mut |_, other, id| {
            *id = state.name_of(&other).into();
            true
        });
        json.to_string()
    };
    let mut texts: Vec<String> = state.specs().iter().filter(|(key, _)| is_included(key)).map(text).collect();
    texts.sort();
    texts
}

#[test]
fn every_setting_survives_export_deletion_and_apply() {
    let full = full_cluster();
    let mut state = full.clone();
    let exported = export(&full, &slug("full"), None).expect("a document");
    assert!(!exported.to_string().contains("argon2") && !exported.to_string().contains("Id\""), "{exported}");
    assert!(apply(&mut state, &exported, NONE).is_empty());
    apply(&mut state, &json!({ "version": 1, "manifest": "all", "org": "full" }), ALL);
    assert!(settings(&state).is_empty());
    let with_headers = exported.to_string().replace(r#""value":"stored""#, r#""value":"confidential""#);
    let with_secrets = with_headers.replace("\"stored\"", r#"{"value": "a new secret"}"#);
    apply(&mut state, &serde_json::from_str(&with_secrets).expect("JSON"), NONE);
    assert_eq!(settings(&state), settings(&full));
    assert_eq!(export(&state, &slug("full"), None), Some(exported));
}

fn pointers(value: &Value, pointer: &str, found: &mut Vec<String>) {
    found.push(pointer.to_owned());
    for (name, field) in value.as_object().into_iter().flatten() {
        pointers(field, &format!("{pointer}/{}", name.replace('/', "~1")), found);
    }
    for (position, item) in value.as_array().into_iter().flatten().enumerate() {
        pointers(item, &format!("{pointer}/{position}"), found);
    }
}

proptest! {
    #[test]
    fn a_damaged_document_is_refused_or_applied_completely(
        place in any::<prop::sample::Index>(),
        source in any::<prop::sample::Index>(),
        other in prop::option::of(prop_oneof![
            Just(Value::Null), Just(json!([])), Just(json!({})), any::<i64>().prop_map(Value::from), ".{0,12}".prop_map(Value::from),
        ]),
    ) {
        static FULL: std::sync::LazyLock<ClusterState> = std::sync::LazyLock::new(full_cluster);
        let mut document = export(&FULL, &slug("full"), None).expect("a document");
        let mut all = Vec::new();
        pointers(&document, "", &mut all);
        let value = other.unwrap_or_else(|| document.pointer(source.get::<String>(&all)).cloned().expect("a value"));
        *document.pointer_mut(place.get::<String>(&all)).expect("a value") = value;
        if plan(&FULL, &document, ALL).is_ok() {
            apply(&mut FULL.clone(), &document, ALL);
        }
    }
}

#[test]
fn an_export_names_what_it_leaves_out() {
    let mut state = facts::full::full_cluster();
    let key = facts::full::add_key(&mut state, "KEYOFFULLABCDEF", &json!({ "orgId": "full" }));
    let of_org = Principal::of(&state, key);
    let all = manifest::omissions(&state, &slug("full"), None, &operator());
    let [own, of_cluster, secrets, headers, clients] = &all[..] else { panic!("{all:#?}") };
    assert!(headers.contains("1 header") && !of_cluster.contains("defaults_level"), "{all:#?}");
    assert!(!own.contains("blueprint_") && !own.contains("role"), "{own}");
    for (text, parts) in [
        (
            own,
            &[
                "org settings (ban_exemptions, bans, device_authorities, language, limits, name, ",
                "second_factor, session_limit_seconds, status_note, trust_checks)",
            ][..],
        ),
        (own, &["zone settings (secondaries)", "origin", "2 API keys", "1 member"]),
        (
            of_cluster,
            &[
                "proxies",
                "node settings (sites, weight)",
                "identity provider",
                "mail server",
                "alert channel",
                "heartbeat",
                "backup bucket",
            ],
        ),
        (secrets, &["PINs, passwords and connector secrets of 2 objects"]),
        (clients, &["of 1 OpenID Connect client", "`pangolinctl access oidc NAME --new-secret`"]),
    ] {
        assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
    }
    assert_eq!(
        manifest::omissions(&state, &slug("full"), None, &of_org),
        [own, secrets, headers, clients].map(String::clone)
    );

    let mut state = small_cluster();
    apply(&mut state, &document("new", &json!({ "org": "new", "domains": { "new.example": {} } })), NONE);
    assert_eq!(manifest::omissions(&state, &slug("new"), None, &of_org), [""; 0]);
}

#[test]
fn one_error_names_all_missing_secrets_and_roles() {
    let resource = |name: &str, access| json!({ "host": format!("{name}.demo.test"), "access": access });
    let resources = json!({
        "a": resource("a", json!({ "pin": "stored", "users": ["staff"] })),
        "b": resource("b", json!({ "password": "stored", "users": ["staff", "joe@example.com"] })),
    });
    let error = plan(&small_cluster(), &document("new", &json!({ "resources": resources })), NONE)
        .err()
        .expect("refused");
    assert_eq!(error.path, "resources.a.access.pin");
    let others = r#"Also missing: role "staff", resources.b.access.password"#;
    assert!(error.reason.ends_with(others), "{error}");
}
