//! `pangolinctl dns check`.

use std::net::SocketAddr;

use pangolin_core::HostName;
use pangolin_wire::{
    CertificateList, ZoneCheck,
    endpoints::{GetCertificates, GetZoneCheck, PARENT_CHECK_TIMEOUT, ZoneCheckQuery},
};

use crate::{failure::Failure, print, session::Session};

/// The alternative to A records.
const DELEGATE: &str = "delegate the zone instead, for wildcard certificates, and for failover without a floating address. This needs port 53:";

pub(super) async fn run(
    session: &Session,
    zone: &HostName,
    server: Option<SocketAddr>,
) -> Result<(), Failure> {
    let answer = session
        .request(GetZoneCheck(zone.clone()), &ZoneCheckQuery { server }, &(), Some(PARENT_CHECK_TIMEOUT))
        .await?;
    let checked: ZoneCheck = session.parse(&answer)?;
    session.show(&answer, report)?;
    match checked.bad.len() {
        0 if session.is_json() => Ok(()),
        0 => {
            // If the cluster does not watch the delegation, the next attempt can be a day away.
            if let Ok(answer) = session.call(GetCertificates).await
                && let Ok(CertificateList { certificates, .. }) = session.parse(&answer)
                && certificates.iter().any(|known| known.names.contains(zone) && known.failures > 0)
            {
                print::remark(&format!("To get the certificate now: pangolinctl cert renew {zone}"));
            }
            Ok(())
        }
        1 => Err(Failure::new(format!("1 problem found with {zone}"))),
        count => Err(Failure::new(format!("{count} problems found with {zone}"))),
    }
}

fn report(
    ZoneCheck {
        good,
        bad,
        enter,
        uses_addresses,
        address_records,
        has_provider,
        unchecked,
        has_only_blocked_ports,
        ..
    }: ZoneCheck,
) -> String {
    let mut lines: Vec<String> = good.iter().map(|line| format!("ok     {line}")).collect();
    lines.extend(unchecked.iter().map(|line| format!("note   {line}")));
    lines.extend(bad.iter().map(|line| format!("wrong  {line}")));
    let mut add = |heading: &str, records: Vec<String>| {
        lines.push(format!("\n{heading}"));
        lines.extend(records);
    };
    match (bad.is_empty(), uses_addresses) {
        _ if has_only_blocked_ports => {
            add("Your DNS provider has the correct records, but resolvers can't use them yet.", Vec::new())
        }
        (true, false) if !unchecked.is_empty() => add(
            "The delegation is correct, as far as checked. Only a connector outside the nodes' network can test their port 53.",
            Vec::new(),
        ),
        (true, true) if has_provider => add("The records are correct.", Vec::new()),
        (false, true) if has_provider => add(
            "The cluster keeps the addresses of the zone and its wildcard: see `pangolinctl dns provider list`. If another name \
             is wrong, delete its own records at the provider.",
            Vec::new(),
        ),
        (true, true) => {
            add(&format!("Optionally, {DELEGATE}"), enter);
            add("The records are correct.", Vec::new());
        }
        (true, false) => add("The delegation is correct.", Vec::new()),
        (false, true) => add(
            "Your DNS provider needs these records, and no other addresses for these names:",
            address_records,
        ),
        (false, false) if address_records.is_empty() => {
            add("Your DNS provider or registrar needs these records:", enter)
        }
        (false, false) => {
            add("Add these records at your DNS provider:", address_records);
            add(&format!("Or {DELEGATE}"), enter);
        }
    }
    lines.join("\n")
}
