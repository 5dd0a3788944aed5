//! Stores the endpoints of sites whose connectors don't send probes. Pure: the caller passes the time.
//!
//! A stock Newt needs about 15 s to detect that its node has restarted and lost the session. If the node knows the last
//! endpoint, it can start a handshake immediately. Connectors with probes detect this within a second, so their
//! endpoints are not stored.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use pangolin_core::model::record::TunnelKey;

/// Last endpoints of the sites, by the WireGuard key of their connector.
pub type SiteEndpoints = BTreeMap<TunnelKey, SocketAddr>;

/// How long the endpoint of a silent site is stored. WireGuard repeats handshakes without a response for the same time
/// (`REKEY_ATTEMPT_TIME`, whitepaper section 6.1).
const LIFETIME: Duration = Duration::from_secs(90);

struct Entry {
    endpoint: SocketAddr,
    /// When data last arrived from the site, or when the node started.
    last_data: Instant,
    /// The endpoint is from the previous run of this node and has not been used yet.
    from_previous_run: bool,
}

/// The known endpoints.
#[derive(Default)]
pub(super) struct Endpoints {
    known: BTreeMap<TunnelKey, Entry>,
    changed: bool,
}

impl Endpoints {
    /// Adds the endpoints from the previous run of this node. Those of this run are newer and stay.
    pub(super) fn restore(&mut self, sites: SiteEndpoints, now: Instant) {
        for (key, endpoint) in sites {
            self.known.entry(key).or_insert(Entry { endpoint, last_data: now, from_previous_run: true });
        }
    }

    /// Returns the endpoint from the previous run for a new peer. It does so only once, because later WireGuard knows
    /// the endpoint better.
    pub(super) fn take_previous(&mut self, key: TunnelKey) -> Option<SocketAddr> {
        let entry = self.known.get_mut(&key).filter(|entry| entry.from_previous_run)?;
        entry.from_previous_run = false;
        Some(entry.endpoint)
    }

    /// Records the endpoint from which data arrived at this time.
    pub(super) fn record(&mut self, key: TunnelKey, endpoint: SocketAddr, at: Instant) {
        let known = self.known.insert(key, Entry { endpoint, last_data: at, from_previous_run: false });
        self.changed |= known.is_none_or(|known| known.endpoint != endpoint);
    }

    /// Removes a site that has moved its tunnel to another node.
    pub(super) fn forget(&mut self, key: TunnelKey) {
        self.changed |= self.known.remove(&key).is_some();
    }

    /// Returns all endpoints if they have changed since the last call.
    pub(super) fn take_changes(&mut self, now: Instant) -> Option<SiteEndpoints> {
        let before = self.known.len();
        self.known.retain(|_, entry| now.saturating_duration_since(entry.last_data) <= LIFETIME);
        let changed = std::mem::take(&mut self.changed) || self.known.len() != before;
        changed.then(|| self.known.iter().map(|(key, entry)| (*key, entry.endpoint)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: TunnelKey = TunnelKey([7; 32]);

    fn at(port: u16) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 1], port))
    }

    /// An event, with its time in seconds.
    #[derive(Clone, Copy)]
    enum Step {
        Restore(u64, u16),
        Data(u64, u16),
        Forget,
        /// A peer is created with this port, or without an endpoint.
        Create(Option<u16>),
        /// The returned ports; none if nothing has changed.
        Changes(u64, Option<&'static [u16]>),
    }
    use Step::{Changes, Create, Data, Forget, Restore};

    #[test]
    fn the_last_endpoint_of_a_site_is_stored() {
        let cases: &[(&str, &[Step])] = &[
            ("nothing known", &[Changes(0, None), Create(None)]),
            ("reported when it changes", &[Data(1, 5), Changes(1, Some(&[5])), Data(2, 5), Changes(2, None)]),
            ("another endpoint", &[Data(1, 5), Changes(1, Some(&[5])), Data(2, 6), Changes(2, Some(&[6]))]),
            (
                "silent for a long time",
                &[Data(1, 5), Changes(91, Some(&[5])), Changes(92, Some(&[])), Changes(93, None)],
            ),
            ("moved to another node", &[Data(1, 5), Changes(1, Some(&[5])), Forget, Changes(2, Some(&[]))]),
            (
                "from the previous run",
                &[Restore(0, 5), Changes(1, None), Create(Some(5)), Create(None), Changes(2, None)],
            ),
            (
                "no response after a restart",
                &[Restore(0, 5), Create(Some(5)), Changes(90, None), Changes(91, Some(&[]))],
            ),
            ("response after a restart", &[Restore(0, 5), Create(Some(5)), Data(60, 5), Changes(91, None)]),
            ("newer data before the peer is created", &[Restore(0, 5), Data(1, 6), Create(None)]),
            ("restored too late", &[Data(1, 6), Restore(2, 5), Create(None), Changes(2, Some(&[6]))]),
        ];
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        for (name, steps) in cases {
            let mut endpoints = Endpoints::default();
            for (number, step) in steps.iter().enumerate() {
                match *step {
                    Restore(now, port) => endpoints.restore([(KEY, at(port))].into(), after(now)),
                    Data(now, port) => endpoints.record(KEY, at(port), after(now)),
                    Forget => endpoints.forget(KEY),
                    Create(port) => {
                        assert_eq!(endpoints.take_previous(KEY), port.map(at), "{name}, step {number}");
                    }
                    Changes(now, ports) => {
                        let changes = endpoints.take_changes(after(now));
                        let changes =
                            changes.map(|sites| sites.values().map(SocketAddr::port).collect::<Vec<_>>());
                        assert_eq!(changes.as_deref(), ports, "{name}, step {number}");
                    }
                }
            }
        }
    }
}
