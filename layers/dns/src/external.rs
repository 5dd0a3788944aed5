//! Finds the name servers of a zone outside of the cluster, and queries their TXT records.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use domain::{
    base::{Rtype, iana::Rcode},
    rdata::AllRecordData,
};
use pangolin_core::{HostName, plan::ZonePlan};

use crate::{
    check::{PORT, required_records, server_addresses},
    error::QueryError,
    exchange::{parsed_records, send_query},
};

/// Returns the name servers of a zone outside of the cluster, with a description of each one: its secondaries, and the
/// servers in its NS records. Also returns problems with servers whose addresses are unknown. `zones` are all zones of
/// the cluster, and `nodes` the addresses of its nodes.
pub async fn external_servers(
    zone: &ZonePlan,
    zones: &[ZonePlan],
    nodes: &BTreeSet<IpAddr>,
) -> (BTreeMap<SocketAddr, String>, Vec<String>) {
    let (named, unknown) = server_addresses(zones, &required_records(zone)).await;
    let secondaries = zone.secondaries.iter().map(|(address, _)| (*address, address.to_string()));
    let named = named.into_iter().filter(|(_, ip)| !nodes.contains(ip)).map(|(name, ip)| {
        let address = SocketAddr::new(ip, PORT);
        (address, format!("{name} ({address})"))
    });
    (secondaries.chain(named).collect(), unknown)
}

/// Returns the values of the TXT records of a name at a name server outside of the cluster, or nothing if there are none.
///
/// # Errors
/// The server does not answer in time, or does not serve the zone. Resolvers query another server then.
pub async fn ask_external_txt(server: SocketAddr, name: &HostName) -> Result<Vec<Vec<u8>>, QueryError> {
    let reply = send_query(server, name.as_str(), Rtype::TXT, false).await?;
    let header = reply.header();
    if !header.aa() || !matches!(header.rcode(), Rcode::NOERROR | Rcode::NXDOMAIN) {
        return Err(QueryError::NotAuthoritative(header.rcode()));
    }
    let values = parsed_records(&reply).filter_map(|(_, data)| match data {
        AllRecordData::Txt(text) => Some(text.iter().flatten().copied().collect()),
        _ => None,
    });
    Ok(values.collect())
}
