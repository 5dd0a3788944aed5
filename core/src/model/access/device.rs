//! Devices: client certificates that resources and rules can require. A device is identified by its public key, because the
//! signature of a certificate has several valid forms.

use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{
    model::{Der, record::Digest},
    values::{Slug, Timestamp, UserId},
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedDevices {
    /// Whether visitors need a known device.
    pub required: bool,
    /// The authorities that the organisation of the resource trusts.
    pub authorities: Arc<Vec<Der>>,
}
