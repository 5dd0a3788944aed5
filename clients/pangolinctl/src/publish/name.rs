//! Finds out whether visitors find a published name in DNS and trust its certificate.

use std::{net::IpAddr, time::Duration};

use pangolin_core::{
    HostName,
    decide::{certificates::CertificateStatus, delegation::DelegationState},
    explain::problems::hidden_name_id,
    values::sort,
};
use pangolin_wire::{
    Certificate, CertificateIssuer, Problem, ProblemList, Zone,
    endpoints::{GetCertificates, GetIssuers, GetProblems, GetZones},
};
use tokio::{net::lookup_host, time::Instant};

use super::wait::{Check, PAUSE, visited};
use crate::{failure::Failure, names, print};

/// Top-level domains that no resolver finds in public DNS (RFC 6761).
const NEVER_DELEGATED: [&str; 4] = ["test", "example", "invalid", "localhost"];
/// With a public issuer, the order for a new name starts within this time.
const ORDER_START: Duration = Duration::from_secs(5);

/// Whether a name resolves to a node.
enum Resolution {
    Node,
    /// The name has this other address, or none.
    Elsewhere(Option<IpAddr>),
    /// The same, although the cluster keeps a wildcard for it at the DNS provider.
    Hidden,
    Unknown,
}

/// Returns what visitors will notice although the application answers. Waits for a certificate that is about to be issued.
pub(super) async fn warning(check: &Check<'_>, patience: Duration) -> Result<Option<String>, Failure> {
    if let Some(warning) = hiding_record(check).await {
        return Ok(Some(warning));
    }
    let mut nodes: Vec<IpAddr> = check.places.iter().flat_map(|place| &place.addresses).copied().collect();
    let floating = crate::floating::section(check.session).await;
    nodes.extend(floating.iter().flat_map(|all| &all.addresses).map(|known| known.address));
    let host = &check.published.resource.full_domain;
    let patience = match resolve(check, &nodes).await {
        // This explains the certificate, too.
        Resolution::Elsewhere(other) => {
            if let Some(warning) = new_address(check, other).await {
                return Ok(Some(warning));
            }
            return Ok(Some(missing_record(host, &check.published.domain, other, &nodes)));
        }
        Resolution::Hidden => {
            return Ok(Some(format!(
                "visitors can't find {host} yet: if it has records of its own at your DNS provider, delete them, \
                 unless they lead to your CDN or load balancer"
            )));
        }
        _ if check.ports.is_some() => return Ok(None),
        Resolution::Node => patience,
        Resolution::Unknown => Duration::ZERO,
    };
    let issuers = names::entries::<CertificateIssuer, _>(check.session, GetIssuers, "issuers").await;
    let start = Instant::now();
    let mut is_announced = check.session.is_json();
    loop {
        let best = match certificates(check).await {
            Ok(mut all) => all.pop(),
            // The application works, so the loss of a node during the order is no failure of the command.
            Err(failure) if failure.is_temporary() => {
                return Ok(Some(format!("the certificate was not checked: {}", failure.message())));
            }
            Err(failure) => return Err(failure),
        };
        let Some(certificate) = best.filter(|known| !is_trusted(known)) else { return Ok(None) };
        let is_idle = certificate.state == CertificateStatus::Valid;
        // Only administrators of the cluster can list the issuers. Others see whether an order starts.
        let has_issuer =
            issuers.as_ref().map_or(start.elapsed() < ORDER_START.min(patience), |all| !all.is_empty());
        if is_idle && !has_issuer {
            let warning = "browsers do not trust the certificate: it comes from the cluster's internal issuer. \
                 `pangolinctl ca` prints what to trust; `pangolinctl cert issuer set --help` shows how to get public ones";
            return Ok(Some(warning.to_owned()));
        }
        // Without a delegation, no wildcard is ordered.
        let is_final = certificate.state == CertificateStatus::Parked || (is_idle && host.is_wildcard());
        if is_final || start.elapsed() >= patience {
            let reason = crate::legacy::order_state(&certificate.reason);
            return Ok(Some(format!("browsers do not trust the certificate yet: {reason}")));
        }
        if !std::mem::replace(&mut is_announced, true) {
            print::remark("waiting: the application answers, but has no public certificate yet");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Names the record in the cluster's own DNS that leads the name to another host, and the command that removes it.
async fn hiding_record(check: &Check<'_>) -> Option<String> {
    let id = hidden_name_id(&check.published.resource.full_domain);
    describe_problem(check, |problem| problem.id == id).await
}

/// Says if a node might have moved to the address of the name. Its old address must not be suggested then.
async fn new_address(check: &Check<'_>, found: Option<IpAddr>) -> Option<String> {
    let sets_it = |action: &pangolin_wire::ProblemAction| {
        action.kind == pangolin_wire::ProblemAction::SET_ADDRESSES
            && found.is_none_or(|found| action.addresses.contains(&found))
    };
    describe_problem(check, |problem| problem.actions.iter().any(sets_it)).await
}

async fn describe_problem(check: &Check<'_>, is_wanted: impl Fn(&Problem) -> bool) -> Option<String> {
    let list: ProblemList = check.session.parse(&check.session.call(GetProblems).await.ok()?).ok()?;
    let problem = list.problems.into_iter().find(is_wanted)?;
    Some(format!("{}: {}. {}", problem.summary, problem.cause, problem.remedy))
}

async fn resolve(check: &Check<'_>, nodes: &[IpAddr]) -> Resolution {
    let host = &check.published.resource.full_domain;
    let zones: Vec<Zone> = names::entries(check.session, GetZones, "zones").await.unwrap_or_default();
    let zone =
        zones.iter().filter(|zone| host.is_within(&zone.zone)).max_by_key(|zone| zone.zone.as_str().len());
    let is = |state| zone.is_some_and(|zone| zone.is(state));
    if is(DelegationState::Correct) {
        return Resolution::Node;
    }
    let host = visited(host);
    if host.rsplit('.').next().is_none_or(|top| NEVER_DELEGATED.contains(&top)) {
        return match () {
            () if is(DelegationState::Missing) => Resolution::Elsewhere(None),
            () if is(DelegationState::Direct) || is(DelegationState::Differs) => Resolution::Node,
            () => Resolution::Unknown,
        };
    }
    let found: Vec<IpAddr> =
        lookup_host((host.as_str(), 0)).await.into_iter().flatten().map(|at| at.ip()).collect();
    match found.iter().any(|address| nodes.contains(address)) {
        true => Resolution::Node,
        false if zone.and_then(|zone| zone.delegation.as_ref()).is_some_and(|found| found.has_provider) => {
            Resolution::Hidden
        }
        false => Resolution::Elsewhere(found.first().copied()),
    }
}

/// Says which DNS records a name needs. `other` is the address that it has instead.
fn missing_record(host: &HostName, domain: &HostName, other: Option<IpAddr>, nodes: &[IpAddr]) -> String {
    let record =
        |address: &IpAddr| format!("`{host} {} {address}`", if address.is_ipv4() { "A" } else { "AAAA" });
    let records: Vec<String> = nodes.iter().map(record).collect();
    let records = match &records[..] {
        [] => "an A record with the address of a node".to_owned(),
        [only] => format!("the record {only}"),
        all => format!("the records {}", all.join(", ")),
    };
    let because = other.map(|other| format!(", because it points to {other}")).unwrap_or_default();
    let proxy = other
        .map(|other| format!(". If {other} is your CDN or load balancer, keep the records"))
        .unwrap_or_default();
    format!(
        "visitors can't find {host} yet{because}: create {records} at your DNS provider, or delegate the domain \
         (`pangolinctl dns check {domain}`){proxy}"
    )
}

/// Returns the certificates for the published name. A wildcard and its own one can both exist: the best is the last.
async fn certificates(check: &Check<'_>) -> Result<Vec<Certificate>, Failure> {
    let host = &check.published.resource.full_domain;
    let mut all: Vec<Certificate> = names::entries(check.session, GetCertificates, "certificates").await?;
    all.retain(|known| known.names.iter().any(|name| name == host || name.covers(host)));
    sort::by_key(&mut all, |known| (is_trusted(known), known.names.contains(host)));
    Ok(all)
}

/// Returns why nodes can't serve any certificate for the name, if that is so.
pub(super) async fn missing_certificate(check: &Check<'_>) -> Result<Option<String>, Failure> {
    let all = certificates(check).await?;
    let is_usable = |known: &Certificate| {
        matches!(
            known.state,
            CertificateStatus::Valid | CertificateStatus::Renewing | CertificateStatus::Overdue
        )
    };
    let missing = all.last().filter(|_| !all.iter().any(is_usable));
    Ok(missing.map(|known| format!("the certificate is {}: {}", print::word(known.state), known.reason)))
}

fn is_trusted(certificate: &Certificate) -> bool {
    certificate.state != CertificateStatus::Expired
        && certificate.issuer.as_deref().is_some_and(|issuer| issuer != "internal")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_does_not_resolve_gets_one_sentence_with_its_records() {
        let [host, domain] = ["wiki.example.org", "example.org"].map(|name| name.parse().expect("a name"));
        let [v4, v6, other] =
            ["192.0.2.1", "2001:db8::1", "198.51.100.7"].map(|ip| ip.parse().expect("an address"));
        for (other, nodes, part) in [
            (
                None,
                &[v4][..],
                "yet: create the record `wiki.example.org A 192.0.2.1` at your DNS provider, or",
            ),
            (
                None,
                &[v4, v6],
                "records `wiki.example.org A 192.0.2.1`, `wiki.example.org AAAA 2001:db8::1` at",
            ),
            (Some(other), &[], "yet, because it points to 198.51.100.7: create an A record"),
        ] {
            let sentence = missing_record(&host, &domain, other, nodes);
            assert!(sentence.contains(part), "{sentence}");
        }
    }
}
