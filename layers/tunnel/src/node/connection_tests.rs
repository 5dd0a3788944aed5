//! Tests whether a site responds, by connecting to a port on which it does not listen.
//!
//! The counters of a busy tunnel without probes do not show whether the site responds to requests. And probes do not show whether
//! the firewall of this host accepts the responses to connections. A refused connection shows both.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::{State, TunnelLayer, dial::NodeNetwork};
use crate::{error::DialError, probe::PROBE_PORT};

/// Maximum number of concurrent tests. Each needs a socket, and many tunnels can fail at the same time.
const TESTS_MAX: usize = 256;
/// How long to wait for the response. A later one still counts as data.
const TEST_TIMEOUT: Duration = Duration::from_secs(2);

impl TunnelLayer {
    /// Adds the tests that are due to the `running` ones.
    pub(super) fn start_connection_tests(&self, state: &mut State, running: &mut JoinSet<()>, now: Instant) {
        while running.try_join_next().is_some() {}
        let mut sites = state.liveness.peers_to_test(now, TESTS_MAX - running.len());
        // Packets of the in-process stack pass no firewall.
        if matches!(self.0.node_network, NodeNetwork::Interface { .. }) {
            let limit = TESTS_MAX - running.len() - sites.len();
            sites.extend(state.liveness.peers_to_prove(now, limit));
        }
        for site in sites {
            let Some(address) = state.sites.get(&site).map(|peer| peer.address) else { continue };
            let layer = self.clone();
            running.spawn(async move {
                let result = layer.connect_tcp(site, address, PROBE_PORT, TEST_TIMEOUT).await;
                let mut state = layer.0.state.lock();
                // A Newt with `--native` can have a firewall that drops the test.
                let must_respond = state.liveness.has_probed(site) || state.is_network_dropped;
                match result {
                    Err(DialError::Refused { .. }) => state.liveness.record_response(site, Instant::now()),
                    Err(DialError::TimedOut { .. }) if must_respond => {
                        state.liveness.record_failed_test(site)
                    }
                    _ => {}
                }
            });
        }
    }
}
