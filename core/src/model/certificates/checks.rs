//! Checks the values of issuers and orders.

use crate::{
    model::{
        Refusal,
        certificates::{DETAIL_MAX, Issuer, URL_MAX},
        record::Sealed,
    },
    values::cut,
};

/// Maximum length of a certificate, signing request or encrypted key, in bytes.
pub(crate) const DER_MAX: usize = 32 * 1024;
/// Maximum number of values in a list of an issuer or account.
pub(super) const VALUES_MAX: usize = 8;

pub(crate) fn invalid(reason: impl Into<String>) -> Refusal {
    Refusal::Invalid(reason.into())
}

pub(crate) fn check_url(url: &str) -> Result<(), Refusal> {
    let plain = url.bytes().all(|byte| byte.is_ascii_graphic());
    if url.starts_with("https://") && plain && url.len() <= URL_MAX {
        return Ok(());
    }
    let shown = cut(&url.escape_debug().to_string(), 80);
    Err(invalid(format!("{shown} is not an https address of at most {URL_MAX} bytes")))
}

pub(crate) fn check_sealed(sealed: &Sealed) -> Result<(), Refusal> {
    if sealed.content.len() <= DER_MAX && sealed.wrapped_key.len() <= DER_MAX {
        return Ok(());
    }
    Err(invalid(format!("a sealed key has at most {DER_MAX} bytes")))
}

pub(crate) fn check_texts<'a>(
    what: &str,
    texts: impl ExactSizeIterator<Item = &'a String>,
) -> Result<(), Refusal> {
    let count = texts.len();
    let sound =
        |text: &String| !text.is_empty() && text.len() <= DETAIL_MAX && !text.contains(char::is_control);
    let mut texts = texts;
    if count <= VALUES_MAX && texts.all(sound) {
        return Ok(());
    }
    Err(invalid(format!("at most {VALUES_MAX} {what}, each a text of 1 to {DETAIL_MAX} bytes")))
}

pub(crate) fn check_issuer(issuer: &Issuer) -> Result<(), Refusal> {
    check_url(&issuer.directory)?;
    check_texts("contacts", issuer.contacts.iter())?;
    check_texts("CAA names", issuer.caa.iter())?;
    check_texts("profiles", issuer.profile.iter())?;
    if issuer.roots.len() > VALUES_MAX || issuer.roots.iter().any(|root| root.len() > DER_MAX) {
        return Err(invalid(format!(
            "at most {VALUES_MAX} certificates to trust, of at most {DER_MAX} bytes"
        )));
    }
    if let Some(external) = &issuer.external {
        check_texts("external accounts", std::iter::once(&external.key_id))?;
        check_sealed(&external.key)?;
    }
    let rates = [issuer.rates.orders, issuer.rates.zone, issuer.rates.set, issuer.rates.failures];
    if rates.into_iter().flatten().any(|rate| rate.burst == 0) {
        return Err(invalid("a rate lets at least one through"));
    }
    Ok(())
}
