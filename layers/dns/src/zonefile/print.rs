//! Prints zones and replies as lines of a zone file.

use std::fmt::Write as _;

use domain::{
    base::{
        Message, Name, ParsedRecord, Record, Rtype, Ttl,
        iana::Class,
        name::ToName as _,
        rdata::UnknownRecordData,
        zonefile_fmt::{DisplayKind, ZonefileFmt as _},
    },
    rdata::AllRecordData,
};
use pangolin_core::plan::ZonePlan;

use super::loc;
use crate::{
    DnsError,
    sign::planned_key_sets,
    transfer::zone_sets,
    wire_set::{WireSet, wire_name},
};

/// Prints a zone as a zone file, with the records for clients of unknown location. Of DNSSEC, it contains only the
/// keys, because signatures are created on demand.
///
/// # Errors
/// The zone's SOA record can't be encoded.
pub fn print_zone(zone: &ZonePlan) -> Result<String, DnsError> {
    let refuse = |why: String| DnsError::Zone { apex: zone.apex.clone(), why };
    let apex = wire_name(&zone.apex).map_err(|defect| refuse(defect.to_string()))?;
    let soa = WireSet::soa(zone).map_err(|defect| refuse(defect.to_string()))?;
    let keys = planned_key_sets(apex.as_slice(), zone).into_iter().flatten();
    let keys: Vec<_> = keys.map(|set| (apex.clone(), set)).collect();
    let made = std::iter::once((apex, soa)).chain(keys);
    let mut text = String::new();
    for (owner, set) in made.chain(zone_sets(zone, &pangolin_core::plan::RecordSets::default())) {
        for data in set.data() {
            // Writing to a string can't fail.
            let _ = writeln!(text, "{}", print_record(&owner, set.kind, set.ttl(), data));
        }
    }
    Ok(text)
}

/// Prints a record as a line of a zone file.
fn print_record(owner: &Name<Vec<u8>>, kind: Rtype, ttl: u32, data: &[u8]) -> String {
    let Ok(data) = UnknownRecordData::from_octets(kind, data) else { return String::new() };
    let record = Record::new(owner, Class::IN, Ttl::from_secs(ttl), data);
    // Parse the record from a message, to print its data by type.
    let mut message = domain::base::MessageBuilder::new_vec().answer();
    let parsed = message.push(record).ok().map(|()| message.into_message());
    let line = parsed.and_then(|message| record_lines(&message, 0).pop());
    line.unwrap_or_default()
}

/// Returns the records of a section as lines of a zone file, without OPT. 0 = answer, 1 = authority, 2 = additional.
pub(crate) fn record_lines(message: &Message<Vec<u8>>, section: usize) -> Vec<String> {
    let Ok((_, answer, authority, additional)) = message.sections() else { return Vec::new() };
    let records = [answer, authority, additional].into_iter().nth(section);
    let records = records.into_iter().flatten().filter_map(Result::ok);
    records.filter(|record| record.rtype() != Rtype::OPT).map(|record| record_line(&record)).collect()
}

fn record_line(record: &ParsedRecord<'_, Vec<u8>>) -> String {
    let ttl = record.ttl().as_secs();
    let kind = record.rtype();
    // Escape spaces like dig does, because other programs split lines at spaces.
    let owner = record.owner().fmt_with_dot().to_string().replace("\\ ", "\\032");
    match record.to_any_record::<AllRecordData<_, _>>() {
        // `Display` omits the last dot of an SRV target.
        Ok(typed) => {
            let location = match typed.data() {
                AllRecordData::Unknown(data) if kind == Rtype::LOC => loc::print(data.data()),
                _ => None,
            };
            let data =
                location.unwrap_or_else(|| typed.data().display_zonefile(DisplayKind::Simple).to_string());
            format!("{owner} {ttl} IN {kind} {data}")
        }
        Err(_) => format!("{owner} {ttl} IN {kind} ; unreadable"),
    }
}
