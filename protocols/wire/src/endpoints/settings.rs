//! All settings of an object.

use pangolin_core::{
    ResourceId, SiteId, TargetId,
    model::{ResourceSpec, SiteSpec, TargetSpec},
};

use super::declaration::endpoints;
use crate::{AnySettings, ObjectName, SettingsChange, SettingsOf};

endpoints! {
    /// Get all settings of an object of any kind.
    GetObjectSettings(object: ObjectName) = GET "/settings/{object}"
        { permission: Owner, response: 200 AnySettings }
    /// Change the given settings of an object of any kind. Each setting needs the same rights as in its own route.
    PostObjectSettings(object: ObjectName) = POST "/settings/{object}"
        { permission: Owner, body: AnySettings, response: 200 AnySettings, has_deadline: true }

    /// Get all settings of a site.
    GetSiteSettings(site: SiteId) = GET "/site/{siteId}/settings"
        { permission: Owner, response: 200 SettingsOf<SiteSpec> }
    /// Change the given settings of a site.
    PostSiteSettings(site: SiteId) = POST "/site/{siteId}/settings" {
        permission: Owner, body: SettingsChange<SiteSpec>, response: 200 SettingsOf<SiteSpec>,
        has_deadline: true
    }
    /// Get all settings of a resource.
    GetResourceSettings(resource: ResourceId) = GET "/resource/{resourceId}/settings"
        { permission: Owner, response: 200 SettingsOf<ResourceSpec> }
    /// Change the given settings of a resource.
    PostResourceSettings(resource: ResourceId) = POST "/resource/{resourceId}/settings" {
        permission: Owner, body: SettingsChange<ResourceSpec>, response: 200 SettingsOf<ResourceSpec>,
        recent_sign_in: true, has_deadline: true
    }
    /// Get all settings of a target.
    GetTargetSettings(target: TargetId) = GET "/target/{targetId}/settings"
        { permission: Owner, response: 200 SettingsOf<TargetSpec> }
    /// Change the given settings of a target.
    PostTargetSettings(target: TargetId) = POST "/target/{targetId}/settings" {
        permission: Owner, body: SettingsChange<TargetSpec>, response: 200 SettingsOf<TargetSpec>,
        has_deadline: true
    }
}
