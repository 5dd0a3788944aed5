//! The outages of each site. They depend only on the options and the seed.

use std::time::Duration;

use anyhow::{Result, bail};

use crate::{rng::SeededRng, testbed::routed::SiteOutage};

/// Number of nodes.
pub(super) const NODES: usize = 3;
/// Number of sites that have outages at the same time. Two processors are enough for them.
const SITES_MAX: usize = 10;
const SHORTEST: Duration = Duration::from_secs(4);
const LONGEST: Duration = Duration::from_secs(20);

/// A kind of outage.
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    affects_one_node: bool,
    sends_errors: bool,
}

pub(super) const KINDS: &[Kind] = &[
    Kind {
        name: "line-drops",
        description: "the router of the site drops all packets",
        affects_one_node: false,
        sends_errors: false,
    },
    Kind {
        name: "route-drops",
        description: "it drops the packets from and to one node",
        affects_one_node: true,
        sends_errors: false,
    },
    Kind {
        name: "line-resets",
        description: "it responds to all packets with TCP resets and ICMP errors",
        affects_one_node: false,
        sends_errors: true,
    },
    Kind {
        name: "route-resets",
        description: "it responds like this to the packets from and to one node",
        affects_one_node: true,
        sends_errors: true,
    },
];

pub(super) struct Outage {
    pub(super) kind: &'static str,
    pub(super) fault: SiteOutage,
    pub(super) length: Duration,
}

/// Returns the outages of each site, with the kinds in `names` in turn; no names = all kinds.
pub(super) fn create(count: usize, names: &[String], seed: u64) -> Result<Vec<Vec<Outage>>> {
    if let Some(name) = names.iter().find(|name| KINDS.iter().all(|kind| kind.name != *name)) {
        bail!("unknown fault {name:?}: --list shows the faults of this profile");
    }
    let selected = KINDS.iter().filter(|kind| names.is_empty() || names.iter().any(|name| name == kind.name));
    let mut kinds: Vec<&Kind> = selected.cycle().take(count).collect();
    let mut rng = SeededRng::new(seed);
    rng.shuffle(&mut kinds);
    let mut sites: Vec<Vec<Outage>> = (0..count.min(SITES_MAX)).map(|_| Vec::new()).collect();
    for (number, kind) in kinds.into_iter().enumerate() {
        let site = number % sites.len();
        let node = kind.affects_one_node.then(|| rng.below(NODES));
        let fault = SiteOutage { site, node, sends_errors: kind.sends_errors };
        let length = SHORTEST + (LONGEST - SHORTEST).mul_f64(rng.fraction());
        sites[site].push(Outage { kind: kind.name, fault, length });
    }
    Ok(sites)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sites_and_the_kinds_share_the_outages() {
        let sites = create(50, &[], 7).expect("a plan");
        assert_eq!(Vec::from_iter(sites.iter().map(Vec::len)), [5; 10]);
        let outages = || sites.iter().flatten();
        assert!(outages().all(|outage| (SHORTEST..=LONGEST).contains(&outage.length)));
        for kind in KINDS {
            assert!(outages().filter(|outage| outage.kind == kind.name).count() >= 12, "{}", kind.name);
        }
    }

    #[test]
    fn names_select_the_kinds() {
        let sites = create(3, &["route-resets".to_owned()], 7).expect("a plan");
        assert_eq!(sites.len(), 3);
        assert!(
            sites.iter().flatten().all(|outage| outage.fault.sends_errors && outage.fault.node.is_some())
        );
        assert!(create(3, &["kill-leader".to_owned()], 7).is_err());
    }
}
