//! Certificates and their issuers.

use pangolin_core::{CertificateId, Slug};

use super::{OffsetQuery, PageQuery, declaration::endpoints};
use crate::{
    Certificate, CertificateIssuer, CertificateList, ImportCertificate, ImportedCertificate, IssuerList,
    RevokeCertificate, SetIssuer,
};

endpoints! {
    /// List the certificates.
    GetCertificates = GET "/certificates" { permission: AnyKey, query: PageQuery, response: 200 CertificateList }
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
