//! Authenticates users with passwords, TOTP codes, recovery codes, passkeys and identity providers. Also sends mail.

pub mod assertion;
pub mod mail;
pub mod oidc;
pub mod passkey;
pub mod password;
pub mod recovery;
pub mod totp;
pub mod wireguard;
