//! Checks the rights of the actor when a command is applied, from feature level 3 on. The API has checked them before, but
//! they can be withdrawn while the command is on its way.

use crate::model::legacy::{RetiredIdentity, RetiredTunnels};
use crate::{
    model::{
        Actor, ApiKeySpec, Body, Command, Key, Refusal, Spec, UserSpec,
        access::{
            AccessChange, AccountChange, AccountRefusal, DeviceChange, IdentityChange, MembershipChange,
            OidcChange, PeopleChange, VpnChange,
        },
        certificates::CertificatesChange,
        cluster::tunnels::TunnelsChange,
        deadline::DeadlineChange,
        dns::DnsChange,
    },
    state::{ClusterState, rights::Rights},
    values::{CertificateId, HostName, ResourceId, Slug, UserId, feature},
};

/// Checks that the actor can cause a command. Returns the organisation whose limits apply, if there is one.
pub(super) fn check(
    before: &ClusterState,
    after: &ClusterState,
    command: &Command,
) -> Result<Option<Slug>, Refusal> {
    let actor = &command.cause.actor;
    let body = &command.body;
    match actor {
        Actor::User(user) if before.is_suspended(*user) => return Err(AccountRefusal::Suspended.into()),
        Actor::User(user) if account_of(before, body) == Some(*user) => return Ok(None),
        Actor::User(user) if changes_own_name(before, after, body, *user) => return Ok(None),
        Actor::User(_) | Actor::ApiKey(_) => {}
        _ => return Ok(None),
    }
    let key = match actor {
        Actor::ApiKey(id) => {
            let deleted = || Refusal::Forbidden(format!("the API key {id} was deleted"));
            Some(before.get::<ApiKeySpec>(&Key::ApiKey(id.clone())).ok_or_else(deleted)?)
        }
        _ => None,
    };
    let no_right = || Refusal::Forbidden(format!("{actor} does not have the right to make this change"));
    if key.is_some_and(|key| key.expires_at.is_some_and(|end| end.0 <= before.time())) {
        return Err(no_right());
    }
    let rights = Rights::of(before, actor).for_changes();
    // A restore creates no keys, but can bring back those that an earlier one has removed.
    if !(rights.cluster.is_some() && matches!(body, Body::Batch(batch) if batch.restores.is_some())) {
        check_new_keys(before, after, before.person_of(actor), &rights)?;
        if key.is_some_and(|key| creates_longer_key(before, after, key)) {
            return Err(no_right());
        }
    }
    if rights.cluster.is_some() {
        return Ok(None);
    }
    let first = rights.orgs.keys().next().ok_or_else(no_right)?;
    let is_own = |org: &&Slug| rights.orgs.contains_key(*org);
    // The account might have been used since the check of the API.
    let is_invitation = before.feature_level() >= feature::FIFTH
        && matches!(body, Body::Account(change) if matches!(**change, AccountChange::LinkCreated { .. }));
    let is_membership =
        matches!(body, Body::People(change) if matches!(**change, PeopleChange::Membership(..)));
    let org = match body {
        // The scope of such a key never changes, so the check of the API still holds.
        _ if key.is_some_and(|key| key.user_id.is_none()) && !is_invitation && !is_membership => first,
        // The check of claims refuses a batch with objects outside of this organisation.
        Body::Batch(_) | Body::CatalogStaged { .. } => {
            let mut changes = before.spec_changes(after);
            let owner = changes.find_map(|change| before.owner(change.key).or(after.owner(change.key)));
            let of_member = || {
                let change = before.spec_changes(after).next()?;
                rights.orgs.keys().find(|org| before.changes_member(org, change))
            };
            owner.filter(is_own).or_else(of_member).unwrap_or(first)
        }
        _ => {
            let owners = owners(before, body).filter(|owners| owners.iter().all(is_own));
            owners.and_then(|owners| owners.first().copied()).ok_or_else(no_right)?
        }
    };
    Ok(Some(org.clone()))
}

/// Returns whether a key that expires has created one that expires later. It could otherwise extend its own life.
fn creates_longer_key(before: &ClusterState, after: &ClusterState, creator: &ApiKeySpec) -> bool {
    let mut created = before.spec_changes(after).filter(|change| change.before.is_none());
    let is_longer =
        |spec: Option<&Spec>| matches!(spec, Some(Spec::ApiKey(key)) if key.end() > creator.end());
    creator.expires_at.is_some() && created.any(|change| is_longer(change.after))
}

/// A key must not outlast the person who has created it. Only the cluster's administrators without an account can choose
/// the owner.
fn check_new_keys(
    before: &ClusterState,
    after: &ClusterState,
    creator: Option<UserId>,
    rights: &Rights,
) -> Result<(), Refusal> {
    if creator.is_none() && rights.cluster.is_some() {
        return Ok(());
    }
    for change in before.spec_changes(after).filter(|change| change.before.is_none()) {
        let Some(Spec::ApiKey(key)) = change.after else { continue };
        if key.user_id != creator {
            return Err(Refusal::Forbidden(
                "a new API key must have the same owner as its creator".to_owned(),
            ));
        }
        // It would outlast the person's account at an identity provider.
        if creator.is_some_and(|user| !before.allows_local_credentials(user)) {
            return Err(AccountRefusal::NoLocalCredentials.into());
        }
    }
    Ok(())
}

/// Returns whether a command changes the display name of `user`, and nothing else.
fn changes_own_name(before: &ClusterState, after: &ClusterState, body: &Body, user: UserId) -> bool {
    let key = Key::User(user);
    let (Body::Batch(batch), Some(old), Some(new)) =
        (body, before.get::<UserSpec>(&key), after.get::<UserSpec>(&key))
    else {
        return false;
    };
    batch.restores.is_none()
        && matches!(&batch.operations[..], [only] if only.key == key)
        && before.spec_changes(after).all(|change| *change.key == key)
        && *new == UserSpec { name: new.name.clone(), ..old.clone() }
}

/// Returns the user whose account a command changes, if users can make this change themselves.
fn account_of(state: &ClusterState, body: &Body) -> Option<UserId> {
    match body {
        Body::Account(change) => match &**change {
            AccountChange::PasswordSet { user, .. }
            | AccountChange::SecondFactorSet { user, .. }
            | AccountChange::SessionOpened { user, .. }
            | AccountChange::SessionsEnded { user, .. } => Some(*user),
            AccountChange::LinkUsed { id, .. } => state.accounts().links.get(id)?.user,
            _ => None,
        },
        Body::Identity(change) => match &**change {
            IdentityChange::PasskeyAdded { passkey, .. } => Some(passkey.user),
            IdentityChange::Retired(RetiredIdentity::PasskeyRemoved { user, .. }) => Some(*user),
            _ => None,
        },
        Body::Vpn(change) => match &**change {
            VpnChange::ProfileAdded(profile)
            | VpnChange::ProfileAddedWithRoutes(profile, _)
            | VpnChange::ProfileAddedForNames(profile) => profile.session.map(|_| profile.user),
            VpnChange::ProfileUnlocked(user, ..)
            | VpnChange::ProfileCompleted(user, ..)
            | VpnChange::Admitted(user, ..) => Some(*user),
            VpnChange::Enabled(_) | VpnChange::Disabled | VpnChange::AdmissionEnded(..) => None,
        },
        Body::People(change) => match &**change {
            PeopleChange::Confirmed { link_to, .. } => *link_to,
            PeopleChange::TokenCreated { token, .. } => (!token.by_administrator).then_some(token.user),
            PeopleChange::CredentialRemoved { user, .. } | PeopleChange::FactorUsed(user, ..) => Some(*user),
            PeopleChange::Membership(_, _, MembershipChange::Invited(_)) => None,
            PeopleChange::Membership(_, user, _) => Some(*user),
            PeopleChange::AddressConfirmed { link, .. } => state.accounts().links.get(link)?.user,
            _ => None,
        },
        Body::Oidc(change) => match &**change {
            OidcChange::Ended(key) => Some(key.user),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the organisations whose objects a command other than a batch changes. `None`: it needs rights for the cluster.
fn owners<'a>(state: &'a ClusterState, body: &'a Body) -> Option<Vec<&'a Slug>> {
    let of_names = |names: &[HostName]| {
        names.iter().map(|name| state.name_service.owner_of(name)).collect::<Option<_>>()
    };
    let of_certificate = |id: &CertificateId| {
        let issued = state.certificates().get(id).map(|certificate| &certificate.names);
        of_names(issued.or_else(|| state.issuance().renewals.get(id).map(|renewal| &renewal.names))?)
    };
    let of_resource = |id: &ResourceId| state.resources().get(id).map(|resource| &resource.org);
    let owner = match body {
        Body::CertificateRemoved(id) => return of_certificate(id),
        Body::Certificates(change) => match &**change {
            CertificatesChange::Imported(certificate) => return of_names(&certificate.names),
            CertificatesChange::RenewalWanted(id) | CertificatesChange::RevocationWanted { id, .. } => {
                return of_certificate(id);
            }
            _ => None,
        },
        Body::Dns(change) => match &**change {
            DnsChange::SigningStarted { zone, .. }
            | DnsChange::SigningStopped(zone)
            | DnsChange::RolloverStarted { zone, .. }
            | DnsChange::ParentAsked { zone, .. }
            | DnsChange::RolloverEnded { zone, .. } => state.name_service.owner_of(zone),
            _ => None,
        },
        Body::Tunnels(change) => match &**change {
            TunnelsChange::ProvisioningKeyCreated { org, .. }
            | TunnelsChange::Retired(RetiredTunnels::RestrictionLifted { org, .. }) => Some(org),
            TunnelsChange::ProvisioningKeyRemoved(id) => {
                state.tunnels().provisioning_keys.get(id).map(|key| &key.org)
            }
            TunnelsChange::ConnectorInvited { site, .. }
            | TunnelsChange::ConnectorRevoked { site, .. }
            | TunnelsChange::InvitationRevoked { site, .. } => state.sites().get(site).map(|site| &site.org),
            _ => None,
        },
        Body::Account(change) => match &**change {
            AccountChange::LinkCreated { link, .. } => state.inviting_org(link.user?),
            AccountChange::EveryoneSignedOut { org } => org.as_ref(),
            _ => None,
        },
        Body::People(change) => match &**change {
            PeopleChange::Membership(org, _, MembershipChange::Invited(_) | MembershipChange::Cancelled) => {
                Some(org)
            }
            _ => None,
        },
        Body::Vpn(change) => match &**change {
            VpnChange::AdmissionEnded(resource, _) => of_resource(resource),
            _ => None,
        },
        Body::Deadline(change) => match &**change {
            DeadlineChange::Kept(id) | DeadlineChange::Moved { id, .. } => {
                state.deadlines().pending.get(id)?.administering_org()
            }
            DeadlineChange::Set { .. }
            | DeadlineChange::Reverted { .. }
            | DeadlineChange::Restricted { .. } => None,
        },
        Body::Devices(change) => match &**change {
            DeviceChange::CertificateRevoked { org, .. } => Some(org),
            DeviceChange::Added { .. } | DeviceChange::Revoked(_) => None,
        },
        Body::Access(change) => match &**change {
            AccessChange::KeyCreated { key, .. } => of_resource(&key.resource),
            AccessChange::KeyRevoked(id) => of_resource(&state.accesses().keys.get(id)?.resource),
            _ => None,
        },
        _ => None,
    };
    owner.map(|org| vec![org])
}
