//! Resolves a question to records (RFC 1034 §4.3.2, updated by RFC 2181, 2308, 4592, 6604 and 8482), with DNSSEC (RFC
//! 4035 §3.1, RFC 9824).

use std::{net::IpAddr, ptr};

use domain::base::iana::{Rcode, Rtype};

use crate::{
    GeoDatabase,
    name::WireName,
    region::{Location, locate},
    reply::{Reply, ReplyFull, Section},
    request::{HEADER_LEN, Question},
    sign::{ZoneSigner, nsec_record},
    store::{Lookup, NameEntry, Store, ZoneCut},
    wire_set::{TargetName, WireSet},
};

/// Maximum number of aliases followed for one answer. The resolver continues from the last one.
const ALIASES_MAX: usize = 8;

/// The client and what it supports.
pub(crate) struct Client<'a> {
    /// Address that determines the client's region.
    pub(crate) address: IpAddr,
    /// DO: the client wants signatures.
    pub(crate) dnssec_ok: bool,
    /// CO: the client accepts NXDOMAIN with a compact denial.
    pub(crate) compact_ok: bool,
    /// Database that maps addresses to regions.
    pub(crate) regions: &'a [std::sync::Arc<GeoDatabase>],
    /// Seconds since 1970.
    pub(crate) now: u32,
}

/// Why an answer is incomplete.
pub(crate) enum ResolveError {
    /// The records do not fit into the reply.
    ReplyFull,
    /// A record set can't be encoded or signed.
    InvalidSet,
}

impl From<ReplyFull> for ResolveError {
    fn from(_: ReplyFull) -> Self {
        Self::ReplyFull
    }
}

/// Answers the question from the store.
pub(crate) fn resolve(
    store: &Store,
    client: &Client<'_>,
    question: &Question,
    reply: &mut Reply<'_>,
) -> Result<Rcode, ResolveError> {
    Resolution { store, client, kind: question.kind, reply, location: None }.resolve_name(question.name)
}

/// The name being resolved, with its offset in the reply for compression pointers.
struct QueryName {
    name: WireName,
    offset: usize,
}

impl QueryName {
    /// Offset of the last `length` bytes of the name.
    fn suffix_offset(&self, length: usize) -> usize {
        self.offset + self.name.len() - length
    }
}

/// What a negative answer denies.
#[derive(Clone, Copy)]
enum NegativeAnswer<'a> {
    /// NXDOMAIN: the name does not exist.
    NxDomain,
    /// NODATA: the name has only these record sets.
    NoData(&'a [WireSet]),
}

struct Resolution<'a, 'r, 'b> {
    store: &'a Store,
    client: &'a Client<'a>,
    kind: Rtype,
    reply: &'r mut Reply<'b>,
    /// Determined on first use.
    location: Option<Location>,
}

impl<'a> Resolution<'a, '_, '_> {
    /// Follows aliases within the zone up to the final answer.
    fn resolve_name(&mut self, name: WireName) -> Result<Rcode, ResolveError> {
        let mut qname = QueryName { name, offset: HEADER_LEN };
        let mut zone_of_question = None;
        let mut aliases: Vec<&NameEntry> = Vec::new();
        loop {
            let found = self.store.find(&qname.name);
            let zone = match found {
                Lookup::OutsideZones if zone_of_question.is_none() => return Ok(Rcode::REFUSED),
                // The alias points out of our zones: the resolver continues from there.
                Lookup::OutsideZones => return Ok(Rcode::NOERROR),
                Lookup::Delegated(zone, _) | Lookup::Entry(zone, _) | Lookup::Missing(zone) => zone,
            };
            if *zone_of_question.get_or_insert(zone) != zone {
                return Ok(Rcode::NOERROR);
            }
            let entry = match found {
                Lookup::Delegated(_, cut) => return self.add_referral(&qname, zone, cut),
                Lookup::Entry(_, entry) => entry,
                Lookup::Missing(_) | Lookup::OutsideZones => {
                    self.reply.authoritative = true;
                    return self.add_negative_answer(&qname, zone, NegativeAnswer::NxDomain);
                }
            };
            self.reply.authoritative = true;
            let sets = self.record_sets(entry);
            if self.answer_dnssec_type(&qname, zone, sets)? {
                return Ok(Rcode::NOERROR);
            }
            let Some(set) = self.find_answer(zone, &qname.name, sets) else {
                return self.add_negative_answer(&qname, zone, NegativeAnswer::NoData(sets));
            };
            let is_alias = set.kind == Rtype::CNAME;
            if is_alias && aliases.iter().any(|alias| ptr::eq(*alias, entry)) {
                // An alias loop ends here.
                return Ok(Rcode::NOERROR);
            }
            let at = self.reply.position();
            self.push(zone, Section::Answer, qname.offset, &qname.name, set)?;
            if !is_alias {
                self.add_target_addresses(&qname, zone, sets, at, set);
                return Ok(Rcode::NOERROR);
            }
            let next = set.targets.first().and_then(|target| Some((target, WireName::read(&target.name)?)));
            let asked_for = matches!(self.kind, Rtype::CNAME | Rtype::ANY);
            match next {
                Some((target, name)) if !asked_for && aliases.len() < ALIASES_MAX => {
                    aliases.push(entry);
                    qname = QueryName { name, offset: at + usize::from(target.offset) };
                }
                _ => return Ok(Rcode::NOERROR),
            }
        }
    }

    /// Returns the record sets of a name for this client's region.
    fn record_sets(&mut self, entry: &'a NameEntry) -> &'a [WireSet] {
        if entry.regional.is_empty() {
            return &entry.sets;
        }
        let store = self.store;
        let client = self.client;
        let location =
            self.location.get_or_insert_with(|| locate(&store.rules, client.regions, client.address));
        self.reply.set_scope(location.scope);
        entry.sets_for(location, store.uses_next_region)
    }

    /// Returns the record set that answers the question.
    fn find_answer(&self, zone: usize, name: &WireName, sets: &'a [WireSet]) -> Option<&'a WireSet> {
        let zone = self.store.zone(zone);
        let at_apex = name.len() == zone.apex_len;
        let find = |kind| sets.iter().find(|set| set.kind == kind);
        match self.kind {
            Rtype::SOA if at_apex => Some(&zone.soa),
            // RFC 8482 §4.1: any single record set is a valid answer.
            Rtype::ANY => sets.first().or(at_apex.then_some(&zone.soa)),
            kind => find(kind).or_else(|| find(Rtype::CNAME)),
        }
    }

    /// Answers queries for NSEC and RRSIG records. Returns false for other types.
    fn answer_dnssec_type(
        &mut self,
        qname: &QueryName,
        zone: usize,
        sets: &[WireSet],
    ) -> Result<bool, ResolveError> {
        let Some(signer) = self.store.zone(zone).signer.as_deref() else { return Ok(false) };
        match self.kind {
            Rtype::NSEC => {
                let set = self.nsec(qname, zone, NegativeAnswer::NoData(sets))?;
                self.push(zone, Section::Answer, qname.offset, &qname.name, &set)?;
                Ok(true)
            }
            // As in RFC 8482, the signature of any single record set is a valid answer.
            Rtype::RRSIG => match sets.first() {
                Some(set) => {
                    let signature = self.sign(signer, &qname.name, set)?;
                    self.reply.push(Section::Answer, qname.offset, &signature)?;
                    Ok(true)
                }
                None => Ok(false),
            },
            _ => Ok(false),
        }
    }

    /// Adds the records of an NXDOMAIN or NODATA answer (RFC 2308 §2, RFC 9824 §3).
    fn add_negative_answer(
        &mut self,
        qname: &QueryName,
        zone: usize,
        negative: NegativeAnswer<'_>,
    ) -> Result<Rcode, ResolveError> {
        let zone_data = self.store.zone(zone);
        let apex = WireName::read(qname.name.last(zone_data.apex_len)).ok_or(ResolveError::InvalidSet)?;
        let at = qname.suffix_offset(zone_data.apex_len);
        self.push(zone, Section::Authority, at, &apex, &zone_data.negative_soa)?;
        let missing = matches!(negative, NegativeAnswer::NxDomain);
        if self.signer(zone).is_none() {
            return Ok(if missing { Rcode::NXDOMAIN } else { Rcode::NOERROR });
        }
        let set = self.nsec(qname, zone, negative)?;
        self.push(zone, Section::Authority, qname.offset, &qname.name, &set)?;
        // A compact denial looks like NODATA. Only clients that set CO get NXDOMAIN with it.
        if missing && self.client.compact_ok {
            self.reply.set_compact();
            return Ok(Rcode::NXDOMAIN);
        }
        Ok(Rcode::NOERROR)
    }

    fn nsec(
        &self,
        qname: &QueryName,
        zone: usize,
        negative: NegativeAnswer<'_>,
    ) -> Result<WireSet, ResolveError> {
        let zone = self.store.zone(zone);
        let mut types: Vec<Rtype> = match negative {
            NegativeAnswer::NxDomain => vec![Rtype::NXNAME],
            NegativeAnswer::NoData(sets) => sets.iter().map(|set| set.kind).collect(),
        };
        if qname.name.len() == zone.apex_len {
            types.push(Rtype::SOA);
        }
        nsec_record(&qname.name, types, zone.negative_soa.ttl()).ok_or(ResolveError::InvalidSet)
    }

    /// Adds a referral to the name servers of a delegated zone.
    fn add_referral(
        &mut self,
        qname: &QueryName,
        zone: usize,
        cut: &'a ZoneCut,
    ) -> Result<Rcode, ResolveError> {
        let owner = WireName::read(&cut.owner).ok_or(ResolveError::InvalidSet)?;
        let cut_name = QueryName { name: owner, offset: qname.suffix_offset(cut.owner.len()) };
        if self.kind == Rtype::DS && qname.name.len() == cut.owner.len() {
            // The parent zone is authoritative for DS (RFC 4035 §3.1.4.1).
            self.reply.authoritative = true;
            let Some(set) = &cut.ds else {
                return self.add_missing_ds(&cut_name, zone);
            };
            self.push(zone, Section::Answer, cut_name.offset, &owner, set)?;
            return Ok(Rcode::NOERROR);
        }
        let at = self.reply.position();
        if cut.name_servers.is_invalid() {
            return Err(ResolveError::InvalidSet);
        }
        // NS records at a zone cut belong to the child zone, so they are not signed here.
        self.reply.push(Section::Authority, cut_name.offset, &cut.name_servers)?;
        if let Some(signer) = self.signer(zone) {
            match &cut.ds {
                Some(set) => self.push(zone, Section::Authority, cut_name.offset, &owner, set)?,
                None => {
                    let set = self.nsec_without_ds(&cut_name, zone)?;
                    let signature = self.sign(signer, &owner, &set)?;
                    self.reply.push(Section::Authority, cut_name.offset, &set)?;
                    self.reply.push(Section::Authority, cut_name.offset, &signature)?;
                }
            }
        }
        let mut required_fit = true;
        let mut all_fit = true;
        for target in &cut.name_servers.targets {
            let needed = is_within(&target.name, &cut.owner);
            let fitted = self.add_addresses(at, target);
            required_fit &= fitted || !needed;
            all_fit &= fitted;
        }
        if all_fit {
            self.add_signatures(at, &cut.name_servers.targets);
        }
        // RFC 9471 §3.1: a referral needs all addresses of name servers that are in the delegated zone.
        if required_fit { Ok(Rcode::NOERROR) } else { Err(ResolveError::ReplyFull) }
    }

    /// Adds the records that deny a DS record: the delegated zone is not signed.
    fn add_missing_ds(&mut self, cut_name: &QueryName, zone: usize) -> Result<Rcode, ResolveError> {
        let zone_data = self.store.zone(zone);
        let apex = WireName::read(cut_name.name.last(zone_data.apex_len)).ok_or(ResolveError::InvalidSet)?;
        let at = cut_name.suffix_offset(zone_data.apex_len);
        self.push(zone, Section::Authority, at, &apex, &zone_data.negative_soa)?;
        if self.signer(zone).is_some() {
            let set = self.nsec_without_ds(cut_name, zone)?;
            self.push(zone, Section::Authority, cut_name.offset, &cut_name.name, &set)?;
        }
        Ok(Rcode::NOERROR)
    }

    /// Returns the NSEC record of a zone cut without DS (RFC 4035 §2.3).
    fn nsec_without_ds(&self, cut_name: &QueryName, zone: usize) -> Result<WireSet, ResolveError> {
        let ttl = self.store.zone(zone).negative_soa.ttl();
        nsec_record(&cut_name.name, [Rtype::NS], ttl).ok_or(ResolveError::InvalidSet)
    }

    /// Returns the zone's signer if the client wants signatures.
    fn signer(&self, zone: usize) -> Option<&'a ZoneSigner> {
        self.store.zone(zone).signer.as_deref().filter(|_| self.client.dnssec_ok)
    }

    fn sign(&self, signer: &ZoneSigner, owner: &WireName, set: &WireSet) -> Result<WireSet, ResolveError> {
        signer.sign(owner, set, self.client.now).ok_or(ResolveError::InvalidSet)
    }

    /// Adds a record set and its signature. `at` is the offset of the owner name in the reply.
    fn push(
        &mut self,
        zone: usize,
        section: Section,
        at: usize,
        owner: &WireName,
        set: &WireSet,
    ) -> Result<(), ResolveError> {
        if set.is_invalid() {
            return Err(ResolveError::InvalidSet);
        }
        self.reply.push(section, at, set)?;
        if let Some(signer) = self.signer(zone) {
            let signature = self.sign(signer, owner, set)?;
            self.reply.push(section, at, &signature)?;
        }
        Ok(())
    }

    /// Adds the addresses of the names in an answer, with signatures (RFC 4035 §3.1.1).
    fn add_target_addresses(
        &mut self,
        qname: &QueryName,
        zone: usize,
        sets: &'a [WireSet],
        set_at: usize,
        set: &WireSet,
    ) {
        if matches!(set.kind, Rtype::SVCB | Rtype::HTTPS) {
            for target in &set.targets {
                self.add_service_addresses(qname, zone, sets, set_at, target);
            }
            return;
        }
        let mut all_fit = true;
        for target in &set.targets {
            all_fit &= self.add_addresses(set_at, target);
        }
        if all_fit {
            self.add_signatures(set_at, &set.targets);
        }
    }

    /// Adds the addresses of a service binding's target, which saves clients a query (RFC 9460 §4.1). Validating
    /// clients need the signatures too.
    fn add_service_addresses(
        &mut self,
        qname: &QueryName,
        zone: usize,
        sets: &'a [WireSet],
        set_at: usize,
        target: &TargetName,
    ) {
        if target.name.is_empty() {
            self.add_signed_addresses(zone, qname.offset, &qname.name, sets);
            return;
        }
        let Some((entry, name)) = self.store.entry(&target.name).zip(WireName::read(&target.name)) else {
            return;
        };
        // Names at or below a delegation belong to another zone.
        if entry.cut.is_none() {
            let sets = self.record_sets(entry);
            self.add_signed_addresses(entry.zone, set_at + usize::from(target.offset), &name, sets);
        }
    }

    /// Adds the A and AAAA sets of a name with their signatures, if both fit.
    fn add_signed_addresses(&mut self, zone: usize, at: usize, owner: &WireName, sets: &[WireSet]) {
        for set in sets.iter().filter(|set| matches!(set.kind, Rtype::A | Rtype::AAAA) && !set.is_invalid()) {
            let signature = self.signer(zone).map(|signer| signer.sign(owner, set, self.client.now));
            let signature = match signature {
                Some(None) => continue,
                Some(Some(signature)) => Some(signature),
                None => None,
            };
            let bytes = set.wire.len() + signature.as_ref().map_or(0, |signature| signature.wire.len());
            if self.reply.has_room(bytes) {
                for set in std::iter::once(set).chain(&signature) {
                    // The set fits. Push can still fail if the owner is out of reach for a compression pointer: then
                    // leave it out.
                    let _ = self.reply.push(Section::Additional, at, set);
                }
            }
        }
    }

    /// Adds the known addresses of a target of the record set at offset `set_at`. Returns whether all of them fit.
    fn add_addresses(&mut self, set_at: usize, target: &TargetName) -> bool {
        let Some(entry) = self.store.entry(&target.name) else { return true };
        let mut fitted = true;
        for set in [Rtype::A, Rtype::AAAA].into_iter().filter_map(|kind| entry.set(kind)) {
            let at = set_at + usize::from(target.offset);
            fitted &= set.is_invalid() || self.reply.push(Section::Additional, at, set).is_ok();
        }
        fitted
    }

    /// Adds signatures of addresses that are in the reply already, if they fit. An address without a signature is still
    /// useful, so a missing one does not truncate the reply. Addresses at or below a delegation are not signed here.
    fn add_signatures(&mut self, set_at: usize, targets: &[TargetName]) {
        for target in targets {
            let Some((entry, name)) = self.store.entry(&target.name).zip(WireName::read(&target.name)) else {
                continue;
            };
            let Some(signer) = self.signer(entry.zone).filter(|_| entry.cut.is_none()) else { continue };
            let addresses = [Rtype::A, Rtype::AAAA].into_iter().filter_map(|kind| entry.set(kind));
            for set in addresses.filter(|set| !set.is_invalid()) {
                if let Some(signature) = signer.sign(&name, set, self.client.now) {
                    // Optional: left out if it does not fit.
                    let _ =
                        self.reply.push(Section::Additional, set_at + usize::from(target.offset), &signature);
                }
            }
        }
    }
}

fn is_within(name: &[u8], zone: &[u8]) -> bool {
    WireName::read(name).is_some_and(|name| (0..=name.labels()).any(|skipped| name.suffix(skipped) == zone))
}
