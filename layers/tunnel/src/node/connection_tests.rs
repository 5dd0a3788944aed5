//! Tests whether a site responds, by connecting to a port on which it does not listen.
//!
//! The counters of a busy tunnel without probes do not show whether the site responds to requests. And probes do not show whether
//! the firewall of this host accepts the responses to connections. A refused connection shows both, and measures the round trip.

use std::{
    net::Ipv4Addr,
    pin::pin,
    time::{Duration, Instant},
};

use pangolin_core::SiteId;
use tokio::{task::JoinSet, time::timeout};

use super::{State, TunnelLayer, dial::NodeNetwork};
use crate::{
    error::DialError,
    probe::PROBE_PORT,
    slow_line::{self, ROUND_TRIP_MAX},
};

/// Maximum number of concurrent tests. Each needs a socket, and many tunnels can fail at the same time.
const TESTS_MAX: usize = 256;
/// A test without a response within this time has failed. A later response shows that the line is slow.
const TEST_TIMEOUT: Duration = Duration::from_secs(2);

impl TunnelLayer {
    /// Adds the tests that are due to the `running` ones.
    pub(super) fn start_connection_tests(&self, state: &mut State, running: &mut JoinSet<()>, now: Instant) {
        while running.try_join_next().is_some() {}
        let mut sites = state.liveness.peers_to_test(now, TESTS_MAX - running.len());
        if self.has_firewall() {
            let limit = TESTS_MAX - running.len() - sites.len();
            sites.extend(state.liveness.peers_to_prove(now, limit));
        }
        let limit = TESTS_MAX - running.len() - sites.len();
        sites.extend(state.liveness.peers_to_measure(now, limit));
        for site in sites {
            let Some(address) = state.sites.get(site).map(|peer| peer.address) else { continue };
            running.spawn(self.clone().test_connection(site, address));
        }
    }

    /// Packets of the in-process stack pass no firewall.
    fn has_firewall(&self) -> bool {
        matches!(self.0.node_network, NodeNetwork::Interface { .. })
    }

    async fn test_connection(self, site: SiteId, address: Ipv4Addr) {
        let began = Instant::now();
        let longest = slow_line::extend(TEST_TIMEOUT, ROUND_TRIP_MAX);
        let mut connecting = pin!(self.connect_tcp(site, address, PROBE_PORT, longest));
        let mut has_failed = false;
        let result = loop {
            if let Ok(result) = timeout(TEST_TIMEOUT, &mut connecting).await {
                break result;
            }
            let mut state = self.0.state.lock();
            if !has_failed
                && began.elapsed() >= slow_line::extend(TEST_TIMEOUT, state.liveness.round_trip(site))
            {
                has_failed = true;
                // A Newt with `--native` can have a firewall that drops the test.
                if self.has_firewall() && (state.liveness.has_probed(site) || state.is_network_dropped) {
                    state.liveness.record_failed_test(site);
                }
            }
            // While packets of the site arrive, its line might only be slower than was known.
            if !state.liveness.is_receiving(site, Instant::now()) {
                return;
            }
        };
        if let Err(DialError::Refused { .. }) = result {
            let now = Instant::now();
            let mut state = self.0.state.lock();
            state.liveness.record_response(site, now);
            // A response within the limit might follow a lost packet, which says nothing about a line that was fast.
            if has_failed || !state.liveness.round_trip(site).is_zero() {
                state.liveness.record_round_trip(site, now - began, now);
            }
        }
    }
}
