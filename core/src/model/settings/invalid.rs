//! Invalid values, and the checks that several kinds share. These errors are never stored.

use std::{fmt::Display, ops::RangeInclusive};

use crate::{
    model::Refusal,
    values::{check_title, feature},
};

/// Maximum length of URLs, client IDs and host names of outside services, in bytes.
const TEXT_MAX: usize = 500;

/// A value of a setting is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct InvalidSetting {
    /// The field, for example `healthCheck.interval`.
    pub field: String,
    /// What is wrong, and what to do.
    pub reason: String,
    /// Whether the field has too many entries.
    pub is_limit: bool,
}

impl InvalidSetting {
    /// Creates an error about a field.
    pub fn new(field: &str, reason: impl Display) -> Self {
        Self { field: field.to_owned(), reason: reason.to_string(), is_limit: false }
    }

    /// Returns the error for the field that contains this one.
    #[must_use]
    pub fn within(self, outer: &str) -> Self {
        let separator = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        Self { field: format!("{outer}{separator}{}", self.field), ..self }
    }
}

pub(super) type Checked = Result<(), InvalidSetting>;

/// Returns a function that turns the refusal of a value into an error about a field.
pub(super) fn refused(field: &str) -> impl Fn(Refusal) -> InvalidSetting {
    move |refusal| match refusal {
        Refusal::Limit { what, limit } => too_many(field, &what, limit),
        other => InvalidSetting::new(field, other),
    }
}

/// Returns a function that turns any error into one about a field.
pub(super) fn in_field<E: Display>(field: &str) -> impl Fn(E) -> InvalidSetting {
    move |error| InvalidSetting::new(field, error)
}

fn too_many(field: &str, what: &str, limit: u64) -> InvalidSetting {
    InvalidSetting {
        is_limit: true,
        ..InvalidSetting::new(field, format!("too many {what}: the limit is {limit}"))
    }
}

/// Checks the number of entries.
pub(super) fn at_most(field: &str, what: &str, count: usize, limit: usize) -> Checked {
    if count <= limit { Ok(()) } else { Err(too_many(field, what, limit as u64)) }
}

/// Checks that a number is in a range.
pub(super) fn in_range<T: PartialOrd + Display>(
    field: &str,
    what: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Checked {
    if range.contains(&value) {
        return Ok(());
    }
    Err(InvalidSetting::new(
        field,
        format!("invalid {what} {value}: use {} to {}", range.start(), range.end()),
    ))
}

/// Checks a display name, and removes the spaces around it.
pub(super) fn title(name: &mut String, before: Option<&String>) -> Checked {
    // An earlier version might have had other rules.
    if before == Some(name) {
        return Ok(());
    }
    check_title("name", name, feature::NEWEST).map_err(in_field("name"))?;
    *name = name.trim().to_owned();
    Ok(())
}

/// Checks a name or an address of an outside service.
pub(super) fn text(field: &str, value: &str) -> Checked {
    if value.trim().is_empty() || value.len() > TEXT_MAX || value.contains(char::is_control) {
        let reason = format!("invalid {field}: use 1 to {TEXT_MAX} bytes without control characters");
        return Err(InvalidSetting::new(field, reason));
    }
    Ok(())
}

/// Checks that a field which is set on creation has not changed.
pub(super) fn fixed<T: PartialEq>(field: &str, value: &T, before: Option<&T>) -> Checked {
    if before.is_none_or(|before| before == value) {
        return Ok(());
    }
    Err(InvalidSetting::new(field, format!("{field} can't be changed: create a new object instead")))
}
