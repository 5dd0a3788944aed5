//! Compares the OpenAPI document with those of earlier releases, whose clients must continue to work.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{root, unpacked_files};

/// What a document says about one route, parameter, header field or JSON field.
#[derive(Debug, Default)]
struct Item {
    is_in_response: bool,
    /// The name of the item that contains it.
    parent: String,
    is_required: bool,
    types: BTreeSet<String>,
    /// The values of an enum.
    values: BTreeSet<String>,
    default: Option<Value>,
}

/// The items of a document by name, such as `GET /orgs 200 application/json.data.orgs[].name`.
struct Items<'a> {
    document: &'a Value,
    all: BTreeMap<String, Item>,
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

impl<'a> Items<'a> {
    fn of(document: &'a Value) -> BTreeMap<String, Item> {
        let mut items = Self { document, all: BTreeMap::new() };
        for (path, operations) in entries(&document["paths"]) {
            for (method, operation) in entries(operations) {
                items.add_operation(&format!("{} {path}", method.to_uppercase()), operation);
            }
        }
        items.all
    }

    fn resolve(&self, value: &'a Value) -> &'a Value {
        let Some(reference) = value["$ref"].as_str() else { return value };
        self.document.pointer(&reference[1..]).expect(reference)
    }

    /// Adds an item to its parent, and returns its name.
    fn add(&mut self, parent: &str, suffix: &str, is_required: bool) -> String {
        let name = format!("{parent}{suffix}");
        let is_in_response = self.all.get(parent).is_some_and(|parent| parent.is_in_response);
        let new = || Item { is_in_response, parent: parent.to_owned(), ..Item::default() };
        self.all.entry(name.clone()).or_insert_with(new).is_required |= is_required;
        name
    }

    fn add_operation(&mut self, route: &str, operation: &'a Value) {
        self.add("", route, false);
        for parameter in list(&operation["parameters"]) {
            let parameter = self.resolve(parameter);
            let suffix = format!(" {} {}", parameter["in"], parameter["name"]).replace('"', "");
            let name = self.add(route, &suffix, parameter["required"] == true);
            self.add_schema(&name, &parameter["schema"]);
        }
        if let Some(body) = operation.get("requestBody") {
            let name = self.add(route, " request", body["required"] == true);
            self.add_content(&name, body);
        }
        for (status, response) in entries(&operation["responses"]) {
            let name = self.add(route, &format!(" {status}"), false);
            let response = self.resolve(response);
            self.all.get_mut(&name).expect("added").is_in_response = true;
            for (field, _) in entries(&response["headers"]) {
                self.add(&name, &format!(" header {field}"), false);
            }
            self.add_content(&name, response);
        }
    }

    fn add_content(&mut self, parent: &str, message: &'a Value) {
        for (media_type, content) in entries(&message["content"]) {
            let name = self.add(parent, &format!(" {media_type}"), false);
            self.add_schema(&name, &content["schema"]);
        }
    }

    /// Merges a schema and all its alternatives into an item.
    fn add_schema(&mut self, name: &str, schema: &'a Value) {
        assert!(name.len() < 1000, "a type contains itself: {name}");
        let item = self.all.get_mut(name).expect("added");
        let types = list(&schema["type"]).iter().chain([&schema["type"]]);
        item.types.extend(types.filter_map(Value::as_str).map(str::to_owned));
        item.values.extend(list(&schema["enum"]).iter().chain(schema.get("const")).map(Value::to_string));
        // The default of an object gains fields with its type.
        if let Some(default) = schema.get("default").filter(|default| !default.is_object()) {
            item.default = Some(default.clone());
        }
        if schema.get("$ref").is_some() {
            self.add_schema(name, self.resolve(schema));
        }
        for part in ["allOf", "anyOf", "oneOf"].iter().flat_map(|word| list(&schema[word])) {
            self.add_schema(name, part);
        }
        for (field, inner) in entries(&schema["properties"]) {
            let is_required = list(&schema["required"]).iter().any(|required| required == field);
            let name = self.add(name, &format!(".{field}"), is_required);
            self.add_schema(&name, inner);
        }
        let patterns = entries(&schema["patternProperties"]).map(|(_, inner)| inner);
        for inner in patterns.chain([&schema["items"], &schema["additionalProperties"]]) {
            if inner.is_object() {
                let name = self.add(name, "[]", false);
                self.add_schema(&name, inner);
            }
        }
    }
}

/// Returns why clients that know `old` might fail with `new`. They reject unknown values of enums, but ignore unknown fields.
fn breaking_change(old: &Item, new: &Item) -> Option<&'static str> {
    // An empty set allows everything.
    let fits = |sent: &BTreeSet<String>, accepted: &BTreeSet<String>| {
        accepted.is_empty() || (!sent.is_empty() && sent.is_subset(accepted))
    };
    Some(match old.is_in_response {
        _ if old.default.is_some() && old.default != new.default => "has another default",
        true if old.is_required && !new.is_required => "can be missing",
        true if !fits(&new.types, &old.types) => "has another type",
        false if new.is_required && !old.is_required => "is required",
        false if !fits(&old.types, &new.types) => "has another type",
        false if !fits(&old.values, &new.values) => "has lost a value",
        _ => return None,
    })
}

fn breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let old = Items::of(old);
    let new = Items::of(new);
    let changed = old.iter().filter_map(|(name, item)| match new.get(name) {
        Some(current) => Some(format!("{name} {}", breaking_change(item, current)?)),
        None => (item.parent.is_empty() || new.contains_key(&item.parent)).then(|| format!("{name} is gone")),
    });
    let added = new.iter().filter(|(name, item)| !old.contains_key(*name) && old.contains_key(&item.parent));
    let required = added.filter(|(_, item)| item.is_required && !item.is_in_response);
    changed.chain(required.map(|(name, _)| format!("{name} is required"))).collect()
}

/// The test `openapi` of the API checks that the file describes the current routes.
#[test]
fn released_routes_and_fields_remain() {
    let current = std::fs::read_to_string(root().join("docs/openapi.json")).expect("read");
    let current = serde_json::from_str(&current).expect("JSON");
    for (release, text) in unpacked_files("openapi.json.xz") {
        let released = serde_json::from_str(&text).expect("JSON");
        assert!(Items::of(&released).len() > 10_000, "{}", release.display());
        let changes = breaking_changes(&released, &current);
        assert!(changes.is_empty(), "clients of {} would fail: {changes:#?}", release.display());
    }
}

#[test]
fn breaking_changes_are_found_and_additions_are_allowed() {
    let content =
        |name: &str| json!({ "content": { "json": { "schema": { "$ref": format!("#/{name}") } } } });
    let schema = json!({ "type": "object", "required": ["id"], "properties": {
        "id": { "type": "integer" },
        "on": { "type": "boolean", "default": true },
        "kinds": { "type": "array", "items": { "oneOf": [{ "const": "a" }, { "const": "b" }] } },
    } });
    let old = json!({ "in": schema, "out": schema, "paths": { "/a": { "put": {
        "parameters": [{ "in": "query", "name": "limit" }],
        "requestBody": content("in"),
        "responses": { "200": content("out") },
    } } } });
    let values = |values: &[&str]| json!({ "enum": values });
    let with_new = json!({ "type": "object", "required": ["new"], "properties": { "new": {} } });
    for (parent, name, value, expected) in [
        ("/paths", "/b", old["paths"]["/a"].clone(), ""),
        ("/paths", "/a", Value::Null, "PUT /a is gone"),
        ("/paths/~1a/put", "parameters", Value::Null, "PUT /a query limit is gone"),
        ("/paths/~1a/put/parameters/0", "required", json!(true), "PUT /a query limit is required"),
        ("/in/properties", "more", with_new.clone(), ""),
        ("/in/properties", "on", Value::Null, "PUT /a request json.on is gone"),
        ("/in", "required", json!(["id", "on"]), "PUT /a request json.on is required"),
        ("/in", "allOf", json!([with_new]), "PUT /a request json.new is required"),
        ("/in/properties/on", "default", json!(false), "PUT /a request json.on has another default"),
        ("/in/properties/id", "type", json!("string"), "PUT /a request json.id has another type"),
        ("/in/properties/kinds", "items", values(&["a", "b", "c"]), ""),
        ("/in/properties/kinds", "items", values(&["a"]), "PUT /a request json.kinds[] has lost a value"),
        ("/out", "allOf", json!([with_new]), ""),
        ("/out", "oneOf", json!([with_new]), ""),
        ("/out/properties", "on", Value::Null, "PUT /a 200 json.on is gone"),
        ("/out", "required", Value::Null, "PUT /a 200 json.id can be missing"),
        ("/out/properties/id", "type", json!(["integer", "null"]), "PUT /a 200 json.id has another type"),
        ("/out/properties/kinds", "items", values(&["a", "b", "c"]), ""),
    ] {
        let mut new = old.clone();
        let fields = new.pointer_mut(parent).and_then(Value::as_object_mut).expect(parent);
        match value {
            Value::Null => fields.remove(name),
            value => fields.insert(name.to_owned(), value),
        };
        assert_eq!(breaking_changes(&old, &new).join("\n"), expected, "{parent}/{name}");
    }
}
