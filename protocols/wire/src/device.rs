//! Devices: client certificates of people, and the authorities that organisations trust.

use pangolin_core::{InvalidValue, Slug, UserId, values::pem};
use serde::{Deserialize, Serialize};

use crate::{
    Issuer, Moment, Pagination,
    shape::{request, response},
};

/// Returns the name for the PKCS #12 file of a device, such as `ada-phone.p12`. It contains no directory.
#[must_use]
pub fn device_file_name(email: &str, device: &str) -> String {
    let text = format!("{} {device}", email.split('@').next().unwrap_or_default());
    let words: Vec<&str> =
        text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).collect();
    format!("{}.p12", words.join("-"))
}

/// Returns the certificates of a file as PEM. A private key in the same file is dropped.
///
/// # Errors
/// The file contains no certificate.
pub fn certificates_as_pem(file: &[u8]) -> Result<String, InvalidValue> {
    let all = pem::certificates(file).map_err(|error| InvalidValue::new(error.to_string()))?;
    Ok(all.iter().map(|der| Issuer::new(der).pem).collect())
}

response! {
    /// A device with a certificate from the cluster.
    Device {
        /// Id: the start of the SHA-256 of its public key.
        device_id: String,
        /// Its person.
        user_id: UserId,
        /// Email address of its person.
        email: String,
        /// Its name, for people.
        name: String,
        /// When it was added.
        created_at: Moment,
        /// When its certificate expires.
        expires_at: Moment,
        /// Whether it does not count, because its person is suspended.
        suspended: bool,
    }

    /// Response to `GET /devices` and `GET /user/{userId}/devices`.
    DeviceList {
        /// The devices, by id.
        devices: Vec<Device>,
        /// Position of this page in the list.
        pagination: Pagination,
    }

    /// Response to `PUT /user/{userId}/device`. The cluster stores neither the file nor its password.
    CreatedDevice {
        /// The device.
        #[serde(flatten)]
        device: Device,
        /// A PKCS #12 file with the certificate and its private key, in Base64.
        pkcs12: String,
        /// The password of the file.
        password: String,
    }

    /// A certificate of an authority, or one that it has issued.
    DeviceCertificate {
        /// The start of the SHA-256 of its public key.
        key_id: String,
        /// Its subject.
        subject: String,
        /// When it expires.
        expires_at: Moment,
    }

    /// Response to `GET /org/{orgId}/device-authorities`.
    DeviceAuthorities {
        /// The organisation.
        org_id: Slug,
        /// The authorities whose client certificates count as known devices.
        authorities: Vec<DeviceCertificate>,
        /// The certificates that no longer count.
        revoked: Vec<DeviceCertificate>,
    }
}

request! {
    /// Request body of `PUT /user/{userId}/device`.
    CreateDevice {
        /// Its name, such as `phone`. Each device of a person has another one.
        name: String,
        /// For how many seconds the certificate is valid; 730 days by default, at most 3650.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime_seconds: Option<u64>,
    }

    /// Request body of `PUT /org/{orgId}/device-authorities`.
    SetDeviceAuthorities {
        /// The certificates of all authorities, PEM.
        certificates: String,
    }

    /// Request body of `PUT /org/{orgId}/revoked-device`.
    RevokeDeviceCertificate {
        /// The certificate of the device, PEM.
        certificate: String,
    }
}

#[test]
fn file_names_contain_only_words() {
    assert_eq!(device_file_name("ada@example.com", "phone"), "ada-phone.p12");
    assert_eq!(device_file_name("../a.b@example.com", "/Jörg's PC"), "a-b-Jörg-s-PC.p12");
}
