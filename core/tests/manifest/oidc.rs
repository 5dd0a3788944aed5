//! Clients of OpenID Connect in documents.

use pangolin_core::{ClusterState, edit::manifest::export, model::OidcSpec};
use serde_json::{Value, json};

use super::{NONE, apply, cluster, merged, plan, wiki};
use crate::facts::{host, slug};

const CALLBACK: &str = "https://wiki.example.com/callback";

fn with_client(base: &Value, change: &Value) -> Value {
    let client = merged(&json!({ "redirects": [CALLBACK] }), change);
    merged(
        base,
        &wiki(json!({ "access": { "public": true, "sign_in": { "members": true }, "oidc": client } })),
    )
}

fn client(state: &ClusterState) -> Option<OidcSpec> {
    state.access_of(state.resource_for(&host("wiki.example.com")).expect("there").id).oidc.as_deref().cloned()
}

#[test]
fn a_document_without_secret_and_client_id_keeps_them() {
    let (mut state, base) = cluster();
    let short = with_client(&base, &json!({}));
    let warnings = plan(&state, &short, NONE).expect("a plan").warnings;
    let remedy = "`pangolinctl access oidc wiki.example.com --new-secret`";
    assert!(matches!(&warnings[..], [only] if only.ends_with(remedy)), "{warnings:?}");

    let named =
        json!({ "client_id": "acme-0123456789abcdef", "secret": { "value": "the secret of the wiki" } });
    apply(&mut state, &with_client(&base, &named), NONE);
    assert!(client(&state).expect("a client").accepts_secret("the secret of the wiki"));
    let exported = export(&state, &slug("acme"), Some(&slug("m1"))).expect("a document");
    assert_eq!(exported, with_client(&base, &merged(&named, &json!({ "secret": "stored" }))));
    for document in [&exported, &short] {
        assert_eq!(apply(&mut state, document, NONE), [""; 0]);
    }

    // An older file removes the client, as it would remove a PIN.
    assert_eq!(apply(&mut state, &base, NONE), ["~ resource wiki: access.oidc, access.sign_in"]);
    assert_eq!(client(&state), None);
}

#[test]
fn a_public_client_loses_its_secret() {
    let (mut state, base) = cluster();
    apply(&mut state, &with_client(&base, &json!({ "secret": { "value": "the secret of the wiki" } })), NONE);
    apply(&mut state, &with_client(&base, &json!({ "public_client": true })), NONE);
    assert_eq!(client(&state).expect("a client").secret, None);
}

#[test]
fn mistakes_in_a_client_name_their_place() {
    let (state, base) = cluster();
    for (change, field, part) in [
        (json!({ "public_client": true, "secret": { "value": "a long secret" } }), "secret", "has no secret"),
        (json!({ "secret": { "value": "1" } }), "secret", "too short"),
        (json!({ "secret": { "hash": "$argon2id$hash" } }), "secret", "can't be imported"),
        (json!({ "redirects": [] }), "redirects", "needs a redirect address"),
        (json!({ "client_id": "other-0123456789abcdef" }), "client_id", "invalid client ID"),
    ] {
        let error =
            plan(&state, &with_client(&base, &change), NONE).err().unwrap_or_else(|| panic!("{change}"));
        assert_eq!(error.path, format!("resources.wiki.access.oidc.{field}"));
        assert!(error.reason.contains(part), "{error}");
    }
    let nobody = merged(&with_client(&base, &json!({})), &wiki(json!({ "access": { "sign_in": null } })));
    let warnings = plan(&state, &nobody, NONE).expect("a plan").warnings;
    assert!(warnings.iter().any(|text| text.starts_with("nobody gets tokens")), "{warnings:?}");
}

#[test]
fn an_old_document_does_not_return_a_replaced_secret() {
    let (mut state, base) = cluster();
    let with_secret = |value: &str| with_client(&base, &json!({ "secret": { "value": value } }));
    let first = with_secret("the first secret of the wiki");
    let second = with_secret("the second secret of the wiki");
    let is_refused = |state: &ClusterState, document: &Value| {
        plan(state, document, NONE).err().is_some_and(|error| {
            error.path == "resources.wiki.access.oidc.secret" && error.reason.contains("was replaced")
        })
    };
    apply(&mut state, &first, NONE);
    apply(&mut state, &second, NONE);
    assert!(is_refused(&state, &first));
    assert_eq!(apply(&mut state, &second, NONE), [""; 0]);

    // A secret that was only removed can return, until the client has another one.
    apply(&mut state, &base, NONE);
    assert!(is_refused(&state, &first) && plan(&state, &second, NONE).is_ok());
    apply(&mut state, &with_secret("the third secret of the wiki"), NONE);
    assert!(is_refused(&state, &second));
    assert_eq!(ClusterState::decode(&state.encode().expect("encoded")).expect("decoded"), state);
}

#[test]
fn a_document_cannot_keep_an_address_at_a_name_that_it_gives_up() {
    let (mut state, base) = cluster();
    let document = with_client(&base, &json!({}));
    apply(&mut state, &document, NONE);
    let renamed = merged(&document, &wiki(json!({ "host": "pages.example.com" })));
    let error = plan(&state, &renamed, NONE).err().expect("refused");
    assert_eq!(error.path, "resources.wiki.access.oidc.redirects");
    assert!(error.reason.starts_with(CALLBACK), "{error}");
}
