//! Changes several resources at once, so that one undo reverts all of it.

use std::collections::BTreeSet;

use pangolin_core::{
    ClusterState, ResourceId,
    model::{Batch, Key, ResourceSpec, Spec},
    values::counted,
};
use pangolin_wire::{UpdateResources, endpoints::PostResources};

use crate::{
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
};

/// Most resources in one request: as many as one page of their list has.
const RESOURCES_MAX: usize = 1000;

pub(super) fn routes(routes: &mut Routes) {
    routes.add(update);
}

async fn update(call: CallTo<PostResources>) -> Reply<PostResources> {
    let PostResources(org) = call.path();
    let UpdateResources { resource_ids, enabled, delete } = call.body()?;
    if !(1..=RESOURCES_MAX).contains(&resource_ids.len()) {
        let reason = format!("invalid resourceIds: name 1 to {RESOURCES_MAX} resources");
        return Err(ApiFailure::invalid(reason).field("resourceIds"));
    }
    let result = match (enabled, delete) {
        (Some(true), false) => "enabled",
        (Some(false), false) => "disabled",
        (None, true) => "deleted",
        _ => return Err(ApiFailure::invalid("use either enabled or delete").field("enabled")),
    };
    let ids: BTreeSet<ResourceId> = resource_ids.into_iter().collect();
    call.check_removal(|view| {
        ids.iter().try_for_each(|id| match view.resource(*id)? {
            resource if resource.org == org => Ok(()),
            _ => Err(ApiFailure::not_found(&Key::Resource(*id).object())),
        })
    })?;
    // This also runs on the state after pending deadlines, in which some of the resources might not exist.
    let change = |state: &ClusterState| {
        let mut batch = Batch::default();
        for id in &ids {
            let key = Key::Resource(*id);
            let Some(before) = state.resource_spec(*id) else { continue };
            let after = enabled.map(|enabled| Spec::from(ResourceSpec { enabled, ..before.clone() }));
            batch.set(state, key, after.as_ref());
        }
        Ok(batch)
    };
    let changed = call.write(&Key::Org(org.clone()), change).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("{} {result}", counted(ids.len(), "resource"))))
}
