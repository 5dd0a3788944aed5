//! Declarations name fields as text, which the compiler can't check.

use std::collections::BTreeSet;

use schemars::{JsonSchema, generate::SchemaSettings};
use serde_json::{Value, json};

use super::*;
use crate::endpoints::{DeleteAlertChannel, PutBlockList};

pub(super) fn schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

fn is_in_body(schema: &Value, path: &str) -> bool {
    let (name, rest) = path.split_once('.').map_or((path, None), |(name, rest)| (name, Some(rest)));
    let mut objects = std::iter::once(schema).chain(schema["anyOf"].as_array().into_iter().flatten());
    let field = objects.find_map(|object| object["properties"].get(name));
    field.is_some_and(|field| rest.is_none_or(|rest| is_in_body(field, rest)))
}

#[test]
fn fields_and_requests_have_the_same_names() {
    for operation in Operation::all() {
        let schema = (operation.body_schema)();
        let has_field = |name: &str| operation.fields.iter().any(|field| field.name == name);
        for field in &operation.fields {
            let is_known = operation.has_parameter(field.name)
                || operation.query_names.contains(&field.name)
                || is_in_body(&schema, field.name);
            assert_eq!(is_known, field.is_sent, "{operation:?}: {}", field.name);
            let others = field.conflicts.iter().chain(field.requires).copied();
            for other in others.chain(field.when.map(|(name, _)| name)) {
                assert!(has_field(other), "{operation:?}: {} names {other}", field.name);
            }
            if let Some(text) = field.default {
                assert!(field.parse(text).is_ok(), "{operation:?}: the default of {}", field.name);
            }
        }
        for name in operation.endpoint.parameter_names().filter(|name| *name != ORG) {
            assert!(has_field(name), "{operation:?} has no field for {name}");
        }
        for question in &operation.questions {
            fill(question.action, |name| {
                assert!(has_field(name), "{operation:?} asks with {name}");
                String::new()
            });
            assert!(question.only_with.is_none_or(has_field), "{operation:?}");
        }
        assert!(!operation.has_deadline || operation.endpoint.options.has_deadline, "{operation:?}");
    }
}

#[test]
fn each_form_has_its_object_and_a_way_back() {
    let mut words = BTreeSet::new();
    for operation in Operation::all() {
        assert!(words.insert(operation.words), "two operations are called {operation:?}");
        let is_reader = |other: &Operation| matches!(other.output, Output::Table(_) | Output::Facts(_));
        let can_be_read = Operation::about(&operation.subject).any(is_reader);
        for page in &operation.forms {
            assert!(page.verb.is_none() || can_be_read, "{}: no operation lists or shows it", page.path);
            let parents = page.form(None).map(|form| form.parents.len() + operation.subject.pages.len());
            assert_ne!(parents, Some(0), "{} has no page above it", page.path);
        }
    }
}

#[test]
fn values_are_divided_into_path_and_body() {
    let delete = Operation::of::<DeleteAlertChannel>().expect("an operation");
    let request = delete.request(&json!({ "channelId": "../a?b" }));
    assert_eq!((request.uri.as_str(), request.body), ("/alert-channel/..%2Fa%3Fb", None));

    let add = Operation::of::<PutBlockList>().expect("an operation");
    let request = add.request(&json!({ "name": "drop" }));
    assert_eq!((request.uri.as_str(), request.body), ("/block-list", Some(json!({ "name": "drop" }))));
}

#[test]
fn inserted_texts_stay_text() {
    let filled = fill("delete {a} and {b}", |name| if name == "a" { "{b}" } else { "x" }.to_owned());
    assert_eq!(filled, "delete {b} and x");
}
