//! Load balancing: selects the target of a request, a connection or a UDP flow. Pure functions.
//!
//! Callers repeat the selection with the targets that failed, and get the next best target.

use std::{cmp::Ordering, net::IpAddr};

use pangolin_core::{
    TargetId,
    model::{observation::TargetHealth, traffic::Share},
};
use siphasher::sip::SipHasher13;

/// State of a target: the worst of what is known about the target and the tunnels to its site. Best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TargetCondition {
    /// Its health checks pass.
    Healthy,
    /// It has no health check, or none has finished yet.
    Unknown,
    /// Its health checks, its probes or connections to it fail. It is only used if there is no better target.
    Unhealthy,
    /// No node has a live tunnel to its site.
    Unreachable,
}

impl TargetCondition {
    /// Combines the state of the site, of health checks and of recent connections.
    pub(crate) fn of(reachable: bool, health: TargetHealth, ejected: bool) -> Self {
        match health {
            _ if !reachable => Self::Unreachable,
            TargetHealth::Unhealthy => Self::Unhealthy,
            _ if ejected => Self::Unhealthy,
            TargetHealth::Healthy => Self::Healthy,
            TargetHealth::Unknown => Self::Unknown,
        }
    }
}

/// A target with its current state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: TargetId,
    pub(crate) share: Share,
    pub(crate) condition: TargetCondition,
    /// Number of active requests or connections.
    pub(crate) load: usize,
}

/// How to select one of several equally good targets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Selector {
    /// Weighted round robin. The number grows by one with each selection.
    RoundRobin(usize),
    /// The lowest load relative to the weight. The number selects among equal ones.
    LeastConnections(usize),
    /// The same key always selects the same target. If a target fails, only its own keys move.
    Hash(u64),
}

/// Returns the index of the target to try, or none if there are no targets. Order of the criteria: targets that have
/// not failed yet, targets that are not unhealthy or unreachable, the lowest priority number, healthy before unknown.
/// If all are unhealthy, it still selects one.
pub(crate) fn choose(candidates: &[Candidate], failed: &[usize], selector: Selector) -> Option<usize> {
    let rank = |index: usize, candidate: &Candidate| {
        let last_resort = candidate.condition.max(TargetCondition::Unknown);
        (failed.contains(&index), last_resort, candidate.share.priority, candidate.condition)
    };
    let ranked = || candidates.iter().enumerate();
    let best = ranked().map(|(index, candidate)| rank(index, candidate)).min()?;
    let equals = ranked().filter(move |(index, candidate)| rank(*index, candidate) == best);
    match selector {
        Selector::RoundRobin(turn) => weighted_round_robin(equals, turn),
        Selector::LeastConnections(turn) => {
            let loads: Vec<_> = equals.collect();
            // Compares a / x with b / y without a division.
            let less = |one: &Candidate, other: &Candidate| {
                (one.load as u64 * u64::from(other.share.weight))
                    .cmp(&(other.load as u64 * u64::from(one.share.weight)))
            };
            let lightest =
                loads.iter().map(|(_, candidate)| *candidate).min_by(|one, other| less(one, other))?;
            weighted_round_robin(
                loads.iter().copied().filter(|(_, candidate)| less(candidate, lightest).is_eq()),
                turn,
            )
        }
        Selector::Hash(key) => {
            let scored = equals.map(|(index, candidate)| (index, HashScore::of(key, candidate)));
            scored.min_by(|(_, one), (_, other)| one.compare(other)).map(|(index, _)| index)
        }
    }
}

/// Selects each target as often as its weight, in rounds whose length is the sum of all weights. Spreads the
/// selections of a target over the round.
fn weighted_round_robin<'a>(
    equals: impl Iterator<Item = (usize, &'a Candidate)> + Clone,
    turn: usize,
) -> Option<usize> {
    let weight = |candidate: &Candidate| usize::from(candidate.share.weight.max(1));
    let unit = equals.clone().fold(0, |unit, (_, candidate)| gcd(unit, weight(candidate)));
    let (count, sum) = equals.clone().fold((0, 0), |(n, sum), (_, c)| (n + 1, sum + weight(c) / unit));
    if sum == 0 {
        return None;
    }
    // With equal weights, use one after the other.
    let stride = if count == sum { 1 } else { coprime_step(sum) };
    let mut place = (turn % sum) * stride % sum;
    for (index, candidate) in equals {
        let width = weight(candidate) / unit;
        if place < width {
            return Some(index);
        }
        place -= width;
    }
    None
}

/// Returns a large step that reaches each of `length` positions once.
fn coprime_step(length: usize) -> usize {
    let golden = length * 618 / 1000;
    (golden.max(1)..=length).find(|step| gcd(*step, length) == 1).unwrap_or(1)
}

fn gcd(one: usize, other: usize) -> usize {
    if one == 0 { other } else { gcd(other % one, one) }
}

/// Score of a target for a key, for weighted rendezvous hashing. The lowest score wins. All nodes must calculate the
/// same score, with any version, compiler and processor. So it uses SipHash over a fixed encoding, and integers.
#[derive(Clone, Copy, Debug)]
struct HashScore {
    neg_log2: u64,
    weight: u64,
    target: TargetId,
}

impl HashScore {
    fn of(key: u64, candidate: &Candidate) -> Self {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&key.to_be_bytes());
        bytes[8..].copy_from_slice(&candidate.id.0.to_be_bytes());
        Self {
            neg_log2: neg_log2(stable_hash(&bytes)),
            weight: candidate.share.weight.max(1).into(),
            target: candidate.id,
        }
    }

    /// Compares neg_log2 / weight without a division.
    fn compare(&self, other: &Self) -> Ordering {
        let by_score = (self.neg_log2 * other.weight).cmp(&(other.neg_log2 * self.weight));
        by_score.then(self.target.cmp(&other.target))
    }
}

/// Returns -log2(number / 2^64) as a fixed-point number with 32 fractional bits. For random numbers, the result has
/// an exponential distribution, so that targets are selected in proportion to their weights. The maximum is 2^38, so
/// that multiplying it by a weight can't overflow.
fn neg_log2(number: u64) -> u64 {
    let number = number.max(1);
    let zeros = number.leading_zeros();
    // The mantissa represents a number from 1 to 2. Squaring it repeatedly returns its logarithm bit by bit.
    let mut mantissa = number << zeros;
    let mut fraction = 0;
    for _ in 0..32 {
        let square = (u128::from(mantissa) * u128::from(mantissa)) >> 63;
        let carry = square >> 64;
        fraction = (fraction << 1) | u64::from(carry != 0);
        mantissa = u64::try_from(square >> u32::from(carry != 0)).unwrap_or(u64::MAX);
    }
    (u64::from(zeros + 1) << 32) - fraction
}

/// SipHash-1-3 with a zero key.
fn stable_hash(bytes: &[u8]) -> u64 {
    SipHasher13::new().hash(bytes)
}

/// Returns the key of a client address or network.
pub(crate) fn hash_address(source: IpAddr) -> u64 {
    match source {
        IpAddr::V4(v4) => stable_hash(&v4.octets()),
        IpAddr::V6(v6) => stable_hash(&v6.octets()),
    }
}

#[cfg(test)]
mod tests {
    use TargetCondition::{Healthy, Unhealthy, Unknown, Unreachable};

    use super::*;

    /// Creates targets from weight, priority and condition.
    fn targets(list: &[(u16, u8, TargetCondition)]) -> Vec<Candidate> {
        let target = |(&(weight, priority, condition), id)| Candidate {
            id: TargetId(id),
            share: Share { weight, priority },
            condition,
            load: 0,
        };
        list.iter().zip(1..).map(target).collect()
    }

    fn turns(list: &[(u16, u8, TargetCondition)], failed: &[usize], count: usize) -> Vec<usize> {
        (0..count).filter_map(|turn| choose(&targets(list), failed, Selector::RoundRobin(turn))).collect()
    }

    #[test]
    fn the_worst_state_of_site_checks_and_connections_counts() {
        use TargetHealth as H;
        for (reachable, health, ejected, condition) in [
            (true, H::Healthy, false, Healthy),
            (true, H::Unknown, false, Unknown),
            (true, H::Healthy, true, Unhealthy),
            (true, H::Unknown, true, Unhealthy),
            (true, H::Unhealthy, false, Unhealthy),
            (false, H::Healthy, false, Unreachable),
        ] {
            assert_eq!(TargetCondition::of(reachable, health, ejected), condition);
        }
    }

    #[test]
    fn only_the_best_targets_take_turns() {
        let plain = |condition| (1, 0, condition);
        for (conditions, failed, expected) in [
            (&[Healthy, Healthy][..], &[][..], &[0, 1, 0, 1][..]),
            (&[Unknown, Healthy], &[], &[1, 1, 1, 1]),
            (&[Unhealthy, Unknown, Unknown], &[], &[1, 2, 1, 2]),
            (&[Unhealthy, Unhealthy], &[], &[0, 1, 0, 1]),
            (&[Unreachable, Unhealthy], &[], &[1, 1, 1, 1]),
            (&[Unreachable, Unreachable], &[], &[0, 1, 0, 1]),
            (&[Healthy, Unhealthy], &[0], &[1, 1, 1, 1]),
            (&[Healthy, Unhealthy], &[0, 1], &[0, 0, 0, 0]),
            (&[], &[], &[]),
        ] {
            let list: Vec<_> = conditions.iter().map(|condition| plain(*condition)).collect();
            assert_eq!(turns(&list, failed, 4), expected, "{conditions:?} without {failed:?}");
        }
    }

    #[test]
    fn backups_are_used_while_no_preferred_target_works() {
        for (list, failed, expected) in [
            (&[(1, 0, Healthy), (1, 1, Healthy)][..], &[][..], 0),
            // An unknown state is no reason to use the backup.
            (&[(1, 0, Unknown), (1, 1, Healthy)], &[], 0),
            (&[(1, 0, Unhealthy), (1, 1, Unknown)], &[], 1),
            (&[(1, 0, Unreachable), (1, 1, Unhealthy)], &[], 1),
            (&[(1, 0, Unhealthy), (1, 1, Unhealthy)], &[], 0),
            (&[(1, 0, Healthy), (1, 1, Healthy)], &[0], 1),
            (&[(1, 2, Healthy), (1, 1, Healthy), (1, 0, Unhealthy)], &[], 1),
        ] {
            assert_eq!(choose(&targets(list), failed, Selector::RoundRobin(7)), Some(expected), "{list:?}");
        }
    }

    #[test]
    fn every_round_follows_the_weights_and_spreads_the_selections() {
        let list = [(3, 0, Healthy), (1, 0, Healthy), (1, 0, Unhealthy)];
        for round in 0..5 {
            let turns: Vec<usize> = turns(&list, &[], 4 * (round + 1)).split_off(4 * round);
            assert_eq!(turns.iter().filter(|index| **index == 0).count(), 3, "{turns:?}");
            assert_eq!(turns.iter().filter(|index| **index == 1).count(), 1, "{turns:?}");
        }
        let halves = turns(&[(20, 0, Healthy), (30, 0, Healthy)], &[], 5);
        assert_eq!(halves.iter().filter(|index| **index == 0).count(), 2, "{halves:?}");
        assert_ne!(&halves[..2], [0, 0], "{halves:?}");
    }

    #[test]
    fn the_lowest_weighted_load_is_selected_and_equal_ones_take_turns() {
        let mut list = targets(&[(1, 0, Healthy), (4, 0, Healthy), (1, 0, Healthy)]);
        for (loads, expected) in [
            ([0, 0, 0], [0, 1]),
            ([1, 3, 1], [1, 1]),
            ([1, 5, 2], [0, 0]),
            ([1, 4, 1], [0, 1]),
            ([2, 9, 1], [2, 2]),
        ] {
            for (candidate, load) in list.iter_mut().zip(loads) {
                candidate.load = load;
            }
            let chosen: Vec<_> =
                (0..100).filter_map(|turn| choose(&list, &[], Selector::LeastConnections(turn))).collect();
            for index in expected {
                assert!(chosen.contains(&index), "{loads:?}: {chosen:?}");
            }
            if expected[0] == expected[1] {
                assert!(chosen.iter().all(|index| *index == expected[0]), "{loads:?}: {chosen:?}");
            }
        }
    }

    #[test]
    fn only_keys_of_a_failed_target_move() {
        let mut list = targets(&[(1, 0, Healthy), (1, 0, Healthy), (2, 0, Healthy)]);
        let chosen = |list: &[Candidate]| -> Vec<Option<usize>> {
            let key = |number: u32| hash_address(IpAddr::from(number.to_be_bytes()));
            (0..4000).map(|number| choose(list, &[], Selector::Hash(key(number)))).collect()
        };
        let before = chosen(&list);
        assert_eq!(before, chosen(&list));
        for (index, share) in [(0, 1000), (1, 1000), (2, 2000)] {
            let count = before.iter().filter(|at| **at == Some(index)).count();
            assert!(count.abs_diff(share) < share / 5, "{count} of 4000 keys for target {index}");
        }
        list[1].condition = Unhealthy;
        for (before, after) in before.iter().zip(chosen(&list)) {
            assert!(*before == Some(1) || *before == after);
            assert_ne!(after, Some(1));
        }
    }

    #[test]
    fn hashes_and_selections_never_change_between_versions() {
        for (address, key) in [("192.0.2.1", 0x123e_ee94_2ebc_1bf2), ("2001:db8::", 0xd1b3_627a_9fcf_9fe0)] {
            assert_eq!(hash_address(address.parse().expect("an address")), key, "{address}");
        }
        for (number, expected) in
            [(u64::MAX, 1), (1 << 63, 1 << 32), (3 << 62, 1_782_572_487), (1, 64 << 32), (0, 64 << 32)]
        {
            assert_eq!(neg_log2(number), expected, "{number:#x}");
        }
        let list = targets(&[(1, 0, Healthy), (1, 0, Healthy), (2, 0, Healthy), (5, 0, Healthy)]);
        let chosen: Vec<_> = (0..24).filter_map(|key| choose(&list, &[], Selector::Hash(key))).collect();
        assert_eq!(chosen, [3, 3, 3, 2, 3, 2, 2, 2, 2, 0, 3, 2, 3, 3, 2, 2, 2, 0, 2, 3, 2, 3, 0, 1]);
    }
}
