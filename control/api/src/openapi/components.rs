//! The parts of the OpenAPI document that operations share: envelopes, errors and headers.

use pangolin_wire::{Code, Envelope};
use schemars::JsonSchema as _;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::schemas::{Schemas, visit};

pub(super) const INTRODUCTION: &str = "Every node serves this API on the control host. `PUT` creates, `POST` changes, \
    `GET` reads and `DELETE` removes; `HEAD` works wherever `GET` does. A request body is a JSON object of at most \
    256 KiB, and unknown fields are rejected. Ignore unknown fields in responses: later versions add some.\n\n\
    Operations with `x-deadline` accept the prefix `/revert-after/TIME` between the base path and their own, with a time \
    from `1s` to `365d` such as `2h`. The cluster then reverts the change after this time, and the response has the field \
    `deadline`. All other operations refuse the prefix before they have any effect.\n\n\
    Operations with `x-preview` accept the prefix `/preview` after the base path, also before `/revert-after`. They then change \
    nothing, and `data.effects` says who would get in.";

/// Status and description of each error, with its codes.
const ERRORS: [(u16, &str); 11] = [
    (
        400,
        "`invalid`: the request is invalid. `field` names the parameter, header or field, if there is one.",
    ),
    (401, "`unauthorized`: the API key is missing or invalid."),
    (403, "`forbidden`: the caller does not have the right. See `reason`."),
    (404, "`not_found`: the object does not exist, or belongs to another organisation."),
    (408, "`request_timeout`: the body did not arrive in time."),
    (409, "`conflict`: the state does not allow this, for example because a name is taken. See `reason`."),
    (412, "`precondition_failed`: the object has changed since it had the `ETag` in `If-Match`."),
    (413, "`too_large`: the body or the change is larger than the limit."),
    (500, "`internal`: an error of the node. Its log has details."),
    (503, "`not_appended` or `behind`: nothing was changed. Repeat the request, or use another node."),
    (504, "`outcome_unknown` or `not_visible_yet`: repeat the request with the same `Pangolin-Request-Id`."),
];

pub(super) fn reference(section: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{section}/{name}") })
}

pub(super) fn content(schema: impl Serialize) -> Value {
    json!({ "application/json": { "schema": schema } })
}

pub(super) fn headers(names: &[&str]) -> Map<String, Value> {
    names.iter().map(|name| ((*name).to_owned(), reference("headers", name))).collect()
}

/// The section `components`, without the schemas of bodies and data.
pub(super) fn all(schemas: &mut Schemas) -> Value {
    let errors: Map<_, _> =
        ERRORS.iter().map(|(status, text)| (status.to_string(), error(*status, text))).collect();
    let text = json!({ "type": "string" });
    let uuid = json!({ "type": "string", "format": "uuid" });
    let parameter = |name: &str, schema: &Value, description: &str| {
        (
            name.to_owned(),
            json!({ "name": name, "in": "header", "schema": schema, "description": description }),
        )
    };
    let header = |schema: &Value, description: &str| json!({ "required": true, "schema": schema, "description": description });
    json!({
        "securitySchemes": {
            "apiKey": {
                "type": "http",
                "scheme": "bearer",
                "description": "`ID.SECRET`, from `pangolinctl key create`. The local socket of a node needs no key.",
            },
        },
        "parameters": Map::from_iter([
            parameter(
                "Pangolin-Request-Id",
                &uuid,
                "A random UUID. A change that is repeated with the same ID is made only once.",
            ),
            parameter(
                "Pangolin-Min-Revision",
                &json!({ "type": "string", "pattern": "^([0-9]+\\.[0-9]+|latest)$" }),
                "Use a state that is at least as new as this `Pangolin-Revision`. `latest` includes all acknowledged \
                 changes. The status is 503 if this takes more than 2 s.",
            ),
            parameter(
                "Prefer",
                &json!({ "type": "string", "examples": ["latest"] }),
                "With `latest`, include all acknowledged changes if the leader can be reached within 1 s.",
            ),
            parameter(
                "Pangolin-Until-Served",
                &json!({ "type": "string", "pattern": "^[0-9]+(ms|s)?$", "examples": ["10s"] }),
                "Respond when all reachable nodes and the affected connectors serve the revision, or after this time \
                 (at most 30 s). The field `served` has the result.",
            ),
            parameter(
                "Pangolin-Confirm",
                &text,
                "The harms that you accept, with commas between them: the `confirmation` or the `code` of each entry in \
                 `harms` of the response with status 409.",
            ),
            parameter(
                "Pangolin-Message",
                &text,
                "A text that the history shows with the change, such as a commit: at most 1024 bytes of UTF-8. Encode `%`, \
                 line breaks and bytes outside ASCII as `%XX`.",
            ),
            parameter("If-Match", &text, "Make the change only if the object still has this `ETag`."),
        ]),
        "headers": {
            "Pangolin-Request-Id": header(&uuid, "The ID in the request, or a new one."),
            "Pangolin-Revision": header(
                &json!({ "type": "string", "pattern": "^[0-9]+\\.[0-9]+$" }),
                "The revision of the data: `LINEAGE.INDEX`.",
            ),
            "ETag": header(&text, "Identifies the settings of the object, for `If-Match`."),
            "Retry-After": header(&json!({ "type": "integer" }), "Seconds to wait before you repeat the request."),
            "WWW-Authenticate": header(&text, "The scheme `Bearer`."),
        },
        "responses": errors,
        "schemas": envelopes(schemas),
    })
}

fn error(status: u16, description: &str) -> Value {
    let mut names = vec!["Pangolin-Request-Id"];
    names.extend((status == Code::Unauthorized.status()).then_some("WWW-Authenticate"));
    names.extend((status == Code::Behind.status()).then_some("Retry-After"));
    json!({ "description": description, "headers": headers(&names), "content": content(reference("schemas", "Failure")) })
}

/// Returns the schema `Success` with this data. Some generators of clients ignore fields next to `allOf`.
pub(super) fn success(schemas: &mut Schemas, data: Value) -> Value {
    let mut schema = envelopes(schemas)["Success"].take();
    visit(&mut schema, &mut |object| drop(object.remove("description")));
    schema["properties"]["data"] = data;
    schema
}

/// The schemas `Success` and `Failure`, each with the fields of [`Envelope`] that it uses.
fn envelopes(schemas: &mut Schemas) -> Value {
    let all = Envelope::<Value>::json_schema(&mut schemas.responses).to_value();
    let envelope = |description: &str, is_success: bool, required: &[&str], optional: &[&str]| {
        let required = [&["data", "success", "error", "message", "status"], required].concat();
        let fields = required.iter().chain(optional).map(|name| (*name, all["properties"][name].clone()));
        let mut properties: Value = fields.collect();
        properties["success"]["const"] = is_success.into();
        properties["error"]["const"] = (!is_success).into();
        json!({ "description": description, "type": "object", "properties": properties, "required": required })
    };
    json!({
        "Success": envelope("The envelope of a successful response.", true, &[], &["warnings", "advice", "harms", "served", "deadline"]),
        "Failure": envelope("The envelope of an error.", false, &["code", "requestId"], &["reason", "field", "hint", "warnings", "advice", "harms"]),
    })
}
