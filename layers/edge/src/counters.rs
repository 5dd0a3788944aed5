//! Counters of the edge.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use http::StatusCode;
use pangolin_core::SiteId;
use parking_lot::Mutex;

use crate::{copies::CopyCounters, dial::Via};

/// What an edge has done since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EdgeCounters {
    /// Number of responses, including those of the edge itself.
    pub requests: u64,
    /// The same by status class: 1xx, 2xx, 3xx, 4xx, 5xx.
    pub by_class: [u64; 5],
    /// Connections to targets that failed, or broke before the end of the response.
    pub upstream_errors: u64,
    /// Requests that were sent again after such an error.
    pub retries: u64,
    /// HTTP requests, connections to ports and UDP flows, by site and path.
    pub paths: BTreeMap<(SiteId, Via), u64>,
    /// Open client connections.
    pub active_connections: u64,
    /// Client connections that were rejected because of a limit.
    pub refused_connections: u64,
    /// Idle client connections that were closed to make room for new ones.
    pub replaced_connections: u64,
    /// The limit of client connections.
    pub connection_limit: u64,
    /// Failed TLS handshakes, including those with unknown server names.
    pub failed_handshakes: u64,
    /// Requests that arrived over HTTP/3.
    pub http3_requests: u64,
    /// Whether the edge accepts and announces HTTP/3 now.
    pub has_http3: bool,
    /// The copies of static files.
    pub copies: CopyCounters,
}

/// The current counters. Requests only use atomics. The map is locked once per connection to a target.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    by_class: [AtomicU64; 5],
    pub(crate) upstream_errors: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) refused_connections: AtomicU64,
    pub(crate) replaced_connections: AtomicU64,
    pub(crate) failed_handshakes: AtomicU64,
    pub(crate) http3_requests: AtomicU64,
    paths: Mutex<BTreeMap<(SiteId, Via), Arc<AtomicU64>>>,
}

impl Counters {
    pub(crate) fn answered(&self, status: StatusCode) {
        let class = usize::from(status.as_u16() / 100).clamp(1, 5) - 1;
        self.by_class[class].fetch_add(1, Relaxed);
    }

    /// Returns the counter of one path to one site. Connections keep it.
    pub(crate) fn path(&self, site: SiteId, via: Via) -> Arc<AtomicU64> {
        Arc::clone(self.paths.lock().entry((site, via)).or_default())
    }

    pub(crate) fn read(
        &self,
        active_connections: u64,
        connection_limit: u64,
        has_http3: bool,
        copies: CopyCounters,
    ) -> EdgeCounters {
        let mut by_class = [0; 5];
        for (sum, counter) in by_class.iter_mut().zip(&self.by_class) {
            *sum = counter.load(Relaxed);
        }
        EdgeCounters {
            requests: by_class.iter().sum(),
            by_class,
            upstream_errors: self.upstream_errors.load(Relaxed),
            retries: self.retries.load(Relaxed),
            paths: self.paths.lock().iter().map(|(key, n)| (*key, n.load(Relaxed))).collect(),
            active_connections,
            refused_connections: self.refused_connections.load(Relaxed),
            replaced_connections: self.replaced_connections.load(Relaxed),
            connection_limit,
            failed_handshakes: self.failed_handshakes.load(Relaxed),
            http3_requests: self.http3_requests.load(Relaxed),
            has_http3,
            copies,
        }
    }
}

pub(crate) fn bump(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}
