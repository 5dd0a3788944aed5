//! `ETag` and `If-Match`: a client can change an object on condition that it has not changed since the client read it.

use std::fmt::Write as _;

use http::HeaderValue;
use pangolin_core::{
    ClusterState,
    model::{Key, Spec, record::Digest},
};
use pangolin_wire::{Code, ObjectName};

use crate::failure::ApiFailure;

/// Converts the text of a parameter to the object that it names.
type ParseObject = fn(&str) -> Option<Key>;

/// The parser for the last parameter of a path, if this kind of object has an `ETag`.
fn parser(pattern: &str) -> Option<ParseObject> {
    // Access settings and maintenance are part of the `ETag` of their resource.
    let object = ["/access", "/settings", "/maintenance", "/rename", "/oidc"]
        .iter()
        .find_map(|end| pattern.strip_suffix(end));
    let last = object.unwrap_or(pattern).rsplit('/').next()?;
    Some(match last {
        "{orgId}" => |text| text.parse().ok().map(Key::Org),
        "{userId}" => |text| text.parse().ok().map(Key::User),
        "{roleId}" => |text| text.parse().ok().map(Key::Role),
        "{apiKeyId}" => |text| text.parse().ok().map(Key::ApiKey),
        "{siteId}" => |text| text.parse().ok().map(Key::Site),
        "{domainId}" => |text| text.parse().ok().map(Key::Domain),
        "{resourceId}" => |text| text.parse().ok().map(Key::Resource),
        "{targetId}" => |text| text.parse().ok().map(Key::Target),
        "{object}" => |text| text.parse().ok().map(|ObjectName(key)| key),
        _ => return None,
    })
}

/// Whether a path names an object with an `ETag`.
pub(crate) fn is_supported(pattern: &str) -> bool {
    parser(pattern).is_some() || is_manifest(pattern)
}

/// Whether a path names a manifest. Its `ETag` covers many objects, so its handlers compute and compare it.
pub(crate) fn is_manifest(pattern: &str) -> bool {
    pattern.ends_with("/{manifest}")
}

/// The object in a path, if this kind of object has an `ETag`.
pub(crate) fn object(pattern: &str, parameters: &[(&'static str, String)]) -> Option<Key> {
    parser(pattern)?(&parameters.last()?.1)
}

/// A value for the `ETag` header.
pub(crate) fn text(tag: &Digest) -> String {
    let mut text = String::from("\"");
    for byte in tag.0 {
        // Writing to a string can't fail.
        let _ = write!(text, "{byte:02x}");
    }
    text + "\""
}

/// Checks the condition in `If-Match`, if there is one.
///
/// # Errors
/// The object has changed, or the path does not support `If-Match`.
pub(crate) fn condition(
    header: Option<&HeaderValue>,
    object: Option<&Key>,
    state: &ClusterState,
) -> Result<(), ApiFailure> {
    let Some(header) = header else { return Ok(()) };
    let wanted = header.to_str().unwrap_or_default();
    // This matches any state. Whether the object exists is always checked.
    if wanted.trim() == "*" {
        return Ok(());
    }
    let object = object.ok_or_else(|| {
        ApiFailure::invalid("this request does not support the header If-Match")
            .field("If-Match")
            .hint("Use it with POST and DELETE on paths for which GET returns an ETag.")
    })?;
    let tag = state.spec(object).map(Spec::tag).ok_or_else(|| ApiFailure::missing(object))?;
    if wanted.split(',').any(|one| one.trim() == text(&tag)) {
        return Ok(());
    }
    Err(changed(object))
}

/// The error if the object is not the one that the client has read.
pub(crate) fn changed(object: &Key) -> ApiFailure {
    ApiFailure::new(Code::PreconditionFailed, format!("{object} has changed since it was read"))
        .hint("Read it again, and use the new ETag.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_objects_have_tags() {
        let cases = [
            ("/target/{targetId}", vec![("targetId", "5")], Some("target 5")),
            ("/target/{targetId}/share", vec![("targetId", "5")], None),
            ("/resource/{resourceId}/access", vec![("resourceId", "4")], Some("resource 4")),
            ("/target/{targetId}", vec![("targetId", "x")], None),
            ("/org/{orgId}/sites", vec![("orgId", "lab")], None),
            ("/org/{orgId}/user/{userId}", vec![("orgId", "lab"), ("userId", "7")], Some("user 7")),
            ("/org/{orgId}/site/{niceId}", vec![("orgId", "lab"), ("niceId", "home")], None),
            ("/orgs", vec![], None),
        ];
        for (pattern, parameters, expected) in cases {
            let parameters: Vec<_> =
                parameters.into_iter().map(|(name, text)| (name, text.to_owned())).collect();
            let found = object(pattern, &parameters).map(|object| object.to_string());
            assert_eq!(found.as_deref(), expected, "{pattern}");
        }
    }
}
