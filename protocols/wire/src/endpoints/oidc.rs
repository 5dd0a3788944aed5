//! The cluster as a provider of OpenID Connect.

use pangolin_core::ResourceId;

use super::declaration::endpoints;
use crate::{OidcClient, OidcKeyList, RotateOidcKey, SetOidc};

endpoints! {
    /// Show the OpenID Connect client of a resource.
    GetOidc(resource: ResourceId) = GET "/resource/{resourceId}/oidc" { permission: Owner, response: 200 OidcClient }
    /// Create or change the OpenID Connect client of a resource.
    PostOidc(resource: ResourceId) = POST "/resource/{resourceId}/oidc"
        { permission: Owner, body: SetOidc, response: 200 OidcClient, recent_sign_in: true }
    /// Delete the OpenID Connect client of a resource.
    DeleteOidc(resource: ResourceId) = DELETE "/resource/{resourceId}/oidc" { permission: Owner, response: 200 () }
    /// List the keys that sign the tokens of OpenID Connect.
    GetOidcKeys = GET "/oidc-keys" { permission: Administrator, response: 200 OidcKeyList }
    /// Replace the key that signs the tokens of OpenID Connect.
    PostOidcKeyRotation = POST "/oidc-keys/rotate"
        { permission: Administrator, body: RotateOidcKey, response: 200 OidcKeyList, optional_body: true, recent_sign_in: true }
}
