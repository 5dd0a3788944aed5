//! The associated data (AAD) of encrypted secrets. It binds a secret to its purpose, so that it can't be decrypted in another
//! place.

use pangolin_core::{ClusterState, HostName, TokenId, model::cluster::keyring::SealedPlace};
pub use pangolin_web::seal::password;
use pangolin_web::seal::{MAIL_SERVER, identity_provider, refresh_token, totp};

/// The nodes' certificate authority.
pub const AUTHORITY: &str = "authority";
/// The internal certificate issuer.
pub const ISSUER: &str = "issuer";

/// The secret of a join token.
#[must_use]
pub fn token(id: TokenId) -> String {
    format!("token|{id}")
}

/// The private key of a gateway of the VPN.
#[must_use]
pub fn gateway(index: usize) -> String {
    format!("gateway|{index}")
}

/// The key that signs a DNS zone.
#[must_use]
pub fn zone_key(zone: &HostName) -> String {
    format!("zone key|{zone}")
}

/// A shared secret for zone transfers.
#[must_use]
pub fn transfer_key(name: &HostName) -> String {
    format!("transfer key|{name}")
}

/// The key of the account at a directory.
#[must_use]
pub fn account(directory: &str) -> String {
    format!("account|{directory}")
}

/// The key of the account that the one at a directory is bound to.
#[must_use]
pub fn external_account(directory: &str) -> String {
    format!("external account|{directory}")
}

/// The API token with which nodes move a floating address.
#[must_use]
pub fn floating_token(address: std::net::IpAddr) -> String {
    format!("floating token|{address}")
}

/// The private key of a certificate for these names.
#[must_use]
pub fn certificate(names: &[HostName]) -> String {
    let mut names: Vec<&str> = names.iter().map(HostName::as_str).collect();
    names.sort_unstable();
    format!("certificate|{}", names.join(","))
}

/// The associated data of the secret at a place of the state. None if there is no secret.
#[must_use]
pub fn place(state: &ClusterState, place: &SealedPlace) -> Option<String> {
    Some(match place {
        SealedPlace::Authority | SealedPlace::NextAuthority => AUTHORITY.to_owned(),
        SealedPlace::InternalIssuer => ISSUER.to_owned(),
        SealedPlace::Token(id) => token(*id),
        SealedPlace::Certificate(id) => certificate(&state.certificates().get(id)?.names),
        SealedPlace::Order(id) => certificate(&state.issuance().renewals.get(id)?.names),
        SealedPlace::Account(directory) | SealedPlace::NextAccount(directory) => account(directory),
        SealedPlace::External(directory) => external_account(directory),
        SealedPlace::Totp(user) => totp(*user),
        SealedPlace::IdentityProvider(id) => identity_provider(id),
        SealedPlace::RefreshToken(_, session) => refresh_token(*session),
        SealedPlace::Gateway(index) => gateway(*index),
        SealedPlace::FloatingToken(address) => floating_token(*address),
        SealedPlace::OidcKey(_) => pangolin_web::seal::OIDC_KEY.to_owned(),
        SealedPlace::MailServer => MAIL_SERVER.to_owned(),
        SealedPlace::Password(key) => password(key),
        SealedPlace::ZoneKey(zone) | SealedPlace::NextZoneKey(zone) => zone_key(zone),
        SealedPlace::TransferKey(name) => transfer_key(name),
    })
}
