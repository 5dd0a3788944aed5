//! Permissions and limits of organisations.
//!
//! Administrators of the cluster have no limits. `apply` calls [`check`], and the API calls [`check_claims`] before it
//! proposes a command.

mod actors;
mod claims;
pub(crate) mod counting;
mod foreign_names;
mod room;
pub(crate) mod sizes;

use imbl::OrdMap;

pub(super) use self::foreign_names::refusal_for_actor;
pub use self::{
    room::{STATE_MAX, staged_limit, state_limit},
    sizes::largest_org,
};
use crate::{
    model::{
        Actor, Batch, BatchRefusal, Body, Command, Fault, Key, Limits, Refusal,
        certificates::CertificatesChange, cluster::tunnels::TunnelsChange, dns::DnsChange,
        record::RecordKind,
    },
    state::{ClusterState, legacy},
    values::{HostName, Slug, feature},
};

/// First label of names that certificate authorities query for DNS-01 challenges (RFC 8555 §8.4).
const PROOF: &str = "_acme-challenge";

/// How much a small addition to existing objects can count.
const ADDITION_UNITS: u64 = (room::ADDITION_MAX / counting::UNIT) as u64;

/// Number of objects of an organisation, counted as in [`Limits`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "as in Limits")]
pub struct Usage {
    pub objects: u64,
    pub ports: u64,
    pub provisioning_keys: u64,
    pub certificates: u64,
}

/// Limits by organisation. Default limits are not stored.
pub type Tenancy = OrdMap<Slug, Limits>;

/// Returns the number of objects of an organisation.
#[must_use]
pub fn usage(state: &ClusterState, org: &Slug) -> Usage {
    let counted = counting::usage(state, org);
    Usage { objects: counted.objects + sizes::of_org(state, org), ..counted }
}

/// Lets an organisation count one object less, in a copy of the state that has an object only for a preview. The copy must keep
/// that object.
pub fn exempt_one_object(copy: &mut ClusterState, org: &Slug) {
    let counter = counting::Counter::Objects(org.clone());
    if let Some(count) = copy.derived.counters.remove(&counter).filter(|count| *count > 1) {
        copy.derived.counters.insert(counter, count - 1);
    }
}

/// Checks a command. `before` and `after` are the states before and after it.
///
/// # Errors
/// [`Refusal::Forbidden`] or [`Refusal::Limit`] if the actor has no permission, or an organisation exceeds a limit.
pub(crate) fn check(before: &ClusterState, after: &ClusterState, command: &Command) -> Result<(), Refusal> {
    // Nodes with an earlier version apply the same log, and do not have these rules.
    if before.feature_level() < feature::SECOND {
        return Ok(());
    }
    let of_actor = match before.feature_level() >= feature::THIRD {
        true => self::actors::check(before, after, command)?,
        false => legacy::tenancy::org_of_key(before, command)?,
    };
    let Some(org) = org_of_newcomer(before, command).or(of_actor) else { return Ok(()) };
    check_claims(before, &org, &command.body)?;
    if let Body::Batch(batch) = &command.body {
        let keys = batch.changes().map(|operation| &operation.key);
        self::claims::check(before, after, &org, keys).map_err(Refusal::Batch)?;
        if before.feature_level() >= feature::SIXTH {
            before.check_first_rights(after, &org)?;
        }
    }
    check_limits(before, after, &org, &command.body, before.feature_level() >= feature::FOURTH)
}

/// Returns whether an organisation can still have the names, ports and number of objects that a revert returns to it.
pub(crate) fn allows_revert(before: &ClusterState, after: &ClusterState, org: &Slug, batch: &Batch) -> bool {
    // Administrators get their own rights back, although they can't request that in the meantime.
    let keys = batch.changes().map(|operation| &operation.key).filter(|key| !matches!(key, Key::User(_)));
    self::claims::check(before, after, org, keys).is_ok()
        && check_limits(before, after, org, &Body::Batch(Box::default()), true).is_ok()
}

/// Checks that a command takes an organisation no further above its limits. `body` selects the form of the refusal.
fn check_limits(
    before: &ClusterState,
    after: &ClusterState,
    org: &Slug,
    body: &Body,
    with_sizes: bool,
) -> Result<(), Refusal> {
    if !(counting::might_grow(before, after) || (with_sizes && sizes::might_grow(before, after))) {
        return Ok(());
    }
    // Returns the usage, and the number of objects without their sizes.
    let count = |state| {
        let counted = counting::usage(state, org);
        let sizes = if with_sizes { sizes::of_org(state, org) } else { 0 };
        (Usage { objects: counted.objects + sizes, ..counted }, counted.objects)
    };
    let limits = before.limits_of(org);
    let (now, parts) = count(after);
    let exceeded = |now: u64, limit: u32| now > u64::from(limit);
    if !exceeded(now.objects, limits.objects)
        && !exceeded(now.ports, limits.ports)
        && !exceeded(now.provisioning_keys, limits.provisioning_keys)
        && !exceeded(now.certificates, limits.certificates)
    {
        return Ok(());
    }
    let (mut was, former_parts) = count(before);
    // Small additions to existing objects have a reserve, so that an organisation at its limit can still add a PIN.
    let has_reserve = now.objects <= 2 * parts.max(limits.objects.into()) + ADDITION_UNITS;
    if has_reserve && parts <= former_parts && after.certificates().len() <= before.certificates().len() {
        was.objects += ADDITION_UNITS;
    }
    for (field, what, was, now, limit) in [
        ("objects", "objects", was.objects, now.objects, limits.objects),
        ("ports", "open ports", was.ports, now.ports, limits.ports),
        (
            "provisioningKeys",
            "provisioning keys",
            was.provisioning_keys,
            now.provisioning_keys,
            limits.provisioning_keys,
        ),
        ("certificates", "certificates", was.certificates, now.certificates, limits.certificates),
    ] {
        // An organisation above its limits can still change and delete objects.
        if exceeded(now, limit) && now > was {
            let limit = u64::from(limit);
            return Err(match body {
                Body::Batch(_) => {
                    let fault = Fault::Quota(org.clone(), limit);
                    Refusal::Batch(BatchRefusal::new(&Key::Org(org.clone()), field, fault))
                }
                _ => Refusal::Limit { what: format!("{what} of org {org}"), limit },
            });
        }
    }
    Ok(())
}

/// Returns whether a command is the first sign-in of a person at an identity provider. Only this one increases the size
/// of the state permanently, so the others still work if the state is full.
fn is_first_sign_in(state: &ClusterState, body: &Body) -> bool {
    let key = body.confirmation().map(|confirmed| (confirmed.provider.clone(), confirmed.subject.clone()));
    key.is_some_and(|key| !state.sign_in_methods().subjects.contains_key(&key))
}

/// Returns the organisation that gets a site from a provisioning key, or an account from an identity provider.
fn org_of_newcomer(state: &ClusterState, command: &Command) -> Option<Slug> {
    // The resources from a site's blueprints have the limits of its organisation.
    if let (Actor::Connector(site), Body::Batch(_)) = (&command.cause.actor, &command.body) {
        return state.sites().get(site).map(|site| site.org.clone());
    }
    if let Body::Tunnels(change) = &command.body
        && let TunnelsChange::SiteProvisioned { key, .. } = &**change
    {
        return state.tunnels().provisioning_keys.get(key).map(|key| key.org.clone());
    }
    let is_new = state.feature_level() >= feature::THIRD && is_first_sign_in(state, &command.body);
    let confirmation = command.body.confirmation().filter(|_| is_new)?;
    state.sign_in_methods().providers.get(&confirmation.provider)?.org.clone()
}

/// Checks whether an organisation can use the names and ports in a change.
///
/// # Errors
/// [`Refusal::Forbidden`] if only administrators of the cluster can do this.
pub fn check_claims(state: &ClusterState, org: &Slug, body: &Body) -> Result<(), Refusal> {
    let own = OwnNames::of(state);
    match body {
        Body::Dns(change) => match &**change {
            DnsChange::SigningStarted { zone, .. }
            | DnsChange::SigningStopped(zone)
            | DnsChange::RolloverStarted { zone, .. }
            | DnsChange::ParentAsked { zone, .. }
            | DnsChange::RolloverEnded { zone, .. } => own.check(zone, None),
            DnsChange::TransferKeySet { .. } => Ok(()),
            DnsChange::Retired(retired) => legacy::tenancy::check_dns_claims(state, &own, retired),
        },
        Body::Certificates(change) => match &**change {
            CertificatesChange::Imported(certificate) => own.check_certificate(&certificate.names),
            CertificatesChange::RenewalWanted(id) | CertificatesChange::RevocationWanted { id, .. } => {
                state.certificates().get(id).map_or(Ok(()), |known| own.check_certificate(&known.names))
            }
            _ => Ok(()),
        },
        Body::CertificateRemoved(id) => {
            state.certificates().get(id).map_or(Ok(()), |known| own.check_certificate(&known.names))
        }
        Body::Retired(retired) => legacy::tenancy::check_claims(state, &own, org, retired),
        // `apply` checks a batch when it knows the resulting state.
        Body::Batch(_) | Body::StagedBatch { .. } | Body::CatalogStaged { .. } => Ok(()),
        // These claim no names or ports.
        Body::Tunnels(_)
        | Body::Access(_)
        | Body::Account(_)
        | Body::Identity(_)
        | Body::Devices(_)
        | Body::Deadline(_)
        | Body::People(_) => Ok(()),
        // Organisations can't request these.
        Body::ClusterCreated(_)
        | Body::LeaderStarted { .. }
        | Body::TokenCreated(_)
        | Body::TokenRevoked(_)
        | Body::NodeAdmitted(_)
        | Body::NodeChanged { .. }
        | Body::NodeAdmin { .. }
        | Body::NodeVerdict { .. }
        | Body::NodeRemoved(_)
        | Body::SitePlaced { .. }
        | Body::ConnectorRegistered { .. }
        | Body::CertificateIssued(_)
        | Body::FeatureLevelRaised(_)
        | Body::Upgrade(_)
        | Body::RecoveryKeyChanged(_)
        | Body::RecoveryKeyCreated { .. }
        | Body::TimeReset { .. }
        | Body::ControlHost(_)
        | Body::Vpn(_)
        | Body::Floating(_)
        | Body::Oidc(_)
        | Body::LineageBegun(_)
        | Body::PracticeBegun
        | Body::Withdrawal(_)
        | Body::NodePromoted(_)
        | Body::Disbanded { .. }
        | Body::LeadershipHanded { .. }
        | Body::Keyring(_)
        | Body::AdvisedProblems(_)
        | Body::Alerts(_)
        | Body::DnsProvider(_)
        | Body::Database(_)
        | Body::NodeAuthority(_) => Ok(()),
    }
}

/// Returns a test for the names and records that the cluster needs `now`, but did not need `then`.
pub(crate) fn needed_since(
    now: &ClusterState,
    then: &ClusterState,
) -> impl Fn(&HostName, Option<RecordKind>) -> bool + use<> {
    let now = OwnNames::of(now);
    let then = OwnNames::of(then);
    move |name, kind| now.claimed_by(name, kind).is_some() && then.claimed_by(name, kind).is_none()
}

/// Names that the cluster itself needs: its zone, its control host and its nodes.
pub(super) struct OwnNames {
    names: Vec<HostName>,
    /// From feature level 3 on, each name of the control host with the domains at or below it. Other names below it are reserved, because
    /// people would mistake them for the pages of the cluster.
    control: Vec<(HostName, Vec<HostName>)>,
}

impl OwnNames {
    pub(super) fn of(state: &ClusterState) -> Self {
        let Some(settings) = state.settings() else { return Self { names: Vec::new(), control: Vec::new() } };
        let host = &settings.control_host;
        let nodes = state.setup.own_zones().flat_map(|zone| {
            state.nodes().values().filter_map(|node| zone.child(node.spec.name.as_str()).ok())
        });
        let with_domains = |host: &HostName| {
            let domains =
                state.domains().values().map(|domain| &domain.name).filter(|name| name.is_within(host));
            (host.clone(), domains.cloned().collect())
        };
        let hosts = [host].into_iter().chain(state.second_name().map(|second| &second.name.host));
        Self {
            names: state
                .setup
                .own_zones()
                .chain([host])
                .cloned()
                .chain(nodes)
                .chain(state.control_aliases().chain(state.removed_control_hosts()).cloned())
                .collect(),
            control: hosts.filter(|_| state.feature_level() >= feature::THIRD).map(with_domains).collect(),
        }
    }

    pub(super) fn check(&self, name: &HostName, kind: Option<RecordKind>) -> Result<(), Refusal> {
        self.claimed_by(name, kind).map_or(Ok(()), |own| Err(forbidden(name, own)))
    }

    /// Returns the name of the cluster that `name` could redirect, or for which it could be used to get a certificate.
    pub(super) fn claimed_by(&self, name: &HostName, kind: Option<RecordKind>) -> Option<&HostName> {
        let text = name.as_str();
        let proof = text.strip_prefix(PROOF).and_then(|rest| rest.strip_prefix('.'));
        // Without a specific record, a wildcard record answers the challenge.
        let proves = matches!(kind, Some(RecordKind::Txt | RecordKind::Cname));
        let proof = proof.or_else(|| text.strip_prefix("*.").filter(|_| proves));
        // The owner of a parent domain can delegate all names below it.
        let claimed = |own: &&HostName| own.is_within(name) || proof == Some(own.as_str());
        self.names.iter().find(claimed).or_else(|| {
            let (host, domains) = self.control.iter().find(|(host, _)| name.is_within(host))?;
            (!domains.iter().any(|domain| name.is_within(domain))).then_some(host)
        })
    }

    /// Refuses certificates that clients of the cluster itself could receive.
    fn check_certificate(&self, names: &[HostName]) -> Result<(), Refusal> {
        let covered =
            |name: &HostName| self.names.iter().find(|own| name.covers(own)).map(|own| (name.clone(), own));
        match names.iter().find_map(covered) {
            Some((name, own)) => Err(forbidden(&name, own)),
            None => Ok(()),
        }
    }
}

fn forbidden(name: &HostName, own: &HostName) -> Refusal {
    let why = if name == own { String::new() } else { format!(", because the cluster needs {own}") };
    Refusal::Forbidden(format!("only administrators of the cluster can change {name}{why}"))
}
