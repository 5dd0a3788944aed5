//! The associated data (AAD) of the encrypted secrets for signing in. It binds a secret to its purpose.

use pangolin_core::{
    Slug, UserId,
    model::{Key, record::Sealed},
    values::SessionId,
};
use pangolin_peer::keys::{Keyring, KeyringError};

/// The password for the mail server.
pub const MAIL_SERVER: &str = "mail server";

/// A key that signs tokens of OpenID Connect.
pub const OIDC_KEY: &str = "key for OpenID Connect";

/// The secret of a user's authenticator app.
#[must_use]
pub fn totp(user: UserId) -> String {
    format!("totp|{user}")
}

/// The client secret at an identity provider.
#[must_use]
pub fn identity_provider(id: &Slug) -> String {
    format!("identity provider|{id}")
}

/// The refresh token of a session at an identity provider.
#[must_use]
pub fn refresh_token(session: SessionId) -> String {
    format!("refresh token|{session}")
}

/// The password of the connection to Postgres or Valkey, or the refresh token for the mail server.
#[must_use]
pub fn password(key: &Key) -> String {
    format!("password|{key:?}")
}

/// Decrypts a text that was encrypted for a purpose.
///
/// # Errors
/// This node lacks the key, or the secret has another purpose.
pub fn open_text(keyring: &Keyring, sealed: &Sealed, purpose: &str) -> Result<String, KeyringError> {
    let bytes = keyring.open(sealed, purpose)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
