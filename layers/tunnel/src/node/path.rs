//! Selects the path of a TCP flow to a site: a stream or WireGuard. Pure.
//!
//! This is only the first choice. If it does not respond in time, `dial` also tries the other one, because a network can begin to block
//! TCP or UDP at any time. A relayed flow brings its class along, so the node with the tunnel selects as it does for its own.

use pangolin_core::plan::SiteTunnel;

use crate::streams::FlowClass;

/// What carries a flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    Stream,
    WireGuard,
}

/// Which flows the operator wants in streams while UDP works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StreamScope {
    Nothing,
    Requests,
    Everything,
}

impl StreamScope {
    pub(super) fn of(site: &SiteTunnel) -> Self {
        if site.uses_streams {
            Self::Everything
        } else if site.uses_http_streams {
            Self::Requests
        } else {
            Self::Nothing
        }
    }
}

/// What the path depends on, apart from the flow.
#[derive(Clone, Copy, Debug)]
pub(super) struct TunnelCondition {
    pub scope: StreamScope,
    /// Whether WireGuard's datagrams travel in a WebSocket, because the site has no UDP.
    pub is_over_tls: bool,
    /// Whether a stream connection responds, and has room.
    pub has_connection: bool,
}

/// Returns the path that a new flow tries first.
pub(super) fn select(class: FlowClass, tunnel: TunnelCondition) -> Path {
    match (tunnel.scope, class) {
        _ if !tunnel.has_connection => Path::WireGuard,
        // Otherwise, two TCPs would react to the same congestion.
        _ if tunnel.is_over_tls => Path::Stream,
        (StreamScope::Everything, _) | (StreamScope::Requests, FlowClass::Requests) => Path::Stream,
        // In WireGuard, a lost packet of a download does not delay a keystroke.
        (StreamScope::Requests, FlowClass::Session) | (StreamScope::Nothing, _) => Path::WireGuard,
    }
}

#[test]
fn each_condition_has_its_path() {
    use Path::{Stream, WireGuard};
    use StreamScope::{Everything, Nothing, Requests};

    for (what, scope, is_over_tls, has_connection, of_request, of_session) in [
        ("the default", Requests, false, true, Stream, WireGuard),
        ("an idle site that has lost its connection", Requests, false, false, WireGuard, WireGuard),
        ("the site's setting", Everything, false, true, Stream, Stream),
        ("the site's setting, but TCP is blocked", Everything, false, false, WireGuard, WireGuard),
        ("both settings were just switched off", Nothing, false, true, WireGuard, WireGuard),
        ("both settings are off", Nothing, false, false, WireGuard, WireGuard),
        ("no UDP", Requests, true, true, Stream, Stream),
        ("no UDP, and the site's setting", Everything, true, true, Stream, Stream),
        ("no UDP, and both settings are off", Nothing, true, true, Stream, Stream),
        ("no UDP, before the first connection", Requests, true, false, WireGuard, WireGuard),
    ] {
        let tunnel = TunnelCondition { scope, is_over_tls, has_connection };
        assert_eq!(select(FlowClass::Requests, tunnel), of_request, "{what}");
        assert_eq!(select(FlowClass::Session, tunnel), of_session, "{what}");
    }
}
