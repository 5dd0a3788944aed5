//! Certificates for names that lead to the nodes without a delegation.
//!
//! Authorities can't see the cluster's TXT records for such a *direct* name, so the nodes prove it with HTTP-01 or
//! TLS-ALPN-01. These methods can't prove a wildcard: each name gets its own certificate, and the wildcard certificate of
//! its domain is only a fallback of the internal issuer. The leader records both in [`ClusterState::direct_names`].

use std::{collections::BTreeSet, time::Duration};

use sha2::{Digest as _, Sha256};

use super::next::imported_until;
use crate::{
    decide::delegation::{Delegations, Validation},
    model::{
        certificates::{CertificatesChange, RenewalState, Source},
        record::{Certificate, Method, Resource},
    },
    state::{ClusterState, DIRECT_CHANGE_MAX, is_direct, validated_name, zones::served_below},
    values::{ClusterId, HostName, Timestamp},
};

/// A certificate stays for this time after it was issued, also without its resource. Let's Encrypt issues only five for the
/// same name in a week.
const KEPT: Duration = Duration::from_secs(7 * 86_400);

/// An HTTP-01 token that every node answers at any time. The leader fetches it to find out whether a proxy forwards challenges.
pub const TEST_TOKEN: &str = "pangolin-test";

/// Returns the answer to [`TEST_TOKEN`]. It depends on the host, because a proxy must not change that in a challenge.
#[must_use]
pub fn test_answer(cluster: ClusterId, host: &str) -> String {
    let digest = Sha256::digest(format!("{TEST_TOKEN} {cluster} {host}"));
    digest.iter().fold(format!("{TEST_TOKEN}."), |text, byte| format!("{text}{byte:02x}"))
}

/// A way to prove the control of a name (RFC 8555 §8, RFC 8737).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofMethod {
    /// A TXT record.
    Dns,
    /// A response on port 80.
    Http,
    /// A TLS handshake on port 443.
    TlsAlpn,
}

impl ProofMethod {
    /// Returns the name in the standards.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Dns => "DNS-01",
            Self::Http => "HTTP-01",
            Self::TlsAlpn => "TLS-ALPN-01",
        }
    }
}

/// Returns the methods for the next validation of a certificate, the preferred one first. Visitors need port 443 anyway, so
/// it is tried first. After each failure, the other port is preferred. Most proxies end TLS, so they forward only HTTP-01.
#[must_use]
pub fn proof_methods(delegations: &Delegations<'_>, renewal: &RenewalState) -> &'static [ProofMethod] {
    let by_dns = matches!(delegations.dns_validation(&renewal.names), Validation::Possible(_));
    if by_dns || !is_direct(delegations.state(), &renewal.names) {
        &[ProofMethod::Dns]
    } else if renewal.failures.is_multiple_of(2)
        && !renewal.names.iter().any(|name| delegations.might_be_proxied(name))
    {
        &[ProofMethod::TlsAlpn, ProofMethod::Http]
    } else {
        &[ProofMethod::Http, ProofMethod::TlsAlpn]
    }
}

/// Returns whether this is the wildcard certificate of a domain with direct names. It is not ordered.
#[must_use]
pub fn is_fallback(state: &ClusterState, names: &[HostName]) -> bool {
    matches!(names, [wildcard, _] if wildcard.is_wildcard() && state.direct_names().contains(wildcard))
}

/// Returns the certificate that the edge uses for a name: an exact match before a wildcard, then a trusted one, then the
/// newest.
#[must_use]
pub fn served_certificate<'a>(state: &'a ClusterState, name: &HostName) -> Option<&'a Certificate> {
    let covering = |c: &&Certificate| c.names.iter().any(|other| other == name || other.covers(name));
    state
        .certificates()
        .values()
        .filter(covering)
        .max_by_key(|c| (c.names.contains(name), state.issuance().sources.contains_key(&c.id), c.id))
}

/// Returns whether visitors of a resource get a certificate of the cluster. TCP, UDP, TLS passthrough and networks need none.
#[must_use]
pub fn uses_certificate(state: &ClusterState, resource: &Resource) -> bool {
    let is_web =
        state.targets_of(resource.id).map(|target| !matches!(target.method, Method::Tcp | Method::Udp));
    let redirects = || state.resource_spec(resource.id).is_some_and(|spec| !spec.redirects.is_empty());
    resource.enabled
        && state.network_of(resource.id).is_none()
        && (is_web.max() != Some(false) || redirects())
}

/// Returns the names of the control host, and then those of resources, the newest first. Visitors open a name with HTTPS if
/// it has no resource, or if that [uses a certificate](uses_certificate). That is slow to find out, so callers check it last.
pub(crate) fn published_names(state: &ClusterState) -> impl Iterator<Item = (&HostName, Option<&Resource>)> {
    let resources = state.resources().values().rev();
    let resources = resources.flat_map(|resource| resource.names().map(move |name| (name, Some(resource))));
    let control_host = state.settings().map(|settings| &settings.control_host);
    control_host.into_iter().chain(state.control_aliases()).map(|name| (name, None)).chain(resources)
}

/// Names in certificates, to find out quickly whether one of them covers a host.
pub(crate) struct CoveredNames<'a>(BTreeSet<&'a str>);

impl<'a> CoveredNames<'a> {
    /// Collects the names of the public and imported certificates that meet a condition.
    pub(crate) fn of(state: &'a ClusterState, condition: impl Fn(&Certificate, &Source) -> bool) -> Self {
        let sources = state.issuance().sources.iter();
        let found =
            sources.filter_map(|(id, source)| state.certificates().get(id).filter(|c| condition(c, source)));
        Self(found.flat_map(|certificate| &certificate.names).map(HostName::as_str).collect())
    }

    /// Returns whether a certificate has exactly this name.
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Returns whether a certificate has this name, or its wildcard.
    pub(crate) fn covers(&self, host: &HostName) -> bool {
        let wildcard = || host.as_str().split_once('.').map(|(_, parent)| format!("*.{parent}"));
        self.contains(host.as_str()) || wildcard().is_some_and(|wildcard| self.contains(&wildcard))
    }
}

/// Returns the command that makes the direct names follow the answers of parent zones and DNS providers. `None` if they do.
#[must_use]
pub fn direct_names_change(delegations: &Delegations<'_>, now: Timestamp) -> Option<CertificatesChange> {
    let state = delegations.state();
    let direct = state.direct_names();
    let can_order = !state.issuance().issuers.is_empty();
    if !can_order && direct.is_empty() {
        return None;
    }
    let domains = state.domains().values().map(|domain| &domain.name);
    let domains: BTreeSet<&HostName> = domains.chain(state.setup.own_zones()).collect();
    // The name whose TXT records would prove the certificate that usually covers a name.
    let base = |name: &HostName| match name.parent() {
        Some(parent) if !domains.contains(name) && domains.contains(&parent) => parent,
        _ => validated_name(name),
    };
    let by_dns =
        |name: &HostName| matches!(delegations.dns_validation(&[base(name)]), Validation::Possible(_));
    let imported =
        CoveredNames::of(state, |c, source| *source == Source::Imported && imported_until(c) > now);
    let others = CoveredNames::of(state, |c, _| c.not_after > now && !is_direct(state, &c.names));
    let recent = CoveredNames::of(state, |c, _| is_direct(state, &c.names) && now.since(c.not_before) < KEPT);
    let is_published = |name: &HostName| {
        state.settings().is_some_and(|settings| settings.control_host == *name)
            || state.control_aliases().any(|alias| alias == name)
            // A disabled resource keeps its certificate, because authorities limit repeated ones.
            || state.resource_at(name).is_some()
    };
    let is_over = |name: &&HostName| match name.is_wildcard() {
        true => !domains.contains(&validated_name(name)) || by_dns(name) || imported.covers(name),
        false if imported.covers(name) || served_below(state, name).is_none() => true,
        false if !is_published(name) => !recent.covers(name),
        // A name keeps its certificate until the wildcard replaces it.
        false => by_dns(name) && (others.covers(name) || !domains.contains(&base(name))),
    };
    let removed: Vec<HostName> = direct.iter().filter(is_over).take(DIRECT_CHANGE_MAX).cloned().collect();

    let is_blocked = |name: &HostName| can_order && delegations.lacks_challenge(&base(name));
    let mut added: Vec<HostName> = Vec::new();
    if domains.iter().any(|domain| can_order && !delegations.is_delegated(domain)) {
        let answered = delegations.waiting_names().into_values().flatten();
        let found = answered.filter(|name| delegations.reaches_cluster(name).is_some());
        added.extend(found.filter(|name| is_blocked(name)).cloned());
        let with_names: BTreeSet<HostName> = added.iter().map(base).collect();
        let uses_addresses =
            |domain: &HostName| with_names.contains(domain) || delegations.uses_addresses(domain);
        let fallbacks = domains.iter().filter(|domain| is_blocked(domain) && uses_addresses(domain));
        added.extend(fallbacks.filter_map(|domain| domain.wildcard().ok()));
    }
    added.retain(|name| !direct.contains(name) && !imported.covers(name));
    added.truncate(DIRECT_CHANGE_MAX);
    (!added.is_empty() || !removed.is_empty()).then_some(CertificatesChange::DirectNames { added, removed })
}
