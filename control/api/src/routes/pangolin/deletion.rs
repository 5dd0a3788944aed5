//! Deletes organisations and sites. Below `/v1`, this includes the objects that use them, as in Pangolin.

use std::collections::BTreeSet;

use pangolin_core::{ClusterState, model::Key};
use pangolin_wire::endpoints::Parameter;

use crate::{call::Call, failure::ApiFailure, response::ApiResponse, routes::domain::deleted_with_it};

/// Deletes an organisation or a site.
pub(crate) async fn delete(call: &Call, key: Key) -> Result<ApiResponse<()>, ApiFailure> {
    let message = format!("{} deleted", call.name(&key));
    if !call.request.is_pangolin {
        return Ok(ApiResponse::without_data(call.delete(key).await?.revision, message));
    }
    let mut with_resources = false;
    // An ignored parameter, such as `dryRun`, could delete more than the caller expects.
    for (name, text) in call.query_pairs() {
        if name != "deleteResources" || !matches!(key, Key::Site(_)) {
            return Err(ApiFailure::invalid(format!(
                "unknown parameter {name:?}: use only deleteResources, and only for a site"
            )));
        }
        with_resources = <bool as Parameter>::parse(&name, &text)?;
    }
    let changed = call.delete_with(&key, |state| dependents(state, &key, with_resources)).await?;
    let warnings = deleted_with_it(&call.state, &changed);
    Ok(ApiResponse::without_data(changed.revision, message).with_warnings(warnings))
}

/// Returns the objects that prevent the deletion of an organisation or a site.
fn dependents(state: &ClusterState, key: &Key, with_resources: bool) -> BTreeSet<Key> {
    // A network is nothing without its site, so its resource is always deleted.
    let networks = |site| state.networks_at(site).map(|(id, _)| Key::Resource(id));
    match key {
        Key::Site(id) if with_resources => {
            state.targets_at(*id).map(|target| Key::Resource(target.resource)).chain(networks(*id)).collect()
        }
        Key::Site(id) => {
            state.targets_at(*id).map(|target| Key::Target(target.id)).chain(networks(*id)).collect()
        }
        _ => {
            let sites = state.sites().keys().copied().map(Key::Site);
            let resources = state.resources().keys().copied().map(Key::Resource);
            let domains = state.domains().keys().copied().map(Key::Domain);
            let is_owned = |other: &Key| matches!(key, Key::Org(org) if state.owner(other) == Some(org));
            sites.chain(resources).chain(domains).filter(is_owned).collect()
        }
    }
}
