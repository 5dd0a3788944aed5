//! Forms that import, renew, revoke and remove certificates.

use std::future::ready;

use maud::html;
use pangolin_core::{CertificateId, decode_text};
use pangolin_wire::{
    Certificate, ImportedCertificate,
    endpoints::{
        DeleteCertificate, Endpoint, GetCertificate, GetDomainStatus, PostCertificateRenew,
        PostCertificateRevoke, PutCertificate,
    },
};
use serde_json::json;

use super::{INTERNAL, LIST, label, path};
use crate::{
    components::{crumbs, with_code},
    content::{Content, PageError},
    context::PageContext,
    form::{ChangeForm, Done, Field, Prepared},
    pages::dns::explain,
    routes::Routes,
    text,
};

/// Reasons for a revocation (RFC 5280 §5.3.1): code, word of `pangolinctl`, and label.
const REASONS: [(u8, &str, &str); 5] = [
    (0, "unspecified", "No reason"),
    (1, "key-compromise", "The key has leaked"),
    (3, "affiliation-changed", "The owner has changed"),
    (4, "superseded", "Another certificate replaces it"),
    (5, "cessation-of-operation", "The names are no longer used"),
];

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/certificates/import", |_| ready(Ok(import())));
    routes.form("/certificates/{id}/renew", renew);
    routes.form("/certificates/{id}/revoke", revoke);
    routes.form("/certificates/{id}/remove", remove);
}

/// Whether the user administers the domains of all names of a certificate.
pub(super) async fn can_change(ctx: &PageContext, certificate: &Certificate) -> bool {
    if ctx.can_change(None) || !ctx.can_change_anything() {
        return ctx.can_change(None);
    }
    let domains = ctx.get(GetDomainStatus).await.map(|list| list.domains).unwrap_or_default();
    certificate.names.iter().all(|name| {
        let above = domains.iter().filter(|domain| name.is_within(&domain.name));
        above
            .max_by_key(|domain| domain.name.as_str().len())
            .is_some_and(|domain| ctx.can_change(domain.org_id.as_ref()))
    })
}

/// Reads a file of certificates and keys.
pub(super) fn pem(bytes: &[u8]) -> Result<String, String> {
    // Binary files of Windows and Java start with a SEQUENCE (X.690 §8.9) whose length has two bytes.
    if bytes.starts_with(&[0x30, 0x82]) {
        return Err("This is a binary file, but a PEM file is needed. Convert a .pfx or .p12 file with \
            `openssl pkcs12 -in FILE -noenc -out all.pem`, and a certificate with `openssl x509 -in FILE -out chain.pem`."
            .to_owned());
    }
    decode_text(bytes).map_err(explain)
}

fn import() -> ChangeForm {
    let fields = [
        Field::file("chain", "Certificate")
            .hint("A PEM file with the certificate and its intermediate certificates, in any order. Its names must be in your domains.")
            .parsed_bytes(pem)
            .required(),
        Field::file("key", "Private key")
            .hint("A PEM file that is not encrypted. Not needed if the first file contains the key.")
            .parsed_bytes(pem),
    ];
    ChangeForm::new("Import a certificate", &PutCertificate)
        .below("Certificates", LIST)
        .fields(fields)
        .consequence("Every node uses the certificate immediately. It replaces the current one for the same names.")
        .consequence("The cluster does not renew it. It reports a problem before the certificate expires, and then orders its own.")
        .button("Import the certificate")
        .notice("Certificate imported")
        .action(|sent| async move {
            let chain = &sent.body["chain"];
            let body = json!({ "chain": chain, "key": sent.body.get("key").unwrap_or(chain) });
            Ok(imported(&sent.send_body(&body).await?))
        })
        .command(|command| {
            let command = command.run("cert import").with("--chain", "chain.pem");
            command.if_changed(&["key"], |command| command.with("--key", "key.pem"))
        })
}

fn imported(ImportedCertificate { certificate, warnings }: &ImportedCertificate) -> Done {
    let page = certificate.certificate_id.map_or_else(|| LIST.to_owned(), path);
    if warnings.is_empty() {
        return Done::Go(page);
    }
    let main = html! {
        (crumbs(&[("Certificates", LIST)]))
        h1 { "Certificate imported" }
        @for warning in warnings { p.note.warn { (with_code(&text::sentence(warning))) } }
        p.section.thin { a.button.primary href=(page) { "Show the certificate" } }
    };
    Done::Show(Content::new("Certificate imported", main))
}

/// Returns the certificate in the path, and a form below its page.
async fn form_of<E: Endpoint<Query: Default>>(
    ctx: &PageContext,
    verb: &str,
    endpoint: fn(CertificateId) -> E,
) -> Result<(CertificateId, Certificate, ChangeForm), PageError> {
    let id = ctx.parameter("id")?;
    let certificate = ctx.get(GetCertificate(id)).await?;
    let name = label(&certificate);
    let form = ChangeForm::new(format!("{verb} the certificate for {name}"), &endpoint(id))
        .below("Certificates", LIST)
        .below(name, path(id))
        .button(format!("{verb} the certificate"));
    Ok((id, certificate, form))
}

async fn renew(ctx: PageContext) -> Prepared {
    let (id, certificate, mut form) = form_of(&ctx, "Renew", PostCertificateRenew).await?;
    form = form
        .consequence("The cluster orders a new certificate now. The current one stays in use until then.");
    if certificate.issuer.as_deref() != Some(INTERNAL) {
        form = form.consequence("The order counts towards the rate limits of the issuer.");
    }
    if !certificate.missing_records.is_empty() {
        form = form.warning("DNS records are missing, so the order will probably fail.");
    }
    Ok(form.notice("Renewal started").command(move |command| command.run("cert renew").word(id)))
}

async fn revoke(ctx: PageContext) -> Prepared {
    let (id, certificate, form) = form_of(&ctx, "Revoke", PostCertificateRevoke).await?;
    let issuer = certificate.issuer.unwrap_or_default();
    Ok(form
        .dangerous()
        .fields([Field::radios("reason", "Reason", REASONS.map(|(code, _, label)| (code, label))).value(0).required()])
        .warning(format!("The issuer {issuer} revokes the certificate. This can't be undone."))
        .consequence("The cluster immediately orders a new certificate with a new key. Until it arrives, browsers might show a warning.")
        .notice("Revocation started")
        .command(move |command| {
            let word = REASONS.iter().find(|(code, ..)| command.value("reason") == code).map_or("unspecified", |reason| reason.1);
            command.run("cert revoke").word(id).with("--reason", word)
        }))
}

async fn remove(ctx: PageContext) -> Prepared {
    let (id, _, form) = form_of(&ctx, "Remove", DeleteCertificate).await?;
    Ok(form
        .dangerous()
        .warning("The certificate and its key are deleted.")
        .consequence("Published names then use a certificate of the cluster. Browsers show a warning until a public one is issued.")
        .notice("Certificate removed")
        .action(|sent| async move { sent.send::<()>().await.map(|()| Done::Go(LIST.to_owned())) })
        .command(move |command| command.run("cert delete").word(id)))
}
