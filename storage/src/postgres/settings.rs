//! Derives the table of each kind of object from its settings. A new setting becomes a column automatically.

use pangolin_core::{
    model::{Form, Key, Kind, STORED, Shape, Spec},
    values::sort,
};
use serde_json::{Map, Value, json};

use super::table::{Column, READABLE, Table};

/// A setting that has its own column. Fields of nested objects have one each.
#[derive(Debug)]
struct Field {
    column: Column,
    /// Its JSON pointer in the settings.
    pointer: String,
    shape: &'static Shape,
}

/// The table of a kind of object.
#[derive(Debug)]
pub(super) struct SettingsTable {
    pub(super) table: Table,
    fields: Vec<Field>,
}

/// Returns the name of the table of a kind. These names are public, so they never change.
pub(super) fn table_name(kind: Kind) -> String {
    match kind {
        Kind::Org => "organization".to_owned(),
        // `user` is a reserved word.
        Kind::User => "account".to_owned(),
        Kind::RecordSet => "dns_record".to_owned(),
        Kind::Zone => "dns_zone".to_owned(),
        other => other.as_str().to_lowercase().replace(' ', "_"),
    }
}

fn key_columns(kind: Kind) -> Vec<Column> {
    match kind {
        Kind::Zone => vec![Column::new("name", "text", "Name of the zone.")],
        Kind::RecordSet => vec![
            Column::new("name", "text", "Name of the records."),
            Column::new("type", "text", "Type of the records, such as AAAA."),
        ],
        Kind::Restriction => vec![
            Column::new("org_id", "text", "The organisation.").references(&table_name(Kind::Org)),
            Column::new("full_domain", "text", "The host name."),
        ],
        _ => vec![Column::new("id", if kind.key(0).is_some() { "bigint" } else { "text" }, "ID.")],
    }
}

/// Returns the primary key of an object. The only object of a kind has the name of its table as ID.
fn key_values(key: &Key) -> Value {
    match (key, json!(key)) {
        (Key::Zone(name), _) => json!({ "name": name.to_string() }),
        (Key::RecordSet(name, kind), _) => json!({ "name": name.to_string(), "type": kind.to_string() }),
        (Key::Restriction(org, host), _) => json!({ "org_id": org, "full_domain": host }),
        (_, Value::Object(variant)) => json!({ "id": variant.values().next() }),
        _ => json!({ "id": table_name(key.kind()) }),
    }
}

fn is_hidden(shape: &Shape) -> bool {
    matches!(shape.form, Form::Secret | Form::Confidential)
}

/// Replaces secrets, hashes and confidential values with [`STORED`].
fn hide(shape: &Shape, value: &mut Value) {
    match (&shape.form, value) {
        (_, value) if is_hidden(shape) && !value.is_null() => *value = STORED.into(),
        (Form::List(shape), Value::Array(items)) => items.iter_mut().for_each(|item| hide(shape, item)),
        (_, Value::Object(fields)) => {
            for (name, field) in fields {
                shape.field(name).into_iter().for_each(|shape| hide(shape, field));
            }
        }
        _ => {}
    }
}

/// Returns the schema of a value that is not null.
fn without_null(schema: &Value) -> &Value {
    match schema["anyOf"].as_array().map(Vec::as_slice) {
        Some([value, null]) if null["type"] == "null" => value,
        _ => schema,
    }
}

fn sql_type(schema: &Value) -> &'static str {
    let schema = without_null(schema);
    let is = |name: &str| schema["type"] == name || schema["type"] == json!([name, "null"]);
    let is_text = |option: &Value| sql_type(option) == "text";
    if is("boolean") {
        "boolean"
    } else if is("integer") {
        "bigint"
    } else if is("string") || schema["oneOf"].as_array().is_some_and(|options| options.iter().all(is_text)) {
        "text"
    } else if is("array") {
        match sql_type(&schema["items"]) {
            "text" => "text[]",
            "bigint" => "bigint[]",
            _ => "jsonb",
        }
    } else {
        "jsonb"
    }
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns `access_sign_in` for `/access/signIn`.
fn column_name(pointer: &str) -> String {
    let mut name = String::new();
    for letter in pointer.chars().skip(1) {
        if letter == '/' || letter.is_ascii_uppercase() {
            name.push('_');
        }
        name.extend((letter != '/').then_some(letter.to_ascii_lowercase()));
    }
    name
}

fn add_fields(pointer: &str, shape: &'static Shape, schema: &Value, found: &mut Vec<Field>) {
    if let Form::Object(fields) = &shape.form {
        for (name, field) in fields {
            add_fields(&format!("{pointer}/{name}"), field, &without_null(schema)["properties"][name], found);
        }
        return;
    }
    let name = column_name(pointer);
    let comment = description(schema);
    let column = match shape.form {
        _ if is_hidden(shape) => {
            Column::new(&format!("has_{name}"), "boolean", &format!("Whether this is set: {comment}"))
        }
        // The state guarantees that required references are valid.
        Form::Reference(kind) if shape.default.is_none() => {
            Column::new(&name, "bigint", &comment).references(&table_name(kind))
        }
        _ if pointer == "/orgId" && shape.default.is_none() => {
            Column::new(&name, "text", &comment).references(&table_name(Kind::Org))
        }
        _ => Column::new(&name, sql_type(schema), &comment),
    };
    found.push(Field { column, pointer: pointer.to_owned(), shape });
}

impl SettingsTable {
    /// Creates the table of a kind. `more` are columns for other data than settings.
    pub(super) fn new(kind: Kind, more: Vec<Column>) -> Self {
        let schema = kind.schema();
        let mut fields = Vec::new();
        add_fields("", kind.shape(), &schema, &mut fields);
        // Required settings identify an object, so they are shown first.
        sort::by_key(&mut fields, |field| {
            (field.pointer.matches('/').count() > 1, field.shape.default.is_some())
        });
        let columns = fields.iter().map(|field| field.column.clone()).chain(more).collect();
        let table =
            Table::new(READABLE, &table_name(kind), &description(&schema), key_columns(kind), columns);
        Self { table, fields }
    }

    /// Returns the key and the settings of an object by column, without secrets.
    pub(super) fn row(&self, key: &Key, spec: &Spec) -> Map<String, Value> {
        let mut settings = spec.to_json();
        let mut row = key_values(key).as_object().cloned().unwrap_or_default();
        for Field { column, pointer, shape } in &self.fields {
            let mut value = settings.pointer_mut(pointer).map(Value::take).unwrap_or_default();
            match is_hidden(shape) {
                true => value = (!value.is_null()).into(),
                false => hide(shape, &mut value),
            }
            row.insert(column.name.clone(), value);
        }
        row
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        DomainId, ResourceId,
        model::{OidcSpec, ResourceSpec, Secret, record::Digest, routing::HeaderField},
    };

    use super::*;

    #[test]
    fn settings_have_typed_columns_without_secrets() {
        let org = "lab".parse().expect("a name");
        let host = "a.example".parse().expect("a name");
        let mut resource = ResourceSpec::new(org, DomainId(2), host);
        resource.access.pin = Some(Secret("hidden".to_owned()));
        resource.access.basic.insert("ann".to_owned(), Secret("hidden".to_owned()));
        resource.request_headers.push(HeaderField { name: "x-key".to_owned(), value: "hidden".to_owned() });
        resource.access.oidc = Some(Box::new(OidcSpec {
            client_id: "lab-0123456789abcdef".to_owned(),
            secret: Some(Secret(Digest([211; 32]))),
            redirects: ["https://a.example/callback".to_owned()].into(),
            ..OidcSpec::default()
        }));
        let table = SettingsTable::new(Kind::Resource, Vec::new());
        let row = table.row(&Key::Resource(ResourceId(7)), &resource.into());
        for (name, sql_type, value) in [
            ("id", "bigint", json!(7)),
            ("domain_id", "bigint", json!(2)),
            ("enabled", "boolean", json!(true)),
            ("balancing", "text", json!("round-robin")),
            ("has_access_pin", "boolean", json!(true)),
            ("has_access_password", "boolean", json!(false)),
            ("access_basic", "jsonb", json!({ "ann": STORED })),
            ("access_guests", "text[]", json!([])),
            ("access_sign_in_users", "bigint[]", json!(null)),
            ("access_oidc_client_id", "text", json!("lab-0123456789abcdef")),
            ("access_oidc_redirects", "text[]", json!(["https://a.example/callback"])),
            ("has_access_oidc_secret", "boolean", json!(true)),
            ("request_headers", "jsonb", json!([{ "name": "x-key", "value": STORED }])),
        ] {
            let column = table.table.columns.iter().find(|column| column.name == name).expect(name);
            assert_eq!((column.sql_type, &row[name]), (sql_type, &value), "{name}");
        }
        assert!(["hidden", "211"].iter().all(|secret| !json!(row).to_string().contains(secret)));
    }
}
