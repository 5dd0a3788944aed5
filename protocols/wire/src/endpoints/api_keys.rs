//! API keys.

use super::{PageQuery, declaration::endpoints};
use crate::{ApiKey, ApiKeyList, CreateApiKey, CreatedApiKey};

endpoints! {
    /// Create an API key.
    /// Its scope must not be wider than that of the caller. If a user or a user's key creates it, it belongs to this user.
    PutApiKey = PUT "/api-key"
        { permission: AnyKey, body: CreateApiKey, response: 201 CreatedApiKey, recent_sign_in: true }
    /// Get the identity and the rights of the caller.
    GetCaller = GET "/whoami" { permission: Authenticated, response: 200 crate::CallerInfo }
    /// List the API keys.
    GetApiKeys = GET "/api-keys" { permission: AnyKey, query: PageQuery, response: 200 ApiKeyList }
    /// Get an API key, without its secret.
    GetApiKey(key: String) = GET "/api-key/{apiKeyId}" { permission: Owner, response: 200 ApiKey }
    /// Delete an API key.
    DeleteApiKey(key: String) = DELETE "/api-key/{apiKeyId}" { permission: Owner, response: 200 () }
}
