//! The pages that visitors see.

use pangolin_core::ResourceId;

use super::declaration::endpoints;
use crate::{Branding, Resource, SetMaintenance, UpdateBranding};

endpoints! {
    /// Start, plan or end the maintenance of a resource.
    PostMaintenance(resource: ResourceId) = POST "/resource/{resourceId}/maintenance"
        { permission: Owner, body: SetMaintenance, response: 200 Resource, has_deadline: true }
    /// Get the name and the logo on the pages for visitors.
    GetBranding = GET "/branding" { permission: AnyKey, response: 200 Branding }
    /// Change the name or the logo on the pages for visitors.
    PostBranding = POST "/branding"
        { permission: Administrator, body: UpdateBranding, response: 200 Branding, has_deadline: true }
}
