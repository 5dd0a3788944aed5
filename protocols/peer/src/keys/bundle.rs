//! Certificates that operators import: from PEM files with the certificates in any order to a chain that can be served.

use aws_lc_rs::{
    encoding::{AsDer as _, Pkcs8V1Der},
    rsa,
    signature::{
        ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P521_SHA512_ASN1_SIGNING,
        EcdsaKeyPair,
    },
};
use pangolin_core::values::pem::{self, ENCRYPTED_KEY, Section};
use rustls::{crypto::aws_lc_rs::sign::any_supported_type, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::{prelude::X509Certificate, time::ASN1Time};
use zeroize::Zeroizing;

use super::{IdentityError, chain::CHAIN_MAX};

/// A private key with its certificate and those of the issuers.
pub struct Bundle {
    /// The certificate of the key, followed by the certificates of its issuers, DER.
    pub chain: Vec<Vec<u8>>,
    /// The private key, PKCS #8.
    pub key: Zeroizing<Vec<u8>>,
    /// Reasons why some clients can't verify the certificate, and unused certificates.
    pub warnings: Vec<String>,
}

/// A certificate from the files.
struct Found {
    der: Vec<u8>,
    subject: Vec<u8>,
    issuer: Vec<u8>,
    /// The subject, for messages.
    name: String,
    issuer_name: String,
    not_after: ASN1Time,
    is_authority: bool,
}

impl Found {
    fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }
}

/// Finds the private key in two PEM texts, the certificate that belongs to it, and the certificates of the issuers. The
/// texts can be the same.
///
/// # Errors
/// [`IdentityError::File`] with the name of the text, `chain` or `key`: it can't be read completely, or no certificate
/// belongs to the key.
pub fn read_bundle(chain: &str, key: &str) -> Result<Bundle, IdentityError> {
    let of = |name: &'static str| move |reason: String| IdentityError::File { name, reason };
    let in_chain = pem::sections(chain).map_err(|error| of("chain")(error.to_string()))?;
    let in_key = pem::sections(key).map_err(|error| of("key")(error.to_string()))?;
    let keys = private_keys(in_key.iter().chain(&in_chain)).map_err(of("key"))?;
    let mut certificates: Vec<Found> = Vec::new();
    for section in in_chain.iter().chain(&in_key).filter(|section| section.is_certificate()) {
        let found = certificate(section).map_err(of("chain"))?;
        if certificates.iter().all(|known| known.der != found.der) {
            certificates.push(found);
        }
    }
    if certificates.is_empty() {
        return Err(of("chain")(pem::no_certificate(&in_chain).to_string()));
    }
    if certificates.len() > CHAIN_MAX {
        let reason = format!("the file contains {} certificates, more than {CHAIN_MAX}", certificates.len());
        return Err(of("chain")(reason));
    }
    let owned = |key: &Zeroizing<Vec<u8>>| {
        let owned = (0..certificates.len()).filter(|at| belongs(&certificates[*at].der, key));
        // A renewed certificate can have the same key as the one before.
        owned.max_by_key(|at| certificates[*at].not_after.timestamp())
    };
    let pair = keys.into_iter().find_map(|key| owned(&key).map(|leaf| (key, leaf)));
    let Some((key, leaf)) = pair else {
        let names: Vec<String> = certificates.iter().map(|found| format!("{:?}", found.name)).collect();
        return Err(of("key")(format!("it does not belong to the certificate {}", names.join(" or "))));
    };
    let (chain, warnings) = in_order(certificates, leaf);
    Ok(Bundle { chain, key, warnings })
}

fn private_keys<'a>(
    mut sections: impl Iterator<Item = &'a Section> + Clone,
) -> Result<Vec<Zeroizing<Vec<u8>>>, String> {
    let keys: Vec<_> = sections.clone().filter_map(to_pkcs8).collect();
    if !keys.is_empty() {
        return Ok(keys);
    }
    Err(match sections.find(|section| section.is_private_key()) {
        Some(section) if section.label == ENCRYPTED_KEY => {
            "the key is encrypted: decrypt it with `openssl pkey -in FILE -out decrypted.key`".to_owned()
        }
        Some(section) => format!(
            "line {}: this {} can't be used: an RSA, ECDSA or Ed25519 key is needed",
            section.line,
            section.label.to_lowercase()
        ),
        None => "the file contains no private key (-----BEGIN PRIVATE KEY-----)".to_owned(),
    })
}

/// The private key of a section in the form in which the cluster stores it.
fn to_pkcs8(section: &Section) -> Option<Zeroizing<Vec<u8>>> {
    let der = &section.der;
    let curves =
        [&ECDSA_P256_SHA256_ASN1_SIGNING, &ECDSA_P384_SHA384_ASN1_SIGNING, &ECDSA_P521_SHA512_ASN1_SIGNING];
    let key = match section.label.as_str() {
        "PRIVATE KEY" => der.clone(),
        "RSA PRIVATE KEY" => {
            let key: Pkcs8V1Der<'_> = rsa::KeyPair::from_der(der).ok()?.as_der().ok()?;
            key.as_ref().to_vec()
        }
        "EC PRIVATE KEY" => {
            let key = curves.iter().find_map(|curve| EcdsaKeyPair::from_private_key_der(curve, der).ok())?;
            key.to_pkcs8v1().ok()?.as_ref().to_vec()
        }
        _ => return None,
    };
    Some(Zeroizing::new(key))
}

fn certificate(section: &Section) -> Result<Found, String> {
    let (rest, parsed) = x509_parser::parse_x509_certificate(&section.der)
        .map_err(|error| format!("line {}: this certificate is damaged: {error}", section.line))?;
    let name = |name: &x509_parser::x509::X509Name<'_>| {
        let common = name.iter_common_name().next().and_then(|name| name.as_str().ok());
        common.map_or_else(|| name.to_string(), str::to_owned)
    };
    Ok(Found {
        // After a "trusted certificate", OpenSSL adds its own settings.
        der: section.der[..section.der.len() - rest.len()].to_vec(),
        subject: parsed.subject().as_raw().to_vec(),
        issuer: parsed.issuer().as_raw().to_vec(),
        name: display_name(&parsed, name(parsed.subject())),
        issuer_name: name(parsed.issuer()),
        not_after: parsed.validity().not_after,
        is_authority: parsed.is_ca(),
    })
}

/// The subject, or the first host name if there is none: new certificates often have no subject.
fn display_name(certificate: &X509Certificate<'_>, subject: String) -> String {
    if !subject.is_empty() {
        return subject;
    }
    let names = certificate.subject_alternative_name().ok().flatten();
    names.and_then(|names| names.value.general_names.first().map(ToString::to_string)).unwrap_or_default()
}

fn belongs(certificate: &[u8], key: &[u8]) -> bool {
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key));
    let certificate = CertificateDer::from(certificate.to_vec());
    any_supported_type(&key).is_ok_and(|key| CertifiedKey::new(vec![certificate], key).keys_match().is_ok())
}

/// Puts the issuers after the certificate, nearest first. Returns the chain, and warnings.
fn in_order(mut rest: Vec<Found>, leaf: usize) -> (Vec<Vec<u8>>, Vec<String>) {
    let mut chain = vec![rest.remove(leaf)];
    let mut at = 0;
    while let Some(last) = chain.get(at) {
        // An issuer can have several certificates, each signed by another one.
        let issuer = last.issuer.clone();
        let (issuers, others) = rest.into_iter().partition(|found| found.subject == issuer);
        rest = others;
        chain.extend::<Vec<Found>>(issuers);
        at += 1;
    }
    let mut warnings = Vec::new();
    let has_root = rest.iter().any(|found| found.is_authority && found.is_self_issued());
    if let Some(top) = chain.last().filter(|top| !top.is_self_issued() && (chain.len() == 1 || has_root)) {
        warnings.push(format!(
            "the certificate of the issuer {:?} is missing, so that many clients can't verify {:?}: add it to the file \
             and import it again",
            top.issuer_name, chain[0].name
        ));
    }
    let unused = rest.iter().map(|found| {
        format!("the certificate {:?} is not used: it is not an issuer of {:?}", found.name, chain[0].name)
    });
    warnings.extend(unused);
    (chain.into_iter().map(|found| found.der).collect(), warnings)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::rsa::{KeyPair as RsaKeyPair, KeySize};
    use base64::{Engine as _, prelude::BASE64_STANDARD};
    use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    /// As `openssl ecparam -name prime256v1 -genkey` writes it.
    const OPENSSL_KEY: &str = "-----BEGIN EC PARAMETERS-----\n\
        BggqhkjOPQMBBw==\n\
        -----END EC PARAMETERS-----\n\
        -----BEGIN EC PRIVATE KEY-----\n\
        MHcCAQEEIA0G0d5ucvEe6QwrD8+ttY4dF7IAnS8iL9TIxtWRmAWaoAoGCCqGSM49\n\
        AwEHoUQDQgAEeqh4TbnA+xbrhBKPkc1GLkZ/vKzUXT6hE7c/udQaZkEa1N/LvoeA\n\
        DtAUq7Gc3bl20KTKbX82cKO4BAkXbP/c6A==\n\
        -----END EC PRIVATE KEY-----";

    fn params(name: &str, is_ca: bool) -> CertificateParams {
        let mut params = CertificateParams::new(vec![format!("{name}.test")]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        params
    }

    /// A root, an intermediate and a server certificate, and the server's key.
    fn chain() -> ([Certificate; 3], KeyPair) {
        let [root_key, middle_key, key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let root = params("root", true);
        let middle = params("middle", true);
        let certificates = [
            root.self_signed(&root_key).unwrap(),
            middle.signed_by(&middle_key, &Issuer::from_params(&root, &root_key)).unwrap(),
            params("server", false).signed_by(&key, &Issuer::from_params(&middle, &middle_key)).unwrap(),
        ];
        (certificates, key)
    }

    #[test]
    fn a_chain_is_sorted_and_unused_certificates_are_reported() {
        let (certificates, key) = chain();
        let [root, middle, server] = certificates.each_ref().map(Certificate::pem);
        let stranger = params("stranger", false).self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
        let key = key.serialize_pem();
        let name_of = |der: &Vec<u8>| {
            let at = certificates.iter().position(|known| known.der().as_ref() == der.as_slice());
            ["root", "middle", "server"][at.unwrap()]
        };
        let missing = "the certificate of the issuer \"middle\" is missing";
        for (file, key_file, expected, warnings) in [
            ([&*server, &middle].concat(), key.clone(), "server middle", &[][..]),
            ([&*server, &middle, &root].concat(), key.clone(), "server middle root", &[]),
            ([&*root, &middle, &server].concat(), key.clone(), "server middle root", &[]),
            ([&*middle, &server, &server].concat(), key.clone(), "server middle", &[]),
            ([server.trim_end(), &middle].concat(), key.clone(), "server middle", &[]),
            ([&*key, &middle, &server].concat(), [&*key, &middle, &server].concat(), "server middle", &[]),
            (middle.clone(), [&*key, &server].concat(), "server middle", &[]),
            (server.clone(), key.clone(), "server", &[missing]),
            ([&*server, &root].concat(), key.clone(), "server", &[missing, "\"root\" is not used"]),
            (
                [&*server, &middle, &stranger].concat(),
                key.clone(),
                "server middle",
                &["\"stranger\" is not used"],
            ),
        ] {
            let bundle = read_bundle(&file, &key_file).unwrap_or_else(|error| panic!("{expected}: {error}"));
            assert_eq!(bundle.chain.iter().map(name_of).collect::<Vec<_>>().join(" "), expected);
            assert_eq!(bundle.warnings.len(), warnings.len(), "{expected}: {:?}", bundle.warnings);
            for (warning, part) in bundle.warnings.iter().zip(warnings) {
                assert!(warning.contains(part), "{warning}");
            }
        }
    }

    #[test]
    fn all_usual_key_formats_can_be_read() {
        let rsa = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let rsa: Pkcs8V1Der<'_> = rsa.as_der().unwrap();
        // PKCS #8 puts 26 bytes in front of a key of this size (RFC 5958).
        let rsa = BASE64_STANDARD.encode(&rsa.as_ref()[26..]);
        let rsa = format!("-----BEGIN RSA PRIVATE KEY-----\n{rsa}\n-----END RSA PRIVATE KEY-----\n");
        for file in [OPENSSL_KEY, &rsa] {
            let sections = pem::sections(file).unwrap();
            let pkcs8 = sections.iter().find_map(to_pkcs8).expect("a key");
            let key = KeyPair::try_from(pkcs8.as_slice()).unwrap();
            let certificate = params("server", false).self_signed(&key).unwrap();
            assert_eq!(*read_bundle(&certificate.pem(), file).unwrap().key, *pkcs8);
        }
    }

    #[test]
    fn unusable_files_are_explained() {
        let (certificates, key) = chain();
        let [_, middle, server] = certificates.each_ref().map(Certificate::pem);
        let key = key.serialize_pem();
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        for (file, key_file, expected) in [
            (&*server, &*encrypted, "key: the key is encrypted: decrypt it with `openssl pkey"),
            (&server[..400], &key, "chain: the file ends in the middle of a certificate"),
            (&server, &server, "key: the file contains no private key"),
            (&key, &key, "chain: the file contains no certificate"),
            ("", &key, "chain: the file contains no certificate"),
            (&middle, &key, "key: it does not belong to the certificate \"middle\""),
            (&server.repeat(2).replace("MII", "AAA"), &key, "chain: line 1: this certificate is damaged"),
        ] {
            let error = read_bundle(file, key_file).err().expect(expected).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
