//! Values of Pangolin's API that the settings don't contain in the same form. Clients such as Terraform expect them back.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Spec;

/// Maximum length for one object, in bytes.
const SENT_VALUES_MAX: usize = 64 << 10;

/// What clients of Pangolin's API have sent, where it differs from the settings. The cluster maintains this text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub struct SentValues(String);

impl SentValues {
    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for SentValues {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.len() {
            ..=SENT_VALUES_MAX => Ok(Self(text)),
            _ => Err(format!(
                "the values of Pangolin's fields are too long: the limit is {} KiB",
                SENT_VALUES_MAX >> 10
            )),
        }
    }
}

impl From<SentValues> for String {
    fn from(values: SentValues) -> Self {
        values.0
    }
}

impl Spec {
    /// Copies the values from the current settings, because files don't contain them.
    pub(crate) fn keep_sent_values(&mut self, before: Option<&Self>) {
        match (self, before) {
            (Self::Site(new), Some(Self::Site(old))) => {
                Arc::make_mut(new).sent_values = old.sent_values.clone()
            }
            (Self::Resource(new), Some(Self::Resource(old))) => {
                Arc::make_mut(new).sent_values = old.sent_values.clone()
            }
            (Self::Target(new), Some(Self::Target(old))) => {
                Arc::make_mut(new).sent_values = old.sent_values.clone()
            }
            _ => {}
        }
    }
}
