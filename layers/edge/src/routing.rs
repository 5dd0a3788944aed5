//! Changes of requests and responses by routing rules.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header, uri::PathAndQuery};
use pangolin_core::model::{
    TargetSpec,
    routing::{self, HeaderField, PathRule, Redirect},
};

use crate::{body::EdgeBody, headers::FORWARDED_PREFIX};

/// Changes of requests to a target.
#[derive(Debug)]
pub(crate) struct RequestChanges {
    /// The rule for the path, and the replacement.
    rewrite: Option<(PathRule, String)>,
    /// Value of the `Host` field.
    pub(crate) host: Option<HeaderValue>,
}

impl RequestChanges {
    /// Returns none if nothing is changed.
    pub(crate) fn of(planned: &TargetSpec) -> Option<Self> {
        let rewrite = planned.rule().zip(planned.rewrite_path.clone());
        let host = planned.host_header.as_deref().and_then(|host| HeaderValue::from_str(host).ok());
        (rewrite.is_some() || host.is_some()).then_some(Self { rewrite, host })
    }

    /// Returns the new path, and adds the replaced part to the header fields. None if the path is not changed.
    pub(crate) fn rewrite(&self, path: &PathAndQuery, headers: &mut HeaderMap) -> Option<PathAndQuery> {
        let (rule, with) = self.rewrite.as_ref()?;
        let rewritten = with_path(path, &rule.rewrite(path.path(), with)?)?;
        if let Ok(prefix) = HeaderValue::from_str(&rule.path) {
            headers.insert(FORWARDED_PREFIX, prefix);
        }
        Some(rewritten)
    }
}

/// Header fields that a resource sets.
#[derive(Debug)]
pub(crate) struct SetFields(Box<[(HeaderName, HeaderValue)]>);

impl SetFields {
    pub(crate) fn of(planned: &[HeaderField]) -> Self {
        let field = |field: &HeaderField| {
            let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
            Some((name, HeaderValue::from_str(&field.value).ok()?))
        };
        Self(planned.iter().filter_map(field).collect())
    }

    /// Replaces fields with the same names. Removes fields whose new value is empty.
    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, _) in &self.0 {
            headers.remove(name);
        }
        for (name, value) in self.0.iter().filter(|(_, value)| !value.is_empty()) {
            headers.append(name, value.clone());
        }
    }
}

/// Returns the redirect for a request with this normalized path.
pub(crate) fn redirect(
    redirect: &Redirect,
    rule: &PathRule,
    path: &PathAndQuery,
) -> Option<Response<EdgeBody>> {
    let location = HeaderValue::from_str(&redirect.location(rule, path.path(), path.query())).ok()?;
    let mut response = Response::new(EdgeBody::empty());
    *response.status_mut() = StatusCode::from_u16(redirect.status).ok()?;
    response.headers_mut().insert(header::LOCATION, location);
    Some(response)
}

/// Normalizes a path for comparisons, and keeps its query.
pub(crate) fn normalize(path: PathAndQuery) -> PathAndQuery {
    let normal = match routing::normalize(path.path()) {
        Cow::Borrowed(_) => None,
        Cow::Owned(normal) => Some(normal),
    };
    match normal {
        None => path,
        // It only contains characters that are valid in a path.
        Some(normal) => with_path(&path, &normal).unwrap_or_else(|| PathAndQuery::from_static("/")),
    }
}

fn with_path(whole: &PathAndQuery, path: &str) -> Option<PathAndQuery> {
    match whole.query() {
        Some(query) => PathAndQuery::try_from(format!("{path}?{query}")).ok(),
        None => PathAndQuery::try_from(path).ok(),
    }
}
