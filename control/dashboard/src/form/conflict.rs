//! Detects changes that were made while a form was open, and forms that are sent twice.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::{
    ChangeForm, Field, Values,
    field::normal,
    submit::{REQUEST, SEEN},
};

pub(super) fn digest(value: &Value) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(&Sha256::digest(value.to_string())[..9])
}

fn field_digest(field: &Field, texts: &[String]) -> String {
    digest(&json!([field.name, normal(texts)]))
}

/// Returns the same ID only if the same form is sent with the same values. The API would answer a corrected form with the result
/// of the first one. The random part stays in the browser, so the ID reveals nothing about a password.
pub(super) fn request_id(sent: &Values, body: &Value) -> Uuid {
    let random = Uuid::try_parse(&sent.text(REQUEST)).unwrap_or_else(|_| Uuid::new_v4());
    let digest: [u8; 32] = Sha256::digest(format!("{random}{body}")).into();
    Uuid::from_bytes(digest.first_chunk().copied().unwrap_or_default())
}

impl ChangeForm {
    /// Returns digests of what the user sees: of the object, and of the current value of each field.
    pub(super) fn seen(&self) -> String {
        let fields = self.fields.iter().map(|field| field_digest(field, &field.initial()));
        [digest(&json!([self.uri, self.tag, self.shown]))]
            .into_iter()
            .chain(fields)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns what the user has sent, but with the current values in the fields that the user has not touched. Otherwise,
    /// sending the form again would revert the other change.
    pub(super) fn merge(&self, sent: &Values) -> Values {
        let seen = sent.text(SEEN);
        let mut merged = sent.clone();
        for field in &self.fields {
            if seen.contains(&field_digest(field, &sent.all(&field.name))) {
                merged.set(&field.name, field.initial());
            }
        }
        merged
    }
}

#[test]
fn a_conflict_keeps_the_changes_of_both_users() {
    let form = |name: &str, region: &str, enabled: bool| {
        ChangeForm::new("", &pangolin_wire::endpoints::PutOrg).fields([
            Field::text("name", "").value(name),
            Field::text("region", "").value(region),
            Field::check("enabled", "").value(enabled),
        ])
    };
    let opened = form("first", "eu", true);
    let current = form("theirs", "us", false);
    assert_ne!(opened.seen(), current.seen());
    let sent = format!("name=mine&region=eu&enabled=true&{SEEN}={}", opened.seen());
    let merged = current.merge(&Values::decode(sent.as_bytes()).expect("a form"));
    assert_eq!(["name", "region", "enabled"].map(|name| merged.text(name)), ["mine", "us", ""]);
}

#[test]
fn only_an_unchanged_form_repeats_its_request() {
    let sent = || Values::decode(format!("{REQUEST}={}", Uuid::new_v4()).as_bytes()).expect("a form");
    let form = sent();
    let allow = json!({ "action": "allow" });
    assert_eq!(request_id(&form, &allow), request_id(&form, &allow));
    assert_ne!(request_id(&form, &allow), request_id(&form, &json!({ "action": "deny" })));
    assert_ne!(request_id(&form, &allow), request_id(&sent(), &allow));
}
