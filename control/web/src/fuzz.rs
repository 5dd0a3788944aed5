//! Functions for the fuzz targets. Compiled only for fuzzing and for tests.

/// Cookies and forms that visitors of services, and people with an account, send. Pages and icons of applications.
pub fn visitor(bytes: &[u8]) {
    crate::gate::fuzz(bytes);
    crate::accounts::fuzz(bytes);
    crate::icons::fuzz(bytes);
}

/// Requests to the endpoints of OpenID Connect: queries, forms, credentials of clients, codes and tokens.
pub fn openid_connect(bytes: &[u8]) {
    crate::accounts::oidc::fuzz(bytes);
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn targets_accept_any_bytes(bytes: Vec<u8>) {
        visitor(&bytes);
        openid_connect(&bytes);
        visitor(String::from_utf8_lossy(&bytes).as_bytes());
    }

    #[test]
    fn targets_accept_any_request_for_a_code(
        text in "response_type=code&scope=openid(&(state|nonce|prompt|max_age|code_challenge)=(none|login|[ +%0-9aä]{0,6})){0,4}"
    ) {
        openid_connect(text.as_bytes());
    }

    #[test]
    fn targets_accept_any_markup(
        text in "(<(link|base|script|/script|!--)?| rel=icon| href=| sizes=|-->|//a|\\.\\.|[ \"'=/>:?#%äx1]){0,40}"
    ) {
        visitor(text.as_bytes());
    }
}
