//! Commands that change the keys of zones, and keys for zone transfers.

use std::collections::BTreeSet;

use imbl::OrdMap;

use super::{Applied, ClusterState, retain};
use crate::{
    model::{
        Refusal,
        dns::{DnsChange, TRANSFER_KEYS_MAX, ZONE_KEY_BYTES, ZoneKey},
        record::Sealed,
    },
    state::zones::apexes,
    values::HostName,
};

impl ClusterState {
    pub(crate) fn change_dns(&mut self, change: &DnsChange) -> Applied {
        use DnsChange as C;
        match change {
            C::Retired(retired) => self.replay_dns(retired),
            C::SigningStarted { zone, public, private } => self.start_signing(zone, public, private),
            C::SigningStopped(zone) => self.stop_signing(zone),
            C::TransferKeySet { name, secret } => self.set_transfer_key(name, secret.as_ref()),
            C::RolloverStarted { zone, public, private } => self.start_rollover(zone, public, private),
            C::ParentAsked { zone, found, kept } => self.set_parent_records(zone, *found, *kept),
            C::RolloverEnded { zone, kept } => self.end_rollover(zone, *kept),
        }
    }

    fn start_signing(&mut self, zone: &HostName, public: &[u8], private: &Sealed) -> Applied {
        self.need_zone(zone)?;
        if public.len() != ZONE_KEY_BYTES {
            return Err(Refusal::Invalid(format!("a zone's key has {ZONE_KEY_BYTES} bytes")));
        }
        if self.name_service.dns.zone_keys.contains_key(zone) {
            return Err(Refusal::Invalid(format!("the zone {zone} is signed already")));
        }
        if self.name_service.dns.secondaries_of(zone).next().is_some() {
            return Err(Refusal::Invalid(format!(
                "the zone {zone} has secondaries, which cannot sign its answers: remove them first"
            )));
        }
        let key = ZoneKey { public: public.to_vec(), private: private.clone(), made_at: self.time };
        self.name_service.dns.zone_keys.insert(zone.clone(), key);
        Ok(None)
    }

    fn set_transfer_key(&mut self, name: &HostName, secret: Option<&Sealed>) -> Applied {
        if let Some(((zone, address), _)) =
            self.name_service.dns.secondaries.iter().find(|(_, key)| *key == name)
            && secret.is_none()
        {
            return Err(Refusal::Invalid(format!(
                "the key {name} is used by the secondary {address} of {zone}"
            )));
        }
        let Some(secret) = secret else {
            let gone = self.name_service.dns.transfer_keys.remove(name);
            return match gone {
                Some(_) => Ok(None),
                None => Err(Refusal::Invalid(format!("there is no key {name}"))),
            };
        };
        if self.name_service.dns.transfer_keys.contains_key(name) {
            return Err(Refusal::Invalid(format!("there is a key {name} already")));
        }
        limited(&self.name_service.dns.transfer_keys, name, "keys for transfers", TRANSFER_KEYS_MAX)?;
        self.name_service.dns.transfer_keys.insert(name.clone(), secret.clone());
        Ok(None)
    }

    pub(crate) fn need_zone(&self, zone: &HostName) -> Result<(), Refusal> {
        if apexes(self).contains(&zone) {
            return Ok(());
        }
        Err(Refusal::Invalid(format!("{zone} is no zone of this cluster")))
    }

    /// Removes the settings of resources and zones that no longer exist.
    pub(crate) fn tidy_dns(&mut self) {
        if self.name_service.dns == crate::model::dns::Dns::default() {
            return;
        }
        let zones: BTreeSet<HostName> = apexes(self).into_iter().cloned().collect();
        let resources = &self.publishing.resources;
        retain(&mut self.name_service.dns.policies, |resource, _| resources.contains_key(resource));
        retain(&mut self.name_service.dns.zone_keys, |zone, _| zones.contains(zone));
        retain(&mut self.name_service.dns.secondaries, |(zone, _), _| zones.contains(zone));
        let signed = &self.name_service.dns.zone_keys;
        retain(&mut self.name_service.rollovers.zone_keys, |zone, _| signed.contains_key(zone));
        retain(&mut self.name_service.rollovers.parents, |zone, _| signed.contains_key(zone));
    }
}

pub(crate) fn limited<K: Ord, V>(
    map: &OrdMap<K, V>,
    key: &K,
    what: &str,
    limit: usize,
) -> Result<(), Refusal> {
    if map.len() < limit || map.contains_key(key) {
        return Ok(());
    }
    Err(Refusal::Limit { what: what.to_owned(), limit: limit as u64 })
}
