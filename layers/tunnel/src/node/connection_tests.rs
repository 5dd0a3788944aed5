//! Tests whether a site without probes responds, by connecting to a port on which it does not listen.
//!
//! The counters of a busy tunnel do not show whether a site responds to requests. A refused connection does.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::{State, TunnelLayer};
use crate::{error::DialError, probe::PROBE_PORT};

/// Maximum number of concurrent tests. Each needs a socket, and many tunnels can fail at the same time.
const TESTS_MAX: usize = 256;
/// How long to wait for the response. A later one still counts as data.
const TEST_TIMEOUT: Duration = Duration::from_secs(2);

impl TunnelLayer {
    /// Adds the tests that are due to the `running` ones.
    pub(super) fn start_connection_tests(&self, state: &mut State, running: &mut JoinSet<()>, now: Instant) {
        while running.try_join_next().is_some() {}
        for site in state.liveness.peers_to_test(now, TESTS_MAX - running.len()) {
            let layer = self.clone();
            running.spawn(async move {
                if let Err(DialError::Refused { .. }) = layer.dial_tcp(site, PROBE_PORT, TEST_TIMEOUT).await {
                    layer.0.state.lock().liveness.record_response(site, Instant::now());
                }
            });
        }
    }
}
