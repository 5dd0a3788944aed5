//! Request bodies: limits for their size and for the time to receive them, and their parser.

use std::time::Duration;

use http::{HeaderMap, header};
use pangolin_core::{ClusterState, decode_text};
use pangolin_wire::{Code, JsonObject, REQUEST_BODY_MAX, limits::TooManyValues};
use serde::de::DeserializeOwned;
use serde_json::{Value, error::Category};

use crate::{caller::Caller, failure::ApiFailure};

/// Limits for the body of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BodyLimits {
    pub(crate) bytes: usize,
    pub(crate) time: Duration,
    /// Whether an administrator of the cluster sends a body that can be large.
    pub(crate) is_privileged: bool,
}

const DEFAULT_LIMITS: BodyLimits =
    BodyLimits { bytes: REQUEST_BODY_MAX, time: Duration::from_secs(10), is_privileged: false };
/// Time to receive the body for an endpoint that declares a larger limit.
const LARGE_BODY_TIME: Duration = Duration::from_secs(60);

/// The limits for a request to an endpoint that accepts `bytes`. Only callers with rights can send large bodies. The right to
/// read is enough, because of the dry run of a manifest.
pub(crate) fn limits(bytes: usize, state: &ClusterState, headers: &HeaderMap, caller: &Caller) -> BodyLimits {
    if bytes <= REQUEST_BODY_MAX {
        return BodyLimits { bytes, ..DEFAULT_LIMITS };
    }
    let principal =
        caller.credentials.verify(headers.get(header::AUTHORIZATION), state, crate::routes::now());
    match principal.map(|principal| principal.rights) {
        Ok(rights) if !rights.is_empty() => {
            BodyLimits { bytes, time: LARGE_BODY_TIME, is_privileged: rights.for_changes().cluster.is_some() }
        }
        _ => DEFAULT_LIMITS,
    }
}

/// Returns the text of a body. Scripts send files as an editor has saved them.
pub(crate) fn decode(body: &[u8]) -> Result<String, ApiFailure> {
    decode_text(body)
        .map_err(|error| ApiFailure::invalid(format!("the request body is not valid JSON: {error}")))
}

/// Rejects an empty body: an empty file or variable in a script must not reset any settings.
pub(crate) fn reject_empty(body: &str) -> Result<(), ApiFailure> {
    if body.is_empty() {
        return Err(ApiFailure::invalid("missing request body: nothing was changed")
            .hint("Send a JSON object. To use the defaults of all fields, send {}."));
    }
    Ok(())
}

/// Returns the refusal of a body that would need too much memory.
pub(crate) fn too_many_values(error: TooManyValues) -> ApiFailure {
    let text = error.to_string();
    match error {
        TooManyValues::InList { path } => ApiFailure { field: Some(path), ..ApiFailure::invalid(text) },
        TooManyValues::InTotal { .. } | TooManyValues::ForSize { .. } => {
            ApiFailure::new(Code::TooLarge, format!("the request body has {text}"))
        }
    }
}

/// Parses the body of a request. An empty body is the same as an empty object.
pub(crate) fn parse<T: DeserializeOwned>(body: &str) -> Result<T, ApiFailure> {
    let body = if body.is_empty() { "{}" } else { body };
    let json = &mut serde_json::Deserializer::from_str(body);
    let JsonObject(value) = serde_path_to_error::deserialize(&mut *json).map_err(invalid_json)?;
    json.end().map_err(|error| {
        ApiFailure::invalid(format!("the request body contains more than one JSON value: {error}"))
    })?;
    Ok(value)
}

/// Warns about the fields that a valid body contains twice with different values: directly, and in `settings`, which wins.
pub(crate) fn overridden_fields(body: &str) -> Vec<String> {
    if body.len() > REQUEST_BODY_MAX || !body.contains("\"settings\"") {
        return Vec::new();
    }
    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let warn = |path| {
        format!("{path} has no effect, because settings.{path} has another value: send only one of them")
    };
    conflicts(&body, &body["settings"]).into_iter().map(warn).collect()
}

/// Returns the paths of the values that two objects both contain, and that differ.
fn conflicts(direct: &Value, settings: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    for (name, winner) in settings.as_object().into_iter().flatten() {
        let loser = &direct[name];
        if loser.is_object() && winner.is_object() {
            paths.extend(conflicts(loser, winner).into_iter().map(|path| format!("{name}.{path}")));
        } else if !loser.is_null() && loser != winner {
            paths.push(name.clone());
        }
    }
    paths
}

fn invalid_json(error: serde_path_to_error::Error<serde_json::Error>) -> ApiFailure {
    let path = error.path().to_string();
    let error = error.into_inner();
    if error.classify() != Category::Data {
        return ApiFailure::invalid(format!("the request body is not valid JSON: {error}"));
    }
    let text = error.to_string();
    // For these errors, the path ends at the object that should contain the field once.
    let named = ["missing field `", "duplicate field `"].iter().find_map(|start| text.strip_prefix(start));
    let named = named.and_then(|rest| rest.split('`').next());
    let (message, field) = match path.as_str() {
        "." => (format!("invalid request: {text}"), named.map(str::to_owned)),
        path => {
            let field = named.map_or_else(|| path.to_owned(), |name| format!("{path}.{name}"));
            (format!("invalid request at {path}: {text}"), Some(field))
        }
    };
    ApiFailure { field, ..ApiFailure::invalid(message) }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn a_field_that_settings_overrides_is_named() {
        for (body, expected) in [
            (r#"{"enabled": false, "settings": {"enabled": true}}"#, Some("enabled")),
            (
                r#"{"access": {"device": true}, "settings": {"access": {"device": false}}}"#,
                Some("access.device"),
            ),
            (r#"{"access": {"device": true}, "settings": {"access": {"public": false}}}"#, None),
            (r#"{"enabled": true, "name": null, "settings": {"enabled": true, "name": "a"}}"#, None),
            (r#"{"name": "settings"}"#, None),
        ] {
            let warnings = overridden_fields(body);
            let paths: Vec<&str> = warnings.iter().filter_map(|text| text.split(' ').next()).collect();
            assert_eq!(paths, Vec::from_iter(expected), "{body}");
        }
    }
    use crate::caller::Credentials;

    #[test]
    fn only_known_callers_can_send_a_large_body() {
        let operator = || Credentials::LocalOperator("root".to_owned());
        let large = BodyLimits { bytes: 2 * REQUEST_BODY_MAX, time: LARGE_BODY_TIME, is_privileged: true };
        let headers =
            HeaderMap::from_iter([(header::AUTHORIZATION, HeaderValue::from_static("Bearer unknown.key"))]);
        for (bytes, credentials, expected) in [
            (large.bytes, operator(), large),
            (large.bytes, Credentials::Bearer, DEFAULT_LIMITS),
            (REQUEST_BODY_MAX, operator(), DEFAULT_LIMITS),
        ] {
            let caller = Caller { credentials, remote: None };
            assert_eq!(limits(bytes, &ClusterState::default(), &headers, &caller), expected);
        }
    }

    #[test]
    fn errors_name_the_field() {
        for (body, field) in [
            (r#"{"siteId": 1, "ip": "a", "port": 70000}"#, Some("port")),
            (r#"{"siteId": 1, "ip": "a"}"#, Some("port")),
            (r#"{"siteId": 1, "siteId": 2}"#, Some("siteId")),
            (r#"{"healthCheck": {"interval": "x"}}"#, Some("healthCheck.interval")),
            (r#"{"healthCheck": {"intervall": 5}}"#, Some("healthCheck.intervall")),
            (r#"{"colour": 1}"#, Some("colour")),
            (r#"{"port": "#, None),
            ("[]", None),
        ] {
            let failure = parse::<pangolin_wire::CreateTarget>(body).expect_err(body);
            assert_eq!(failure.field.as_deref(), field, "{body}");
        }
        let failure = parse::<pangolin_wire::SetHeaders>(r#"{"requestHeaders": [{"value": "x"}]}"#);
        assert_eq!(failure.expect_err("no name").field.as_deref(), Some("requestHeaders[0].name"));
    }
}
