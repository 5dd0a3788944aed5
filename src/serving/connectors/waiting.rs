//! Notes of `status` about sites with more than one connector.

use std::collections::BTreeSet;

use pangolin_core::{SiteId, explain::problems::Situation, values::list_in_words};

/// Most sites that the notes name.
const SITES_MAX: usize = 20;

/// Names the connectors of sites in which one waits for another. This is no problem, because it can be a reserve.
pub(crate) fn waiting_connectors(situation: &Situation) -> Vec<String> {
    let reported = situation.reports().flat_map(|(_, report)| &report.connectors);
    let waiting = reported.filter(|(_, connectors)| connectors.iter().any(|connector| !connector.active));
    let sites: BTreeSet<SiteId> = waiting.map(|(site, _)| *site).collect();
    let note = |id: SiteId| {
        let site = situation.state.sites().get(&id)?;
        let connectors = situation.seen.connectors(id, |node| !situation.responds(node), situation.now);
        let active = connectors.iter().find(|connector| connector.active)?;
        let waiting = connectors.iter().filter(|connector| !connector.active);
        let waiting: Vec<String> = waiting.map(|connector| connector.address.to_string()).collect();
        Some(format!(
            "site {}/{} has several connectors: the one at {} has the tunnels; waiting until it stops: {}",
            site.org,
            site.nice_id,
            active.address,
            list_in_words(&waiting)
        ))
    };
    sites.into_iter().filter_map(note).take(SITES_MAX).collect()
}
