//! The input of the converter.

use serde::Deserialize;
use serde_json::{Map, Value};

/// An object of Pangolin, with the names that its database and API share. SQLite has numbers where Postgres has booleans.
#[derive(Clone, Default, Deserialize)]
#[serde(transparent)]
pub struct Row(pub Map<String, Value>);

/// Returns a number without a fraction. Some programs write 3 as `3.0`.
fn whole_number(value: &Value) -> Option<i64> {
    value
        .as_i64()
        .or_else(|| value.as_f64().filter(|number| number.fract() == 0.0).map(|number| number as i64))
}

impl Row {
    /// Returns whether a column is present, even if it is null.
    #[must_use]
    pub fn has(&self, column: &str) -> bool {
        self.0.contains_key(column)
    }

    /// Sets a column if there is a value.
    pub fn set(&mut self, column: &str, value: Option<impl Into<Value>>) {
        self.0.extend(value.map(|value| (column.to_owned(), value.into())));
    }

    /// Returns a text that is not empty.
    #[must_use]
    pub fn text(&self, column: &str) -> Option<&str> {
        self.0.get(column)?.as_str().filter(|text| !text.is_empty())
    }

    /// Returns a whole number.
    #[must_use]
    pub fn number(&self, column: &str) -> Option<i64> {
        whole_number(self.0.get(column)?).or_else(|| self.text(column)?.parse().ok())
    }

    /// Returns a boolean. `None`: the column is null or missing.
    #[must_use]
    pub fn flag(&self, column: &str) -> Option<bool> {
        Some(match self.0.get(column)? {
            Value::Null => return None,
            Value::Bool(value) => *value,
            Value::Number(number) => number.as_f64() != Some(0.0),
            Value::String(text) => !["", "0", "f", "false", "[]", "{}", "null"].contains(&text.as_str()),
            Value::Array(items) => !items.is_empty(),
            Value::Object(_) => true,
        })
    }

    /// Returns whether a column has a value other than null, false, zero or empty.
    #[must_use]
    pub fn is_set(&self, column: &str) -> bool {
        self.flag(column) == Some(true)
    }

    /// Returns a key as text. It is empty if the column is null or missing.
    #[must_use]
    pub fn id(&self, column: &str) -> String {
        match self.0.get(column) {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => whole_number(other).map_or_else(|| other.to_string(), |number| number.to_string()),
        }
    }

    /// Returns the short name. Resources of early versions have only a display name.
    #[must_use]
    pub fn short_name(&self) -> &str {
        self.text("niceId").or_else(|| self.text("name")).unwrap_or_default()
    }
}
