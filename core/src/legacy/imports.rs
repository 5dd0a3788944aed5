//! The import of a zone file at feature levels 1 and 2.

use crate::{Body, DnsName, HostName, codec, model::dns::DnsChange, record::RecordSet};

/// Largest encoded size of the record sets in one command, in bytes. While a node applies a command, it does nothing
/// else for the cluster.
const PART_MAX: usize = 32 * 1024;
/// Most values of one set in one command: four of the largest values use half of [`PART_MAX`].
const VALUES_MAX: usize = 4;

/// Returns the commands of an import. Small files only need one.
#[must_use]
pub fn import_commands(zone: &HostName, replace: bool, sets: Vec<(DnsName, RecordSet)>) -> Vec<Body> {
    let mut parts: Vec<Vec<(DnsName, RecordSet)>> = Vec::new();
    let mut size = 0;
    for (name, RecordSet { ttl, data }) in sets {
        for data in data.chunks(VALUES_MAX) {
            let set = (name.clone(), RecordSet { ttl, data: data.to_vec() });
            let bytes = codec::encode(&set).map_or(PART_MAX, |bytes| bytes.len());
            size += bytes;
            match parts.last_mut().filter(|_| size <= PART_MAX) {
                Some(part) => part.push(set),
                None => {
                    parts.push(vec![set]);
                    size = bytes;
                }
            }
        }
    }
    // Only the first command can remove records.
    let change = |(number, sets)| DnsChange::RecordsImported {
        zone: zone.clone(),
        replace: replace && number == 0,
        sets,
    };
    parts.into_iter().enumerate().map(|part| Body::Dns(Box::new(change(part)))).collect()
}
