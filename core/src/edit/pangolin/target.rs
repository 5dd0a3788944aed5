//! Converts the paths of a target.

use serde_json::Value;

use super::{Difference, Row, fields_of};
use crate::{
    model::{TargetSpec, routing::PathMatch},
    state::changes::scheme,
    values::url_host,
};

/// Pangolin's default priority. There, it orders paths. Here, the longest path always wins.
pub const PRIORITY: u32 = 100;

/// Converts `path`, `pathMatchType`, `rewritePath` and `rewritePathType`, which must be in the row together. Here, a rewrite
/// always replaces the part of the path that has matched.
///
/// # Errors
/// The target would receive other requests than in Pangolin.
pub fn convert_paths(row: &Row, target: &mut TargetSpec) -> Result<(), Difference> {
    let kind = row.text("pathMatchType").unwrap_or("prefix");
    let invalid =
        |_| Difference::new("pathMatchType", format!("{kind:.20} is not supported: use prefix or exact"));
    let kind = kind.parse::<PathMatch>().map_err(invalid)?;
    let to = row.text("rewritePath");
    target.path = row.text("path").map(str::to_owned);
    if target.path.is_none() && kind == PathMatch::Exact {
        return Err(Difference::new(
            "pathMatchType",
            "without a path, the target gets all requests: add one, or remove this",
        ));
    }
    target.path_match_type = target.path.is_some().then_some(kind);
    let to = match (row.text("rewritePathType"), kind) {
        (Some("stripPrefix"), _) => to.or(target.path.is_some().then_some("/")),
        (None | Some("prefix"), _) | (Some("exact"), PathMatch::Exact) => to,
        _ => {
            return Err(Difference::new(
                "rewritePathType",
                "use prefix or stripPrefix, or exact with an exact path",
            ));
        }
    };
    target.rewrite_path = to.map(str::to_owned);
    Ok(())
}

/// Returns a target as an entry of a manifest.
#[must_use]
pub fn target_entry(target: TargetSpec, site: &str) -> Value {
    let url = format!("{}://{}:{}", scheme(target.method), url_host(&target.ip), target.port);
    let mut entry = fields_of(&target.into(), &["resourceId", "siteId", "method", "ip", "port"]);
    (entry["site"], entry["url"]) = (site.into(), url.into());
    entry
}
