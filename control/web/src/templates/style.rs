//! The style and the scripts of pages that need no other files, and the policy that allows nothing else.

use std::sync::LazyLock;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use maud::{Markup, PreEscaped, html};
use sha2::{Digest as _, Sha256};

/// Colours and sizes are those of the dashboard.
pub(crate) const STYLE: &str = include_str!("style.css");

/// The style of the edge's pages.
pub(crate) const ERROR_STYLE: &str = "body{font:1rem/1.5 system-ui,sans-serif;max-width:36rem;margin:15vh auto;padding:0 1rem}\
    small{color:#666}@media(prefers-color-scheme:dark){body{background:#111;color:#ddd}}";

/// Passkeys need a script.
pub(crate) const SCRIPT: &str = include_str!("passkey.js");

/// Keeps the fragment of an address during a sign-in. Every page has it.
pub(crate) const FRAGMENT_SCRIPT: &str = include_str!("fragment.js");

/// Returns the script for passkeys as an element.
pub(crate) fn script() -> Markup {
    html! { script { (PreEscaped(SCRIPT)) } }
}

/// Returns the value of `Content-Security-Policy`: only the style and the scripts of the page itself.
///
/// It has no `form-action`. Chromium applies that to all redirects after a form, and a service can redirect to any host.
#[must_use]
pub fn security_policy() -> &'static str {
    static POLICY: LazyLock<String> = LazyLock::new(|| {
        let [style, passkeys, fragment] =
            [STYLE, SCRIPT, FRAGMENT_SCRIPT].map(|text| BASE64_STANDARD.encode(Sha256::digest(text)));
        format!(
            "default-src 'none'; style-src 'sha256-{style}'; script-src 'sha256-{passkeys}' 'sha256-{fragment}'; \
             base-uri 'none'; frame-ancestors 'none'"
        )
    });
    &POLICY
}
