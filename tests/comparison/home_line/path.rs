//! The ways from a visitor to an application behind a home line.

use std::fmt;

/// Returns the setting `httpStreams` of the cluster. `PANGOLIN_TEST_UPGRADED=1` switches it off, as in a cluster of 0.6 whose upgrade is
/// not finished.
pub(super) fn has_http_streams() -> bool {
    std::env::var_os("PANGOLIN_TEST_UPGRADED").is_none()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    /// A forwarded port of the router, without the cluster.
    Direct,
    /// Requests and sessions use streams, unless [`has_http_streams`] says otherwise.
    Defaults,
    /// The setting `streams` of the site.
    Streams,
    /// The router drops UDP, so the connector uses TLS and streams automatically.
    NoUdp,
    /// The router drops UDP, and a reverse proxy refuses streams. So TCP is inside WireGuard, which is inside TLS.
    OnlyTls,
    /// Caddy in front of the forwarded port. It has no line of its own.
    Caddy,
}

impl Path {
    pub(super) const THROUGH_CLUSTER: [Self; 4] = [Self::Defaults, Self::Streams, Self::NoUdp, Self::OnlyTls];

    /// Returns the name in tables, which is also that of the site.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Defaults => "defaults",
            Self::Streams => "streams",
            Self::NoUdp => "no-udp",
            Self::OnlyTls => "only-tls",
            Self::Caddy => "caddy",
        }
    }

    pub(super) fn blocks_udp(self) -> bool {
        matches!(self, Self::NoUdp | Self::OnlyTls)
    }

    pub(super) fn has_streams(self) -> bool {
        matches!(self, Self::Streams | Self::NoUdp) || (self == Self::Defaults && has_http_streams())
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
