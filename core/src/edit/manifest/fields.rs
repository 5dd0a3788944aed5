//! The names of settings in documents.

use std::collections::BTreeSet;

use crate::{
    model::{Form, Kind, Shape},
    values::{cut, similar::similar_name},
};

/// The settings that follow from the position of an object in the document.
pub(super) const BY_POSITION: [&str; 5] = ["orgId", "niceId", "manifest", "baseDomain", "resourceId"];

/// Returns the field of the document from which a setting is derived, if it has no field of its own. Empty: it follows from
/// the position of the object in the document.
pub(super) fn derived_from(kind: Kind, setting: &str) -> Option<&'static str> {
    Some(match (kind, setting) {
        _ if BY_POSITION.contains(&setting) => "",
        (Kind::Resource, "origin") | (Kind::Site, "blueprintWarnings" | "blueprintRefusals") => "",
        (Kind::Role, "name" | "administrators") => "",
        (Kind::Resource, "ruleIds") | (_, "sentValues") => "",
        (Kind::Resource, "fullDomain" | "domainId") => "host",
        (Kind::Target, "method" | "ip" | "port") => "url",
        (Kind::Site, "connectorId") => "credentials.id",
        (Kind::Site, "connectorSecret" | "importedSecret") => "credentials.secret",
        _ => return None,
    })
}

/// Returns the name of a setting in documents: `health_check` for `healthCheck`, and `site` for `siteId`.
pub(super) fn file_name(setting: &str, shape: &Shape) -> String {
    let is_reference = matches!(shape.form, Form::Reference(_));
    let setting = setting.strip_suffix("Id").filter(|_| is_reference).unwrap_or(setting);
    let mut name = String::with_capacity(setting.len() + 2);
    for c in setting.chars() {
        name.extend(c.is_ascii_uppercase().then_some('_'));
        name.push(c.to_ascii_lowercase());
    }
    name
}

/// Translates the path of a setting, such as `redirects[0].keepPath`, to the path in documents.
pub(super) fn file_path(kind: Kind, setting: &str) -> String {
    if let Some(field) = derived_from(kind, setting) {
        return if field.is_empty() { file_name(setting, kind.shape()) } else { field.to_owned() };
    }
    let mut shape = Some(kind.shape());
    let translate = |part: &str| {
        let (name, position) = part.split_at(part.find('[').unwrap_or(part.len()));
        let is_field = shape.is_some_and(|shape| matches!(shape.form, Form::Object(_)));
        let field = shape.and_then(|shape| shape.field(name));
        shape = field.map(|field| if let Form::List(item) = &field.form { item } else { field });
        field.filter(|_| is_field).map_or_else(|| part.to_owned(), |field| file_name(name, field) + position)
    };
    setting.split('.').map(translate).collect::<Vec<_>>().join(".")
}

/// Returns the error text for an unknown field, with the most similar name, or else with all names.
pub(crate) fn unknown(name: &str, known: impl IntoIterator<Item = String>) -> String {
    let name = cut(name, 64);
    let known = known.into_iter().collect::<BTreeSet<_>>();
    match similar_name(&name, known.iter().map(String::as_str)) {
        Some(similar) => format!("unknown field {name:?}: did you mean {similar}?"),
        None => format!("unknown field {name:?}: use {}", Vec::from_iter(known).join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_settings_are_translated() {
        for (kind, setting, expected) in [
            (Kind::Target, "siteId", "site"),
            (Kind::Target, "ip", "url"),
            (Kind::Target, "healthCheck.unhealthyThreshold", "health_check.unhealthy_threshold"),
            (Kind::Resource, "redirects[1].keepPath", "redirects[1].keep_path"),
            (Kind::Resource, "ports.53/udp.perSource", "ports.53/udp.per_source"),
            (Kind::Resource, "access.basic.Ada.L", "access.basic.Ada.L"),
            (Kind::Resource, "niceId", "nice_id"),
            (Kind::Site, "", ""),
        ] {
            assert_eq!(file_path(kind, setting), expected);
        }
    }
}
