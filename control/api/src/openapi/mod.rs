//! Generates the OpenAPI 3.1 document from the declarations of the endpoints.

mod components;
mod schemas;

use pangolin_wire::{
    BASE_PATH, DEADLINE_PREFIX, REQUEST_BODY_MAX,
    endpoints::{Declaration, Endpoint, ParameterInfo, Permission, Query},
    operations::Operation,
};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use self::schemas::Schemas;
use crate::tags;

/// The types of an endpoint.
pub(crate) struct Shape {
    path: fn() -> Vec<ParameterInfo>,
    pub(crate) query: fn() -> Vec<ParameterInfo>,
    body: fn(&mut SchemaGenerator) -> Schema,
    response: fn(&mut SchemaGenerator) -> Schema,
}

impl Shape {
    pub(crate) fn of<E: Endpoint>() -> Self {
        Self {
            path: E::describe,
            query: E::Query::describe,
            body: SchemaGenerator::subschema_for::<E::Body>,
            response: SchemaGenerator::subschema_for::<E::Response>,
        }
    }
}

/// The document for these endpoints.
pub(crate) fn document<'a>(endpoints: impl Iterator<Item = (&'a Declaration, &'a Shape)>) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = json!({});
    for (declaration, shape) in endpoints {
        let method = declaration.method.as_str().to_lowercase();
        paths[declaration.path][method] = operation(declaration, shape, &mut schemas);
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Pangolin Cluster",
            "version": "1",
            "description": components::INTRODUCTION,
            "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
        },
        "servers": [{ "url": BASE_PATH }],
        "security": [{ "apiKey": [] }],
        "paths": paths,
        "components": components::all(&mut schemas),
    });
    schemas.add_to(&mut document);
    document
}

fn operation(declaration: &Declaration, shape: &Shape, schemas: &mut Schemas) -> Value {
    let Declaration { name, module, doc, permission, options, .. } = declaration;
    let (summary, details) = doc.split_once('\n').unwrap_or((doc, ""));
    let mut description = vec![paragraph(details), permission_text(*permission).to_owned()];
    if options.body_max != REQUEST_BODY_MAX {
        description.push(format!("The body can have up to {} KiB.", options.body_max / 1024));
    }
    if options.confidential_response {
        description.push("The right to read is not enough.".to_owned());
    }
    if options.recent_sign_in {
        description.push("With the login cookie, this needs a recent sign-in.".to_owned());
    }
    if options.has_deadline {
        description.push(format!("The prefix `{DEADLINE_PREFIX}/TIME` before the path sets a deadline."));
    }
    description.retain(|text| !text.is_empty());
    let mut operation = json!({
        "operationId": name,
        "tags": [tag(module)],
        "summary": summary.trim().trim_end_matches('.'),
        "description": description.join("\n\n"),
        "x-permission": format!("{permission:?}"),
        "parameters": parameters(declaration, shape, schemas),
        "responses": responses(declaration, shape, schemas),
    });
    let commands = Operation::all().iter().filter(|known| known.endpoint.name == *name);
    let commands = Vec::from_iter(commands.map(|known| format!("pangolinctl {}", known.words)));
    if !commands.is_empty() {
        operation["x-commands"] = commands.into();
    }
    if declaration.has_body {
        let content = components::content((shape.body)(&mut schemas.requests));
        operation["requestBody"] = json!({ "required": !options.optional_body, "content": content });
    }
    if options.has_deadline {
        operation["x-deadline"] = true.into();
    }
    if declaration.can_preview() {
        operation["x-preview"] = true.into();
    }
    if *permission == Permission::Public {
        operation["security"] = json!([]);
    }
    operation
}

/// Returns the tag for the endpoints of a module. Generated clients name their modules after tags, so a tag never changes.
fn tag(module: &str) -> &str {
    match module.rsplit("::").next().unwrap_or_default() {
        "access_report" => "access",
        "backups" | "keyring" | "nodes" | "proxies" | "tokens" => "cluster",
        "api_keys" | "identity" | "roles" => "users",
        "domains" | "orgs" | "provisioning_keys" => "catalog",
        name => name,
    }
}

/// Joins the lines of a doc comment.
fn paragraph(doc: &str) -> String {
    doc.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn permission_text(permission: Permission) -> &'static str {
    match permission {
        Permission::Public => "Needs no API key.",
        Permission::Authenticated => "Accepts every API key.",
        Permission::AnyKey => "Accepts every API key, and is limited to its scope.",
        Permission::Owner => "Needs an API key of the organisation that owns the object, or of the cluster.",
        Permission::Administrator | Permission::AdministratorAfterLookup => {
            "Needs an API key of the cluster."
        }
        Permission::Operator => "Works only on the local socket of a node.",
    }
}

fn parameters(declaration: &Declaration, shape: &Shape, schemas: &mut Schemas) -> Vec<Value> {
    let mut parameters = Vec::new();
    for (place, described) in [("path", (shape.path)()), ("query", (shape.query)())] {
        for ParameterInfo { name, doc, is_required, schema } in described {
            let schema = schema(&mut schemas.requests);
            let mut parameter =
                json!({ "name": name, "in": place, "required": is_required, "schema": schema });
            if !doc.is_empty() {
                parameter["description"] = paragraph(doc).into();
            }
            parameters.push(parameter);
        }
    }
    let is_write = !declaration.method.is_safe();
    let is_authenticated = declaration.permission != Permission::Public;
    let headers = [
        ("Pangolin-Request-Id", true),
        ("Pangolin-Min-Revision", is_authenticated),
        ("Prefer", is_authenticated),
        ("Pangolin-Until-Served", is_authenticated && !declaration.options.bare_response),
        ("Pangolin-Confirm", is_write && is_authenticated),
        ("Pangolin-Message", is_write && is_authenticated),
        ("If-Match", is_write && tags::is_supported(declaration.path)),
    ];
    let headers = headers.into_iter().filter(|(_, applies)| *applies);
    parameters.extend(headers.map(|(name, _)| components::reference("parameters", name)));
    parameters
}

fn responses(declaration: &Declaration, shape: &Shape, schemas: &mut Schemas) -> Map<String, Value> {
    let data = (shape.response)(&mut schemas.responses);
    let mut schema = match declaration.options.bare_response {
        true => json!({ "type": "object" }),
        false => components::success(schemas, data.to_value()),
    };
    if !declaration.options.has_deadline
        && let Some(fields) = schema.get_mut("properties").and_then(Value::as_object_mut)
    {
        fields.remove("deadline");
    }
    let has_tag = tags::is_supported(declaration.path);
    let mut headers = vec!["Pangolin-Request-Id", "Pangolin-Revision"];
    headers.extend((has_tag && declaration.method.is_safe()).then_some("ETag"));
    let success = json!({ "description": "Success", "headers": components::headers(&headers), "content": components::content(schema) });
    let errors = error_statuses(declaration, has_tag).map(|status| status.to_string());
    let errors = errors.map(|status| (status.clone(), components::reference("responses", &status)));
    errors.chain([(declaration.status.to_string(), success)]).collect()
}

fn error_statuses(declaration: &Declaration, has_tag: bool) -> impl Iterator<Item = u16> {
    let is_authenticated = declaration.permission != Permission::Public;
    let is_write = !declaration.method.is_safe();
    let statuses = [
        (400, true),
        (401, is_authenticated),
        (403, is_authenticated),
        (404, is_authenticated),
        (408, declaration.has_body),
        (409, is_authenticated),
        (412, is_write && has_tag),
        (413, is_write),
        (500, is_authenticated),
        (503, is_authenticated),
        (504, is_write),
    ];
    statuses.into_iter().filter_map(|(status, applies)| applies.then_some(status))
}
