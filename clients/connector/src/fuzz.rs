//! Fuzz targets for all decoders of responses and messages from nodes, and of this program's files. Compiled only for
//! fuzzing and tests. The tests run each target with random bytes.

use crate::{blueprints, desired, docker, endpoint::Endpoint, options, provision, sign_in, status};

/// Sign-in responses and messages of the control channel.
pub fn from_nodes(bytes: &[u8]) {
    sign_in::fuzz(bytes);
    desired::fuzz(bytes);
    let _ = crate::proxy::check_response(bytes, "");
}

/// Configuration, credentials and status files, blueprints, Docker's responses, and endpoints.
pub fn files(bytes: &[u8]) {
    provision::fuzz(bytes);
    let _ = docker::parse_list::<crate::inquiries::RunningContainer>(bytes);
    let _ = serde_json::from_slice::<crate::learned::Stored>(bytes);
    let _ = (blueprints::parse_file(bytes), docker::parse_containers(bytes), docker::parse_version(bytes));
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    options::fuzz(text);
    status::fuzz(text);
    if let Ok(endpoint) = text.parse::<Endpoint>() {
        assert!(!endpoint.host.is_empty(), "{text:?} has no host");
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    /// Valid prefixes, so that some of the random text is decoded further.
    static PREFIXES: [&str; 5] = [
        "",
        "{\"data\":{\"token\":",
        "{\"type\":\"newt/tcp/add\",\"data\":{\"targets\":[",
        "endpoint = ",
        "https://",
    ];

    proptest! {
        #[test]
        fn random_bytes_never_fail(
            bytes in prop::collection::vec(any::<u8>(), 0..300),
            prefix in prop::sample::select(&PREFIXES[..]),
            text in "[ -~]{0,60}",
            target in "[0-9]{1,6}:[a-z0-9.:\\[\\]]{0,20}:[0-9]{0,6}",
        ) {
            let text = [prefix, &text].concat();
            for bytes in [&bytes[..], text.as_bytes(), target.as_bytes()] {
                super::from_nodes(bytes);
                super::files(bytes);
            }
        }
    }
}
