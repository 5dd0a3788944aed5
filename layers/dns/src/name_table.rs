//! Builds the table of names from the record sets of zones, and updates single names in it.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use domain::base::iana::Rtype;
use pangolin_core::{
    HostName, Slug,
    model::record::RecordKind,
    plan::{NameSets, ZonePlan},
};

use crate::{
    defect::Defect,
    name::WireName,
    sign::Signers,
    store::{NameEntry, NameTable, ZoneCut},
    wire_set::{WireSet, rtype, wire_name},
};

/// A record set that can't be served as planned, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DefectiveSet {
    pub(crate) owner: HostName,
    pub(crate) kind: Option<RecordKind>,
    pub(crate) what: String,
}

impl NameTable {
    /// Builds the table of these zones.
    pub(crate) fn build(zones: &[ZonePlan], signers: &Signers) -> Self {
        let mut table = Self::default();
        for (index, zone) in zones.iter().enumerate() {
            let others = zone.sets.keys().filter(|owner| **owner != zone.apex);
            for owner in std::iter::once(&zone.apex).chain(others) {
                table.set_name(index, zone, owner, signers);
            }
        }
        table.mark_cuts();
        table
    }

    /// Returns the table of `zones`. This one must be the table of `former`, which have the same apexes and signers.
    pub(crate) fn updated(&self, former: &[ZonePlan], zones: &[ZonePlan], signers: &Signers) -> Self {
        let mut table = self.clone();
        for (index, (former, zone)) in former.iter().zip(zones).enumerate() {
            let general = former.sets.changes(&zone.sets).map(|change| change.key);
            for owner in general.chain(former.regional.changes(&zone.regional).map(|change| change.key)) {
                let has_servers = |zone: &ZonePlan| {
                    zone.sets.get(owner).is_some_and(|sets| sets.contains_key(&RecordKind::Ns))
                };
                // A delegation affects all names below it.
                if *owner != zone.apex && (has_servers(former) || has_servers(zone)) {
                    return Self::build(zones, signers);
                }
                table.defects.retain(|defect| defect.owner != *owner);
                table.set_name(index, zone, owner, signers);
            }
        }
        table
    }

    /// Adds, replaces or removes the entry of an owner name. The apex must be the first name of its zone.
    fn set_name(&mut self, index: usize, zone: &ZonePlan, owner: &HostName, signers: &Signers) {
        let at_apex = *owner == zone.apex;
        let none = NameSets::new();
        let planned = zone.sets.get(owner).or(at_apex.then_some(&none));
        let wire = match wire_name(owner) {
            Ok(wire) if owner.is_within(&zone.apex) => wire,
            _ if planned.is_none() => return,
            Ok(_) => return self.report(owner, None, &Defect::Outside),
            Err(defect) => return self.report(owner, None, &defect),
        };
        let Some(name) = WireName::read(wire.as_slice()) else { return };
        let Some(planned) = planned else { return self.remove_owner(&name) };
        let mut sets = self.encode_sets(owner, name.suffix(0), at_apex, planned);
        let regional = zone.regional.get(owner).map(|regional| self.encode_regional(owner, regional, &sets));
        let mut regional = regional.unwrap_or_default();
        if let Some(signer) = signers.get(&zone.apex).filter(|_| at_apex && zone.key.is_some()) {
            for sets in regional.iter_mut().map(|(_, sets)| sets).chain([&mut sets]) {
                sets.extend(signer.apex_sets());
            }
        }
        let regional =
            regional.into_iter().map(|(region, sets)| (region, self.shared.intern(sets))).collect();
        let sets = self.shared.intern(sets);
        if at_apex && !self.by_wire.contains_key(name.suffix(0)) {
            self.by_wire.insert(name.suffix(0).into(), NameEntry { zone: index, ..NameEntry::default() });
        }
        self.add_entry(&name);
        if let Some(entry) = self.by_wire.get_mut(name.suffix(0)) {
            (entry.is_owner, entry.sets, entry.regional) = (true, sets, regional);
        }
        self.mark_wildcard(&name, true);
    }

    /// Adds a name, and all names between it and the closest known one.
    fn add_entry(&mut self, name: &WireName) {
        self.labels = self.labels.max(name.labels());
        let known = (0..=name.labels()).find(|skipped| self.by_wire.contains_key(name.suffix(*skipped)));
        for skipped in (0..known.unwrap_or_default()).rev() {
            let Some(parent) = self.by_wire.get_mut(name.suffix(skipped + 1)) else { return };
            parent.children += 1;
            let entry = NameEntry { zone: parent.zone, cut: parent.cut, ..NameEntry::default() };
            self.by_wire.insert(name.suffix(skipped).into(), entry);
        }
    }

    /// Removes the record sets of a name, and the entries that have existed only for it.
    fn remove_owner(&mut self, name: &WireName) {
        let Some(entry) = self.by_wire.get_mut(name.suffix(0)) else { return };
        (entry.is_owner, entry.sets, entry.regional) = Default::default();
        self.mark_wildcard(name, false);
        for skipped in 0..name.labels() {
            if self.by_wire.get(name.suffix(skipped)).is_none_or(|entry| entry.is_owner || entry.children > 0)
            {
                return;
            }
            self.by_wire.remove(name.suffix(skipped));
            if let Some(parent) = self.by_wire.get_mut(name.suffix(skipped + 1)) {
                parent.children -= 1;
            }
        }
    }

    /// If the name is a wildcard, records in its parent whether it exists.
    fn mark_wildcard(&mut self, name: &WireName, exists: bool) {
        if name.first_label() == b"*"
            && let Some(parent) = self.by_wire.get_mut(name.suffix(1))
        {
            parent.wildcard = exists;
        }
    }

    /// Returns the record sets of a name in wire form. Adds those of a delegation to the cuts instead.
    fn encode_sets(&mut self, owner: &HostName, name: &[u8], at_apex: bool, sets: &NameSets) -> Vec<WireSet> {
        let alias = sets.contains_key(&RecordKind::Cname) && !at_apex;
        let delegated = sets.contains_key(&RecordKind::Ns) && !at_apex && !owner.is_wildcard();
        let mut encoded = Vec::new();
        let mut name_servers = None;
        let mut ds = None;
        for (kind, planned) in sets {
            let kind = *kind;
            let delegation = kind == RecordKind::Ns && !at_apex;
            let left_out = match kind {
                RecordKind::Cname if at_apex => Some(Defect::ApexAlias),
                RecordKind::Cname => None,
                _ if alias => Some(Defect::BesideAlias),
                _ if delegation && owner.is_wildcard() => Some(Defect::WildcardDelegation),
                _ => None,
            };
            if let Some(defect) = left_out {
                self.report(owner, Some(kind), &defect);
                continue;
            }
            let set = WireSet::new(kind, planned).unwrap_or_else(|defect| {
                self.report(owner, Some(kind), &defect);
                WireSet::invalid(kind)
            });
            if delegation {
                name_servers = Some(set);
            } else if delegated && kind == RecordKind::DS {
                ds = Some(set);
            } else {
                encoded.push(set);
            }
        }
        self.cuts.extend(
            name_servers.map(|name_servers| Arc::new(ZoneCut { owner: name.into(), name_servers, ds })),
        );
        encoded
    }

    /// Returns the record sets of each region: its own, and the general ones for other types.
    fn encode_regional(
        &mut self,
        owner: &HostName,
        regional: &BTreeMap<Slug, NameSets>,
        general: &[WireSet],
    ) -> Vec<(Box<str>, Vec<WireSet>)> {
        let varying: HashSet<Rtype> =
            regional.values().flat_map(BTreeMap::keys).map(|kind| rtype(*kind)).collect();
        let mut variants = Vec::new();
        for (region, sets) in regional {
            let mut variant: Vec<WireSet> = Vec::new();
            for (kind, planned) in sets {
                match WireSet::new(*kind, planned) {
                    Ok(set) => variant.push(set),
                    Err(defect) => self.report(owner, Some(*kind), &defect),
                }
            }
            variant.extend(general.iter().filter(|set| !varying.contains(&set.kind)).cloned());
            variants.push((region.as_str().into(), variant));
        }
        variants
    }

    /// Marks names at or below a delegation. Of nested delegations, the outer one counts.
    fn mark_cuts(&mut self) {
        let Self { by_wire, cuts, .. } = self;
        if cuts.is_empty() {
            return;
        }
        let by_owner: HashMap<&[u8], usize> =
            cuts.iter().enumerate().map(|(index, cut)| (&*cut.owner, index)).collect();
        for (name, entry) in by_wire.iter_mut() {
            let Some(name) = WireName::read(name) else { continue };
            entry.cut =
                (0..=name.labels()).rev().find_map(|skipped| by_owner.get(name.suffix(skipped)).copied());
        }
    }

    fn report(&mut self, owner: &HostName, kind: Option<RecordKind>, defect: &Defect) {
        self.defects.insert(DefectiveSet { owner: owner.clone(), kind, what: defect.to_string() });
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::{
        Timestamp,
        model::{
            dns::ZoneKey,
            record::{RecordData, Sealed},
        },
        plan::{PlannedSet, RecordSets, SharedMap},
    };
    use proptest::{collection::vec, prelude::*, sample::select, test_runner::RngSeed};

    use super::*;
    use crate::{ZoneSigner, new_zone_key};

    const OWNERS: &[&str] = &[
        "z.test",
        "*.z.test",
        "a.z.test",
        "*.a.z.test",
        "b.a.z.test",
        "c.b.a.z.test",
        "d.b.a.z.test",
        "e.f.g.z.test",
        "outside.test",
    ];

    fn host(name: &str) -> HostName {
        name.parse().expect("a host name")
    }

    fn sets(data: Vec<RecordData>) -> NameSets {
        data.into_iter().map(|data| (data.kind(), PlannedSet { ttl: 30, data: vec![data] })).collect()
    }

    fn address(last: u8) -> RecordData {
        RecordData::A([192, 0, 2, last].into())
    }

    /// Returns a signed zone with this number of names.
    fn zone(names: usize) -> (ZonePlan, Signers) {
        let apex = host("z.test");
        let (private, public) = new_zone_key().expect("a key");
        let signer = ZoneSigner::new(&apex, &private, &public).expect("a signer");
        let private = Sealed { kek: 0, wrapped_key: Vec::new(), content: private };
        let zone = ZonePlan {
            apex: apex.clone(),
            primary: apex.clone(),
            contact: apex.clone(),
            serial: 1,
            negative_ttl: 30,
            sets: (0..names).map(|n| (host(&format!("r{n}.z.test")), sets(vec![address(1)]))).collect(),
            regional: SharedMap::default(),
            fail_open: RecordSets::default(),
            key: Some(ZoneKey { public, private, made_at: Timestamp(0) }),
            secondaries: Vec::new(),
            next_key: None,
        };
        (zone, [(apex, Arc::new(signer))].into())
    }

    fn edit(zone: &mut ZonePlan, owner: HostName, choice: u8) {
        let in_europe = |last| BTreeMap::from([("eu".parse().expect("a region"), sets(vec![address(last)]))]);
        match choice {
            0 | 1 => zone.sets.insert(owner, sets(vec![address(choice)])),
            2 => zone.sets.insert(owner, sets(vec![address(1), RecordData::Cname(host("a.z.test"))])),
            3 => zone.sets.insert(owner, sets(vec![RecordData::Ns(host("ns.else.test"))])),
            4 | 5 => zone.regional.insert(owner, in_europe(choice)),
            6 => drop(zone.regional.remove(&owner)),
            _ => drop(zone.sets.remove(&owner)),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn an_updated_table_equals_a_new_one(steps in vec(vec((select(OWNERS), 0..10u8), 1..4), 1..20)) {
            let (first, signers) = zone(20);
            let mut zones = [first];
            let mut table = NameTable::build(&zones, &signers);
            for edits in steps {
                let former = zones.clone();
                edits.into_iter().for_each(|(owner, choice)| edit(&mut zones[0], host(owner), choice));
                table = table.updated(&former, &zones, &signers);
                let new = NameTable::build(&zones, &signers);
                prop_assert_eq!(table.by_wire.iter().collect::<BTreeMap<_, _>>(), new.by_wire.iter().collect::<BTreeMap<_, _>>());
                prop_assert_eq!((&table.cuts, &table.defects), (&new.cuts, &new.defects));
                prop_assert!(table.labels >= new.labels);
            }
        }
    }

    #[test]
    fn names_share_equal_record_sets_also_after_an_update() {
        let (first, signers) = zone(2000);
        let former = [first];
        let table = NameTable::build(&former, &signers);
        let mut zones = former.clone();
        edit(&mut zones[0], host("new.z.test"), 1);
        (1..2000).for_each(|n| drop(zones[0].sets.remove(&host(&format!("r{n}.z.test")))));
        let updated = table.updated(&former, &zones, &signers);
        assert_eq!((table.by_wire.len(), updated.by_wire.len()), (2001, 3));
        let sets =
            |table: &NameTable, name: &[u8]| Arc::clone(&table.by_wire.get(name).expect("an entry").sets);
        assert!(Arc::ptr_eq(
            &sets(&table, b"\x02r7\x01z\x04test\0"),
            &sets(&updated, b"\x03new\x01z\x04test\0")
        ));
    }
}
