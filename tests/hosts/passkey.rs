//! An authenticator for [`Browser`](super::browser::Browser). Like a synchronised passkey, it does not count its signatures.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::browser::{Page, origin};

pub(crate) struct Passkey(Ed25519KeyPair);

impl Passkey {
    pub(crate) fn new() -> Self {
        Self(Ed25519KeyPair::generate().expect("a key"))
    }

    fn id(&self) -> &[u8] {
        &self.0.public_key().as_ref()[..16]
    }

    /// Returns the client data and the beginning of the authenticator data. `None` if the page has no form for passkeys.
    fn answer(page: &Page, purpose: &str, flags: u8) -> Option<(Vec<u8>, Vec<u8>)> {
        let attribute = |name: &str| page.text.split(&format!("data-{name}=\"")).nth(1)?.split('"').next();
        let challenge = BASE64_URL_SAFE_NO_PAD.encode(attribute("challenge")?);
        let client = json!({ "type": purpose, "challenge": challenge, "origin": origin(&page.url) });
        let data = [&Sha256::digest(attribute("host")?)[..], &[flags, 0, 0, 0, 0]].concat();
        Some((client.to_string().into_bytes(), data))
    }

    /// Returns the form that adds this passkey on the account page.
    pub(crate) fn creation(&self, page: &Page) -> Option<String> {
        let (client, head) = Self::answer(page, "webauthn.create", 0x45)?;
        let key = [b"\xa4\x01\x01\x03\x27\x20\x06\x21\x58\x20", self.0.public_key().as_ref()].concat();
        Some(form(&[("client", &client), ("data", &[&head[..], &[0; 17], &[16], self.id(), &key].concat())]))
    }

    /// Returns the form that signs in on a page.
    pub(crate) fn signature(&self, page: &Page) -> Option<String> {
        let (client, data) = Self::answer(page, "webauthn.get", 0x05)?;
        let signature = self.0.sign(&[&data[..], &Sha256::digest(&client)].concat());
        let fields = form(&[
            ("client", &client),
            ("data", &data),
            ("id", self.id()),
            ("signature", signature.as_ref()),
        ]);
        Some(format!("{}&{fields}", page.hidden()))
    }
}

fn form(fields: &[(&str, &[u8])]) -> String {
    let field = |(name, value): &(&str, &[u8])| format!("{name}={}", BASE64_URL_SAFE_NO_PAD.encode(value));
    fields.iter().map(field).collect::<Vec<_>>().join("&")
}
