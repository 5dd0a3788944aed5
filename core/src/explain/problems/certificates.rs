//! Certificates that are missing or not renewed, and issuers without an account.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Situation, delegation::quoted};
use crate::{
    decide::{
        certificates::{
            CertificateStatus, CoveredNames, ends_soon, is_fallback, must_wait, published_names, status_of,
            uses_certificate,
        },
        delegation::{DelegationState, Delegations, Validation, WAITING_MAX},
    },
    model::{
        Object,
        certificates::{Issuer, ProblemKind as OrderFault, RenewalState, Source},
        decision::Subject,
        problems::{
            Advice, ClusterProblem, OrgTexts, Page, ProblemKind, Remedy, RemedyAction, Severity, Texts,
        },
        record::Certificate,
    },
    plan::challenge_obstacle,
    state::{ClusterState, changes::Record as _, is_direct, validated_name, zones::CHALLENGE_LABEL},
    values::{HostName, Timestamp, sort},
};

/// An order takes seconds. After this time, a certificate that is still missing is a problem.
const ORDER_PATIENCE: Duration = Duration::from_secs(120);
/// Most certificates that are examined in detail, which takes time. One problem counts the others that have failed.
const EXAMINED_MAX: usize = 200;

/// Ends the ID of the problem of a name for which the cluster can't order a certificate.
const WITHOUT_PROOF: &str = ":proof";

/// Returns whether a problem with DNS records is one because it prevents a certificate.
pub(crate) fn prevents_certificate(problem: &ClusterProblem) -> bool {
    problem.kind == ProblemKind::Delegation
        && (matches!(problem.subject.object, Object::Certificate(_)) || problem.id.ends_with(WITHOUT_PROOF))
}

/// Why a certificate needs a closer look, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Concern {
    Expired,
    /// Visitors get an internal certificate.
    Untrusted,
    Parked,
    ImportedEndsSoon,
    EndsSoon,
}

struct Candidate<'a> {
    certificate: &'a Certificate,
    renewal: Option<&'a RenewalState>,
    concern: Concern,
    /// Whether it is a problem even if no order has to wait.
    is_certain: bool,
}

pub(super) fn certificates(situation: &Situation) -> Vec<ClusterProblem> {
    let state = &situation.state;
    let now = situation.clock;
    let mut candidates: Vec<Candidate<'_>> =
        state.certificates().values().filter_map(|certificate| candidate(state, certificate, now)).collect();
    if candidates.is_empty() {
        return Vec::new();
    }
    let answers = situation.seen.delegations(situation.now);
    let delegations = Delegations::new(state, &answers);
    let undelegated: BTreeSet<&HostName> = delegations
        .zones()
        .filter(|zone| delegations.compare(zone).state == DelegationState::Missing)
        .collect();
    let trusted = CoveredNames::of(state, |certificate, _| certificate.not_after > now);
    candidates.retain(|Candidate { certificate, concern, .. }| {
        let is_replaced = || certificate.names.iter().all(|name| trusted.contains(name.as_str()));
        let is_explained = || {
            matches!(delegations.validation(&certificate.names), Validation::Impossible(zone, _) if undelegated.contains(zone))
        };
        match concern {
            Concern::ImportedEndsSoon => true,
            Concern::Expired | Concern::Untrusted => !is_replaced() && !is_explained(),
            Concern::Parked | Concern::EndsSoon => !is_explained(),
        }
    });
    sort::by_key(&mut candidates, |candidate| (!candidate.is_certain, candidate.concern));
    let more = candidates.iter().skip(EXAMINED_MAX).filter(|candidate| candidate.is_certain).count();
    let examined = candidates.iter().take(EXAMINED_MAX);
    let (fallbacks, examined): (Vec<_>, Vec<_>) =
        examined.partition(|candidate| is_fallback(state, &candidate.certificate.names));
    let mut found: Vec<(&Candidate<'_>, ClusterProblem)> = examined
        .into_iter()
        .filter_map(|candidate| Some((candidate, problem(state, &delegations, candidate, now)?)))
        .collect();
    add_resources(state, &trusted, &mut found);
    let left_out = names_without_proof(&delegations, &trusted, &fallbacks);
    let rest = (more > 0).then(|| {
        let texts = (
            format!("{more} more certificates are missing or not renewed"),
            format!("only {EXAMINED_MAX} are listed as problems"),
            String::new(),
        );
        ClusterProblem::warning(ProblemKind::Certificate, "more", Subject::cluster(), texts)
            .with_remedies([Remedy::new("list all of them", "cert list", Page::Certificates)])
    });
    found.into_iter().map(|(_, problem)| problem).chain(left_out).chain(rest).collect()
}

fn candidate<'a>(
    state: &'a ClusterState,
    certificate: &'a Certificate,
    now: Timestamp,
) -> Option<Candidate<'a>> {
    let issuance = state.issuance();
    let source = issuance.sources.get(&certificate.id);
    let renewal = issuance.renewals.get(&certificate.id);
    let concern = match source {
        Some(Source::Imported) if certificate.not_after > now => {
            ends_soon(certificate, now).then_some(Concern::ImportedEndsSoon)?
        }
        // The internal issuer replaces certificates in time.
        _ if issuance.issuers.is_empty() => return None,
        None => Concern::Untrusted,
        Some(_) if certificate.not_after <= now => Concern::Expired,
        Some(_) if renewal.is_some_and(|renewal| renewal.parked) => Concern::Parked,
        Some(_) => ends_soon(certificate, now).then_some(Concern::EndsSoon)?,
    };
    let is_stuck = renewal.is_some_and(|renewal| {
        let is_slow = renewal.order.as_ref().is_some_and(|order| now.since(order.since) > ORDER_PATIENCE);
        renewal.failures > 0 || (is_slow && concern == Concern::Untrusted)
    });
    let is_certain = is_stuck || !matches!(concern, Concern::Untrusted | Concern::EndsSoon);
    Some(Candidate { certificate, renewal, concern, is_certain })
}

fn problem(
    state: &ClusterState,
    delegations: &Delegations<'_>,
    candidate: &Candidate<'_>,
    now: Timestamp,
) -> Option<ClusterProblem> {
    let Candidate { certificate, renewal, concern, is_certain } = *candidate;
    // A wildcard sorts before the name that it belongs to.
    let name = certificate.names.last()?;
    let summary = match concern {
        Concern::Expired => format!("the certificate of {name} has expired"),
        Concern::Untrusted => format!("{name} has no public certificate yet"),
        Concern::Parked | Concern::EndsSoon => format!("the certificate of {name} is not renewed"),
        Concern::ImportedEndsSoon => format!("the imported certificate of {name} expires soon"),
    };
    let id = certificate.id;
    let subject = || {
        let org = state.name_service.owner_of(name).cloned();
        Subject { object: Object::Certificate(id), name: name.to_string(), org }
    };
    let may_be_blocked =
        concern == Concern::Untrusted || (is_certain && concern != Concern::ImportedEndsSoon);
    if may_be_blocked && let Validation::Impossible(zone, _) = delegations.validation(&certificate.names) {
        // A name with its own certificate is about to become direct, unless its records lead elsewhere.
        let can_be_direct = certificate.names.len() == 1 && !name.is_wildcard();
        let name = validated_name(name);
        // The status of certificates finds the problem by this key.
        let key = format!("{CHALLENGE_LABEL}.{name}");
        let (texts, org_texts) = match can_be_direct {
            true if delegations.leads_elsewhere(&name) => without_address(delegations, &name, summary),
            true => return None,
            false => without_challenge(delegations, &name, zone, summary),
        };
        return Some(
            ClusterProblem::warning(ProblemKind::Delegation, key, subject(), texts).with_org_texts(org_texts),
        );
    }
    if !is_certain && !must_wait(state, renewal, certificate, now) {
        return None;
    }
    let last_problem = renewal.and_then(|renewal| renewal.problem.as_ref());
    let has_failed_validation = last_problem.is_some_and(|problem| problem.kind == OrderFault::Unproved);
    let query_error = delegations
        .query_error(name)
        .filter(|_| has_failed_validation && !is_direct(state, &certificate.names));
    let query_error = query_error.map_or_else(String::new, |reason| {
        format!(
            "the leader can't query the DNS records ({reason}), so it uses DNS-01, which needs a delegation; "
        )
    });
    let mut org_texts = OrgTexts::SAME;
    let (cause, remedy, advice) = match concern {
        Concern::ImportedEndsSoon => (
            format!(
                "it is valid until {}, and only with a public issuer does the cluster replace it, in its last week",
                certificate.not_after
            ),
            "Import the next one with `pangolinctl cert import`.".to_owned(),
            Some(Advice::new(
                "Import the next one.",
                RemedyAction::Open(Remedy::new(
                    "import a certificate",
                    "cert import",
                    Page::ImportCertificate,
                )),
            )),
        ),
        _ => {
            let check = match is_direct(state, &certificate.names) && has_failed_validation {
                true if delegations.might_be_proxied(name) => {
                    "Check that your proxy forwards /.well-known/acme-challenge/ for all clients."
                }
                true => {
                    "Check that each address of the name belongs to a running node, with port 443 or 80 open."
                }
                false => "Correct the cause.",
            };
            let action = RemedyAction::RenewCertificate { certificate: id };
            let status = status_of(state, &certificate.names, renewal, Some(certificate), now);
            org_texts.cause = Some(status_for_org(state, &certificate.names, renewal, status.kind, now));
            (
                query_error + &status.reason,
                format!("{check} `{}` then orders the certificate immediately.", action.command()),
                Some(Advice::new(format!("{check} Then renew the certificate."), action)),
            )
        }
    };
    let problem = ClusterProblem::warning(ProblemKind::Certificate, id, subject(), (summary, cause, remedy))
        .with_advice(advice)
        .with_org_texts(org_texts);
    let since = (concern == Concern::Expired).then_some(certificate.not_after);
    Some(ClusterProblem { since, ..problem }.critical_if(concern == Concern::Expired))
}

/// Describes the status of a certificate without the texts of its issuer, which contain the addresses that it has tried.
pub(crate) fn status_for_org(
    state: &ClusterState,
    names: &[HostName],
    renewal: Option<&RenewalState>,
    status: CertificateStatus,
    now: Timestamp,
) -> String {
    let status = match status {
        CertificateStatus::Valid if is_fallback(state, names) => {
            return "only a fallback: its domain is not delegated, so each name gets its own certificate"
                .to_owned();
        }
        CertificateStatus::Valid => return "it is valid".to_owned(),
        CertificateStatus::Renewing | CertificateStatus::Pending | CertificateStatus::Waiting => {
            "a new certificate is due"
        }
        CertificateStatus::Overdue => "it expires soon",
        CertificateStatus::Expired => "it has expired",
        CertificateStatus::Parked => "the cluster has stopped ordering it",
    };
    let failure = renewal.and_then(|renewal| renewal.problem.as_ref()).map(|problem| {
        let reason = match problem.kind {
            OrderFault::Unreachable => "the issuer can't be reached, or has an error",
            OrderFault::RateLimited => "a rate limit of the issuer is exceeded",
            OrderFault::Unproved => "the issuer could not validate a name",
            OrderFault::Refused => "the issuer has rejected the request",
            OrderFault::Forgotten => "the issuer no longer knows the account or the order",
            OrderFault::NotPublished => "not every node served the proof in time",
            OrderFault::Unusable => "the certificate from the issuer does not match the order",
            OrderFault::Other => "an administrator of the cluster can see the reason",
        };
        format!("the last attempt failed: {reason}")
    });
    let obstacle = challenge_obstacle(state, names).filter(|_| !is_direct(state, names));
    let pauses = state.issuance().held.values().map(|hold| hold.until);
    let pause =
        pauses.filter(|until| *until > now).min().map(|until| format!("an issuer is not used until {until}"));
    let next = renewal.filter(|renewal| !renewal.parked && renewal.not_before > now);
    let next = next.map(|renewal| format!("the next attempt is at {}", renewal.not_before));
    let parts: Vec<String> =
        [Some(status.to_owned()), failure, obstacle, pause, next].into_iter().flatten().collect();
    parts.join("; ")
}

/// Returns the problems of names that get only the fallback certificate of their domain: wildcards, and names whose records
/// lead elsewhere.
fn names_without_proof(
    delegations: &Delegations<'_>,
    trusted: &CoveredNames<'_>,
    fallbacks: &[&Candidate<'_>],
) -> Vec<ClusterProblem> {
    let state = delegations.state();
    let covered: BTreeSet<&HostName> = fallbacks.iter().flat_map(|it| &it.certificate.names).collect();
    let is_covered = |name: &HostName| {
        covered.contains(name)
            || name.parent().and_then(|it| it.wildcard().ok()).is_some_and(|it| covered.contains(&it))
    };
    if covered.is_empty() {
        return Vec::new();
    }
    let untrusted: Vec<&HostName> = published_names(state)
        .filter(|(name, _)| is_covered(name) && !trusted.covers(name))
        .filter(|(_, resource)| resource.is_none_or(|resource| uses_certificate(state, resource)))
        .map(|(name, _)| name)
        .collect();
    let left_out =
        untrusted.iter().copied().filter(|name| !state.direct_names().contains(*name) || name.is_wildcard());
    let (names, unchecked): (Vec<_>, Vec<_>) =
        left_out.partition(|name| name.is_wildcard() || delegations.leads_elsewhere(name));
    let queued = (untrusted.len() > WAITING_MAX && !unchecked.is_empty()).then(|| {
        let texts = (
            format!("{} names wait for their turn to get a public certificate", unchecked.len()),
            format!("without a delegation, the cluster works on the newest {WAITING_MAX} names of a zone"),
            "Solve the problems of these names, or delegate the zone: one wildcard certificate then covers all.".to_owned(),
        );
        ClusterProblem::warning(ProblemKind::Certificate, "queued", Subject::cluster(), texts)
    });
    let problem = |name: &HostName| {
        let summary = format!("{name} has no public certificate yet");
        let (texts, org_texts) = match name.is_wildcard() {
            true => {
                without_challenge(delegations, &validated_name(name), delegations.zone_of(name)?, summary)
            }
            false => without_address(delegations, name, summary),
        };
        let resource = state.resource_at(name);
        let subject = resource.map_or_else(Subject::cluster, |resource| resource.subject(state));
        let problem = ClusterProblem::warning(
            ProblemKind::Delegation,
            format!("{name}{WITHOUT_PROOF}"),
            subject,
            texts,
        )
        .with_org_texts(org_texts);
        let fails = resource.iter().map(|resource| resource.id).collect();
        Some(ClusterProblem { fails, ..problem }.critical_if(resource.is_some()))
    };
    names.into_iter().take(EXAMINED_MAX).filter_map(problem).chain(queued).collect()
}

/// Returns the texts for a name that needs address records.
fn without_address(delegations: &Delegations<'_>, name: &HostName, summary: String) -> (Texts, OrgTexts) {
    let remedy = format!(
        "At your DNS provider, add {}, and remove other records of this name. A wildcard record also works.",
        quoted(&delegations.records_for(name))
    );
    let cause = format!("the DNS records of {name} don't lead to a node");
    let Some(reason) = delegations.token_error(name) else {
        return ((summary, cause, remedy), OrgTexts::SAME);
    };
    let cause = format!("{cause}, and the test token did not arrive through them");
    let remedy = format!(
        "{remedy} A CDN or load balancer must forward http://{name}/.well-known/acme-challenge/ to the nodes."
    );
    ((summary, format!("{cause}: {reason}"), remedy), OrgTexts::with_cause(cause))
}

/// Returns the texts for a name that resolvers find, but whose challenge they don't, because `zone` is not delegated.
fn without_challenge(
    delegations: &Delegations<'_>,
    name: &HostName,
    zone: &HostName,
    summary: String,
) -> (Texts, OrgTexts) {
    let records = quoted(&delegations.required_records(zone));
    let remedy = match delegations.challenge_record(name).filter(|_| name.is_within(zone)) {
        Some(alias) => {
            format!("At the DNS provider of {name}, add `{alias}`, or delegate {zone} with {records}.")
        }
        None => format!(
            "At the DNS provider or registrar of {zone}, add {records}. Or use `pangolinctl cert import`."
        ),
    };
    let cause =
        format!("{zone} is not delegated, so authorities can't find the records at {CHALLENGE_LABEL}.{name}");
    ((summary, cause, remedy), OrgTexts::SAME)
}

/// Adds the resources that use each certificate. A problem is critical if visitors of one get a warning.
fn add_resources(
    state: &ClusterState,
    trusted: &CoveredNames<'_>,
    found: &mut [(&Candidate<'_>, ClusterProblem)],
) {
    if found.is_empty() {
        return;
    }
    let mut positions: BTreeMap<&str, usize> = BTreeMap::new();
    for (position, (candidate, _)) in found.iter().enumerate() {
        let certificate = candidate.certificate;
        positions.extend(certificate.names.iter().map(|name| (name.as_str(), position)));
    }
    let mut wildcard = String::new();
    let resources = state.resources().values();
    for (resource, host) in resources.flat_map(|resource| resource.names().map(move |host| (resource, host)))
    {
        let host = host.as_str();
        wildcard.clear();
        wildcard.extend(["*.", host.split_once('.').map_or("", |(_, parent)| parent)]);
        let name =
            if positions.contains_key(host) || trusted.contains(host) { host } else { wildcard.as_str() };
        let position = positions.get(name).filter(|_| uses_certificate(state, resource));
        let Some((candidate, problem)) = position.and_then(|at| found.get_mut(*at)) else {
            continue;
        };
        if !matches!(candidate.concern, Concern::Expired | Concern::Untrusted) {
            problem.affect(resource.id, false);
        } else if !trusted.contains(name) {
            problem.affect(resource.id, true);
            problem.severity = Severity::Critical;
        }
    }
}

/// Returns a problem for each issuer at which the cluster could not register its account.
pub(super) fn accounts(situation: &Situation) -> Vec<ClusterProblem> {
    let issuance = situation.state.issuance();
    let problem = |issuer: &Issuer| {
        let name = &issuer.name;
        let texts = (
            format!("the cluster has no account at the issuer {name}"),
            situation.seen.account_error(issuer, situation.now)?.to_owned(),
            "After a correction, the cluster tries again automatically.".to_owned(),
        );
        let subject = Subject { object: Object::Issuer(name.clone()), name: String::new(), org: None };
        let edit = Remedy::new(
            "correct the settings",
            format!("cert issuer set {name}"),
            Page::EditIssuer { name: name.clone() },
        );
        Some(
            ClusterProblem::warning(ProblemKind::Certificate, format!("issuer:{name}"), subject, texts)
                .with_remedies([edit]),
        )
    };
    issuance
        .issuers
        .iter()
        .filter(|issuer| !issuance.has_account(&issuer.directory))
        .filter_map(problem)
        .collect()
}
