//! Creates journal entries from changes of the state, and of this node's observations.

use pangolin_core::{
    ClusterState, NodeId, Report, Revision, SiteId, Timestamp, model::observation::Reachability, values::sort,
};
use pangolin_wire::{JournalEntry, JournalEvent, SiteName};

/// Returns entries for the cluster's decisions after `since`. Skips decisions from before this node joined, and changes that
/// journals don't contain.
#[must_use]
pub fn decided_since(state: &ClusterState, since: Revision, this_node: NodeId) -> Vec<JournalEntry> {
    let Some(node) = state.nodes().get(&this_node) else { return Vec::new() };
    let decisions = state.decisions().since(since).into_iter();
    let since_joining = decisions.filter(|decision| decision.at >= node.admitted_at);
    since_joining.flat_map(|decision| JournalEntry::of_decision(decision)).collect()
}

/// Returns entries for the changes between two of this node's own reports, sorted by time. A node or tunnel that has never
/// been alive is not reported as dead.
#[must_use]
pub fn observed_between(before: &Report, after: &Report, state: &ClusterState) -> Vec<JournalEntry> {
    let mut entries = Vec::new();
    let mut push = |at: Timestamp, event| entries.push(JournalEntry { at, revision: None, event });
    for (id, seen) in &after.peers {
        if has_changed(before.peers.get(id), *seen) {
            push(seen.since, JournalEvent::PeerSeen { node: state.node_name(*id), alive: seen.alive });
        }
    }
    for (id, seen) in &after.tunnels {
        if has_changed(before.tunnels.get(id), *seen) {
            push(seen.since, JournalEvent::TunnelSeen { site: site_name(state, *id), alive: seen.alive });
        }
    }
    for (id, seen) in &before.tunnels {
        if seen.alive && !after.tunnels.contains_key(id) {
            push(after.at, JournalEvent::TunnelSeen { site: site_name(state, *id), alive: false });
        }
    }
    for (from, to, attached) in
        [(&before.sockets, &after.sockets, true), (&after.sockets, &before.sockets, false)]
    {
        for id in to.difference(from) {
            push(after.at, JournalEvent::SocketSeen { site: site_name(state, *id), attached });
        }
    }
    sort::by_key(&mut entries, |entry| entry.at);
    entries
}

fn has_changed(before: Option<&Reachability>, after: Reachability) -> bool {
    before.is_some_and(|seen| seen.alive) != after.alive
}

fn site_name(state: &ClusterState, site_id: SiteId) -> SiteName {
    let name =
        state.sites().get(&site_id).map(|site| format!("{}/{}", site.org, site.nice_id)).unwrap_or_default();
    SiteName { site_id, name }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use pangolin_core::{Body, model::record::NodeHealth};
    use pangolin_test_states::{applied, beginning, command};

    use super::*;

    fn texts(entries: &[JournalEntry]) -> Vec<String> {
        let why = |event: &JournalEvent| event.why().map(|why| format!(" ({why})")).unwrap_or_default();
        let line = |entry: &JournalEntry| format!("{} {}{}", entry.at.0, entry.event, why(&entry.event));
        entries.iter().map(line).collect()
    }

    #[test]
    fn decisions_are_copied_from_the_time_when_this_node_joined() {
        let first = NodeId(1);
        let second = NodeId(4);
        let site = SiteId(2);
        let mut commands = beginning();
        for body in [
            Body::SitePlaced { site, home: first, standbys: vec![second] },
            Body::SitePlaced { site, home: first, standbys: vec![] },
            Body::NodeVerdict { node: second, verdict: NodeHealth::Up },
        ] {
            commands.push(command(commands.len() as u64 + 1, body));
        }
        let state = applied(&commands);
        let all = [
            "1 node n1 (id 1) joins the cluster (operator root: as asked)",
            "2 n1 leads in term 1",
            "4 node n2 (id 4) joins the cluster (operator root: as asked)",
            "10 site acme/home (id 2) is placed on n1 (operator root: as asked)",
            "12 node n2 (id 4) is up (operator root: as asked)",
        ];
        for (node, since, expected) in [
            (first, 0, &all[..]),
            (first, 4, &all[3..]),
            (first, 12, &all[5..]),
            (second, 0, &all[2..]),
            (NodeId(7), 0, &all[5..]),
        ] {
            let since = Revision { lineage: state.revision().lineage, index: since };
            assert_eq!(texts(&decided_since(&state, since, node)), expected, "{node} {since}");
        }
    }

    #[test]
    fn changes_between_two_reports_are_found() {
        let state = applied(&beginning());
        let seen = |alive, at| Reachability { alive, since: Timestamp(at) };
        let report = |peer: Option<Reachability>, tunnel: Option<Reachability>, socket: bool| Report {
            at: Timestamp(9),
            peers: peer.map(|seen| (NodeId(1), seen)).into_iter().collect(),
            tunnels: tunnel.map(|seen| (SiteId(2), seen)).into_iter().collect(),
            sockets: if socket { BTreeSet::from([SiteId(2)]) } else { BTreeSet::new() },
            ..Report::default()
        };
        let none = || report(None, None, false);
        let all = || report(Some(seen(true, 1)), Some(seen(true, 2)), true);
        let dead = || report(Some(seen(false, 5)), Some(seen(false, 4)), false);
        let gone = "9 the connector of site acme/home (id 2) is gone from this node";
        let cases: [(Report, Report, &[&str]); 5] = [
            (none(), dead(), &[]),
            (
                none(),
                all(),
                &[
                    "1 node n1 (id 1) answers this node",
                    "2 the tunnel from site acme/home (id 2) to this node is up",
                    "9 the connector of site acme/home (id 2) attached to this node",
                ],
            ),
            (all(), all(), &[]),
            (
                all(),
                dead(),
                &[
                    "4 the tunnel from site acme/home (id 2) to this node is down",
                    "5 node n1 (id 1) does not answer this node",
                    gone,
                ],
            ),
            (all(), none(), &["9 the tunnel from site acme/home (id 2) to this node is down", gone]),
        ];
        for (before, after, expected) in cases {
            assert_eq!(texts(&observed_between(&before, &after, &state)), expected);
        }
    }
}
