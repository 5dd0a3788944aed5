//! Authenticates users with passwords, TOTP codes, recovery codes, passkeys and identity providers. Also issues tokens
//! for applications, and sends mail.

pub mod assertion;
pub mod mail;
pub mod oidc;
pub mod oidc_tokens;
pub mod passkey;
pub mod password;
pub mod recovery;
pub mod totp;
pub mod wireguard;
