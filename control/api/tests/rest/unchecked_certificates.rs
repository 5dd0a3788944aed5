//! The node in these tests has no encryption keys, and accepts certificates without checks. `tests/issuance` tests real
//! nodes.

use pangolin_api::{ApiFailure, CertificatePort};
use pangolin_core::{
    Timestamp,
    certificates::{Issuer, Rates},
    command::CertificateIssued,
    record::Sealed,
};
use pangolin_wire::{ImportCertificate, SetIssuer};

pub(crate) struct UncheckedCertificates;

impl CertificatePort for UncheckedCertificates {
    /// Uses the text of the chain as the only name in the certificate.
    fn import(
        &self,
        certificate: &ImportCertificate,
    ) -> Result<(CertificateIssued, Vec<String>), ApiFailure> {
        let name = certificate.chain.parse().map_err(|error| ApiFailure::invalid(format!("{error}")))?;
        let issued = CertificateIssued {
            names: vec![name],
            chain: vec![certificate.chain.clone().into_bytes()],
            key: Sealed { kek: 1, wrapped_key: vec![], content: vec![] },
            not_before: Timestamp(0),
            not_after: Timestamp(u64::MAX / 2),
        };
        Ok((issued, vec![]))
    }

    fn account_key(&self, _: &str) -> Result<Sealed, ApiFailure> {
        Ok(Sealed { kek: 1, wrapped_key: vec![], content: vec![] })
    }

    fn issuer(&self, wanted: &SetIssuer, _: Option<&Issuer>) -> Result<Issuer, ApiFailure> {
        Ok(Issuer {
            name: wanted.name.clone(),
            directory: wanted.directory.clone().unwrap_or_default(),
            roots: vec![],
            contacts: wanted.contacts.clone().unwrap_or_default(),
            profile: wanted.profile.clone().flatten(),
            external: None,
            caa: wanted.caa.clone().unwrap_or_default(),
            rates: Rates::default(),
        })
    }
}
