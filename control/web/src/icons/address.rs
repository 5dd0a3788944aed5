//! Resolves links and redirects to paths of the same application as browsers do.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use url::{Position, Url};

/// Longest address, in bytes. A redirect to a sign-in page can contain another address.
const ADDRESS_MAX: usize = 2048;
/// The hosts of the application and of another origin, for relative references.
const OWN_HOST: &str = "own.invalid";
const OTHER_HOST: &str = "other.invalid";
/// The characters that browsers leave in an address, although a request must not contain them (RFC 3986 §2).
const NOT_IN_REQUESTS: &AsciiSet =
    &CONTROLS.add(b'[').add(b'\\').add(b']').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// Returns the path and the query to which a reference leads. None if it leaves the application.
///
/// `base` is the path for relative references, or none if they belong to another host. `is_own` gets a host name in lower case.
/// Scheme and port are ignored, because applications behind a proxy often state wrong ones.
pub(super) fn resolve(base: Option<&str>, reference: &str, is_own: &impl Fn(&str) -> bool) -> Option<String> {
    if reference.len() > ADDRESS_MAX {
        return None;
    }
    let host = if base.is_some() { OWN_HOST } else { OTHER_HOST };
    let url = Url::parse(&format!("https://{host}{}", base.unwrap_or("/"))).ok()?.join(reference).ok()?;
    let host = host_of(url.host_str()?);
    let is_inside = matches!(url.scheme(), "http" | "https") && (host == OWN_HOST || is_own(&host));
    is_inside.then(|| {
        utf8_percent_encode(&url[Position::BeforePath..Position::AfterQuery], NOT_IN_REQUESTS).to_string()
    })
}

/// Returns the host name of `host:port`, in lower case.
pub(super) fn host_of(authority: &str) -> String {
    let host = match authority.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default().trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_lead_only_to_paths_of_the_application() {
        let is_own = |name: &str| ["app.example", "fd00::5"].contains(&name);
        for (reference, expected) in [
            ("/icon.png", Some("/icon.png")),
            ("icon.png?v=1:2#top", Some("/web/icon.png?v=1:2")),
            (" ./img/../my icon.png\n", Some("/web/my%20icon.png")),
            ("../../../icon.png", Some("/icon.png")),
            ("?next=/", Some("/web/index.html?next=/")),
            ("img/a:b.png", Some("/web/img/a:b.png")),
            ("/ä\r\nCookie: a", Some("/%C3%A4Cookie:%20a")),
            ("https://app.example", Some("/")),
            ("HTTP://App.Example.:8096/web/", Some("/web/")),
            ("//app.example/icon.png", Some("/icon.png")),
            ("http://[fd00::5]:81/login", Some("/login")),
            ("https://cdn.example/icon.png", None),
            ("https://app.example.cdn.example/icon.png", None),
            ("https://app.example:1@cdn.example/icon.png", None),
            ("//cdn.example/icon.png", None),
            ("/\\cdn.example/icon.png", None),
            ("ftp://app.example/icon.png", None),
            ("javascript:alert(1)", None),
            ("data:,", None),
        ] {
            let resolved = resolve(Some("/web/index.html?from=/a/b"), reference, &is_own);
            assert_eq!(resolved.as_deref(), expected, "{reference:?}");
        }
        assert_eq!(resolve(Some("/"), &"a".repeat(ADDRESS_MAX + 1), &is_own), None);
        assert_eq!(resolve(None, "/icon.png", &is_own), None);
        assert_eq!(resolve(None, "https://app.example/icon.png", &is_own).as_deref(), Some("/icon.png"));
    }
}
