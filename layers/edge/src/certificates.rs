//! TLS certificates by server name. The private key of each generation is decrypted once.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use pangolin_core::{CertificateId, HostName, plan::PlannedCertificate, values::BoxError};
use rustls::{
    crypto::aws_lc_rs::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer},
    sign::CertifiedKey,
};
use zeroize::Zeroizing;

use crate::error::{EdgeProblem, KeyPairError};

/// Decrypts the private key of a planned certificate (PKCS #8, DER), or returns the reason why it can't.
pub type OpenKey<'a> = dyn Fn(&PlannedCertificate) -> Result<Zeroizing<Vec<u8>>, BoxError> + 'a;

/// A certificate with its private key.
#[derive(Clone, Debug)]
pub(crate) struct ServedCertificate {
    id: CertificateId,
    pub(crate) key: Arc<CertifiedKey>,
}

/// Certificates whose keys are decrypted.
#[derive(Default)]
pub(crate) struct LoadedCertificates(BTreeMap<CertificateId, LoadedCertificate>);

struct LoadedCertificate {
    generation: u64,
    is_internal: bool,
    names: Vec<HostName>,
    key: Arc<CertifiedKey>,
}

impl LoadedCertificates {
    /// Loads new certificates and removes deleted ones. If a certificate can't be loaded, its previous generation
    /// stays in use.
    pub(crate) fn update(&mut self, planned: &[PlannedCertificate], open: &OpenKey<'_>) -> Vec<EdgeProblem> {
        self.0.retain(|id, _| planned.iter().any(|p| p.id == *id));
        let mut problems = Vec::new();
        for certificate in planned {
            let PlannedCertificate { id, generation, is_internal, names, .. } = certificate;
            if self.0.get(id).is_some_and(|loaded| loaded.generation == *generation) {
                continue;
            }
            match certified_key(certificate, open) {
                Ok(key) => {
                    let key = Arc::new(key);
                    self.0.insert(
                        *id,
                        LoadedCertificate {
                            generation: *generation,
                            is_internal: *is_internal,
                            names: names.clone(),
                            key,
                        },
                    );
                }
                Err(problem) => problems.push(problem),
            }
        }
        problems
    }

    /// Returns the certificates by name. If two certificates contain the same name, a trusted one is used, or else the newer.
    pub(crate) fn index(&self) -> Certificates {
        let mut index = Certificates::default();
        let (internal, trusted): (Vec<_>, Vec<_>) = self.0.iter().partition(|(_, loaded)| loaded.is_internal);
        for (id, LoadedCertificate { names, key, .. }) in internal.into_iter().chain(trusted) {
            for name in names {
                let served = ServedCertificate { id: *id, key: Arc::clone(key) };
                match name.as_str().strip_prefix("*.") {
                    Some(parent) => index.wildcards.insert(parent.into(), served),
                    None => index.exact.insert(name.as_str().into(), served),
                };
            }
        }
        index
    }
}

fn certified_key(certificate: &PlannedCertificate, open: &OpenKey<'_>) -> Result<CertifiedKey, EdgeProblem> {
    let PlannedCertificate { id, generation, .. } = *certificate;
    let pkcs8 = open(certificate).map_err(|error| EdgeProblem::KeyNotOpened {
        certificate: id,
        generation,
        reason: error.to_string(),
    })?;
    parse_key_pair(&certificate.chain, &pkcs8).map_err(|error| EdgeProblem::NotUsable {
        certificate: id,
        generation,
        reason: error.to_string(),
    })
}

/// Checks a chain and its private key (PKCS #8), both DER. Returns the reason if they can't be used.
pub(crate) fn parse_key_pair(chain: &[Vec<u8>], pkcs8: &[u8]) -> Result<CertifiedKey, KeyPairError> {
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(pkcs8)))
        .map_err(KeyPairError::UnsupportedKey)?;
    let chain = chain.iter().cloned().map(CertificateDer::from).collect();
    let key = CertifiedKey::new(chain, key);
    key.keys_match().map_err(KeyPairError::Mismatch)?;
    Ok(key)
}

/// Certificates by server name.
#[derive(Debug, Default)]
pub(crate) struct Certificates {
    exact: HashMap<Box<str>, ServedCertificate>,
    /// Key: the name after `*.`.
    wildcards: HashMap<Box<str>, ServedCertificate>,
}

impl Certificates {
    /// Returns the certificate for a lower-case host name: its own, or that of the wildcard one level up.
    pub(crate) fn find(&self, name: &str) -> Option<&ServedCertificate> {
        self.exact
            .get(name)
            .or_else(|| name.split_once('.').and_then(|(_, parent)| self.wildcards.get(parent)))
    }

    /// Returns whether a connection for one name can carry requests for another. Both must have the same certificate
    /// (RFC 9110 §7.4, RFC 9113 §9.1.1).
    pub(crate) fn shared_by(&self, one: &str, other: &str) -> bool {
        match (self.find(one), self.find(other)) {
            (Some(one), Some(other)) => one.id == other.id,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use pangolin_core::model::record::Sealed;

    use super::*;

    struct TestCertificate {
        chain: Vec<u8>,
        key: Vec<u8>,
    }

    fn make_certificate(name: &str) -> TestCertificate {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
        TestCertificate { chain: made.cert.der().to_vec(), key: made.signing_key.serialize_der() }
    }

    fn planned(id: u64, generation: u64, name: &str, made: &TestCertificate) -> PlannedCertificate {
        PlannedCertificate {
            id: CertificateId(id),
            generation,
            is_internal: false,
            names: vec![name.parse().expect("a name")],
            chain: vec![made.chain.clone()],
            key: Sealed { kek: 1, wrapped_key: Vec::new(), content: made.key.clone() },
        }
    }

    fn open(certificate: &PlannedCertificate) -> Result<Zeroizing<Vec<u8>>, BoxError> {
        Ok(certificate.key.content.clone().into())
    }

    fn leaf(index: &Certificates, name: &str) -> Option<Vec<u8>> {
        index.find(name).map(|served| served.key.cert[0].to_vec())
    }

    #[test]
    fn exact_and_trusted_certificates_are_preferred() {
        let wild = make_certificate("*.a.example");
        let own = make_certificate("x.a.example");
        let mut loaded = LoadedCertificates::default();
        let internal = PlannedCertificate { is_internal: true, ..planned(3, 1, "x.a.example", &wild) };
        let plan = [planned(1, 1, "*.a.example", &wild), planned(2, 1, "x.a.example", &own), internal];
        assert_eq!(loaded.update(&plan, &open), []);
        let index = loaded.index();
        assert_eq!(leaf(&index, "x.a.example"), Some(own.chain));
        assert_eq!(leaf(&index, "y.a.example"), Some(wild.chain));
        assert_eq!(leaf(&index, "a.example"), None);
        assert_eq!(leaf(&index, "z.y.a.example"), None);
        assert!(index.shared_by("y.a.example", "z.a.example"));
        assert!(!index.shared_by("y.a.example", "x.a.example"));
    }

    #[test]
    fn invalid_certificates_are_reported_and_the_previous_generation_is_kept() {
        let first = make_certificate("a.example");
        let other = make_certificate("a.example");
        let mut loaded = LoadedCertificates::default();
        assert_eq!(loaded.update(&[planned(1, 1, "a.example", &first)], &open), []);

        let mixed = TestCertificate { chain: other.chain.clone(), key: first.key.clone() };
        let problems = loaded.update(&[planned(1, 2, "a.example", &mixed)], &open);
        assert!(matches!(problems[..], [EdgeProblem::NotUsable { generation: 2, .. }]), "{problems:?}");
        let garbage = TestCertificate { chain: vec![1, 2, 3], key: vec![4, 5] };
        assert_eq!(loaded.update(&[planned(1, 2, "a.example", &garbage)], &open).len(), 1);
        let sealed = |_: &PlannedCertificate| Err("no KEK 1 in the keyring".into());
        let problems = loaded.update(&[planned(1, 2, "a.example", &other)], &sealed);
        assert!(matches!(problems[..], [EdgeProblem::KeyNotOpened { .. }]), "{problems:?}");
        assert_eq!(leaf(&loaded.index(), "a.example"), Some(first.chain));

        assert_eq!(loaded.update(&[planned(1, 2, "a.example", &other)], &open), []);
        assert_eq!(leaf(&loaded.index(), "a.example"), Some(other.chain));
        loaded.update(&[], &open);
        assert_eq!(leaf(&loaded.index(), "a.example"), None);
    }

    #[test]
    fn unchanged_generations_are_not_decrypted_again() {
        let made = make_certificate("a.example");
        let mut loaded = LoadedCertificates::default();
        loaded.update(&[planned(1, 1, "a.example", &made)], &open);
        let never = |_: &PlannedCertificate| panic!("opened again");
        assert_eq!(loaded.update(&[planned(1, 1, "a.example", &made)], &never), []);
    }
}
