//! Functions for the fuzz targets. Compiled only for fuzzing and for tests.

/// Cookies and forms that visitors of services, and people with an account, send.
pub fn visitor(bytes: &[u8]) {
    crate::gate::fuzz(bytes);
    crate::accounts::fuzz(bytes);
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn targets_accept_any_bytes(bytes: Vec<u8>) {
        visitor(&bytes);
        visitor(String::from_utf8_lossy(&bytes).as_bytes());
    }
}
