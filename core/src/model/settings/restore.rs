//! What a restore does with each field, and which values of a field give more access.
//!
//! Each field has `x-restore`. A field that affects access also has `x-stricter` if its values have a simple [`Order`].
//! Otherwise `narrow/mod.rs` has a function for it.

use serde::Deserialize;
use serde_json::Value;

use super::{Form, Shape};

/// The value that a field gets if its object exists in the earlier and in the current state (`x-restore`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Restore {
    /// The earlier value. The field does not decide who has access.
    Earlier,
    /// The current value. Without an [`Order`], every change of the field counts as an opening.
    Current,
    /// The earlier value, without the access that the current one refuses. The fields inside it have their own decisions.
    Stricter,
}

/// Which of two values gives less access (`x-stricter`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// True.
    On,
    /// False.
    Off,
    /// The lower number. Null is unlimited.
    Lower,
    /// Only the entries that both values have. Of two different single values, none remains.
    Common,
}

impl Shape {
    /// Limits the fields of `value` by those of `now`. `is_restore`: fields with [`Restore::Current`] get their value from
    /// `now`, even if it gives more access. A field without a decision always does.
    pub(crate) fn narrow(&self, value: &mut Value, now: &Value, is_restore: bool) {
        for (name, value) in value.as_object_mut().into_iter().flatten() {
            let Some((field, now)) = self.field(name).zip(now.get(name)) else { continue };
            let restore =
                if matches!(self.form, Form::Map(_)) { Some(Restore::Stricter) } else { field.restore };
            match (restore, field.stricter) {
                (Some(Restore::Earlier), _) => {}
                (Some(Restore::Stricter), None) => field.narrow(value, now, is_restore),
                (Some(Restore::Stricter), Some(order)) => field.limit(order, value, now),
                (Some(Restore::Current), Some(order)) if !is_restore => field.limit(order, value, now),
                _ => value.clone_from(now),
            }
        }
    }

    fn limit(&self, order: Order, value: &mut Value, now: &Value) {
        match (order, &self.form, value) {
            (Order::On, _, value) => *value = (*value == true || *now == true).into(),
            (Order::Off, _, value) => *value = (*value == true && *now == true).into(),
            (Order::Lower, _, value) => *value = value.as_u64().into_iter().chain(now.as_u64()).min().into(),
            (Order::Common, Form::List(_), Value::Array(items)) => {
                items.retain(|item| now.as_array().is_some_and(|current| current.contains(item)));
            }
            (Order::Common, Form::Map(entry), Value::Object(entries)) => {
                entries
                    .retain(|name, value| now.get(name).map(|now| entry.limit(order, value, now)).is_some());
            }
            (Order::Common, _, value) if value != now => *value = Value::Null,
            (Order::Common, ..) => {}
        }
    }
}
