//! What the files of a manifest don't describe, and its removal.

use pangolin_core::{
    Body, ClusterState, Refusal, ResourceId, Timestamp,
    access::principal::Principal,
    edit::{
        harms::HarmCode,
        manifest::{Drift, KeptBecause, Manifest, ManifestPlan, drift, remove_drift},
        openings::judge,
    },
    model::{
        Batch, Key, Kind,
        access::{AccessChange, AccessKey, AccessKeyKind},
        record::Digest,
    },
};
use serde_json::{Value, json};

use super::{
    NONE, apply, document, edit, lines, merged, operator, plan,
    roles::{
        ADA, SAM, add_provider, assign, assign_temporarily, company, confirm_joe, create, key_of_org, people,
        role, run, with_hr,
    },
    target, wiki,
};
use crate::facts::{
    full::{add_key, commit, find, put},
    slug,
};

const TOKEN: &str = "000000000000001";
const LINK: &str = "000000000000002";

/// Returns a cluster that its document describes completely: `wiki` for the role `hr`, and `crm`.
fn described() -> (ClusterState, Value) {
    let (mut state, base) = company();
    let mut batch = Batch::default();
    for id in state
        .resources()
        .keys()
        .filter(|id| state.resource_spec(**id).is_some_and(|it| it.manifest.is_none()))
    {
        batch.delete(&state, Key::Resource(*id));
    }
    commit(&mut state, batch).expect("accepted");
    let crm = json!({ "host": "crm.example.com", "access": "public", "targets": [target("b", 80)] });
    let written = merged(&with_hr(&base, &[ADA]), &json!({ "resources": { "crm": crm } }));
    apply(&mut state, &written, NONE);
    assert_eq!(found(&state, &written), []);
    (state, written)
}

fn resource(state: &ClusterState, name: &str) -> ResourceId {
    ResourceId(find(state, Kind::Resource, name).id().expect("an ID"))
}

fn found(state: &ClusterState, document: &Value) -> Vec<Drift> {
    let planned = plan(state, document, NONE).expect("a plan");
    drift(&Manifest::read(document).expect("valid"), &planned, state.time())
}

fn removal(state: &ClusterState, document: &Value) -> ManifestPlan {
    let planned = plan(state, document, NONE).expect("a plan");
    remove_drift(state, planned, &found(state, document), &operator()).expect("a plan")
}

fn codes(drift: &[Drift]) -> Vec<&'static str> {
    drift.iter().map(Drift::code).collect()
}

fn add_access_key(state: &mut ClusterState, id: &str, kind: AccessKeyKind, until: Option<Timestamp>) {
    let resource = resource(state, "wiki");
    let name = "by hand".to_owned();
    let key = AccessKey {
        resource,
        kind,
        name,
        secret: Digest([1; 32]),
        created: state.time(),
        until,
        uses_left: None,
    };
    let change = AccessChange::KeyCreated { id: id.to_owned(), key: Box::new(key) };
    run(state, vec![Body::Access(Box::new(change))]);
}

/// Publishes a port of the host of `wiki` for everyone. `more` has further settings.
fn publish(state: &mut ClusterState, name: &str, port: u16, more: &Value) {
    let settings = json!({
        "orgId": "acme", "niceId": name, "name": name, "domainId": find(state, Kind::Domain, "example.com").id(),
        "fullDomain": format!("{name}.example.com"), "access": { "public": true },
    });
    create(state, Kind::Resource, &merged(&settings, more));
    let target = json!({
        "resourceId": resource(state, name), "siteId": find(state, Kind::Site, "a").id(), "method": "http",
        "ip": "10.0.0.5", "port": port,
    });
    create(state, Kind::Target, &target);
}

#[test]
fn six_manual_changes_are_found_and_one_batch_removes_those_that_the_files_decide() {
    let (mut state, written) = described();
    // These files use the role, but don't list its people.
    let written = merged(&written, &json!({ "roles": null }));
    assign(&mut state, ADA, &[]);
    let [payroll, crm] = ["wiki", "crm"].map(|name| find(&state, Kind::Resource, name));
    create(&mut state, Kind::Role, &json!({ "orgId": "acme", "name": "eng" }));
    let roles = json!([role(&state, "hr"), role(&state, "eng")]);
    edit(&mut state, &payroll, &json!({ "access": { "signIn": { "roles": roles } } }));
    edit(&mut state, &crm, &json!({ "enabled": false }));
    add_access_key(&mut state, TOKEN, AccessKeyKind::Token, None);
    add_access_key(&mut state, LINK, AccessKeyKind::Link, None);
    assign(&mut state, SAM, &["hr", "eng"]);
    publish(&mut state, "open", 80, &json!({}));

    assert_eq!(
        lines(&plan(&state, &written, NONE).expect("a plan")),
        ["~ resource wiki: access.sign_in.roles"]
    );
    let all = found(&state, &written);
    assert_eq!(codes(&all), ["second_name", "access_token", "share_link", "role_member", "disabled"]);
    assert_eq!(
        all[0].to_string(),
        "open.example.com is a second, public name for the target http://10.0.0.5:80 of wiki.example.com"
    );

    let planned = removal(&state, &written);
    assert_eq!(planned.harms.iter().map(|harm| harm.code).collect::<Vec<_>>(), [HarmCode::DeletedObjects; 3]);
    assert_eq!(
        lines(&planned)[..2],
        ["~ resource wiki: access.sign_in.roles, access_tokens, share_links", "- resource open"]
    );
    assert!(judge(&state, &planned.after).openings.is_empty());
    commit(&mut state, planned.batch).expect("accepted");
    assert_eq!(codes(&found(&state, &written)), ["role_member", "disabled"]);
    assert!(state.accesses().keys.is_empty());
    assert_eq!(people(&state, "hr"), [SAM], "files without roles leave them alone");
    assert!(removal(&state, &written).changes.is_empty());
    let stated = merged(&written, &json!({ "resources": { "crm": { "enabled": false } } }));
    assert_eq!(codes(&found(&state, &stated)), ["role_member"]);
}

#[test]
fn what_sites_other_manifests_and_providers_own_is_spared() {
    let (mut state, written) = described();
    let site = find(&state, Kind::Site, "a").id();
    let origin = json!({ "origin": { "site": site, "source": "labels", "needs": {} } });
    publish(&mut state, "label", 81, &origin);
    publish(&mut state, "label-twin", 80, &origin);
    let twin = json!({ "host": "twin.example.com", "access": "public", "targets": [target("a", 80)] });
    let apart = json!({ "host": "apart.example.com", "access": "public", "targets": [target("b", 81)] });
    let objects =
        json!({ "roles": { "ops": { "people": [SAM] } }, "resources": { "twin": twin, "apart": apart } });
    apply(&mut state, &document("other", &objects), NONE);
    add_provider(&mut state, "hr");
    confirm_joe(&mut state, &["hr"]);
    assign(&mut state, ADA, &["hr", "Admin"]);
    let written = merged(&written, &wiki(json!({ "access": { "users": ["hr", "ops", "Admin"] } })));
    apply(&mut state, &written, NONE);

    let reasons: Vec<_> = found(&state, &written).into_iter().map(|one| one.kept).collect();
    let expected = [
        KeptBecause::Site("a".to_owned()),
        KeptBecause::Manifest(slug("other")),
        KeptBecause::UndescribedRole,
    ];
    assert_eq!(reasons, expected.map(Some));
    let planned = removal(&state, &written);
    assert!(planned.changes.is_empty() && planned.harms.is_empty());
}

#[test]
fn a_removal_keeps_the_other_changes_of_a_person() {
    let (mut state, written) = described();
    publish(&mut state, "stray", 81, &json!({}));
    assign_temporarily(&mut state, SAM, &["hr"]);
    let written = merged(&written, &json!({ "roles": { "ops": { "people": [SAM] } } }));
    assert_eq!(codes(&found(&state, &written)), ["application", "role_member"]);
    let after = removal(&state, &written).after;
    assert_eq!(people(&after, "hr"), [ADA]);
    assert_eq!(people(&after, "ops"), [SAM]);
}

#[test]
fn an_expired_key_is_no_drift() {
    let (mut state, written) = described();
    let until = Timestamp(state.time().0 + 1000);
    add_access_key(&mut state, LINK, AccessKeyKind::Link, Some(until));
    assert_eq!(codes(&found(&state, &written)), ["share_link"]);
    assert_eq!(found(&state.at(until), &written), []);
}

#[test]
fn a_batch_revokes_only_keys_of_its_resource_and_only_for_its_administrators() {
    let (mut state, _) = described();
    add_access_key(&mut state, TOKEN, AccessKeyKind::Token, None);
    let mut batch = Batch::default();
    put(&mut batch, &state, &Key::Org(slug("rival")), &json!({ "name": "Rival" }));
    commit(&mut state, batch).expect("accepted");
    let rival = add_key(&mut state, "KEYOFTHERIVALAB", &json!({ "orgId": "rival" }));
    let Principal { actor: own, .. } = key_of_org(&mut state);
    let remaining = |name: &str, actor| -> Result<usize, Refusal> {
        let mut batch = Batch::default();
        batch.revoke_keys(&state, resource(&state, name), vec![TOKEN.to_owned()]);
        Ok(state.preview(&batch, actor)?.accesses().keys.len())
    };
    assert!(remaining("wiki", rival).is_err());
    assert_eq!(remaining("crm", own.clone()), Ok(1));
    assert_eq!(remaining("wiki", own), Ok(0));
}

#[test]
fn people_keep_a_role_that_the_files_only_use() {
    let (mut state, written) = described();
    create(&mut state, Kind::Role, &json!({ "orgId": "acme", "name": "eng" }));
    assign(&mut state, SAM, &["eng"]);
    let written = merged(&written, &wiki(json!({ "access": { "users": ["hr", "eng"] } })));
    let reasons: Vec<_> = found(&state, &written).into_iter().map(|one| one.kept).collect();
    assert_eq!(reasons, [Some(KeptBecause::UndescribedRole)]);
    let planned = removal(&state, &written);
    assert!(planned.harms.is_empty());
    assert_eq!(people(&planned.after, "eng"), [SAM]);
}
