//! The form that imports a certificate, and the rights for the other forms.

use std::future::ready;

use maud::html;
use pangolin_core::decode_text;
use pangolin_wire::{
    Certificate, ImportedCertificate,
    endpoints::{GetDomainStatus, PutCertificate},
};
use serde_json::json;

use super::{LIST, path};
use crate::{
    components::{crumbs, with_code},
    content::Content,
    context::PageContext,
    form::{ChangeForm, Done, Field},
    pages::dns::explain,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.form("/certificates/import", |_| ready(Ok(import())));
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
