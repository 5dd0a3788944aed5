//! The node in these tests has no encryption keys, and accepts certificates without checks. `tests/issuance` tests real
//! nodes.

use std::time::Duration;

use pangolin_api::{ApiFailure, CertificatePort, CheckedCertificate, NewDevice};
use pangolin_core::{
    Timestamp,
    access::device::ClientCertificate,
    model::{
        CertificateIssued,
        certificates::{Issuer, Rates},
        record::Sealed,
    },
};
use pangolin_peer::keys::{IdentityError, IssuedDevice, read_client_certificate};
use pangolin_wire::{ImportCertificate, SetIssuer};

pub(crate) struct UncheckedCertificates;

impl CertificatePort for UncheckedCertificates {
    /// Uses the words of the chain as the names in the certificate.
    fn private_authority(&self, _: &pangolin_core::model::record::Certificate) -> Option<String> {
        Some("CN=Lab".to_owned())
    }

    fn import(&self, certificate: &ImportCertificate) -> Result<CheckedCertificate, ApiFailure> {
        let names: Result<_, _> =
            certificate.chain.split(' ').map(str::parse::<pangolin_core::HostName>).collect();
        let issued = CertificateIssued {
            names: names.map_err(|error| ApiFailure::invalid(format!("{error}")))?,
            chain: vec![certificate.chain.clone().into_bytes()],
            key: Sealed { kek: 1, wrapped_key: vec![], content: vec![] },
            not_before: Timestamp(0),
            not_after: Timestamp(u64::MAX / 2),
        };
        Ok(CheckedCertificate { certificate: issued, other_names: vec![], warnings: vec![] })
    }

    fn issue_device(&self, name: &str, cluster: &str, lifetime: Duration) -> Result<NewDevice, ApiFailure> {
        let internal = |error: IdentityError| ApiFailure::internal(error.to_string());
        let issued = IssuedDevice::new(name, cluster, lifetime).map_err(internal)?;
        let (pkcs12, password) = issued.to_pkcs12().map_err(internal)?;
        Ok(NewDevice { certificate: issued.certificate, pkcs12, password })
    }

    fn read_client_certificate(&self, der: &[u8]) -> Result<(ClientCertificate, bool), ApiFailure> {
        read_client_certificate(der).map_err(|error| ApiFailure::invalid(error.to_string()))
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
