//! The rules of an organisation only restrict, and apply to all its resources that are not exempt.

use std::sync::Arc;

use pangolin_core::{
    ClusterState, NodeId, ResourceId, Timestamp,
    access::{
        Access, AccessPolicy, Reason, RequestFacts, check_access,
        summary::{AccessSummary, WebAccess, Work, changed_dead_rules},
    },
    edit::{
        openings::{OpeningKind, judge},
        revert::{restore, undo},
    },
    model::{Batch, Key, Kind, ResourceSpec, rules::Rule},
    plan::{plan, serving_resource},
    state::tenancy::usage,
};
use serde_json::{Value, json};

use crate::facts::{
    full::{commit, find, full_cluster, put},
    host, slug,
};

/// Numbers the rules of a list such as `allow path /a; deny`.
fn rules(list: &str) -> Vec<Rule> {
    let numbered = list.split("; ").filter(|rule| !rule.is_empty()).zip(1..);
    numbered.map(|(rule, number)| format!("{number} {rule}").parse().expect(rule)).collect()
}

fn policy(public: bool, own: &str, of_org: &str) -> AccessPolicy {
    let pin = (!public).then_some(1);
    AccessPolicy {
        public,
        pin,
        rules: rules(own),
        org_rules: rules(of_org).into(),
        ..AccessPolicy::default()
    }
}

/// Merges a change into an object, or creates it.
fn edited(state: &ClusterState, key: &Key, change: &Value) -> ClusterState {
    let merged = state.spec(key).map(|spec| spec.merged(change).expect("valid").to_json());
    let mut batch = Batch::default();
    put(&mut batch, state, key, merged.as_ref().unwrap_or(change));
    let mut after = state.clone();
    commit(&mut after, batch).expect("accepted");
    after
}

fn with_rules(state: &ClusterState, list: &[&str]) -> ClusterState {
    edited(state, &Key::Org(slug("full")), &json!({ "rules": list }))
}

fn with_exemption(state: &ClusterState, name: &str, is_exempt: bool) -> ClusterState {
    edited(state, &find(state, Kind::Resource, name), &json!({ "access": { "skipOrgRules": is_exempt } }))
}

#[test]
fn the_stricter_result_counts() {
    let name = host("app.test");
    let client = "192.0.2.1".parse().expect("an address");
    let request = RequestFacts { path: "/a", ..RequestFacts::anonymous(&name, client, Timestamp(0)) };
    for (public, own, of_org, is_admitted, org_rule) in [
        (true, "", "deny path /b", true, None),
        (true, "", "deny path /a", false, Some(1)),
        (true, "allow", "deny path /b; deny", false, Some(2)),
        (true, "", "allow path /a; deny", true, None),
        (true, "", "pass path /a; deny", true, None),
        (true, "deny", "allow", false, None),
        (false, "", "allow", false, None),
        (false, "allow", "allow path /a; deny", true, None),
        (false, "allow", "deny path /b", true, None),
        (false, "allow", "pass", false, None),
        // The country is unknown, so the strictest rule that might match applies.
        (true, "", "deny country not DE", false, Some(1)),
        (true, "", "allow country DE; deny", false, Some(2)),
        (false, "allow", "pass country not DE", false, None),
    ] {
        let result = check_access(&policy(public, own, of_org), &request);
        let found = match result.reason {
            Reason::OrgRule { priority } => Some(priority),
            _ => None,
        };
        assert_eq!(matches!(result.access, Access::Allow(_)), is_admitted, "{own} and {of_org}: {result:?}");
        assert_eq!(found, org_rule, "{own} and {of_org}");
    }
}

#[test]
fn ports_skip_only_the_rules_about_requests() {
    let whole = policy(false, "", "deny path /a; deny country not DE");
    assert!(whole.uses_path() && whole.uses_location().country);
    let at_ports = whole.for_ports(true);
    assert_eq!(at_ports.org_rules[..], whole.org_rules[1..]);
}

#[test]
fn the_summary_names_them() {
    let abroad = "deny country not DE";
    for (public, own, of_org, expected) in [
        (true, "", abroad, "Anyone, except requests from outside DE"),
        (true, "", "deny", "No one: the rules deny everything"),
        (false, "", abroad, "PIN; the rules of the organisation deny requests from outside DE"),
        (false, "allow path /api/*", "pass", "PIN"),
        (
            false,
            "allow path /api/*",
            "deny path /api/admin/*",
            "PIN; /api is open to anyone; the rules of the organisation deny /api/admin",
        ),
    ] {
        let web = WebAccess::of(&policy(public, own, of_org), &mut Work::for_resource());
        assert_eq!(AccessSummary { web: Some(web), ..AccessSummary::default() }.to_string(), expected);
    }
}

#[test]
fn resources_share_one_parsed_list_unless_they_are_exempt() {
    let exempt = with_rules(&full_cluster(), &["10 deny path /a"]);
    let state = with_exemption(&with_exemption(&exempt, "open", false), "photos", false);
    let planned = plan(&state, NodeId(1));
    let list = |name: &str| {
        let access = planned.edge.routes[&host(name)].access.as_ref().expect("access settings");
        access.policy().expect("valid").org_rules
    };
    assert_eq!(list("open.full.example").len(), 1);
    assert!(Arc::ptr_eq(&list("open.full.example"), &list("photos.full.example")));
    assert!(list("nas.full.example").is_empty());
}

#[test]
fn an_exempt_wildcard_does_not_serve_the_name_of_a_disabled_resource() {
    let state = with_rules(&full_cluster(), &["10 deny path /a"]);
    let open = find(&state, Kind::Resource, "open");
    let domain = state.get::<ResourceSpec>(&open).expect("there").domain_id;
    let disabled = json!({
        "orgId": "full", "name": "Off", "domainId": domain, "fullDomain": "off.full.example", "enabled": false,
        "access": { "public": true },
    });
    let state = edited(&state, &Key::Resource(ResourceId(900)), &disabled);
    for is_exempt in [false, true] {
        let wildcard = json!({
            "orgId": "full", "name": "All", "domainId": domain, "fullDomain": "*.full.example",
            "access": { "public": true, "skipOrgRules": is_exempt },
        });
        let state = edited(&state, &Key::Resource(ResourceId(901)), &wildcard);
        assert_eq!(serving_resource(&state, &host("off.full.example")).is_none(), is_exempt);
    }
}

#[test]
fn weaker_rules_and_exemptions_are_openings() {
    let state = with_exemption(&with_rules(&full_cluster(), &["20 deny path /a/*"]), "open", false);
    for (list, opens, loses_rule) in [
        (&["20 deny path /a/*", "30 deny path /b/*"][..], false, false),
        (&["20 deny path /a/*", "30 allow"], false, false),
        (&["10 allow path /a/b", "20 deny path /a/*"], true, false),
        (&["20 deny path /a/b"], true, true),
        (&[], true, true),
    ] {
        let openings = judge(&state, &with_rules(&state, list)).openings;
        assert_eq!(!openings.is_empty(), opens, "{list:?}: {openings:?}");
        let is_reported = openings.iter().any(|opening| matches!(opening.kind, OpeningKind::OrgRule(..)));
        assert_eq!(is_reported, loses_rule, "{list:?}");
    }
    let exempt = with_exemption(&state, "open", true);
    assert!(!judge(&state, &exempt).openings.is_empty());
    assert!(judge(&exempt, &state).openings.is_empty());
}

#[test]
fn a_restore_keeps_newer_rules_and_only_an_undo_brings_back_an_exemption() {
    let then = with_rules(&full_cluster(), &["10 deny path /a"]);
    let changed = with_rules(&then, &["20 deny path /b"]);
    let now = with_exemption(&changed, "open", false);
    let open = find(&now, Kind::Resource, "open");
    let is_exempt =
        |state: &ClusterState| state.get::<ResourceSpec>(&open).expect("there").access.skip_org_rules;
    let restored = restore(&now, &then, None, &|_| None).expect("prepared").after;
    assert_eq!(restored.org_rules(&slug("full")), ["10 deny path /a", "20 deny path /b"]);
    let undone = undo(&now, &changed, &now, &|_| None).expect("prepared").after;
    assert!(is_exempt(&then) && !is_exempt(&restored) && is_exempt(&undone));
}

#[test]
fn each_rule_counts_as_an_object_and_a_dead_one_is_named_once() {
    let before = with_rules(&with_exemption(&full_cluster(), "open", false), &[]);
    let after = with_rules(&before, &["10 allow path /api/*", "20 deny path /api/admin/*"]);
    assert_eq!(usage(&after, &slug("full")).objects, usage(&before, &slug("full")).objects + 2);
    let warnings = changed_dead_rules(&before, &after);
    assert!(matches!(&warnings[..], [only] if only.contains("of org full never applies")), "{warnings:?}");
}
