//! The associated data (AAD) of the encrypted secrets for signing in. It binds a secret to its purpose.

use pangolin_core::{Slug, UserId, id::SessionId};

/// The password for the mail server.
pub const MAIL_SERVER: &str = "mail server";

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
