//! Client certificates of devices: issues them, and reads those that clients and operators send.
//!
//! The cluster recognises its own certificates by their public key, so nothing verifies their signature. Each one is signed with
//! a key that is discarded. They share the name of their issuer, by which browsers select them.

use std::time::{Duration, SystemTime};

use pangolin_core::{Timestamp, access::device::ClientCertificate};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose,
};
use x509_parser::{extensions::GeneralName, prelude::X509Certificate};
use zeroize::Zeroizing;

use super::{
    IdentityError, NodeKey,
    authority::{BACKDATE, serial},
    pkcs12, random, sha256,
};

const ISSUER: &str = "Pangolin Cluster devices";
/// The name of the issuer of all certificates, DER. It must never change.
pub const DEVICE_ISSUER: &[u8] =
    b"\x30\x23\x31\x21\x30\x1f\x06\x03\x55\x04\x03\x0c\x18Pangolin Cluster devices";
/// Maximum length of a common name or an organisation, in characters (RFC 5280 §A.1).
const NAME_MAX: usize = 64;
/// Characters of passwords. People type them on phones, so none looks like another.
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// A new certificate of a device, with its key.
pub struct IssuedDevice {
    /// The certificate, DER.
    pub certificate: Vec<u8>,
    /// The private key, PKCS #8.
    pub key_pkcs8: Zeroizing<Vec<u8>>,
    name: String,
}

impl IssuedDevice {
    /// Issues a certificate with a new key. Browsers show `name`, and `cluster` as the organisation.
    ///
    /// # Errors
    /// There are no random bytes.
    pub fn new(name: &str, cluster: &str, lifetime: Duration) -> Result<Self, IdentityError> {
        // The name in a PKCS #12 file can contain only characters of the basic multilingual plane.
        let shorten =
            |text: &str| text.chars().filter(|c| c.len_utf16() == 1).take(NAME_MAX).collect::<String>();
        let mut issuer = CertificateParams::default();
        issuer.distinguished_name = DistinguishedName::new();
        issuer.distinguished_name.push(DnType::CommonName, ISSUER);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, shorten(cluster));
        params.distinguished_name.push(DnType::CommonName, shorten(name));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.serial_number = Some(serial()?);
        let now = SystemTime::now();
        (params.not_before, params.not_after) = ((now - BACKDATE).into(), (now + lifetime).into());
        let key = NodeKey::generate()?;
        let issuer = Issuer::new(issuer, NodeKey::generate()?);
        let certificate =
            params.signed_by(&key, &issuer).map_err(|error| IdentityError::Sign(error.to_string()))?;
        Ok(Self { certificate: certificate.der().to_vec(), key_pkcs8: key.to_pkcs8(), name: shorten(name) })
    }

    /// Returns a PKCS #12 file with the certificate and the key, and its new password of 100 random bits.
    ///
    /// # Errors
    /// There are no random bytes.
    pub fn to_pkcs12(&self) -> Result<(Vec<u8>, String), IdentityError> {
        let letters = random::<20>()?.map(|byte| char::from(ALPHABET[usize::from(byte) % ALPHABET.len()]));
        let password = letters.chunks(5).map(String::from_iter).collect::<Vec<_>>().join("-");
        Ok((pkcs12::write(&self.certificate, &self.key_pkcs8, &self.name, &password)?, password))
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, IdentityError> {
    let parsed = x509_parser::parse_x509_certificate(der).map(|(_, certificate)| certificate);
    parsed.map_err(|error| IdentityError::Certificate(format!("it is not an X.509 certificate: {error}")))
}

/// Reads a certificate without verifying it. Also returns whether it belongs to an authority.
///
/// # Errors
/// It can't be read.
pub fn read_client_certificate(der: &[u8]) -> Result<(ClientCertificate, bool), IdentityError> {
    let certificate = parse(der)?;
    let names = certificate.subject_alternative_name();
    let names =
        names.map_err(|error| IdentityError::Certificate(format!("can't read its names: {error}")))?;
    let emails = names.iter().flat_map(|names| &names.value.general_names).filter_map(|name| match name {
        GeneralName::RFC822Name(email) => Some(*email),
        _ => None,
    });
    let in_subject = certificate.subject().iter_email().filter_map(|email| email.as_str().ok());
    let seconds = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or_default();
    let read = ClientCertificate {
        key: sha256(certificate.tbs_certificate.subject_pki.raw),
        subject: certificate.subject().to_string().replace(char::is_control, " "),
        emails: emails.chain(in_subject).map(str::to_owned).collect(),
        until: Timestamp(seconds.saturating_mul(1000)),
    };
    Ok((read, certificate.is_ca()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use proptest::prelude::*;

    use super::*;

    fn issue() -> IssuedDevice {
        IssuedDevice::new("Jörg's phone 📱", "control.example", Duration::from_secs(60))
            .expect("a certificate")
    }

    #[test]
    fn a_certificate_names_the_issuer_that_the_edge_asks_for() {
        let issued = issue();
        assert_eq!(parse(&issued.certificate).expect("a certificate").issuer().as_raw(), DEVICE_ISSUER);
        let (read, is_authority) = read_client_certificate(&issued.certificate).expect("a certificate");
        assert_eq!(read.key, NodeKey::from_pkcs8(&issued.key_pkcs8).expect("a key").spki_digest());
        assert_eq!((read.subject.as_str(), is_authority), ("O=control.example, CN=Jörg's phone ", false));
    }

    #[test]
    fn openssl_reads_the_file_only_with_its_password() {
        let issued = issue();
        let (bytes, password) = issued.to_pkcs12().expect("a file");
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, bytes).expect("written");
        let read = |password: &str| {
            let mut openssl = Command::new("openssl");
            openssl.args(["pkcs12", "-nodes", "-passin", "env:PASSWORD", "-in"]).arg(file.path());
            openssl.env("PASSWORD", password).output().expect("openssl")
        };
        assert!(!read("wrong").status.success());
        let output = read(&password);
        let sections = pangolin_core::values::pem::sections(&String::from_utf8_lossy(&output.stdout));
        let [certificate, key] = &sections.expect("PEM")[..] else { panic!("{output:?}") };
        assert_eq!(certificate.der, issued.certificate);
        let digest = |pkcs8: &[u8]| NodeKey::from_pkcs8(pkcs8).expect("a key").spki_digest();
        assert_eq!(digest(&key.der), digest(&issued.key_pkcs8));
    }

    proptest! {
        #[test]
        fn damaged_certificates_do_not_panic(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
            let mut der = issue().certificate;
            for (at, byte) in changes {
                let at = at % der.len();
                der[at] = byte;
            }
            if let Ok((read, _)) = read_client_certificate(&der) {
                prop_assert!(!read.subject.contains(char::is_control));
            }
        }
    }
}
