//! Which hosts are members, and for which standbys commits wait.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Hosts, Reports,
    check::compare,
    fitness::{Unfit, unfit},
    report::Replication,
    tracker::Decided,
};
use crate::{
    model::{
        database::{Contact, Database, Durability, Kind, Member},
        record::{AdminState, Digest},
    },
    values::{NodeId, Timestamp},
};

/// A failover needs the answers of all candidates, so there are few.
const SYNCHRONOUS_MAX: usize = 2;
/// How long a standby must follow before commits wait for it.
const STEADY: Duration = Duration::from_secs(1);
/// Most bytes that a standby can be behind when commits start to wait for it.
const BEHIND_MAX: u64 = 16 << 20;

/// The progress of the standbys, from the reports of the primary.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress(BTreeMap<NodeId, Stream>);

#[derive(Clone, Copy, Debug)]
struct Stream {
    position: Option<u64>,
    /// Since when it has been streaming.
    since: Timestamp,
    /// When it last had all data, or received some.
    moved: Timestamp,
}

impl Progress {
    /// Notes a report of the primary. A standby only counts while its agent reports, because a failover needs that too.
    pub(super) fn note(
        &mut self,
        record: &Database,
        primary: &Replication,
        reports: &Reports,
        now: Timestamp,
    ) {
        self.0.retain(|node, _| record.has_server(*node));
        for node in record.standbys() {
            let position = primary.streams.get(&node).copied().filter(|_| reports.contains_key(&node));
            let stream = self.0.entry(node).or_insert(Stream { position: None, since: now, moved: now });
            if position.is_some_and(|at| at >= primary.position || Some(at) > stream.position) {
                stream.moved = now;
            }
            if position.is_none() || stream.position.is_none() {
                stream.since = now;
            }
            stream.position = position;
        }
    }

    /// Returns the standbys for which commits should wait. `at` is the time of the primary's report, so that a lost primary
    /// does not look like lost standbys.
    pub(super) fn synchronous(
        &self,
        record: &Database,
        primary: &Replication,
        hosts: &Hosts,
        reports: &Reports,
        at: Timestamp,
    ) -> BTreeSet<NodeId> {
        let is_fit = |node: &NodeId| {
            let is_copied = |report: &super::Report| {
                record.members.get(node).is_some_and(|member| member.copies == report.claims.copies)
            };
            hosts.get(node).is_some_and(|host| host.admin != AdminState::Leaving)
                && reports
                    .get(node)
                    .is_none_or(|it| is_copied(it) && it.all_findings().all(|it| !it.is_blocking))
                && !unfit(record, reports, *node).is_some_and(Unfit::is_lasting)
                && self.0.get(node).is_some_and(|stream| at.since(stream.moved) < record.lease_share(50))
        };
        let has_caught_up = |node: &NodeId| {
            self.0.get(node).is_some_and(|stream| {
                at.since(stream.since) >= STEADY
                    && at.since(stream.moved) < STEADY
                    && stream.position.is_some_and(|position| position + BEHIND_MAX >= primary.position)
            })
        };
        let kept = record.synchronous.iter().copied().filter(is_fit);
        let added = record
            .standbys()
            .filter(|it| !record.synchronous.contains(it) && is_fit(it) && has_caught_up(it));
        let wanted: BTreeSet<NodeId> = kept.chain(added).take(SYNCHRONOUS_MAX).collect();
        match wanted.is_empty() && record.durability == Durability::Require {
            // Commits wait anyway, and these standbys keep all that were acknowledged.
            true => record.synchronous.iter().copied().filter(|node| record.has_server(*node)).collect(),
            false => wanted,
        }
    }
}

/// Returns the record in which commits wait for `wanted`. Until the primary confirms this, they might wait for the earlier
/// standbys or the new ones, so both are candidates. If they might not wait at all, there are no candidates.
pub(super) fn with_synchronous(record: &Database, wanted: BTreeSet<NodeId>) -> Database {
    let mut next = record.next();
    next.candidates = match wanted.is_empty() || record.candidates.is_empty() {
        true => BTreeSet::new(),
        false => &record.candidates | &wanted,
    };
    (next.synchronous, next.synchronous_since) = (wanted, next.version);
    next
}

/// Returns the member with this key of an agent, if a recovery of the cluster has removed its node.
pub(super) fn former_node(record: &Database, hosts: &Hosts, key: Digest) -> Option<NodeId> {
    let mut members =
        record.members.iter().filter(|(node, _)| record.start().is_none() && !hosts.contains_key(node));
    members.find(|(_, member)| member.contact.key == key).map(|(node, _)| *node)
}

/// Gives a member to the new node on its host, after a recovery of the cluster. So an operator can choose it as the primary.
pub(super) fn reassign(
    record: &Database,
    hosts: &Hosts,
    contacts: &BTreeMap<NodeId, Contact>,
) -> Option<Decided> {
    let mut current = contacts.iter().filter(|(node, _)| hosts.contains_key(node));
    let (node, contact, former) = current.find_map(|(node, contact)| {
        Some((*node, contact.clone(), former_node(record, hosts, contact.key)?))
    })?;
    let mut next = record.next();
    let member = next.members.remove(&former)?;
    let reason =
        format!("the agent of the former node {} now belongs to {}", member.contact.name, contact.name);
    next.members.insert(node, Member { contact, ..member });
    if next.primary == former {
        next.primary = node;
    }
    Some((next, reason))
}

/// Returns the members for the current nodes and agents. A new host gets a standby only if its server fits, and has no data.
pub(super) fn members(
    kind: Kind,
    record: &Database,
    hosts: &Hosts,
    reports: &Reports,
    contacts: &BTreeMap<NodeId, Contact>,
) -> BTreeMap<NodeId, Member> {
    let mut members = record.members.clone();
    let first = reports.get(&record.primary).and_then(|report| report.facts.as_ref());
    // After a recovery of the cluster, a host with the newest data can return with a new node.
    members.retain(|node, _| hosts.contains_key(node) || *node == record.primary || record.start().is_none());
    for (node, report) in reports.iter().filter(|(node, _)| hosts.contains_key(node)) {
        let Some(contact) = contacts.get(node).cloned() else { continue };
        let is_empty = report.facts.as_ref().zip(first).is_some_and(|(facts, first)| {
            facts.contents.is_none() && compare(kind, "", first, "", facts).is_none()
        }) && report.all_findings().all(|finding| !finding.is_blocking);
        let has_server =
            *node == record.primary || (report.server.is_some() && (record.has_server(*node) || is_empty));
        let copies = members.get(node).map_or(0, |member| member.copies);
        members.insert(*node, Member { contact, has_server, copies });
    }
    members
}
