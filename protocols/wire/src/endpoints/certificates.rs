//! Certificates and their issuers.

use pangolin_core::{CertificateId, Slug};

use super::{OffsetQuery, declaration::endpoints, parameter::query};
use crate::{
    Certificate, CertificateIssuer, CertificateList, ImportCertificate, ImportedCertificate, IssuerList,
    RevokeCertificate, SetIssuer,
};

query! {
    /// Selects certificates.
    #[derive(Default)]
    CertificatesQuery {
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip. Not with `cursor`.
        "offset" offset: Option<u64>,
        /// The value of `pagination.next` on the previous page.
        "cursor" cursor: Option<String>,
        /// Only certificates with a name that contains this text, or that covers this host name.
        "search" search: Option<String>,
    }
}

endpoints! {
    /// List the certificates.
    GetCertificates = GET "/certificates" { permission: AnyKey, query: CertificatesQuery, response: 200 CertificateList }
    /// Import a certificate with its key.
    PutCertificate = PUT "/certificate"
        { permission: AnyKey, body: ImportCertificate, response: 201 ImportedCertificate }
    /// Get a certificate.
    GetCertificate(certificate: CertificateId) = GET "/certificate/{certificateId}"
        { permission: Owner, response: 200 Certificate }
    /// Delete an imported certificate.
    DeleteCertificate(certificate: CertificateId) = DELETE "/certificate/{certificateId}"
        { permission: Owner, response: 200 () }
    /// Start the renewal of a certificate.
    PostCertificateRenew(certificate: CertificateId) = POST "/certificate/{certificateId}/renew"
        { permission: Owner, response: 200 Certificate, waits_for_postgres: false }
    /// Revoke a certificate, and order a new one.
    PostCertificateRevoke(certificate: CertificateId) = POST "/certificate/{certificateId}/revoke" {
        permission: Owner, body: RevokeCertificate, response: 200 Certificate, optional_body: true,
        waits_for_postgres: false
    }
    /// List the ACME issuers.
    GetIssuers = GET "/certificate-issuers"
        { permission: Administrator, query: OffsetQuery, response: 200 IssuerList }
    /// Add an ACME issuer, or change the given settings of an existing one.
    PutIssuer = PUT "/certificate-issuer"
        { permission: Administrator, body: SetIssuer, response: 201 CertificateIssuer }
    /// Delete an ACME issuer.
    DeleteIssuer(name: Slug) = DELETE "/certificate-issuer/{name}" { permission: Administrator, response: 200 () }
    /// Replace the key of the account at an issuer.
    PostIssuerAccountKey(name: Slug) = POST "/certificate-issuer/{name}/account-key"
        { permission: Administrator, response: 200 () }
}
