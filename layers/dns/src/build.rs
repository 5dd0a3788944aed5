//! Builds the store from a plan, once for each revision. Queries only read the result.

use std::{collections::HashSet, sync::Arc};

use pangolin_core::{
    Revision,
    plan::{DnsPlan, ZonePlan},
};

use crate::{
    DnsError,
    defect::Defect,
    region::Rules,
    sign::Signers,
    store::{NameTable, Store, Zone},
    wire_set::{WireSet, wire_name},
};

impl Store {
    /// Builds the store of a plan. Record sets with defects are left out or get SERVFAIL. The server logs them.
    ///
    /// # Errors
    /// A zone is within another zone, or its SOA record can't be encoded.
    pub fn build(revision: Revision, plan: &DnsPlan, signers: &Signers) -> Result<Self, DnsError> {
        check_overlap(plan)?;
        Ok(Self {
            revision: Some(revision),
            zones: zones(plan, signers)?,
            names: Arc::new(NameTable::build(&plan.zones, signers)),
            rules: Arc::new(Rules::new(&plan.regions)),
            uses_next_region: plan.uses_next_region,
        })
    }

    /// Returns the store of a plan. This one must be the store of `former`, with the same signers and [`same_zones`].
    pub(crate) fn updated(
        &self,
        former: &DnsPlan,
        revision: Revision,
        plan: &DnsPlan,
        signers: &Signers,
    ) -> Result<Self, DnsError> {
        let names = match same_sets(former, plan) {
            true => Arc::clone(&self.names),
            false => Arc::new(self.names.updated(&former.zones, &plan.zones, signers)),
        };
        Ok(Self {
            revision: Some(revision),
            zones: zones(plan, signers)?,
            names,
            rules: Arc::clone(&self.rules),
            uses_next_region: plan.uses_next_region,
        })
    }
}

/// Whether two plans have the same zones, keys and regions. Record sets and SOA records can differ.
pub(crate) fn same_zones(a: &DnsPlan, b: &DnsPlan) -> bool {
    let same =
        |(a, b): (&ZonePlan, &ZonePlan)| a.apex == b.apex && a.key == b.key && a.next_key == b.next_key;
    a.regions == b.regions && a.zones.len() == b.zones.len() && a.zones.iter().zip(&b.zones).all(same)
}

fn same_sets(a: &DnsPlan, b: &DnsPlan) -> bool {
    a.zones.iter().zip(&b.zones).all(|(a, b)| a.sets == b.sets && a.regional == b.regional)
}

fn check_overlap(plan: &DnsPlan) -> Result<(), DnsError> {
    let mut apexes = HashSet::new();
    for zone in &plan.zones {
        if !apexes.insert(&zone.apex) {
            return Err(DnsError::Overlap { inner: zone.apex.clone(), outer: zone.apex.clone() });
        }
    }
    for zone in &plan.zones {
        let mut above = zone.apex.parent();
        while let Some(name) = above {
            if apexes.contains(&name) {
                return Err(DnsError::Overlap { inner: zone.apex.clone(), outer: name });
            }
            above = name.parent();
        }
    }
    Ok(())
}

fn zones(plan: &DnsPlan, signers: &Signers) -> Result<Vec<Zone>, DnsError> {
    let zone = |zone: &ZonePlan| {
        let apex_len = wire_name(&zone.apex)?.as_slice().len();
        let signer = signers.get(&zone.apex).filter(|_| zone.key.is_some()).cloned();
        Ok(Zone { apex_len, soa: WireSet::soa(zone)?, negative_soa: WireSet::negative_soa(zone)?, signer })
    };
    let refuse =
        |zone: &ZonePlan, why: Defect| DnsError::Zone { apex: zone.apex.clone(), why: why.to_string() };
    plan.zones.iter().map(|planned| zone(planned).map_err(|why| refuse(planned, why))).collect()
}
