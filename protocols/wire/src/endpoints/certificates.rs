//! Certificates and their issuers.

use pangolin_core::{CertificateId, Slug};

use super::{OffsetQuery, declaration::endpoints, parameter::query};
use crate::{
    Certificate, CertificateIssuer, CertificateList, ImportCertificate, ImportedCertificate, IssuerList,
    RevokeCertificate, SetIssuer,
    operations::{Ask, Described, Field, Form, Row, Subject},
};

const PAGES: &[(&str, &str)] = &[("Certificates", "/certificates")];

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
    => "cert show" of Certificate.about("Show a certificate").shows(|certificate| certificate);

    /// Delete an imported certificate.
    DeleteCertificate(certificate: CertificateId) = DELETE "/certificate/{certificateId}"
        { permission: Owner, response: 200 () }
    => "cert delete" of Certificate
        .asks(Ask::Always, "delete the certificate {certificateId} and its key")
        .form_for("Remove", "/certificates/{certificateId}/remove", |certificate| {
            form(certificate, "Remove", "Certificate removed")
                .dangerous()
                .warning("The certificate and its key are deleted.")
                .consequence("Published names then use a certificate of the cluster. Browsers show a warning until a \
                              public one is issued.")
                .next("/certificates")
        });

    /// Start the renewal of a certificate.
    PostCertificateRenew(certificate: CertificateId) = POST "/certificate/{certificateId}/renew"
        { permission: Owner, response: 200 Certificate, waits_for_postgres: false }
    => "cert renew" of Certificate
        .about("Renew a certificate now")
        .form_for("Renew", "/certificates/{certificateId}/renew", renew);

    /// Revoke a certificate, and order a new one.
    PostCertificateRevoke(certificate: CertificateId) = POST "/certificate/{certificateId}/revoke" {
        permission: Owner, body: RevokeCertificate, response: 200 Certificate, optional_body: true,
        waits_for_postgres: false
    }
    => "cert revoke" of Certificate
        .about("Revoke a certificate at its issuer and request a new one")
        .fields([revocation_reason()])
        .asks(Ask::Always, "revoke the certificate {certificateId}")
        .form_for("Revoke", "/certificates/{certificateId}/revoke", revoke);

    /// List the ACME issuers.
    GetIssuers = GET "/certificate-issuers"
        { permission: Administrator, query: OffsetQuery, response: 200 IssuerList }
    => "cert issuer list" of CertificateIssuer
        .about("List the issuers in the order in which they are used. Without any, the internal issuer issues all \
                certificates")
        .lists(|list| list.issuers);

    /// Add an ACME issuer, or change the given settings of an existing one.
    PutIssuer = PUT "/certificate-issuer"
        { permission: Administrator, body: SetIssuer, response: 201 CertificateIssuer }

    /// Delete an ACME issuer.
    DeleteIssuer(name: Slug) = DELETE "/certificate-issuer/{name}" { permission: Administrator, response: 200 () }
    => "cert issuer delete" of CertificateIssuer
        .about("Delete an issuer. Its certificates stay valid and are renewed by another issuer")
        .asks(Ask::ToDelete, "delete the issuer {name}")
        .form_for("Remove", "/certificates/issuers/{name}/remove", Form::removal);

    /// Replace the key of the account at an issuer.
    PostIssuerAccountKey(name: Slug) = POST "/certificate-issuer/{name}/account-key"
        { permission: Administrator, response: 200 () }
    => "cert issuer rollover" of CertificateIssuer
        .about("Replace the key of the account at an issuer. The account and its certificates stay valid")
        .form_for("Replace key", "/certificates/issuers/{name}/rollover", |issuer| {
            Form::new(format!("Replace the account key at {}", issuer.name), "Replacement of the key started")
                .consequence("The cluster finishes its open orders at this issuer, and then replaces the key.")
                .consequence("The account and its certificates stay valid.")
                .button("Replace the key")
        });
}

impl Described for Certificate {
    fn subject() -> Subject {
        let key = Field::reference("certificateId", "certificate", "CERTIFICATE");
        Subject {
            noun: "certificate",
            key: Some(key.help("Id of the certificate, or a name that it covers")),
            pages: PAGES,
            ..Subject::default()
        }
    }

    /// Terminals and pages show different facts, so the row only identifies the certificate.
    fn row(&self) -> Row {
        self.certificate_id.map(Row::new).unwrap_or_default()
    }
}

/// Returns a form below the page of a certificate.
fn form(certificate: &Certificate, verb: &str, notice: &str) -> Form {
    let label = certificate.label();
    Form::new(format!("{verb} the certificate for {label}"), notice)
        .below(label, format!("/certificates/{}", certificate.row().id))
        .button(format!("{verb} the certificate"))
}

fn renew(certificate: &Certificate) -> Form {
    let mut form = form(certificate, "Renew", "Renewal started")
        .consequence("The cluster orders a new certificate now. The current one stays in use until then.");
    if !certificate.is_internal() {
        form = form.consequence("The order counts towards the rate limits of the issuer.");
    }
    if !certificate.missing_records.is_empty() {
        form = form.warning("DNS records are missing, so the order will probably fail.");
    }
    form
}

fn revoke(certificate: &Certificate) -> Form {
    let issuer = certificate.issuer.as_deref().unwrap_or_default();
    form(certificate, "Revoke", "Revocation started")
        // The `reason` of a certificate explains its state.
        .unfilled()
        .dangerous()
        .warning(format!("The issuer {issuer} revokes the certificate. This can't be undone."))
        .consequence("The cluster immediately orders a new certificate with a new key. Until it arrives, browsers might show a warning.")
}

/// Returns the field for the codes of RFC 5280 §5.3.1.
fn revocation_reason() -> Field {
    let reasons = [
        (0, "No reason"),
        (1, "The key has leaked"),
        (3, "The owner has changed"),
        (4, "Another certificate replaces it"),
        (5, "The names are no longer used"),
    ];
    Field::choice("reason", "Reason", "REASON", &reasons)
        .words(&[
            "unspecified",
            "key-compromise",
            "affiliation-changed",
            "superseded",
            "cessation-of-operation",
        ])
        .default("unspecified")
        .help("Reason for the revocation")
}

impl Described for CertificateIssuer {
    fn subject() -> Subject {
        Subject {
            noun: "issuer",
            key: Some(
                Field::text("name", "Name of the issuer", "NAME").argument().parsed(str::parse::<Slug>),
            ),
            pages: PAGES,
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let account = match (&self.account_error, &self.account) {
            (Some(error), _) => Some(format!("not registered: {error}")),
            (None, Some(url)) if self.key_exchange => Some(format!("{url} (key is being replaced)")),
            (None, url) => url.clone(),
        };
        Row::new(&self.name)
            .cell("Name", &self.name)
            .cell("Directory", &self.directory)
            .cell("Profile", self.profile.as_ref())
            .cell("Account", account)
            .cell("Paused until", self.held_until)
    }
}
