//! Certificates and their issuers.

use std::fmt;

use pangolin_core::{
    CertificateId, HostName, Slug, decide::certificates::CertificateStatus, model::certificates::Phase,
    values::sort,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Moment, Pagination, catalog::nullable};

/// A certificate that exists or is required.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Certificate {
    /// Its id; none if the cluster has not started to obtain it.
    pub certificate_id: Option<CertificateId>,
    /// Names in the certificate.
    pub names: Vec<HostName>,
    /// Its state.
    pub state: CertificateStatus,
    /// The state as a sentence, with the reason for any problem.
    pub reason: String,
    /// The issuer: `internal`, `imported` or a name; none if there is no certificate yet.
    pub issuer: Option<String>,
    /// Number that grows with each renewal.
    pub generation: Option<u64>,
    /// Start of validity.
    pub not_before: Option<Moment>,
    /// End of validity.
    pub not_after: Option<Moment>,
    /// When it will be renewed, if nothing changes.
    pub renew_at: Option<Moment>,
    /// State of the order for the next generation.
    pub order: Option<OrderStatus>,
    /// Consecutive failed attempts.
    pub failures: u32,
    /// Abandoned orders that the issuer had accepted.
    pub surplus_orders: u32,
    /// The records that a DNS provider must add so that issuers can validate the names, as lines of a zone file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_records: Vec<String>,
}

impl Certificate {
    /// Returns whether the cluster itself has issued it.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.issuer.as_deref() == Some("internal")
    }

    /// Returns its first names, for a row or a heading. Wildcards follow the other names.
    #[must_use]
    pub fn label(&self) -> String {
        const NAMES_SHOWN: usize = 3;
        let mut names: Vec<_> = self.names.iter().collect();
        sort::by_key(&mut names, |name| name.is_wildcard());
        let shown = names.iter().take(NAMES_SHOWN).map(|name| name.as_str()).collect::<Vec<_>>().join(", ");
        match names.len().saturating_sub(NAMES_SHOWN) {
            0 => shown,
            more => format!("{shown} and {more} more"),
        }
    }
}

/// State of an order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OrderStatus {
    /// The issuer's name.
    pub issuer: String,
    /// Generation of the new certificate.
    pub generation: u64,
    /// The current phase.
    pub phase: Phase,
    /// When this phase started.
    pub since: Moment,
    /// URL of the order.
    pub url: Option<String>,
}

/// Response to `GET /certificates`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateList {
    /// The certificates, by their names.
    pub certificates: Vec<Certificate>,
    /// Position of this page in the list.
    pub pagination: Pagination,
}

/// Response to `PUT /certificate`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ImportedCertificate {
    /// The certificate.
    #[serde(flatten)]
    pub certificate: Certificate,
    /// Reasons why some clients can't verify it, and certificates in the file that are not used.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Request body of `PUT /certificate`: imports a certificate. `Debug` does not print its key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ImportCertificate {
    /// The certificate and those of its issuers in any order, PEM.
    pub chain: String,
    /// The private key in PEM, not encrypted. This field can also contain certificates.
    pub key: String,
}

impl fmt::Debug for ImportCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ImportCertificate").field("chain", &self.chain).finish_non_exhaustive()
    }
}

/// Request body of `POST /certificate/{certificateId}/revoke`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RevokeCertificate {
    /// Reason code (RFC 5280 §5.3.1): 0 unspecified, 1 key compromise, 3 affiliation changed, 4 superseded, 5 cessation
    /// of operation.
    #[serde(default)]
    pub reason: u8,
}

/// A public issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateIssuer {
    /// Its name.
    pub name: Slug,
    /// URL of its ACME directory.
    pub directory: String,
    /// Number of certificates that are trusted for its HTTPS connection, in addition to the system's.
    pub roots: usize,
    /// Contact addresses of the account.
    pub contacts: Vec<String>,
    /// Profile of its certificates.
    pub profile: Option<String>,
    /// The external account that the cluster's account is bound to.
    pub external_account: Option<String>,
    /// Its names in CAA records, if they are configured instead of taken from its directory.
    pub caa: Vec<String>,
    /// URL of the cluster's account; none if it is not registered yet.
    pub account: Option<String>,
    /// Why the last attempt to register the account has failed.
    pub account_error: Option<String>,
    /// No requests are sent to it before this time.
    pub held_until: Option<Moment>,
    /// The reason that it returned.
    pub held_because: Option<String>,
    /// Whether the key of the account is being replaced.
    pub key_exchange: bool,
}

/// Response to `GET /certificate-issuers`, in the order in which they are used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerList {
    /// The issuers; an empty list = the internal issuer creates all certificates.
    pub issuers: Vec<CertificateIssuer>,
    /// Position of this page in the list.
    pub pagination: Pagination,
}

/// Rate limits for requests to an issuer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum IssuerRates {
    /// No limits.
    #[default]
    Unlimited,
    /// Below the limits of Let's Encrypt.
    Letsencrypt,
    /// Below those of its staging environment.
    LetsencryptStaging,
}

/// ACME directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// ACME directory of the staging environment of Let's Encrypt.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";

/// Request body of `PUT /certificate-issuer`: adds an issuer, or changes the given settings of an existing one. `Debug`
/// does not print the key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetIssuer {
    /// Its name.
    pub name: Slug,
    /// URL of its ACME directory, with https. Required for a new issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// Certificates to trust for its HTTPS connection, in addition to the system's, PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roots: Option<String>,
    /// Contact addresses of the account: e-mail addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contacts: Option<Vec<String>>,
    /// Profile of its certificates; null = none.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub profile: Option<Option<String>>,
    /// Name of the external account to which the cluster's account is bound; null = none.
    #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
    pub external_account: Option<Option<String>>,
    /// Key of the external account, base64url.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_key: Option<String>,
    /// Its names in CAA records; an empty list = those in its directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caa: Option<Vec<String>>,
    /// Rate limits for requests to an issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rates: Option<IssuerRates>,
    /// Whether it is used before all others. Otherwise, a new issuer is the last one, and is used if the others fail.
    #[serde(default)]
    pub first: bool,
}

impl fmt::Debug for SetIssuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, directory, external_account, rates, .. } = self;
        f.debug_struct("SetIssuer")
            .field("name", name)
            .field("directory", directory)
            .field("external_account", external_account)
            .field("rates", rates)
            .finish_non_exhaustive()
    }
}
