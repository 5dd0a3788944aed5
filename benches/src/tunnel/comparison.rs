//! The ratios of our figures to those of the best peers, with their targets.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{
    cases::{Case, Work},
    setup::System,
};
use crate::{check::Check, sample::round};

/// Names of figures: operations per second, and CPU time of node and site together per operation.
pub(super) const RATE: &str = "per_second";
pub(super) const CPU: &str = "cpu_us";
/// Names of figures: the time of a page, and the quantiles of round trips.
pub(super) const TIME: &str = "ms";
pub(super) const P50: &str = "p50_ms";
pub(super) const P99: &str = "p99_ms";

/// The peers that have a tunnel and check no access.
const TUNNELS: &[System] = &[
    System::WireguardGo,
    System::Rathole,
    System::RatholeTls,
    System::Ssh,
    System::HaproxySsh,
    System::CaddySsh,
];
/// The peers that check a session.
const WITH_SIGN_IN: &[System] = &[System::Oauth2Rathole, System::Oauth2Ssh];
/// Minimum ratio of the rate of a public resource with default settings to the best of [`TUNNELS`].
const DEFAULTS_MIN: f64 = 1.15;
/// The same with WireGuard, with small and with large responses.
const SMALL_MIN: f64 = 0.9;
const LARGE_MIN: f64 = 0.6;
/// The same without UDP, for all responses.
const STREAMS_MIN: f64 = 0.9;
/// Minimum ratio of a signed-in visitor to the best of [`WITH_SIGN_IN`]. It applies only to small responses, because the
/// tunnel limits the rate of large ones.
const SIGNED_IN_MIN: f64 = 2.5;
/// Maximum ratio of the median time of a keystroke to that with WireGuard: no slower, with a tolerance of 5 %.
const KEYSTROKE_MAX: f64 = 1.05;

/// Returns the maximum ratio of a public resource with default settings to its peer: of the time of a page, and otherwise of
/// the CPU time.
pub(super) fn goal(case: Case) -> Option<f64> {
    match case {
        Case::Large | Case::LargeSingle | Case::Http2Large => Some(0.45),
        Case::Small | Case::Http2 | Case::Page => Some(0.6),
        Case::TcpBulk | Case::Grpc => Some(0.9),
        Case::Tcp => Some(1.0),
        Case::Websocket => Some(0.7),
        Case::PageAgain => Some(0.15),
        _ => None,
    }
}

/// A figure of one of our systems, divided by that of the best peer.
#[derive(Debug, Serialize)]
pub(super) struct Comparison {
    load: String,
    figure: &'static str,
    system: System,
    best_peer: System,
    ratio: f64,
    /// The minimum of a rate, and the maximum of other figures.
    target: Option<f64>,
}

impl Comparison {
    fn what(&self) -> String {
        format!("{}, {}: {:?} compared with {:?}", self.load, self.figure, self.system, self.best_peer)
    }

    /// Returns the result with its target, if it has one.
    pub(super) fn check(&self) -> Option<Check> {
        let check = if self.figure == RATE { Check::at_least } else { Check::at_most };
        Some(check(self.what(), self.ratio, self.target?))
    }

    /// Returns a line for the report.
    pub(super) fn line(&self) -> String {
        self.check().map_or_else(|| format!("      {}: {}", self.what(), self.ratio), |check| check.line())
    }
}

/// Compares one figure under one load. Leaves out comparisons whose systems were not measured.
pub(super) fn compare(case: Case, figure: &'static str, values: &BTreeMap<System, f64>) -> Vec<Comparison> {
    let cost = |peer: &System| if figure == RATE { -values[peer] } else { values[peer] };
    let with_best = |system: System, peers: &[System], target: Option<f64>| {
        let measured = peers.iter().copied().filter(|peer| values.contains_key(peer));
        let best_peer = measured.min_by(|one, other| cost(one).total_cmp(&cost(other)))?;
        let ratio = round(values.get(&system)? / values[&best_peer]);
        Some(Comparison { load: case.name(), figure, system, best_peer, ratio, target })
    };
    let comparisons = match figure {
        RATE if matches!(case, Case::Small | Case::Http2 | Case::Large | Case::LargeSingle) => vec![
            with_best(System::Public, TUNNELS, Some(DEFAULTS_MIN)),
            with_best(System::Wireguard, TUNNELS, Some(if case.is_large() { LARGE_MIN } else { SMALL_MIN })),
            with_best(System::Streams, TUNNELS, Some(STREAMS_MIN)),
            with_best(System::Connector, TUNNELS, None),
            with_best(System::Connector, WITH_SIGN_IN, (!case.is_large()).then_some(SIGNED_IN_MIN)),
        ],
        CPU => vec![
            with_best(System::Public, TUNNELS, goal(case)),
            with_best(System::Wireguard, TUNNELS, None),
            with_best(System::Connector, TUNNELS, None),
            with_best(System::Connector, WITH_SIGN_IN, None),
            with_best(System::Relayed, &[System::RelayedSsh], None),
            with_best(System::Vpn, &[System::WireguardGoSsh], None),
        ],
        TIME => vec![
            with_best(System::Public, &[System::Ssh], goal(case)),
            with_best(System::Public, &[System::SshCompressed], None),
            with_best(System::Connector, &[System::Ssh], None),
        ],
        P50 | P99 if matches!(case.work(), Work::Keystrokes(_)) => vec![
            with_best(System::Public, &[System::Wireguard], (figure == P50).then_some(KEYSTROKE_MAX)),
            with_best(System::Public, &[System::Ssh], None),
        ],
        _ => Vec::new(),
    };
    comparisons.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(case: Case, figure: &'static str, values: &BTreeMap<System, f64>) -> Vec<String> {
        compare(case, figure, values).iter().map(Comparison::line).collect()
    }

    #[test]
    fn our_rates_are_compared_with_the_best_measured_peer() {
        let mut rates = BTreeMap::from([
            (System::Public, 80.0),
            (System::Connector, 70.0),
            (System::Plain, 500.0),
            (System::Rathole, 100.0),
            (System::Ssh, 90.0),
            (System::Oauth2Rathole, 20.0),
            (System::Oauth2Ssh, 28.0),
        ]);
        let expected = [
            "FAIL  HTTP/1.1, 1 KiB, per_second: Public compared with Rathole: 0.8 (at least 1.15)",
            "      HTTP/1.1, 1 KiB, per_second: Connector compared with Rathole: 0.7",
            "ok    HTTP/1.1, 1 KiB, per_second: Connector compared with Oauth2Ssh: 2.5 (at least 2.5)",
        ];
        assert_eq!(lines(Case::Small, RATE, &rates), expected);

        rates.insert(System::Streams, 95.0);
        let targets: Vec<_> = compare(Case::LargeSingle, RATE, &rates).iter().map(|one| one.target).collect();
        assert_eq!(targets, [Some(DEFAULTS_MIN), Some(STREAMS_MIN), None, None]);

        rates.retain(|system, _| !TUNNELS.contains(system));
        assert_eq!(compare(Case::Small, RATE, &rates).len(), 1);
    }

    #[test]
    fn cpu_time_is_compared_with_the_cheapest_peer() {
        let costs = BTreeMap::from([(System::Public, 95.0), (System::Rathole, 300.0), (System::Ssh, 100.0)]);
        let expected = ["FAIL  TCP port, 1 MiB, cpu_us: Public compared with Ssh: 0.95 (at most 0.9)"];
        assert_eq!(lines(Case::TcpBulk, CPU, &costs), expected);
    }

    #[test]
    fn the_target_of_a_page_refers_to_ssh_without_compression() {
        let times =
            BTreeMap::from([(System::Public, 550.0), (System::Ssh, 1000.0), (System::SshCompressed, 500.0)]);
        let expected = [
            "ok    a page for its first visitor, ms: Public compared with Ssh: 0.55 (at most 0.6)",
            "      a page for its first visitor, ms: Public compared with SshCompressed: 1.1",
        ];
        assert_eq!(lines(Case::Page, TIME, &times), expected);
    }
}
