//! Values of Pangolin's API that the settings don't contain in the same form. Clients such as Terraform expect them back.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Spec;
use crate::values::InvalidValue;

/// Maximum length for one object, in bytes.
const SENT_VALUES_MAX: usize = 64 << 10;

/// What clients of Pangolin's API have sent, where it differs from the settings. The cluster maintains this text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub struct SentValues(String);

impl SentValues {
    /// The start of the names for rules. The number of the rule follows.
    pub const RULE: &str = "rule ";

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Takes the values of the rules that exist `now`. Returns false, without a change, if no rule has any.
    pub(super) fn align_rules(&mut self, now: &Self, exists: impl Fn(u32) -> bool) -> bool {
        let mut all = self.entries();
        let current = now.entries();
        if !all.keys().chain(current.keys()).any(|name| name.starts_with(Self::RULE)) {
            return false;
        }
        all.retain(|name, _| {
            !name.strip_prefix(Self::RULE).is_some_and(|number| number.parse().is_ok_and(&exists))
        });
        all.extend(current.into_iter().filter(|(name, _)| name.starts_with(Self::RULE)));
        self.store(&all);
        true
    }

    fn entries(&self) -> Map<String, Value> {
        serde_json::from_str(&self.0).unwrap_or_default()
    }

    fn store(&mut self, all: &Map<String, Value>) {
        *self = if all.is_empty() {
            Self::default()
        } else {
            json!(all).to_string().try_into().unwrap_or_default()
        };
    }

    /// Removes a value that belongs to other settings than these. Header fields often contain secrets, which must not stay.
    pub(super) fn forget_outdated(&mut self, name: &str, current: &impl Serialize) {
        let mut all = self.entries();
        if all.get(name).is_some_and(|entry| entry[1] != json!(current)) {
            all.remove(name);
            self.store(&all);
        }
    }
}

impl TryFrom<String> for SentValues {
    type Error = InvalidValue;

    fn try_from(text: String) -> Result<Self, InvalidValue> {
        match text.len() {
            ..=SENT_VALUES_MAX => Ok(Self(text)),
            _ => Err(InvalidValue::new(format!(
                "the values of Pangolin's fields are too long: the limit is {} KiB",
                SENT_VALUES_MAX >> 10
            ))),
        }
    }
}

impl From<SentValues> for String {
    fn from(values: SentValues) -> Self {
        values.0
    }
}

impl Spec {
    /// Copies the values from the current settings, because files and requests can't set them.
    pub(crate) fn keep_sent_values(&mut self, before: Option<&Self>) {
        let (new, old) = match (self, before) {
            (Self::Org(new), Some(Self::Org(old))) => (&mut Arc::make_mut(new).sent_values, &old.sent_values),
            (Self::Role(new), Some(Self::Role(old))) => {
                (&mut Arc::make_mut(new).sent_values, &old.sent_values)
            }
            (Self::Site(new), Some(Self::Site(old))) => {
                (&mut Arc::make_mut(new).sent_values, &old.sent_values)
            }
            (Self::Resource(new), Some(Self::Resource(old))) => {
                (&mut Arc::make_mut(new).sent_values, &old.sent_values)
            }
            (Self::Target(new), Some(Self::Target(old))) => {
                (&mut Arc::make_mut(new).sent_values, &old.sent_values)
            }
            _ => return,
        };
        new.clone_from(old);
    }
}
