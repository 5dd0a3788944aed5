//! API keys.

use pangolin_core::model::record::KeyScope;

use super::{PageQuery, declaration::endpoints};
use crate::{
    ApiKey, ApiKeyList, CreateApiKey, CreatedApiKey,
    operations::{Ask, Cell, Described, Field, Form, Row, Subject},
};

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
    => "key show" of ApiKey.about("Show a key, without its secret").shows(|key| key);

    /// Delete an API key.
    DeleteApiKey(key: String) = DELETE "/api-key/{apiKeyId}" { permission: Owner, response: 200 () }
    => "key delete" of ApiKey
        .about("Delete a key. It stops working immediately")
        .asks(Ask::ToWithdraw, "delete the API key {apiKeyId}")
        .form_for("Revoke", "/keys/{apiKeyId}/revoke", revocation);
}

impl Described for ApiKey {
    fn subject() -> Subject {
        Subject {
            noun: "API key",
            title: "Keys",
            key: Some(Field::reference("apiKeyId", "API key", "KEY")),
            pages: &[("API keys", "/keys")],
            empty: "There are no API keys yet.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let org = if let KeyScope::Org(org) = &self.scope { Some(org) } else { None };
        Row::new(&self.api_key_id)
            .named(&self.name)
            .of_org(org)
            .in_terminals("Key", &self.api_key_id)
            .in_terminals("Name", &self.name)
            .on_pages("API key", Cell::text(&self.name).note(&self.api_key_id))
            .cell("Scope", Self::scope_text(&self.scope))
            .on_pages("Rights", if self.read_only { "read only" } else { "read and change" })
            .on_pages("Owner", self.email.as_deref().unwrap_or("no one"))
            .cell("Created", Cell::from(self.created_at).classes("whole"))
            .cell("Expires", self.expiry())
            .in_terminals("Read-only", self.read_only)
            .in_terminals("User", self.email.as_ref())
    }
}

impl ApiKey {
    fn expiry(&self) -> Cell {
        match self.expires_at {
            None => "never".into(),
            Some(_) if self.expired => "expired".into(),
            Some(at) => Cell::from(at).classes("whole"),
        }
    }

    /// Returns a scope in words.
    #[must_use]
    pub fn scope_text(scope: &KeyScope) -> String {
        match scope {
            KeyScope::Cluster => "whole cluster".to_owned(),
            KeyScope::Org(org) => format!("organisation {org}"),
        }
    }
}

fn revocation(ApiKey { api_key_id, name, scope, .. }: &ApiKey) -> Form {
    let scope = ApiKey::scope_text(scope);
    Form::new(format!("Revoke the API key {name}"), format!("API key {name} revoked"))
        .dangerous()
        .consequence(format!("Programs with the key {api_key_id} immediately lose access to the {scope}."))
        .warning("The key can't be restored.")
        .button("Revoke the key")
}
