//! Limits the earlier settings of a network.

use std::collections::BTreeSet;

use crate::model::{NetworkSpec, PORT_RANGES_MAX, PortRange};

/// Returns `network` without the addresses, ports and included targets that `now` lacks. A restore keeps the current addresses,
/// because profiles contain them. Otherwise, a part of them is no new access.
pub(super) fn narrow(mut network: NetworkSpec, now: &NetworkSpec, is_restore: bool) -> NetworkSpec {
    let is_part = network.site_id == now.site_id && now.addresses.contains(&network.addresses);
    if is_restore || !is_part {
        network.site_id = now.site_id;
        network.addresses = now.addresses;
    }
    network.included_targets.retain(|target| now.included_targets.contains(target));
    if !now.ports.is_empty() {
        let common = common_ports(&network.ports, &now.ports);
        // An empty list would open all ports.
        let is_usable = (1..=PORT_RANGES_MAX).contains(&common.len());
        network.ports = if is_usable { common } else { now.ports.clone() };
    }
    network
}

/// Returns the parts of the ranges `then` that are also in `now`.
fn common_ports(then: &BTreeSet<PortRange>, now: &BTreeSet<PortRange>) -> BTreeSet<PortRange> {
    let mut common = BTreeSet::new();
    for range in then {
        let mut parts: Vec<PortRange> = Vec::new();
        // The ranges are sorted by their first port.
        for other in now.iter().filter(|other| other.is_udp == range.is_udp) {
            let first = range.first.max(other.first);
            let last = range.last.min(other.last);
            match parts.last_mut() {
                _ if first > last => {}
                Some(part) if first <= part.last.saturating_add(1) => part.last = part.last.max(last),
                _ => parts.push(PortRange { first, last, is_udp: range.is_udp }),
            }
        }
        common.extend(parts);
    }
    common
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::SiteId;

    fn network(addresses: &str, ports: &str) -> NetworkSpec {
        let ports = ports.split_whitespace().map(|range| range.parse().expect("ports")).collect();
        NetworkSpec { ports, ..NetworkSpec::new(SiteId(1), addresses.parse().expect("a network")) }
    }

    #[test]
    fn only_the_ports_that_are_open_now_return() {
        for (then, now, expected) in [
            ("", "", ""),
            ("", "22", "22"),
            ("22", "", "22"),
            ("22 80", "22 443", "22"),
            ("22", "80", "80"),
            ("53/udp 80", "53 80", "80"),
            ("10-30", "5-12 20-40", "10-12 20-30"),
            ("10-30", "1-20 5-12 21-65535", "10-30"),
        ] {
            let [then, now, expected] = [then, now, expected].map(|ports| network("10.0.0.0/24", ports));
            assert_eq!(narrow(then, &now, true), expected);
        }
    }

    #[test]
    fn a_part_of_the_addresses_is_no_new_access() {
        let whole = network("10.0.0.0/24", "");
        let part = network("10.0.0.0/25", "");
        assert_eq!(narrow(part.clone(), &whole, false), part);
        assert_eq!(narrow(part.clone(), &whole, true), whole);
        assert_eq!(narrow(whole, &part, false), part);
    }
}
