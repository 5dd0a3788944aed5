//! The settings of a client, and the claims about a person.

use pangolin_core::{
    access::sign_in::PlannedSignIn,
    model::{Fault, InvalidSetting, OidcSpec, Secret, Spec, access::REDIRECT_ADDRESSES_MAX},
};
use sha2::{Digest as _, Sha256};

use super::*;

/// Returns the client of a resource after a change of its settings.
fn prepared(lab: &Lab, id: ResourceId, change: &Value) -> Result<OidcSpec, InvalidSetting> {
    let key = Key::Resource(id);
    let before = lab.state.spec(&key).expect("a resource");
    let mut spec = before.merged(change)?;
    spec.prepare(&key, Some(before))?;
    let Spec::Resource(spec) = spec else { panic!("not a resource") };
    Ok(*spec.access.oidc.clone().expect("a client"))
}

fn with_oidc(lab: &Lab, oidc: &Value) -> Result<OidcSpec, InvalidSetting> {
    prepared(lab, PHOTOS, &json!({ "access": { "oidc": oidc } }))
}

#[test]
fn addresses_are_stored_in_one_form() {
    let lab = Lab::new();
    let typed =
        [" HTTPS://Photos.demo.test/Callback ", "https://photos.demo.test/Callback", "App.Example:/done"];
    let spec = with_oidc(&lab, &json!({ "redirects": typed, "logoutRedirects": typed })).expect("valid");
    assert_eq!(json!(spec.redirects), json!(["app.example:/done", "https://photos.demo.test/Callback"]));
    assert_eq!(spec.logout_redirects, spec.redirects);
    for (typed, expected) in
        [("https://PHOTOS.demo.test/out?a=1", Some("/out?a=1")), (" /out ", Some("/out")), (" ", None)]
    {
        let spec = with_oidc(&lab, &json!({ "backchannelLogout": typed })).expect("valid");
        assert_eq!(spec.backchannel_logout.as_deref(), expected);
    }
}

#[test]
fn a_refusal_names_the_field_and_the_remedy() {
    let lab = Lab::new();
    let many: Vec<_> =
        (0..=REDIRECT_ADDRESSES_MAX).map(|number| format!("https://a.test/{number}")).collect();
    for (field, value, reason) in [
        ("redirects", json!([]), "needs a redirect address"),
        ("redirects", json!(["http://photos.demo.test/"]), "use https://"),
        ("redirects", json!(["https://photos.demo.test/*"]), "wildcards"),
        ("redirects", json!(many), "the limit is 20"),
        ("logoutRedirects", json!(many), "the limit is 20"),
        ("logoutRedirects", json!(["javascript:a"]), "scheme"),
        ("backchannelLogout", json!("https://wiki.demo.test/out"), "use a path of photos.demo.test"),
        ("backchannelLogout", json!("out"), "use a path of photos.demo.test"),
        ("backchannelLogout", json!("/a b"), "use a path of photos.demo.test"),
        ("clientId", json!("blue-0000000000000000"), "use acme- and 16"),
        ("clientId", json!("acme-00"), "use acme- and 16"),
        ("clientId", json!("acme-000000000000000G"), "use acme- and 16"),
    ] {
        let error = with_oidc(&lab, &json!({ field: value })).expect_err(reason);
        assert_eq!(error.field, format!("access.oidc.{field}"));
        assert!(error.reason.contains(reason), "{error}");
    }
}

#[test]
fn a_client_keeps_its_id_when_the_resource_is_renamed() {
    let lab = Lab::new();
    let change = json!({ "fullDomain": "pictures.demo.test", "access": { "oidc": { "clientId": "" } } });
    assert_eq!(prepared(&lab, PHOTOS, &change).expect("valid").client_id, lab.client_id(PHOTOS));
}

#[test]
fn only_a_public_client_needs_no_secret() {
    let mut lab = Lab::new();
    let accepted = |lab: &Lab| {
        let client = lab.state.oidc_client(PHOTOS).expect("a client");
        ["right", "wrong", ""].map(|secret| client.spec.accepts_secret(secret))
    };
    assert_eq!(accepted(&lab), [false; 3]);

    let key = Key::Resource(PHOTOS);
    let mut settings = lab.state.spec(&key).expect("a resource").to_json();
    settings["access"]["oidc"]["secret"] = json!(Secret(Digest(Sha256::digest("right").into())));
    let mut batch = Batch::default();
    put(&mut batch, &lab.state, &key, &settings);
    commit(&mut lab.state, batch).expect("accepted");
    assert_eq!(accepted(&lab), [true, false, false]);

    lab.set_access(PHOTOS, json!({ "oidc": { "publicClient": true } }));
    assert!(accepted(&lab)[2]);
    lab.set_access(PHOTOS, json!({ "oidc": { "publicClient": false } }));
    assert_eq!(accepted(&lab), [false; 3], "the former secret must not work again");
}

#[test]
fn two_resources_cannot_have_the_same_client_id() {
    let mut lab = Lab::new();
    let id = lab.client_id(PHOTOS);
    let former = lab.client_id(WIKI);
    let owner = |lab: &Lab, id: &str| lab.state.oidc_client_called(id).map(|client| client.resource.id);
    let change = json!({ "access": { "oidc": { "clientId": id } } });
    let Err(Refusal::Batch(refusal)) = lab.try_set(&Key::Resource(WIKI), change.clone()) else {
        panic!("not refused as a batch")
    };
    assert_eq!(refusal.field, "access.oidc.clientId");
    assert_eq!(refusal.fault, Fault::Taken(id.clone(), Key::Resource(PHOTOS)));
    assert_eq!([owner(&lab, &id), owner(&lab, &former)], [Some(PHOTOS), Some(WIKI)]);

    lab.set(&Key::Resource(PHOTOS), Value::Null);
    assert_eq!(owner(&lab, &id), None);
    lab.set(&Key::Resource(WIKI), change);
    assert_eq!([owner(&lab, &id), owner(&lab, &former)], [Some(WIKI), None]);
}

#[test]
fn a_public_resource_has_users_only_for_its_tokens() {
    let mut lab = Lab::new();
    lab.set_access(PHOTOS, json!({ "signIn": { "users": [ADA, BOB] } }));
    let users = |lab: &Lab| json!(lab.state.access_of(PHOTOS).sign_in);
    let before = users(&lab);
    let unrelated = Key::User(UserId(140));
    lab.set(&unrelated, json!({ "email": "eve@demo.test", "name": "Eve" }));
    lab.set(&unrelated, Value::Null);
    assert_eq!(users(&lab), before);
    lab.set(&Key::User(BOB), Value::Null);
    assert_eq!([&users(&lab)["users"], &users(&lab)["roles"]], [&json!([ADA]), &json!([STAFF])]);
    assert!(PlannedSignIn::of(&lab.state, &lab.state.resources()[&PHOTOS]).is_none());
    lab.open(ADA, PHOTOS);

    lab.set_access(PHOTOS, json!({ "oidc": null }));
    assert_eq!(users(&lab), Value::Null);
}

#[test]
fn a_subject_belongs_to_one_account_for_ever() {
    let mut lab = Lab::new();
    let subject = |lab: &Lab, user| {
        let key = OidcSessionKey { user, resource: PHOTOS, id: session_id(1) };
        lab.state.oidc_client(PHOTOS).and_then(|client| client.claims(&key)).expect("claims").sub
    };
    let first = subject(&lab, ADA);
    assert_ne!(first, subject(&lab, BOB));
    lab.set(&Key::User(ADA), json!({ "email": "lovelace@demo.test", "name": "Ada L." }));
    assert_eq!(subject(&lab, ADA), first);
    lab.set(&Key::User(ADA), Value::Null);
    let successor = UserId(140);
    lab.set(&Key::User(successor), json!({ "email": "lovelace@demo.test", "name": "Ada L." }));
    assert_ne!(subject(&lab, successor), first);
}
