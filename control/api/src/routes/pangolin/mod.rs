//! Pangolin's integration API.
//!
//! Requests below `/v1` use the same routes, permissions and writes as the others. Where both products have a route, its
//! handler lets a function of this module convert the body. The routes that only Pangolin has change the access settings.

mod deletion;
mod fields;
mod methods;
mod people;
mod resource;
mod responses;
mod role;
mod rule_list;
mod rule_text;
mod rules;
mod sent;
mod site;
mod target;

use http::Uri;
use pangolin_wire::{BASE_PATH, PAGE_MAX, PANGOLIN_BASE_PATH, endpoints::Parameter};

pub(crate) use self::responses::added_fields;
pub(super) use self::{
    deletion::delete,
    resource::{ResourceChange, new_resource},
    role::role_fields,
    rules::applies_rules,
    site::{new_org, new_site, site_change},
    target::{change_target, inherit_names, target},
};
use crate::{call::Call, failure::ApiFailure, route_table::Routes};

/// Number of entries on a page if a query only has `page`.
const PAGE_SIZE: u64 = 20;
/// The parameter for a search, and the lists that accept it.
pub(crate) const SEARCH: &str = "query";
pub(crate) const SEARCHABLE: [&str; 4] = ["GetSites", "GetResources", "GetOrgUsers", "GetRoles"];

pub(super) fn routes(routes: &mut Routes) {
    routes.add(site::defaults);
    methods::routes(routes);
    people::routes(routes);
    rules::routes(routes);
}

/// Returns whether a path belongs to Pangolin's API.
pub(crate) fn is_below_prefix(path: &str) -> bool {
    path.strip_prefix(PANGOLIN_BASE_PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns a function that finds out whether one of an object's names contains the searched text, in any case.
pub(super) fn search(call: &Call) -> impl Fn(&[&str]) -> bool + use<> {
    let wanted =
        call.query_pairs().into_iter().find(|(name, _)| name == SEARCH).map(|(_, text)| text.to_lowercase());
    move |names| {
        wanted.as_ref().is_none_or(|wanted| names.iter().any(|name| name.to_lowercase().contains(wanted)))
    }
}

/// Converts an address of Pangolin's API to that of the route.
pub(crate) fn native_uri(uri: &Uri) -> Result<Uri, ApiFailure> {
    let mut segments: Vec<&str> = uri.path().split('/').skip(2).collect();
    match &mut segments[..] {
        [] | [""] => segments = vec!["health"],
        [name @ "public-resource", ..] | ["org", _, name @ "public-resource", ..] => *name = "resource",
        ["org", _, name @ "public-resources", ..] => *name = "resources",
        _ => {}
    }
    let query = native_query(uri.query().unwrap_or_default())?;
    let separator = if query.is_empty() { "" } else { "?" };
    let text = format!("{BASE_PATH}/{}{separator}{query}", segments.join("/"));
    text.parse().map_err(|error| ApiFailure::invalid(format!("invalid address: {error}")))
}

/// Replaces `page` and `pageSize` with `limit` and `offset`. A larger page than the maximum gets the maximum.
fn native_query(query: &str) -> Result<String, ApiFailure> {
    let mut page = None;
    let mut size = None;
    let mut others = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=') {
            Some((name @ "page", text)) => page = Some(<u64 as Parameter>::parse(name, text)?),
            Some((name @ "pageSize", text)) => size = Some(<u64 as Parameter>::parse(name, text)?),
            Some(("limit", text)) if text.parse().is_ok_and(|limit: usize| limit > PAGE_MAX) => {
                others.push(format!("limit={PAGE_MAX}"))
            }
            _ => others.push(pair.to_owned()),
        }
    }
    if page.is_none() && size.is_none() {
        return Ok(others.join("&"));
    }
    let invalid = |message: &str| ApiFailure::invalid(message).field("page");
    if others.iter().any(|pair| pair.starts_with("limit=") || pair.starts_with("offset=")) {
        return Err(invalid("use either page and pageSize, or limit and offset"));
    }
    let skipped =
        page.unwrap_or(1).checked_sub(1).ok_or_else(|| invalid("invalid page 0: the first is 1"))?;
    let size = size.unwrap_or(PAGE_SIZE).min(PAGE_MAX as u64);
    others.push(format!("limit={size}&offset={}", skipped.saturating_mul(size)));
    Ok(others.join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_converted() {
        for (uri, expected) in [
            ("/v1", Some("/api/v1/health")),
            ("/v1/", Some("/api/v1/health")),
            ("/v1/public-resource/4/rules?limit=5", Some("/api/v1/resource/4/rules?limit=5")),
            ("/v1/org/public-resource/public-resources", Some("/api/v1/org/public-resource/resources")),
            ("/v1/org/lab/sites?page=3", Some("/api/v1/org/lab/sites?limit=20&offset=40")),
            ("/v1/orgs?pageSize=5&a=1", Some("/api/v1/orgs?a=1&limit=5&offset=0")),
            ("/v1/orgs?page=0", None),
            ("/v1/orgs?page=x", None),
            ("/v1/orgs?page=1&limit=5", None),
        ] {
            let converted = native_uri(&Uri::from_static(uri)).ok().map(|uri| uri.to_string());
            assert_eq!(converted.as_deref(), expected, "{uri}");
        }
        assert!(!is_below_prefix("/v10/orgs") && !is_below_prefix("/api/v1/orgs"));
    }
}
