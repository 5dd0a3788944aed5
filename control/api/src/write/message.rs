//! The message that a request attaches to its changes.

use http::HeaderMap;
use pangolin_core::values::feature;
use pangolin_wire::{ChangeMessage, MESSAGE_HEADER};

use super::Findings;
use crate::{call::Call, failure::ApiFailure};

/// A refusal would stop a pipeline for as long as an upgrade lasts.
const NOT_STORED: &str =
    "the message is not stored: the history has messages when the upgrade of all nodes is finished";

/// Reads the header `Pangolin-Message`.
pub(crate) fn read(headers: &HeaderMap) -> Result<ChangeMessage, ApiFailure> {
    let invalid =
        |reason: &dyn std::fmt::Display| ApiFailure::invalid(format!("invalid Pangolin-Message: {reason}"));
    let mut values = headers.get_all(MESSAGE_HEADER).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(ChangeMessage::default()),
        (Some(value), None) => ChangeMessage::from_header(value.as_bytes()).map_err(|error| invalid(&error)),
        (Some(_), Some(_)) => Err(invalid(&"send the header only once")),
    }
}

impl Call {
    /// Returns the message of the request, if the cluster can store it.
    pub(crate) fn stored_message(&self) -> Option<String> {
        let is_supported = self.state.feature_level() >= feature::EIGHTH;
        self.request.message.text().filter(|_| is_supported).map(str::to_owned)
    }

    /// Adds a warning to the response if the change will lack its message.
    pub(crate) fn warn_of_lost_message(&self) {
        let has_message = !self.request.method.is_safe() && self.request.message.text().is_some();
        if has_message && self.stored_message().is_none() {
            self.findings.add(Findings { openings: Vec::new(), notes: vec![NOT_STORED.to_owned().into()] });
        }
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use pangolin_core::model::decision::MESSAGE_MAX;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_is_the_same_after_the_header(text in "(?s).{0,100}") {
            let message: ChangeMessage = text.parse().expect("a short text");
            let value = HeaderValue::from_str(&message.to_header().unwrap_or_default()).expect("a valid value");
            let mut headers = HeaderMap::new();
            headers.insert(MESSAGE_HEADER, value.clone());
            prop_assert_eq!(read(&headers).ok(), Some(message));
            headers.append(MESSAGE_HEADER, value);
            prop_assert!(read(&headers).is_err());
        }

        #[test]
        fn any_header_is_refused_or_within_the_limit(value in "[%0-9A-Fa-z ]{0,1500}") {
            if let Ok(message) = ChangeMessage::from_header(value.as_bytes()) {
                prop_assert!(message.text().is_none_or(|text| text.len() <= MESSAGE_MAX));
            }
        }
    }
}
