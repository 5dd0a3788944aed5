//! The JSON Schemas of the OpenAPI document.
//!
//! A type can have two schemas: a field with a default is optional in a request, but present in every response.

use schemars::{SchemaGenerator, generate::SchemaSettings};
use serde_json::Value;

const RESPONSES: &str = "/components/schemas/";
/// The place of the schemas of requests until they are merged with those of responses.
const REQUESTS: &str = "/components/requests/";

/// Collects the schemas to which operations refer.
pub(super) struct Schemas {
    pub(super) requests: SchemaGenerator,
    pub(super) responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let settings = |path: &'static str| {
            SchemaSettings::draft2020_12().with(|all| all.definitions_path = path.into())
        };
        Self {
            requests: settings(REQUESTS).for_deserialize().into_generator(),
            responses: settings(RESPONSES).for_serialize().into_generator(),
        }
    }

    /// Adds the schemas to the document. If a type has two different ones, that of requests gets the suffix `Input`.
    pub(super) fn add_to(mut self, document: &mut Value) {
        let all = &mut document["components"]["schemas"];
        for (name, mut schema) in self.responses.take_definitions(true) {
            // Later versions add fields.
            visit(&mut schema, &mut |object| {
                if object.get("additionalProperties") == Some(&Value::Bool(false)) {
                    object.remove("additionalProperties");
                }
            });
            all[name] = schema;
        }
        let mut renamed = Vec::new();
        for (name, schema) in self.requests.take_definitions(true) {
            if all.get(&name).is_some_and(|known| *known != schema) {
                all[format!("{name}Input")] = schema;
                renamed.push(name);
            } else {
                all[name] = schema;
            }
        }
        // Titles are the labels of forms, but generators of clients would name types after them.
        visit(all, &mut |object| object.retain(|name, value| name != "title" || !value.is_string()));
        visit(document, &mut |object| {
            join_constants(object);
            let target = object.get("$ref").and_then(Value::as_str);
            if let Some(name) = target.and_then(|target| target.strip_prefix('#')?.strip_prefix(REQUESTS)) {
                let suffix = if renamed.iter().any(|known| known == name) { "Input" } else { "" };
                object.insert("$ref".to_owned(), format!("#{RESPONSES}{name}{suffix}").into());
            }
        });
    }
}

/// Replaces a `oneOf` of texts with an `enum`, because some generated clients accept only its first alternative.
fn join_constants(schema: &mut serde_json::Map<String, Value>) -> Option<()> {
    let mut values = Vec::new();
    let mut description = schema.get("description").and_then(Value::as_str).unwrap_or_default().to_owned();
    for option in schema.get("oneOf")?.as_array()? {
        match (option["const"].as_str(), option["description"].as_str()) {
            (Some(value), meaning) => {
                values.push(Value::from(value));
                description.extend(meaning.map(|meaning| format!("\n- `{value}`: {meaning}")));
            }
            (None, _) => {
                values.extend(option["enum"].as_array().filter(|_| option["type"] == "string")?.clone())
            }
        }
    }
    schema.remove("oneOf");
    schema.extend(
        [("type", "string".into()), ("enum", values.into()), ("description", description.into())]
            .map(|(name, value)| (name.to_owned(), value)),
    );
    Some(())
}

/// Calls `change` for each object in a value.
pub(super) fn visit(value: &mut Value, change: &mut dyn FnMut(&mut serde_json::Map<String, Value>)) {
    match value {
        Value::Object(object) => {
            change(object);
            object.values_mut().for_each(|value| visit(value, change));
        }
        Value::Array(values) => values.iter_mut().for_each(|value| visit(value, change)),
        _ => {}
    }
}
