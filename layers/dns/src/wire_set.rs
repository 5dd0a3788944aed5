//! Record sets in wire form, ready to be copied into replies.

use domain::{
    base::{
        Name, Serial, Ttl,
        iana::{Class, Rtype},
        rdata::{ComposeRecordData, UnknownRecordData},
    },
    rdata::{
        A, Aaaa, Cname, Mx, Ns, Soa, Srv,
        caa::{Caa, CaaFlags, CaaTag},
    },
};
use pangolin_core::{
    HostName,
    model::record::{RecordData, RecordKind},
    plan::{PlannedSet, ZonePlan},
};

use crate::{defect::Defect, name::WireName, request::HEADER_LEN};

/// Length of a record before its data, with a compressed owner name.
const RECORD_HEADER_LEN: usize = 12;
/// Maximum length of a record set: a TCP message minus space for the question, an alias chain and OPT.
const SET_MAX: usize = 60_000;
/// Maximum TTL (RFC 2181 §8).
const TTL_MAX: u32 = i32::MAX as u32;

/// TTL of the SOA record in positive answers, in seconds. Short, because the serial changes often.
const SOA_TTL: u32 = 300;
/// SOA REFRESH, in seconds: the minimum that zone checkers accept. Secondaries also get notifications.
const SOA_REFRESH: u32 = 14_400;
/// SOA RETRY, in seconds.
const SOA_RETRY: u32 = 3_600;
/// SOA EXPIRE, in seconds: two weeks (RFC 1912 §2.2).
const SOA_EXPIRE: u32 = 1_209_600;

/// A record set in wire form. The owner name of its records is a pointer to the question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WireSet {
    pub(crate) kind: Rtype,
    /// Number of records. 0 marks a set that can't be encoded and gets SERVFAIL.
    pub(crate) count: u16,
    pub(crate) wire: Box<[u8]>,
    /// Names in the data whose addresses can be added to a reply.
    pub(crate) targets: Box<[TargetName]>,
}

/// A name in the data of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TargetName {
    /// Offset of the name in the set's wire form.
    pub(crate) offset: u16,
    /// The name in wire form and lower case. Empty: the owner of the set.
    pub(crate) name: Box<[u8]>,
}

impl WireSet {
    /// Encodes a planned set. Omits duplicates (RFC 2181 §5).
    pub(crate) fn new(kind: RecordKind, planned: &PlannedSet) -> Result<Self, Defect> {
        let mut set = SetEncoder::new(rtype(kind), planned.ttl);
        for (position, data) in planned.data.iter().enumerate() {
            if data.kind() != kind {
                return Err(Defect::Kind);
            }
            if !planned.data[..position].contains(data) {
                set.push(data)?;
            }
        }
        if kind == RecordKind::Cname && set.count > 1 {
            return Err(Defect::Aliases);
        }
        set.finish()
    }

    /// Returns the zone's SOA record.
    pub(crate) fn soa(zone: &ZonePlan) -> Result<Self, Defect> {
        Self::soa_with_ttl(zone, SOA_TTL)
    }

    /// Returns the SOA record for negative answers. Its TTL limits how long resolvers cache them (RFC 2308 §3).
    pub(crate) fn negative_soa(zone: &ZonePlan) -> Result<Self, Defect> {
        Self::soa_with_ttl(zone, SOA_TTL.min(zone.negative_ttl))
    }

    fn soa_with_ttl(zone: &ZonePlan, ttl: u32) -> Result<Self, Defect> {
        let mut set = SetEncoder::new(Rtype::SOA, ttl);
        set.record(&Soa::new(
            wire_name(&zone.primary)?,
            wire_name(&zone.contact)?,
            Serial(zone.serial),
            Ttl::from_secs(SOA_REFRESH),
            Ttl::from_secs(SOA_RETRY),
            Ttl::from_secs(SOA_EXPIRE),
            Ttl::from_secs(zone.negative_ttl.min(TTL_MAX)),
        ))?;
        set.finish()
    }

    /// Creates a set of one record from its data in wire form, at most 64 KiB.
    pub(crate) fn single(kind: Rtype, ttl: u32, data: &[u8]) -> Self {
        Self::from_data(kind, ttl, &[data])
    }

    /// Creates a set from the data of its records in wire form, at most 64 KiB each.
    pub(crate) fn from_data<D: AsRef<[u8]>>(kind: Rtype, ttl: u32, records: &[D]) -> Self {
        let bytes = records.iter().map(|data| RECORD_HEADER_LEN + data.as_ref().len()).sum();
        let mut wire = Vec::with_capacity(bytes);
        for data in records.iter().map(AsRef::as_ref) {
            wire.extend_from_slice(&[0xc0, HEADER_LEN as u8]);
            wire.extend_from_slice(&kind.to_int().to_be_bytes());
            wire.extend_from_slice(&Class::IN.to_int().to_be_bytes());
            wire.extend_from_slice(&ttl.to_be_bytes());
            wire.extend_from_slice(&(data.len() as u16).to_be_bytes());
            wire.extend_from_slice(data);
        }
        Self { kind, count: records.len() as u16, wire: wire.into(), targets: Box::default() }
    }

    /// Returns the TTL in seconds, or 0 for a set that can't be encoded.
    pub(crate) fn ttl(&self) -> u32 {
        self.wire.get(6..10).and_then(|ttl| ttl.try_into().ok()).map_or(0, u32::from_be_bytes)
    }

    /// Returns the data of each record.
    pub(crate) fn data(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &*self.wire;
        std::iter::from_fn(move || {
            let length = usize::from(u16::from_be_bytes([*rest.get(10)?, *rest.get(11)?]));
            let data = rest.get(RECORD_HEADER_LEN..RECORD_HEADER_LEN + length)?;
            rest = &rest[RECORD_HEADER_LEN + length..];
            Some(data)
        })
    }

    /// Creates a placeholder for a set that can't be encoded.
    pub(crate) fn invalid(kind: RecordKind) -> Self {
        Self { kind: rtype(kind), count: 0, wire: Box::default(), targets: Box::default() }
    }

    /// Whether this is a placeholder for a set that can't be encoded.
    pub(crate) fn is_invalid(&self) -> bool {
        self.count == 0
    }
}

/// Converts a name to the type of the `domain` crate.
pub(crate) fn wire_name(name: &HostName) -> Result<Name<Vec<u8>>, Defect> {
    Name::vec_from_str(name.as_str()).map_err(Defect::encoding)
}

/// Returns the character strings of a TXT record in wire form.
pub(crate) fn text_wire(text: &RecordData) -> Vec<u8> {
    let mut wire = Vec::new();
    for string in text.strings().into_iter().flatten() {
        // A string has at most 255 bytes.
        wire.push(string.len() as u8);
        wire.extend(string);
    }
    wire
}

pub(crate) fn rtype(kind: RecordKind) -> Rtype {
    kind.number().into()
}

/// Encodes the records of a set.
struct SetEncoder {
    kind: Rtype,
    ttl: u32,
    count: u16,
    wire: Vec<u8>,
    targets: Vec<TargetName>,
}

impl SetEncoder {
    fn new(kind: Rtype, ttl: u32) -> Self {
        Self { kind, ttl: ttl.min(TTL_MAX), count: 0, wire: Vec::new(), targets: Vec::new() }
    }

    fn push(&mut self, data: &RecordData) -> Result<(), Defect> {
        match data {
            RecordData::A(address) => self.record(&A::new(*address)),
            RecordData::Aaaa(address) => self.record(&Aaaa::new(*address)),
            RecordData::Txt(_) | RecordData::Strings(_) => {
                let wire = text_wire(data);
                self.record(&UnknownRecordData::from_octets(self.kind, wire).map_err(Defect::encoding)?)
            }
            RecordData::Cname(name) => {
                let name = self.add_target(name, 0)?;
                self.record(&Cname::new(name))
            }
            RecordData::Ns(name) => {
                let name = self.add_target(name, 0)?;
                self.record(&Ns::new(name))
            }
            RecordData::Mx(preference, name) => {
                let name = self.add_target(name, 2)?;
                self.record(&Mx::new(*preference, name))
            }
            RecordData::Srv(priority, weight, port, name) => {
                let name = self.add_target(name, 6)?;
                self.record(&Srv::new(*priority, *weight, *port, name))
            }
            RecordData::NullMx => self.record(&Mx::new(0, Name::root_vec())),
            RecordData::NullSrv(priority, weight, port) => {
                self.record(&Srv::new(*priority, *weight, *port, Name::root_vec()))
            }
            RecordData::Caa(flags, tag, value) => {
                let tag = CaaTag::from_octets(tag.clone().into_bytes()).map_err(Defect::encoding)?;
                let data =
                    Caa::try_new(CaaFlags::new(*flags), tag, value.clone()).map_err(Defect::encoding)?;
                self.record(&data)
            }
            RecordData::Other(_, data) => {
                if matches!(self.kind, Rtype::SVCB | Rtype::HTTPS) {
                    self.add_service_target(data)?;
                }
                let data = UnknownRecordData::from_octets(self.kind, data.as_slice());
                self.record(&data.map_err(Defect::encoding)?)
            }
        }
    }

    /// Registers `name` as target of the next record, at offset `before` of its data.
    fn add_target(&mut self, name: &HostName, before: usize) -> Result<Name<Vec<u8>>, Defect> {
        let name = wire_name(name)?;
        let at = u16::try_from(self.wire.len() + RECORD_HEADER_LEN + before).map_err(|_| Defect::Size)?;
        self.push_target(at, name.as_slice().into());
        Ok(name)
    }

    /// Registers the target of a service binding, the name after the priority (RFC 9460 §2.2). The root means the owner
    /// name, or with priority 0, no target.
    fn add_service_target(&mut self, data: &[u8]) -> Result<(), Defect> {
        let Some((priority, rest)) = data.split_first_chunk::<2>() else { return Ok(()) };
        let Some(name) = WireName::read(rest) else { return Ok(()) };
        let at =
            u16::try_from(self.wire.len() + RECORD_HEADER_LEN + priority.len()).map_err(|_| Defect::Size)?;
        match (*priority, name.labels()) {
            ([0, 0], 0) => {}
            (_, 0) => self.push_target(at, Box::default()),
            _ => self.push_target(at, name.suffix(0).into()),
        }
        Ok(())
    }

    fn push_target(&mut self, at: u16, name: Box<[u8]>) {
        if !self.targets.iter().any(|target| target.name == name) {
            self.targets.push(TargetName { offset: at, name });
        }
    }

    fn record(&mut self, data: &impl ComposeRecordData) -> Result<(), Defect> {
        // A compression pointer to the question, which follows the header.
        self.wire.extend_from_slice(&[0xc0, HEADER_LEN as u8]);
        self.wire.extend_from_slice(&self.kind.to_int().to_be_bytes());
        self.wire.extend_from_slice(&Class::IN.to_int().to_be_bytes());
        self.wire.extend_from_slice(&self.ttl.to_be_bytes());
        let length_at = self.wire.len();
        self.wire.extend_from_slice(&[0, 0]);
        let Ok(()) = data.compose_rdata(&mut self.wire);
        let length = u16::try_from(self.wire.len() - length_at - 2).map_err(|_| Defect::Size)?;
        self.wire[length_at..length_at + 2].copy_from_slice(&length.to_be_bytes());
        self.count = self.count.checked_add(1).ok_or(Defect::Size)?;
        if self.wire.len() > SET_MAX { Err(Defect::Size) } else { Ok(()) }
    }

    fn finish(self) -> Result<WireSet, Defect> {
        if self.count == 0 {
            return Err(Defect::Empty);
        }
        Ok(WireSet {
            kind: self.kind,
            count: self.count,
            wire: self.wire.into(),
            targets: self.targets.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn txt_records_keep_their_character_strings() {
        let served = |data: RecordData| {
            let set =
                WireSet::new(RecordKind::Txt, &PlannedSet { ttl: 60, data: vec![data] }).expect("a set");
            set.data().next().expect("a record").to_vec()
        };
        // Format of version 0.1.0.
        assert_eq!(served(RecordData::Txt(Vec::new())), b"\0");
        assert_eq!(served(RecordData::Txt(b"v=spf1 -all".to_vec())), b"\x0bv=spf1 -all");
        let long = [&[255][..], &[b'x'; 255], &[45], &[b'x'; 45]].concat();
        assert_eq!(served(RecordData::Txt(vec![b'x'; 300])), long);
        assert_eq!(
            served(RecordData::Strings(vec![b"a".to_vec(), Vec::new(), b"b".to_vec()])),
            b"\x01a\0\x01b"
        );
    }
}
