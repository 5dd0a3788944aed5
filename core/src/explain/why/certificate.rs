//! Explains the certificate of a name.

use super::{Explanation, Fact, history::History};
use crate::{
    decide::certificates::{
        CertificateStatus, certificate_status, certificates_wanted, is_due, is_fallback, served_certificate,
    },
    explain::problems::status_for_org,
    model::{
        Object,
        certificates::{RenewalState, Source},
        decision::Aspect,
        record::Certificate,
    },
    values::HostName,
};

/// Explains the certificate of a name. `None` if there is no certificate and none is necessary.
pub(super) fn why(history: &History<'_>, name: &HostName) -> Option<Explanation> {
    let mut facts = facts(history, name);
    let known_id = served_certificate(history.state, name).map(|certificate| certificate.id);
    let known_id = known_id.or_else(|| renewal(history, name).map(|renewal| renewal.id));
    if let Some(id) = known_id {
        facts.extend(history.earlier(&Object::Certificate(id), &facts));
    } else if wanted(history, name).is_none() {
        return None;
    }
    let owner = history.state.name_service.owner_of(name).cloned();
    Some(Explanation { about: format!("the certificate for {name}"), owner, facts })
}

fn wanted(history: &History<'_>, name: &HostName) -> Option<Vec<HostName>> {
    let covers = |names: &Vec<HostName>| names.iter().any(|other| other == name || other.covers(name));
    certificates_wanted(history.state)
        .into_iter()
        .filter(covers)
        .min_by_key(|names| (!names.contains(name), names.len()))
}

/// Returns the renewal state of the certificate that a name needs.
fn renewal<'a>(history: &History<'a>, name: &HostName) -> Option<&'a RenewalState> {
    let names = wanted(history, name)?;
    history.state.issuance().renewal_of(&names)
}

/// Explains the state of a pending certificate.
fn under_way(history: &History<'_>, names: &[HostName]) -> Option<Fact> {
    let state = history.state;
    let how = certificate_status(state, names, state.time());
    if (how.kind == CertificateStatus::Valid && !is_fallback(state, names))
        || state.issuance().issuers.is_empty()
    {
        return None;
    }
    let renewal = state.issuance().renewal_of(names);
    let object = renewal.map(|renewal| Object::Certificate(renewal.id));
    let step = |fields: &[&str]| object.as_ref().and_then(|object| history.edit(object, fields));
    let order = step(&["order"]);
    let problem = step(&["problem", "parked", "a new one is wanted now"]);
    let steps = if order.map(|o| o.revision) == problem.map(|p| p.revision) {
        [order, None]
    } else {
        [order, problem]
    };
    let for_org = status_for_org(state, names, renewal, how.kind, state.time());
    Some(history.fact(how.reason, steps).with_org_text(for_org))
}

/// Explains the state of the certificate of a name.
pub(super) fn facts(history: &History<'_>, name: &HostName) -> Vec<Fact> {
    let Some(certificate) = served_certificate(history.state, name) else {
        let Some(names) = wanted(history, name) else {
            let text = "no certificate, and none is needed: the name is not published here";
            return vec![history.org_fact(text.to_owned(), [])];
        };
        let texts: Vec<String> = names.iter().map(ToString::to_string).collect();
        let text = format!("no certificate yet: the leader will request one for {}", texts.join(", "));
        let mut facts = vec![history.org_fact(text, [])];
        facts.extend(under_way(history, &names));
        return facts;
    };
    let names: Vec<String> = certificate.names.iter().map(ToString::to_string).collect();
    let text = format!(
        "certificate for {} (id {}) of {}, generation {}, valid from {} until {}",
        names.join(", "),
        certificate.id,
        source(history, certificate),
        certificate.generation,
        certificate.not_before,
        certificate.not_after,
    );
    let issued = history.last(&Object::Certificate(certificate.id), Aspect::Issuance);
    let mut facts = vec![history.org_fact(text, [issued])];
    facts.extend(under_way(history, &certificate.names));
    if history.state.issuance().issuers.is_empty() && is_due(certificate, history.state.time()) {
        facts.push(history.org_fact("its renewal is due: less than a third of its lifetime is left", []));
    }
    facts
}

/// Returns the name of the issuer.
fn source(history: &History<'_>, certificate: &Certificate) -> String {
    let issuance = history.state.issuance();
    match issuance.sources.get(&certificate.id) {
        None => "the internal issuer".to_owned(),
        Some(Source::Imported) => "an operator, who imported it".to_owned(),
        Some(Source::Issuer(directory)) => format!("the issuer {}", issuance.name_of(directory)),
    }
}
