//! Entry point for a fuzz target: the parser of responses. Compiled only for fuzzing and tests, which also run it with
//! random input.

use serde_json::Value;

use crate::answer::{self, Directory};

/// Parses bytes as each type of response.
pub fn answers(bytes: &[u8]) {
    let Ok(value) = serde_json::from_slice::<Value>(bytes) else { return };
    let _ = serde_json::from_value::<Directory>(value.clone());
    let _ = answer::parse_order("https://ca.test/order", value.clone(), None);
    let _ = answer::parse_authorization(value.clone(), None);
    let _ = answer::parse_renewal_info(&value, None);
    let _ = answer::parse_problem(400, &value, None);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn parsing_any_response_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
            super::answers(&bytes);
        }
    }
}
