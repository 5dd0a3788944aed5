//! What the API needs from the node for certificates. Only nodes can encrypt and decrypt keys.

use pangolin_core::{certificates::Issuer, command::CertificateIssued, record::Sealed};
use pangolin_wire::{ImportCertificate, SetIssuer};

use crate::failure::ApiFailure;

/// Keys and certificates from operators.
pub trait CertificatePort: Send + Sync {
    /// Checks an imported certificate, and encrypts its key. Also returns warnings for a certificate that can be
    /// served.
    ///
    /// # Errors
    /// Why the certificate can't be served.
    fn import(&self, certificate: &ImportCertificate)
    -> Result<(CertificateIssued, Vec<String>), ApiFailure>;

    /// Creates an issuer, and encrypts the key of its external account. `known` is the previous version: its key is
    /// kept if there is no new one.
    ///
    /// # Errors
    /// Why the issuer can't be used.
    fn issuer(&self, wanted: &SetIssuer, known: Option<&Issuer>) -> Result<Issuer, ApiFailure>;

    /// Creates an encrypted key for an account at this ACME directory.
    ///
    /// # Errors
    /// This node can't encrypt keys.
    fn account_key(&self, directory: &str) -> Result<Sealed, ApiFailure>;
}
