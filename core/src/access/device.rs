//! Devices: client certificates that resources and rules can require. A device is identified by its public key, because the
//! signature of a certificate has several valid forms.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{
    Access, AccessPolicy, AccessResult, Reason, RequestFacts, Session, account::roles_in, rule::Values,
    rules::MatchResult,
};
use crate::{
    ClusterState,
    id::{ResourceId, UserId},
    model::Der,
    name::Slug,
    record::Digest,
    time::Timestamp,
};

/// Maximum number of devices of a user.
pub const USER_DEVICES_MAX: usize = 20;
/// Maximum number of devices of the cluster. Every node keeps all of them in memory.
pub const DEVICES_MAX: usize = 50_000;
/// Maximum number of authorities of an organisation. The edge sends their names in each handshake.
pub const AUTHORITIES_MAX: usize = 8;
/// Maximum size of the certificate of an authority, in bytes.
pub const AUTHORITY_SIZE_MAX: usize = 4096;
/// Maximum number of revoked certificates of an organisation that have not expired.
pub const REVOKED_MAX: usize = 2000;

/// The devices of people, and the revoked certificates of other authorities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Devices {
    /// Devices whose certificate the cluster has issued, by the SHA-256 of their public key.
    pub issued: OrdMap<Digest, Device>,
    /// Revoked certificates from the authorities of organisations, by the SHA-256 of their public key.
    pub revoked: OrdMap<(Slug, Digest), RevokedCertificate>,
}

/// A device of a person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The person.
    pub user: UserId,
    /// Display name, unique among the devices of the person.
    pub name: String,
    /// Creation time.
    pub created: Timestamp,
    /// Time of expiry.
    pub until: Timestamp,
}

/// A revoked certificate from the authority of an organisation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedCertificate {
    /// Its subject.
    pub name: String,
    /// Its time of expiry.
    pub until: Timestamp,
}

/// A change of devices. Variants are only appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceChange {
    /// The cluster has issued a certificate.
    Added {
        /// SHA-256 of its public key.
        key: Digest,
        /// The device.
        device: Device,
    },
    /// The device with this key was revoked.
    Revoked(Digest),
    /// A certificate from the authority of an organisation was revoked.
    CertificateRevoked {
        /// The organisation.
        org: Slug,
        /// SHA-256 of its public key.
        key: Digest,
        /// The certificate.
        certificate: RevokedCertificate,
    },
}

impl DeviceChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Added { .. } => "DeviceAdded",
            Self::Revoked(_) => "DeviceRevoked",
            Self::CertificateRevoked { .. } => "DeviceCertificateRevoked",
        }
    }
}

/// Returns the ID by which operators name the device with this key.
#[must_use]
pub fn device_id(key: &Digest) -> String {
    hex::encode(&key.0[..8])
}

/// What the edge needs to check devices for a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlannedDevices {
    /// Whether visitors need a known device.
    pub required: bool,
    /// The authorities that the organisation of the resource trusts.
    pub authorities: Arc<Vec<Der>>,
}

/// The content of a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// SHA-256 of its public key.
    pub key: Digest,
    /// Its subject.
    pub subject: String,
    /// The email addresses in it.
    pub emails: Vec<String>,
    /// Its time of expiry.
    pub until: Timestamp,
}

/// The device behind a client certificate, for one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientDevice {
    /// It does not count, for this reason.
    Refused(DeviceProblem),
    /// It counts.
    Known {
        /// Email address of its user. `None`: it belongs to the organisation.
        person: Option<String>,
        /// Time of expiry.
        until: Timestamp,
    },
}

/// The reason why a request has no known device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceProblem {
    /// The client has sent no certificate.
    Missing,
    /// The certificate is unknown, invalid or revoked.
    Unknown,
    /// The certificate has expired.
    Expired,
    /// Its person is suspended, has no account, or has nothing to do with the organisation.
    InactivePerson,
    /// The credentials of the request belong to another person.
    OtherPerson,
    /// The node has been isolated for so long that the device might have been revoked.
    Isolated,
}

impl DeviceProblem {
    /// Returns the reason as a text.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Self::Missing => "no device certificate",
            Self::Unknown => "unknown or revoked device",
            Self::Expired => "device certificate expired",
            Self::InactivePerson => "device of a person who is suspended or not a member",
            Self::OtherPerson => "device of another person",
            Self::Isolated => "node isolated for too long",
        }
    }

    pub(super) fn refusal(self) -> AccessResult {
        AccessResult::because(
            if self == Self::Isolated { Access::Unsure } else { Access::Deny },
            self.reason(),
        )
    }
}

impl ClusterState {
    /// Returns the devices of a user with their keys, including expired ones.
    pub fn devices_of(&self, user: UserId) -> impl Iterator<Item = (&Digest, &Device)> {
        self.devices().issued.iter().filter(move |(_, device)| device.user == user)
    }

    /// Returns the device with an ID from [`device_id`], and its key.
    #[must_use]
    pub fn device_with_id(&self, id: &str) -> Option<(&Digest, &Device)> {
        let mut first = Digest([0; 32]);
        hex::decode_to_slice(id, &mut first.0[..8]).ok()?;
        self.devices().issued.range(first..).next().filter(|(key, _)| key.0[..8] == first.0[..8])
    }

    /// Returns the device of a client that has the private key of a certificate. `is_trusted`: an authority of the resource's
    /// organisation has issued the certificate.
    #[must_use]
    pub fn client_device(
        &self,
        resource: ResourceId,
        certificate: &ClientCertificate,
        is_trusted: bool,
    ) -> ClientDevice {
        let unknown = ClientDevice::Refused(DeviceProblem::Unknown);
        let Some(org) = self.resources().get(&resource).map(|resource| &resource.org) else { return unknown };
        let (user, until) = match self.devices().issued.get(&certificate.key) {
            _ if self.devices().revoked.contains_key(&(org.clone(), certificate.key)) => return unknown,
            Some(device) => (self.users().get(&device.user), device.until),
            None if !is_trusted => return unknown,
            None if certificate.emails.is_empty() => {
                return ClientDevice::Known { person: None, until: certificate.until };
            }
            None => {
                (certificate.emails.iter().find_map(|email| self.user_with_email(email)), certificate.until)
            }
        };
        let named = self.access_of(resource).sign_in.as_ref().map(|sign_in| &sign_in.users);
        let user = user.filter(|user| {
            let is_named = named.is_some_and(|users| users.contains(&user.id));
            !self.is_suspended(user.id) && (is_named || !roles_in(self, user, org).is_empty())
        });
        user.map_or(ClientDevice::Refused(DeviceProblem::InactivePerson), |user| ClientDevice::Known {
            person: Some(user.email.clone()),
            until,
        })
    }
}

impl AccessPolicy {
    /// Returns whether the result can depend on the device, so that the edge must ask for a certificate.
    #[must_use]
    pub fn uses_device(&self) -> bool {
        self.device || self.all_rules().any(|rule| rule.uses(|values| *values == Values::Device))
    }

    /// Returns what is wrong with the device of a request, if that is why it was denied for this reason.
    #[must_use]
    pub fn denied_device(&self, request: &RequestFacts<'_>, reason: Reason) -> Option<DeviceProblem> {
        let problem = check(self, request).err()?;
        let is_cause = match reason {
            Reason::Because(why) => why == problem.reason(),
            _ => self.rule(reason).is_some_and(|rule| rule.uses(|values| *values == Values::Device)),
        };
        is_cause.then_some(problem)
    }
}

/// Checks that a request comes from a known device, and has no credentials of another person.
pub(super) fn check(policy: &AccessPolicy, request: &RequestFacts<'_>) -> Result<(), DeviceProblem> {
    let (person, until) = match request.device.ok_or(DeviceProblem::Missing)? {
        ClientDevice::Refused(problem) => return Err(*problem),
        ClientDevice::Known { person, until } => (person.as_deref(), *until),
    };
    if until <= request.now {
        return Err(DeviceProblem::Expired);
    }
    if policy.isolated_grace.is_some_and(|grace| request.isolated > grace) {
        return Err(DeviceProblem::Isolated);
    }
    let sessions = [request.session, request.personal_token].into_iter().flatten();
    let users = sessions.filter_map(|session| match session {
        Session::Open { user, until, .. } if until > request.now => Some(user),
        _ => None,
    });
    let is_other = |user: &str| person.is_some_and(|person| !person.eq_ignore_ascii_case(user));
    match users.chain(request.mail).any(is_other) {
        true => Err(DeviceProblem::OtherPerson),
        false => Ok(()),
    }
}

/// Returns the result of the condition `device`.
pub(super) fn matches(policy: &AccessPolicy, request: &RequestFacts<'_>) -> MatchResult {
    match check(policy, request) {
        Ok(()) => MatchResult::Yes,
        Err(DeviceProblem::Isolated) => MatchResult::Maybe,
        Err(_) => MatchResult::No,
    }
}
