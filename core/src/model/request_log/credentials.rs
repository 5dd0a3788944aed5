//! What the log keeps about the credentials of a request, so that its access check can be repeated with other settings.

use serde::{Deserialize, Serialize};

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
