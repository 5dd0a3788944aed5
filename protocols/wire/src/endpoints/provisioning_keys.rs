//! Provisioning keys.

use pangolin_core::Slug;

use super::{PageQuery, declaration::endpoints};
use crate::{CreateProvisioningKey, CreatedProvisioningKey, ProvisioningKey, ProvisioningKeyList};

endpoints! {
    /// Create a key with which connectors create their own sites.
    PutProvisioningKey(org: Slug) = PUT "/org/{orgId}/provisioning-key"
        { permission: Owner, body: CreateProvisioningKey, response: 201 CreatedProvisioningKey, recent_sign_in: true }
    /// List the provisioning keys of an organisation.
    GetProvisioningKeys(org: Slug) = GET "/org/{orgId}/provisioning-keys"
        { permission: Owner, query: PageQuery, response: 200 ProvisioningKeyList }
    /// Get a provisioning key.
    GetProvisioningKey(key: String) = GET "/provisioning-key/{provisioningKeyId}"
        { permission: Owner, response: 200 ProvisioningKey }
    /// Delete a provisioning key.
    /// Sites that were created with it remain.
    DeleteProvisioningKey(key: String) = DELETE "/provisioning-key/{provisioningKeyId}"
        { permission: Owner, response: 200 () }
}
