//! Limits how many requests per minute one client can send to a service at all nodes together.
//!
//! Each node counts the requests that it admits, in groups that expire after a minute. It sends the total of each group to
//! the other nodes, and adds theirs to its own.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use pangolin_core::{NodeId, ResourceId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::recent::RecentMap;

const MINUTE: Duration = Duration::from_secs(60);
/// A group contains the requests of this time. Shorter groups would need more memory.
const GROUP: Duration = Duration::from_secs(10);
/// Maximum number of clients to count at the same time, for all services. Uses up to 12 MB for each node of the cluster.
const CLIENTS_MAX: usize = 1 << 15;

/// A group of requests that one node has admitted, as it is sent to the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RateUse {
    resource_id: ResourceId,
    client: IpAddr,
    /// Identifies the group: the wall-clock time of its first request.
    group: u64,
    requests: u32,
    expires_in_ms: u32,
}

#[derive(Clone, Copy, Debug)]
struct Group {
    /// None: this node.
    node: Option<NodeId>,
    id: u64,
    requests: u32,
    expires: Instant,
    changed: Instant,
}

#[derive(Debug)]
struct Table {
    clients: RecentMap<(ResourceId, IpAddr), Vec<Group>>,
    changed: Option<Instant>,
}

/// Counts the requests of each client to each service that has a limit for the whole cluster.
#[derive(Debug)]
pub struct ClusterRates(Mutex<Table>);

impl Default for ClusterRates {
    fn default() -> Self {
        Self(Mutex::new(Table { clients: RecentMap::new(CLIENTS_MAX), changed: None }))
    }
}

impl ClusterRates {
    /// Admits and counts a request, or returns how long the client has to wait. `now` is called under the lock, so that
    /// [`Self::changes`] misses nothing.
    pub(crate) fn count(
        &self,
        now: impl FnOnce() -> Instant,
        resource: ResourceId,
        client: IpAddr,
        most: u32,
    ) -> Option<Duration> {
        let mut table = self.0.lock();
        let now = now();
        let groups = table.clients.entry((resource, client));
        groups.retain(|group| group.expires > now);
        if groups.iter().map(|group| u64::from(group.requests)).sum::<u64>() >= most.into() {
            return groups.iter().map(|group| group.expires - now).min();
        }
        match groups.iter_mut().rfind(|group| group.node.is_none()) {
            Some(group) if group.expires + GROUP > now + MINUTE => {
                (group.requests, group.changed) = (group.requests + 1, now)
            }
            latest => {
                let id = pangolin_host::clock::now().0.max(latest.map_or(0, |group| group.id + 1));
                groups.push(Group { node: None, id, requests: 1, expires: now + MINUTE, changed: now });
            }
        }
        table.changed = Some(now);
        None
    }

    /// Returns when this node has last admitted a request.
    pub fn changed(&self) -> Option<Instant> {
        self.0.lock().changed
    }

    /// Returns the groups of this node that have changed at `since` or later, each with the time of its change.
    pub fn changes(&self, now: Instant, since: Option<Instant>) -> Vec<(Instant, RateUse)> {
        let table = self.0.lock();
        let mut changes = Vec::new();
        if table.changed < since {
            return changes;
        }
        for (&(resource_id, client), groups) in table.clients.iter() {
            let own = groups.iter().filter(|group| group.node.is_none() && group.expires > now);
            changes.extend(own.filter(|group| Some(group.changed) >= since).map(|group| {
                let expires_in_ms = (group.expires - now).as_millis() as u32;
                (
                    group.changed,
                    RateUse { resource_id, client, group: group.id, requests: group.requests, expires_in_ms },
                )
            }));
        }
        changes
    }

    /// Adds the groups of a node, as they were `age` ago. Repeated and older totals change nothing.
    pub fn merge(&self, now: Instant, node: NodeId, uses: &[RateUse], age: Duration) {
        let mut table = self.0.lock();
        for used in uses {
            let left = Duration::from_millis(used.expires_in_ms.into()).min(MINUTE).saturating_sub(age);
            let groups = table.clients.entry((used.resource_id, used.client));
            groups.retain(|group| group.expires > now);
            let new = Group {
                node: Some(node),
                id: used.group,
                requests: used.requests,
                expires: now + left,
                changed: now,
            };
            match groups.iter_mut().find(|group| (group.node, group.id) == (new.node, new.id)) {
                Some(group) => group.requests = group.requests.max(new.requests),
                None => groups.push(new),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: (ResourceId, IpAddr) = (ResourceId(1), IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1)));
    const LIMIT: u32 = 600;

    /// Sends requests for 5 minutes to three nodes, which exchange all totals every `exchange_ms`. Returns the most that are
    /// admitted in any minute, and how many are refused.
    fn run(per_minute: u64, exchange_ms: u64, node_at: fn(u64) -> u64) -> (usize, usize) {
        let nodes = [(); 3].map(|()| ClusterRates::default());
        let start = Instant::now();
        let mut admitted = Vec::new();
        let mut exchanged = 0;
        let total = 5 * per_minute;
        for ms in (0..total).map(|request| request * 60_000 / per_minute) {
            let now = start + Duration::from_millis(ms);
            if ms >= exchanged + exchange_ms {
                exchanged = ms;
                for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
                    let uses: Vec<RateUse> =
                        nodes[from].changes(now, None).into_iter().map(|(_, used)| used).collect();
                    nodes[to].merge(now, NodeId(from as u64), &uses, Duration::ZERO);
                }
            }
            if nodes[(node_at(ms) % 3) as usize].count(|| now, CLIENT.0, CLIENT.1, LIMIT).is_none() {
                admitted.push(ms);
            }
        }
        let in_minute =
            |(first, ms): (usize, &u64)| admitted.partition_point(|later| *later < ms + 60_000) - first;
        (admitted.iter().enumerate().map(in_minute).max().expect("requests"), total as usize - admitted.len())
    }

    #[test]
    fn a_steady_client_gets_at_most_a_fifth_more_than_the_limit() {
        let choices: [fn(u64) -> u64; 4] = [|_| 0, |ms| ms * 7919 / 13, |ms| ms / 7000, |ms| ms / 45_000];
        for (choice, node_at) in choices.into_iter().enumerate() {
            for (per_minute, exchange_ms) in
                [(660, 200), (1200, 200), (6000, 200), (6000, 1000), (30_000, 200)]
            {
                let (most, _) = run(per_minute, exchange_ms, node_at);
                assert!((600..=720).contains(&most), "{most} of {per_minute} with choice {choice}");
            }
            assert_eq!(run(590, 200, node_at).1, 0, "a client below the limit is never refused");
        }
    }

    #[test]
    fn without_messages_each_node_admits_the_limit_once() {
        assert_eq!(run(6000, u64::MAX, |ms| ms / 10).0, 3 * LIMIT as usize);
    }
}
