//! What the log keeps about the credentials of a request: their public IDs, and enough to repeat its access check with other
//! settings.

use serde::{Deserialize, Serialize};

/// The kinds of credentials that have a public ID. Nodes store it with bincode, so variants are only appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CredentialKind {
    /// A share link.
    ShareLink,
    /// An access token of a resource.
    AccessToken,
    /// A token with which programs act as a person.
    PersonalToken,
    /// The client certificate of a device.
    Certificate,
    /// The profile of a device in the VPN.
    VpnProfile,
}

impl CredentialKind {
    /// All kinds, in their order.
    pub const ALL: [Self; 5] =
        [Self::ShareLink, Self::AccessToken, Self::PersonalToken, Self::Certificate, Self::VpnProfile];

    /// Returns the name in the API and in Postgres.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ShareLink => "share_link",
            Self::AccessToken => "access_token",
            Self::PersonalToken => "personal_token",
            Self::Certificate => "certificate",
            Self::VpnProfile => "vpn_profile",
        }
    }

    /// Returns the term for people.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::ShareLink => "share link",
            Self::AccessToken => "access token",
            Self::PersonalToken => "personal token",
            Self::Certificate => "certificate",
            Self::VpnProfile => "VPN profile",
        }
    }
}

/// A credential whose secret the client has proved. It can still be refused, for example because it has expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedCredential {
    /// Its kind.
    pub kind: CredentialKind,
    /// Its public ID.
    pub id: Box<str>,
    /// Its name at the time of the request, so that the entry is still clear after its deletion.
    pub name: Option<Box<str>>,
}

/// Which valid credentials a request had. It contains none of their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoggedCredentials {
    /// Number of factors of its session. 0: it had none.
    pub session_factors: u8,
    /// The same for its personal token.
    pub token_factors: u8,
    /// The PIN.
    pub has_pin: bool,
    /// The shared password.
    pub has_password: bool,
    /// The code of a guest.
    pub is_guest: bool,
    /// A share link.
    pub has_link: bool,
    /// An access token.
    pub has_token: bool,
    /// Whether a token was sent as Basic credentials.
    pub token_in_basic: bool,
    /// Basic credentials. `None`: it had some, which were not checked.
    pub has_basic: Option<bool>,
    /// A known device. `None`: the edge has not asked for one.
    pub has_device: Option<bool>,
    /// Whether it asked for a WebSocket.
    pub is_websocket: bool,
    /// Whether it was a CORS preflight.
    pub is_preflight: bool,
    /// Whether a page of another origin has sent it.
    pub is_cross_origin: bool,
    /// Whether a header field has named another method.
    pub overrides_method: bool,
    /// Number of factors of its VPN profile. 0: it had none.
    pub profile_factors: u8,
    /// Whether its network was admitted.
    pub is_admitted: bool,
    /// Whether it was a part of a page of another site.
    pub is_embedded: bool,
}
