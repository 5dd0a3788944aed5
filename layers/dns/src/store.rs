//! Record sets of one revision, indexed by lower-case name in wire form.
//!
//! The table contains every name between a zone's apex and an owner name. So the first match on the way up from a name
//! is its closest encloser (RFC 4592 §3.3.1), which also identifies the zone.

use std::{collections::BTreeSet, sync::Arc};

use domain::base::iana::Rtype;
use imbl::HashMap;
use pangolin_core::{Revision, plan::Interner};

use crate::{
    distance::nearest,
    name::{NAME_MAX, WireName},
    name_table::DefectiveSet,
    region::{Location, Rules},
    sign::ZoneSigner,
    wire_set::WireSet,
};

/// The records of one revision. [`Store::default`] is used before the first plan and answers SERVFAIL.
#[derive(Debug, Default)]
pub struct Store {
    pub(crate) revision: Option<Revision>,
    pub(crate) zones: Vec<Zone>,
    /// Shared with the previous revision if only serials have changed.
    pub(crate) names: Arc<NameTable>,
    /// Operator's rules that map networks to regions.
    pub(crate) rules: Arc<Rules>,
    /// Whether clients whose region has no record sets get those of the nearest region.
    pub(crate) uses_next_region: bool,
}

/// The part of a zone that changes with every revision.
#[derive(Debug)]
pub(crate) struct Zone {
    /// Length of the apex name in wire form.
    pub(crate) apex_len: usize,
    pub(crate) soa: WireSet,
    pub(crate) negative_soa: WireSet,
    /// `None` if the zone is not signed.
    pub(crate) signer: Option<Arc<ZoneSigner>>,
}

/// The part of the store that changes only with the record sets. Its copies share unchanged entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameTable {
    pub(crate) by_wire: HashMap<Box<[u8]>, NameEntry>,
    pub(crate) cuts: Vec<Arc<ZoneCut>>,
    /// No name in the table has more labels. Longer suffixes need no lookup.
    pub(crate) labels: usize,
    pub(crate) defects: BTreeSet<DefectiveSet>,
    /// Record sets that names share.
    pub(crate) shared: Interner<[WireSet]>,
}

/// A name and its record sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NameEntry {
    /// Index of the zone.
    pub(crate) zone: usize,
    /// Index of the delegation at or above this name.
    pub(crate) cut: Option<usize>,
    /// Whether the name has a wildcard child `*`.
    pub(crate) wildcard: bool,
    /// Whether it is an apex, or the plan contains it. Other names exist only as long as they have children.
    pub(crate) is_owner: bool,
    /// Number of names directly below it.
    pub(crate) children: u32,
    /// Empty for an empty non-terminal.
    pub(crate) sets: Arc<[WireSet]>,
    /// Record sets by region, instead of `sets`.
    pub(crate) regional: Box<[(Box<str>, Arc<[WireSet]>)]>,
}

/// A delegation to the name servers of a child zone.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ZoneCut {
    /// Owner name in wire form.
    pub(crate) owner: Box<[u8]>,
    pub(crate) name_servers: WireSet,
    /// DS records; `None` if the child zone is not signed.
    pub(crate) ds: Option<WireSet>,
}

impl NameEntry {
    pub(crate) fn set(&self, kind: Rtype) -> Option<&WireSet> {
        self.sets.iter().find(|set| set.kind == kind)
    }

    /// Returns the record sets for a client at this location.
    pub(crate) fn sets_for(&self, location: &Location, uses_next_region: bool) -> &[WireSet] {
        let near = location.regions.iter().find_map(|region| {
            self.regional.iter().find(|(known, _)| **known == **region).map(|(_, sets)| sets)
        });
        let next = || uses_next_region.then(|| nearest(&location.regions, &self.regional)).flatten();
        near.or_else(next).unwrap_or(&self.sets)
    }
}

/// Result of a lookup by name. The number is the index of the zone.
pub(crate) enum Lookup<'a> {
    /// The name is in none of our zones.
    OutsideZones,
    /// The name is at or below a delegation.
    Delegated(usize, &'a ZoneCut),
    /// The name exists, or a wildcard matches.
    Entry(usize, &'a NameEntry),
    /// The name does not exist.
    Missing(usize),
}

impl Store {
    /// Returns the revision of the store, or `None` before the first plan.
    #[must_use]
    pub fn revision(&self) -> Option<Revision> {
        self.revision
    }

    /// Returns the number of names, including empty non-terminals.
    #[must_use]
    pub fn names(&self) -> usize {
        self.names.by_wire.len()
    }

    pub(crate) fn zone(&self, index: usize) -> &Zone {
        &self.zones[index]
    }

    /// Returns the entry of exactly this name in wire form.
    pub(crate) fn entry(&self, name: &[u8]) -> Option<&NameEntry> {
        self.names.by_wire.get(name)
    }

    /// Looks up a name (RFC 1034 §4.3.2, RFC 4592 §3.3).
    pub(crate) fn find(&self, name: &WireName) -> Lookup<'_> {
        let deepest = name.labels().saturating_sub(self.names.labels);
        for skipped in deepest..=name.labels() {
            let suffix = name.suffix(skipped);
            let Some(entry) = self.entry(suffix) else { continue };
            if let Some(cut) = entry.cut {
                return Lookup::Delegated(entry.zone, &self.names.cuts[cut]);
            }
            if skipped == 0 {
                return Lookup::Entry(entry.zone, entry);
            }
            let wildcard = entry.wildcard.then(|| self.wildcard(suffix)).flatten();
            return wildcard.map_or(Lookup::Missing(entry.zone), |found| Lookup::Entry(entry.zone, found));
        }
        Lookup::OutsideZones
    }

    fn wildcard(&self, encloser: &[u8]) -> Option<&NameEntry> {
        let mut name = [0; NAME_MAX];
        let name = name.get_mut(..encloser.len() + 2)?;
        name[..2].copy_from_slice(b"\x01*");
        name[2..].copy_from_slice(encloser);
        self.entry(name)
    }
}
