//! Roles and their people in documents.

use pangolin_core::{
    Actor, Body, ClusterState, RoleId, Timestamp, UserId,
    access::principal::Principal,
    edit::{
        blueprint::{self, Defaults},
        harms::HarmCode,
        manifest::{self, ErrorKind, Manifest, export},
        openings::judge,
        revert::{
            deadline::{lasting_restrictions, permanent, with_deadline, with_restrictions},
            undo,
        },
    },
    model::{
        Batch, Key, Kind, RoleSpec, UsersSpec,
        access::{Confirmation, PeopleChange},
    },
    values::SessionId,
};
use serde_json::{Value, json};

use super::{
    ALL, Counter, NONE, apply, cluster, document, edit, lines, merged, operator, plan, plan_as, wiki,
};
use crate::facts::{
    command,
    full::{add_key, commit, find, put},
    slug,
};

pub(super) const ADA: &str = "ada@example.com";
pub(super) const SAM: &str = "sam@example.com";
/// Has an account, but is no member.
const JOE: &str = "joe@example.com";

pub(super) fn create(state: &mut ClusterState, kind: Kind, settings: &Value) {
    let mut batch = Batch::default();
    let key = kind.key(batch.new_id()).expect("a kind with IDs");
    put(&mut batch, state, &key, settings);
    commit(state, batch).expect("accepted");
}

pub(super) fn run(state: &mut ClusterState, bodies: Vec<Body>) {
    for body in bodies {
        let command = command(state.time().0 + 1, body);
        state.apply(state.revision().index + 1, &command).into_result().expect("accepted");
    }
}

/// Returns a cluster in which Ada and Sam are members without roles, and the document of `wiki`.
pub(super) fn company() -> (ClusterState, Value) {
    let (mut state, base) = cluster();
    for (email, memberships) in [(ADA, json!({ "acme": [] })), (SAM, json!({ "acme": [] })), (JOE, json!({}))]
    {
        create(&mut state, Kind::User, &json!({ "email": email, "name": email, "memberships": memberships }));
    }
    (state, base)
}

/// Returns a document in which `wiki` admits the role `hr`, which has these people.
pub(super) fn with_hr(base: &Value, people: &[&str]) -> Value {
    let protected = merged(base, &wiki(json!({ "access": { "users": ["hr"] } })));
    merged(&protected, &json!({ "roles": { "hr": { "people": people } } }))
}

pub(super) fn role(state: &ClusterState, name: &str) -> RoleId {
    RoleId(find(state, Kind::Role, name).id().expect("an ID"))
}

fn user(state: &ClusterState, email: &str) -> UserId {
    state.user_with_email(email).expect("a user").id
}

pub(super) fn people(state: &ClusterState, name: &str) -> Vec<String> {
    let id = role(state, name);
    let users =
        state.users().values().filter(|user| user.memberships.values().any(|roles| roles.contains(&id)));
    users.map(|user| user.email.clone()).collect()
}

/// Returns the batch that replaces the roles of a member.
pub(super) fn assignment(state: &ClusterState, email: &str, roles: &[&str]) -> Batch {
    let id = user(state, email);
    let mut spec = state.user_spec(id).expect("a user").clone();
    spec.memberships.insert(slug("acme"), roles.iter().map(|name| role(state, name)).collect());
    let mut batch = Batch::default();
    batch.put(state, Key::User(id), &spec.into());
    batch
}

pub(super) fn assign(state: &mut ClusterState, email: &str, roles: &[&str]) {
    let batch = assignment(state, email, roles);
    commit(state, batch).expect("accepted");
}

pub(super) fn assign_temporarily(state: &mut ClusterState, email: &str, roles: &[&str]) {
    let until = Timestamp(state.time().0 + 3_600_000);
    let change = with_deadline(state, assignment(state, email, roles), &operator().actor, until);
    run(state, change.expect("it can have a deadline").bodies);
}

/// Adds an identity provider that can assign this role.
pub(super) fn add_provider(state: &mut ClusterState, name: &str) {
    let roles = json!([{ "claim": "groups", "value": name, "role": role(state, name) }]);
    let provider = json!({
        "name": "Corp", "issuer": "https://sso.test", "clientId": "a", "domains": ["example.com"], "roles": roles,
    });
    let mut batch = Batch::default();
    put(&mut batch, state, &Key::Provider(slug("corp")), &provider);
    commit(state, batch).expect("accepted");
}

/// Lets the provider confirm Joe with these roles.
pub(super) fn confirm_joe(state: &mut ClusterState, roles: &[&str]) {
    let confirmation = Confirmation {
        provider: slug("corp"),
        subject: "joe".to_owned(),
        email: Some(JOE.to_owned()),
        name: "Joe".to_owned(),
        roles: roles.iter().map(|name| role(state, name)).collect(),
        id: SessionId([state.revision().index as u8; 16]),
        session: None,
    };
    let change = PeopleChange::Confirmed { confirmation, refresh_token: None, link_to: None };
    run(state, vec![Body::People(Box::new(change))]);
}

pub(super) fn key_of_org(state: &mut ClusterState) -> Principal {
    let key = add_key(state, "KEYOFTHEORGACME", &json!({ "orgId": "acme" }));
    Principal::of(state, key)
}

fn admitted(state: &ClusterState) -> UsersSpec {
    let Key::Resource(id) = find(state, Kind::Resource, "wiki") else { panic!("a resource") };
    state.access_of(id).admitted_users().expect("a list").clone()
}

fn exported(state: &ClusterState) -> Value {
    export(&permanent(state), &slug("acme"), Some(&slug("m1"))).expect("a document")
}

#[test]
fn one_document_creates_a_role_gives_it_and_uses_it() {
    let (mut state, base) = company();
    let written = with_hr(&base, &[ADA]);
    let changes = apply(&mut state, &written, NONE);
    assert!(changes.len() == 2 && changes[0] == "+ role hr", "{changes:?}");
    assert_eq!(people(&state, "hr"), [ADA]);
    assert_eq!(admitted(&state).roles, [role(&state, "hr")].into());
    assert_eq!(exported(&state), written);

    let planned = plan(&state, &with_hr(&base, &[" Sam@Example.com"]), NONE).expect("a plan");
    assert_eq!(lines(&planned), ["~ role hr: people"]);
    let edits = planned.changes[0].edits.iter().map(|(edit, _)| (edit.before.as_str(), edit.after.as_str()));
    assert_eq!(edits.collect::<Vec<_>>(), [(ADA, ""), ("", SAM)]);
    let openings = judge(&state, &planned.after).openings;
    assert!(openings.iter().any(|opening| opening.key == Key::User(user(&state, SAM))), "{openings:?}");
}

#[test]
fn a_role_belongs_to_one_manifest_and_stays_if_a_document_has_no_roles() {
    let (mut state, base) = company();
    create(&mut state, Kind::Role, &json!({ "orgId": "acme", "name": "hr" }));
    assign(&mut state, SAM, &["hr"]);
    let written = with_hr(&base, &[ADA]);
    assert_eq!(plan(&state, &written, NONE).err().map(|error| error.kind), Some(ErrorKind::NeedsAdopt));
    apply(&mut state, &written, ALL);
    let other = document("other", &json!({ "roles": { "hr": {} } }));
    assert_eq!(plan(&state, &other, NONE).err().map(|error| error.kind), Some(ErrorKind::NeedsTakeOver));

    assign(&mut state, SAM, &["hr"]);
    assert!(apply(&mut state, &merged(&written, &json!({ "roles": null })), NONE).is_empty());
    assert_eq!(apply(&mut state, &written, NONE), ["~ role hr: people"]);
    assert_eq!(people(&state, "hr"), [ADA]);

    let mut without = written;
    without["roles"] = json!({});
    let error = plan(&state, &without, NONE).err().expect("refused");
    assert!(error.reason.contains("this manifest deletes it"), "{error}");
    without["resources"]["wiki"]["access"]["users"] = json!([]);
    assert_eq!(apply(&mut state, &without, NONE)[0], "- role hr");
}

#[test]
fn a_renamed_role_keeps_its_id_and_its_people() {
    let (mut state, base) = company();
    apply(&mut state, &with_hr(&base, &[ADA]), NONE);
    let id = role(&state, "hr");
    let roles = json!({ "roles": { "People & Culture": { "renamed_from": "hr", "people": [ADA] } } });
    let renamed =
        merged(&merged(&base, &roles), &wiki(json!({ "access": { "users": ["People & Culture"] } })));
    assert_eq!(apply(&mut state, &renamed, NONE), ["~ role People & Culture: name"]);
    assert_eq!(role(&state, "People & Culture"), id);
}

#[test]
fn mistakes_in_roles_name_their_place() {
    let (state, base) = company();
    for (roles, path, part) in [
        (json!(["hr"]), "roles", "in the form"),
        (json!({ "hr": [ADA] }), "roles", "in the form"),
        (json!({ "a,b": {} }), "roles.a,b", "no comma"),
        (json!({ "hr": { "people": ["ada"] } }), "roles.hr.people[0]", "email address"),
        (
            json!({ "hr": { "people": [{ "email": ADA, "password": "x" }] } }),
            "roles.hr.people[0]",
            "only the email",
        ),
        (json!({ "hr": { "administrators": true } }), "roles.hr.administrators", "unknown field"),
        (json!({ "boss": { "renamed_from": "Admin" } }), "roles.boss.renamed_from", "can't be renamed"),
    ] {
        let error = plan(&state, &merged(&base, &json!({ "roles": roles })), ALL).err().expect("refused");
        assert!(error.path == path && error.reason.contains(part), "{error}");
    }
}

#[test]
fn a_person_who_is_no_member_is_skipped_and_admits_nobody() {
    let (mut state, base) = company();
    let key = key_of_org(&mut state);
    let naming =
        |email: &str| merged(&with_hr(&base, &[email]), &wiki(json!({ "access": { "users": [email] } })));
    let [account, unknown] = [JOE, "kim@example.com"].map(|email| {
        let planned = plan_as(&state, &naming(email), &key, NONE).expect("a plan");
        assert_eq!(admitted(&planned.after), UsersSpec::default());
        assert_eq!(planned.after.users(), state.users());
        (lines(&planned), planned.warnings.join("\n").replace(email, "X"))
    });
    assert_eq!(account, unknown, "the organisation can't tell who has an account");
    assert!(account.1.contains(r#"no member "X""#) && account.1.contains(r#"no user "X""#), "{account:?}");

    // An old file does not bring back a former member, not even for an administrator of the cluster.
    let written = with_hr(&base, &[ADA, SAM]);
    apply(&mut state, &written, NONE);
    let sam = Key::User(user(&state, SAM));
    edit(&mut state, &sam, &json!({ "memberships": { "acme": null } }));
    assert!(apply(&mut state, &written, NONE).is_empty());
    assert_eq!(plan(&state, &written, NONE).expect("a plan").warnings.len(), 1);
}

#[test]
fn an_organisation_changes_people_only_if_the_cluster_allows_it() {
    let (mut state, base) = company();
    let key = key_of_org(&mut state);
    plan_as(&state, &with_hr(&base, &[]), &key, NONE).expect("it can create a role");
    let error = plan_as(&state, &with_hr(&base, &[ADA]), &key, NONE).err().expect("refused");
    assert!(error.reason.contains("--org-invitations"), "{error}");
    edit(&mut state, &Key::Cluster, &json!({ "orgInvitations": true }));
    let planned = plan_as(&state, &with_hr(&base, &[ADA]), &key, NONE).expect("a plan");
    assert_eq!(people(&planned.after, "hr"), [ADA]);
}

#[test]
fn the_role_of_the_administrators_is_never_deleted() {
    let (mut state, base) = company();
    edit(&mut state, &Key::Cluster, &json!({ "orgInvitations": true }));
    assert!(export(&state, &slug("acme"), None).expect("a document").get("roles").is_none());
    let with = |email: &str| merged(&base, &json!({ "roles": { "Admin": { "people": [email] } } }));
    apply(&mut state, &with(ADA), ALL);
    let ada = Principal::of(&state, Actor::User(user(&state, ADA)));
    let harms = plan_as(&state, &with(SAM), &ada, NONE).expect("a plan").harms;
    assert_eq!(harms.iter().map(|harm| harm.code).collect::<Vec<_>>(), [HarmCode::OwnRights]);

    assert_eq!(apply(&mut state, &merged(&base, &json!({ "roles": {} })), NONE), ["~ role Admin: manifest"]);
    assert_eq!(people(&state, "Admin"), [ADA]);

    apply(&mut state, &document("new", &json!({ "org": "new", "roles": { "Admin": {} } })), NONE);
    let roles = state.roles().values().filter(|role| role.org == slug("new"));
    assert_eq!(roles.map(|role| role.administrators).collect::<Vec<_>>(), [true]);
}

#[test]
fn what_a_provider_has_given_stays_with_the_provider() {
    let (mut state, base) = company();
    let written = with_hr(&base, &[ADA]);
    apply(&mut state, &written, NONE);
    add_provider(&mut state, "hr");
    confirm_joe(&mut state, &["hr"]);
    assert_eq!(exported(&state), written);
    assert!(apply(&mut state, &written, NONE).is_empty());

    let with_ops = |people: &[&str]| merged(&written, &json!({ "roles": { "ops": { "people": people } } }));
    apply(&mut state, &with_ops(&[JOE]), NONE);
    apply(&mut state, &with_ops(&[]), NONE);
    apply(&mut state, &merged(&base, &json!({ "roles": {} })), NONE);
    assert_eq!(people(&state, "hr"), [JOE]);
    let spec = state.get::<RoleSpec>(&Key::Role(role(&state, "hr"))).expect("a role");
    assert_eq!(spec.manifest, None);
    confirm_joe(&mut state, &[]);
    assert!(state.user_with_email(JOE).expect("a user").memberships.is_empty());
}

#[test]
fn a_temporary_role_is_neither_ended_nor_made_permanent() {
    let (mut state, base) = company();
    let written = with_hr(&base, &[ADA]);
    apply(&mut state, &written, NONE);
    assign_temporarily(&mut state, SAM, &["hr"]);
    assign_temporarily(&mut state, ADA, &[]);
    assert_eq!(exported(&state), written);
    for listed in [&[ADA][..], &[ADA, SAM]] {
        let planned = plan(&state, &with_hr(&base, listed), NONE).expect("a plan");
        assert!(planned.changes.is_empty() && planned.warnings.len() == 2, "{:?}", planned.warnings);
    }

    // Ada is removed from the file while she lacks the role, so it must not return.
    let manifest = Manifest::read(&with_hr(&base, &[])).expect("valid");
    let batch = plan(&state, &with_hr(&base, &[]), NONE).expect("a plan").batch;
    let earlier = lasting_restrictions(&state, &batch, &|other, objects| {
        manifest::batch_for_objects(other, &manifest, &operator(), NONE, &Counter::default(), objects)
    });
    run(&mut state, with_restrictions(batch, earlier).expect("encoded"));
    assert!(people(&permanent(&state), "hr").is_empty());
}

#[test]
fn an_undo_withdraws_a_role_but_returns_none() {
    let (mut state, base) = company();
    apply(&mut state, &with_hr(&base, &[ADA]), NONE);
    let before = state.clone();
    apply(&mut state, &with_hr(&base, &[SAM]), NONE);
    let undone = undo(&state, &before, &state, &|_| None).expect("an undo");
    assert!(people(&undone.after, "hr").is_empty());
}

#[test]
fn a_warning_names_the_access_that_remains_without_a_role() {
    let (mut state, base) = company();
    let blog = find(&state, Kind::Resource, "blog");
    edit(&mut state, &blog, &json!({ "access": { "public": false, "signIn": { "members": true } } }));
    apply(&mut state, &with_hr(&base, &[ADA]), NONE);
    let warnings = plan(&state, &with_hr(&base, &[]), NONE).expect("a plan").warnings;
    assert!(
        matches!(&warnings[..], [only] if only.contains(ADA) && only.ends_with("blog.example.com")),
        "{warnings:?}"
    );
}

#[test]
fn a_blueprint_has_no_roles() {
    let written = json!({ "roles": { "hr": { "people": [ADA] } } });
    assert!(blueprint::convert(&written, Defaults::default()).is_err());
}

#[test]
fn a_file_admits_a_person_from_outside_only_if_the_resource_names_them_already() {
    let (mut state, base) = company();
    let key = key_of_org(&mut state);
    let written = merged(&base, &wiki(json!({ "access": { "users": [JOE] } })));
    let [of_cluster, of_org] =
        [&operator(), &key].map(|caller| plan_as(&state, &written, caller, NONE).expect("a plan"));
    assert_eq!(of_cluster.after.specs(), of_org.after.specs());
    assert_eq!(admitted(&of_cluster.after), UsersSpec::default());
    assert!(
        of_cluster.warnings.iter().any(|text| text.contains("access set --user")),
        "{:?}",
        of_cluster.warnings
    );

    apply(&mut state, &written, NONE);
    let resource = find(&state, Kind::Resource, "wiki");
    let named = json!({ "access": { "signIn": { "users": [user(&state, JOE)] } } });
    edit(&mut state, &resource, &named);
    for caller in [&operator(), &key] {
        assert!(plan_as(&state, &written, caller, NONE).expect("a plan").changes.is_empty());
    }
}

#[test]
fn people_have_limits_and_each_role_gets_one_warning() {
    let (state, base) = company();
    let with = |roles: usize, people: usize| {
        let people: Vec<String> = (0..people).map(|number| format!("p{number}@example.com")).collect();
        let roles = (0..roles).map(|number| (format!("r{number}"), json!({ "people": people })));
        merged(&base, &json!({ "roles": Value::Object(roles.collect()) }))
    };
    let warnings = plan(&state, &with(5, 20_000), NONE).expect("a plan").warnings;
    assert_eq!(warnings.len(), 5);
    assert!(warnings.iter().all(|text| text.len() < 1000 && text.contains("and 19980 more")), "{warnings:?}");
    for (document, path) in [(with(1, 20_001), "roles.r0.people"), (with(6, 17_000), "roles.r5.people")] {
        let error = plan(&state, &document, NONE).err().expect("refused");
        assert!(error.path == path && error.reason.contains("too many people"), "{error}");
    }
}
