//! Selects the path of a TCP flow to a site: one of its stream connections, or WireGuard. Pure.
//!
//! A lost packet delays all streams of its connection, and a full line loses many. So sessions, at which a person might be typing,
//! and requests have separate connections. Any session can become a download, so a few sessions on a long line don't
//! share one either. If there is none for a flow, it uses WireGuard, where flows don't delay each other.
//!
//! This is only the first choice. If it does not respond in time, `dial` also tries the other one, because a network can begin to block
//! TCP or UDP at any time. A relayed flow brings its class along, so the node with the tunnel selects as it does for its own.

use std::{cmp::Reverse, time::Duration};

use crate::streams::{FlowClass, Load};

/// Most connections of a site for sessions. With two, a transfer at a port does not delay the session that was there before it.
const SESSION_CONNECTIONS_MAX: usize = 2;
/// A lost packet delays the others by about a round trip. Nobody notices a shorter one than this.
const NOTICED_ROUND_TRIP: Duration = Duration::from_millis(10);
/// A site with more sessions than this needs too much CPU time if they use WireGuard.
const FEW_SESSIONS: usize = 8;

/// The state of a site when a flow begins.
#[derive(Clone, Copy, Debug)]
pub(super) struct SiteLoad<'a> {
    /// The connections that respond, the oldest first.
    pub loads: &'a [Load],
    /// The number of its sessions on both paths, including a new one.
    pub sessions: usize,
    /// The shortest round trip of its line.
    pub round_trip: Duration,
}

/// Returns the index of the connection that keeps a flow apart from the other class.
pub(super) fn select(class: FlowClass, site: SiteLoad<'_>) -> Option<usize> {
    let loads = site.loads;
    let with_sessions = loads.iter().filter(|load| load.sessions > 0).count();
    let unused = loads.iter().rposition(|load| load.streams == 0);
    let with_room = loads.iter().enumerate().filter(|(_, load)| !load.is_full);
    if class != FlowClass::Session {
        // The first session must find a connection without requests.
        let reserved = (with_sessions == 0 && loads.len() > 1).then(|| unused.unwrap_or(loads.len() - 1));
        let usable = with_room.filter(|(index, load)| load.sessions == 0 && Some(*index) != reserved);
        return usable.min_by_key(|(_, load)| (load.has_download, load.streams)).map(|(index, _)| index);
    }
    if with_sessions == 0 {
        // Otherwise, the requests in the connection leave it as soon as the site has another one.
        let quiet = with_room.filter(|(_, load)| !load.has_download);
        return unused.or(quiet.min_by_key(|(_, load)| load.streams).map(|(index, _)| index));
    }
    if with_sessions < SESSION_CONNECTIONS_MAX && unused.is_some() {
        return unused;
    }
    let is_near = site.round_trip < NOTICED_ROUND_TRIP;
    let can_share = |load: &Load| is_near || (site.sessions > FEW_SESSIONS && !load.has_download);
    // Many sessions in one connection share their writes.
    let shared = with_room.rev().filter(|(_, load)| load.sessions > 0 && can_share(load));
    shared.min_by_key(|(_, load)| (load.has_download, Reverse(load.sessions))).map(|(index, _)| index)
}

/// Returns the index of a connection for a flow that can't use WireGuard.
pub(super) fn select_any(class: FlowClass, site: SiteLoad<'_>) -> Option<usize> {
    let with_room = site.loads.iter().enumerate().filter(|(_, load)| !load.is_full);
    let least_used = with_room.min_by_key(|(_, load)| (load.has_download, load.streams));
    select(class, site).or(least_used.map(|(index, _)| index))
}

#[test]
fn sessions_and_requests_have_separate_connections() {
    const UNUSED: Load = Load { streams: 0, sessions: 0, has_download: false, is_full: false };
    const REQUEST: Load = Load { streams: 1, ..UNUSED };
    const REQUESTS: Load = Load { streams: 9, ..UNUSED };
    const DOWNLOAD: Load = Load { has_download: true, ..REQUEST };
    const SESSION: Load = Load { sessions: 1, ..REQUEST };
    const SESSIONS: Load = Load { sessions: 9, ..REQUESTS };
    const TRANSFER: Load = Load { has_download: true, ..SESSIONS };
    const FULL: Load = Load { is_full: true, ..SESSIONS };
    for (what, loads, of_request, of_session) in [
        ("no connection", &[][..], None, None),
        ("an idle site", &[UNUSED], Some(0), Some(0)),
        ("a page", &[REQUESTS], Some(0), Some(0)),
        ("a download", &[DOWNLOAD], Some(0), None),
        ("a session, before the site has more", &[SESSION], None, Some(0)),
        ("one is reserved", &[REQUESTS, DOWNLOAD, REQUEST, UNUSED], Some(2), Some(3)),
        ("one is about to be free", &[REQUESTS, REQUEST], Some(0), Some(1)),
        ("a site with one session", &[SESSION, UNUSED], Some(1), Some(1)),
        ("a second session", &[SESSION, UNUSED, UNUSED, UNUSED], Some(1), Some(3)),
        ("the first session stays alone", &[SESSION, UNUSED, UNUSED, SESSIONS], Some(1), Some(3)),
        ("a transfer at a port", &[SESSION, DOWNLOAD, REQUESTS, TRANSFER], Some(2), Some(0)),
        ("too many sessions", &[FULL, REQUEST, UNUSED, FULL], Some(2), None),
    ] {
        let site = SiteLoad { loads, sessions: 2, round_trip: Duration::ZERO };
        assert_eq!(select(FlowClass::Requests, site), of_request, "{what}");
        assert_eq!(select(FlowClass::Session, site), of_session, "{what}");
        for class in [FlowClass::Requests, FlowClass::Session] {
            assert_eq!(select_any(class, site).is_some(), !loads.is_empty(), "{what}");
        }
    }
    for (what, loads, sessions, expected) in [
        ("the first one", &[REQUESTS][..], 1, Some(0)),
        ("the second one", &[SESSION, UNUSED], 2, Some(1)),
        ("the third one", &[SESSION, SESSION, UNUSED], 3, None),
        ("one of many", &[SESSION, SESSION, UNUSED], FEW_SESSIONS + 1, Some(1)),
        ("one of many, beside a transfer", &[TRANSFER, UNUSED, TRANSFER], FEW_SESSIONS + 1, None),
    ] {
        let site = SiteLoad { loads, sessions, round_trip: NOTICED_ROUND_TRIP };
        assert_eq!(select(FlowClass::Session, site), expected, "{what} on a long line");
    }
}
