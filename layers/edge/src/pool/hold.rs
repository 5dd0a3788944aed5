//! Holds back new requests to a site while its connector stops, and counts those that the connector still has to finish.
//!
//! A request is counted before it checks the hold, and the hold is set before the count is read. So once a held site has no
//! open request, nothing is written into its connections any more.

use std::sync::{
    Arc, Weak,
    atomic::{
        AtomicBool, AtomicUsize,
        Ordering::{Relaxed, SeqCst},
    },
};

use http::{HeaderMap, header};

use super::{AcquireError, TargetPool};
use crate::dial::DialError;

/// The media types of responses that have no end: event streams, and the pictures of cameras.
const ENDLESS_TYPES: [&str; 2] = ["text/event-stream", "multipart/x-mixed-replace"];

/// The open requests to the targets of a site, without sessions.
#[derive(Debug, Default)]
pub(crate) struct RequestHold {
    is_held: AtomicBool,
    open: AtomicUsize,
}

impl RequestHold {
    /// Begins or continues a hold. Returns whether requests are still open.
    pub(crate) fn begin(&self) -> bool {
        self.is_held.store(true, SeqCst);
        self.open.load(SeqCst) > 0
    }

    /// Ends the hold. The connections of the site's `pools` lead to the connector that has stopped, and can still look open.
    pub(crate) fn end(&self, pools: &[Arc<TargetPool>]) {
        for connections in pools.iter().filter_map(|pool| pool.connections.get()) {
            for upstream in connections.upstreams.lock().iter().filter_map(Weak::upgrade) {
                upstream.is_retired.store(true, Relaxed);
            }
            connections.close_idle();
        }
        self.is_held.store(false, SeqCst);
    }
}

/// Counts one request until it is dropped.
#[derive(Debug)]
pub(super) struct CountedRequest(Arc<RequestHold>);

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, SeqCst);
    }
}

impl TargetPool {
    /// Counts a request that is about to get a connection. During a hold, it fails as it would without a tunnel, so that the
    /// request uses another target or waits for the site.
    pub(super) fn count_request(&self) -> Result<CountedRequest, AcquireError> {
        self.site.hold.open.fetch_add(1, SeqCst);
        let request = CountedRequest(Arc::clone(&self.site.hold));
        if self.is_held() {
            return Err(AcquireError::Dial(DialError::connector_stops(self.target.site)));
        }
        Ok(request)
    }

    /// Returns whether its connector is stopping or restarting.
    pub(crate) fn is_held(&self) -> bool {
        self.site.hold.is_held.load(SeqCst)
    }
}

/// Returns whether a response with these fields is a session, for which no connector waits.
pub(super) fn is_endless(fields: &HeaderMap) -> bool {
    let Some(content_type) = fields.get(header::CONTENT_TYPE) else { return false };
    ENDLESS_TYPES.iter().any(|endless| {
        let start = content_type.as_bytes().get(..endless.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(endless.as_bytes()))
    })
}

#[test]
fn event_streams_are_endless_and_downloads_are_not() {
    for (content_type, expected) in [
        ("Text/Event-Stream; charset=utf-8", true),
        ("multipart/x-mixed-replace;boundary=frame", true),
        ("application/octet-stream", false),
        ("text/html", false),
    ] {
        let fields =
            HeaderMap::from_iter([(header::CONTENT_TYPE, http::HeaderValue::from_static(content_type))]);
        assert_eq!(is_endless(&fields), expected, "{content_type}");
    }
    assert!(!is_endless(&HeaderMap::new()));
}
