//! Reads the fields of one object. All values of labels are texts, so the type of a field decides how a value is read.

use serde_json::{Map, Value};

use super::Result;
use crate::{
    edit::{
        manifest::{join, unknown_field},
        pangolin::{Converted, Difference, Row},
    },
    values::cut,
};

/// Fields of a resource that are read separately, with their names in a row.
const NESTED: [(&str, &str); 4] = [
    ("maintenance.type", "maintenanceModeType"),
    ("auth.auto-login-idp", "skipToIdpId"),
    ("request-headers", "requestHeaders"),
    ("response-headers", "responseHeaders"),
];

/// The fields that were not read yet.
pub(super) struct Fields {
    rest: Map<String, Value>,
    path: String,
    known: Vec<&'static str>,
    /// The fields that were moved to a row, with their names there.
    columns: Vec<(&'static str, &'static str)>,
}

impl Fields {
    pub(super) fn of(value: Value, path: String) -> Result<Self> {
        match value {
            Value::Object(rest) => Ok(Self { rest, path, known: Vec::new(), columns: Vec::new() }),
            _ => Err(format!("{path}: expected fields in the form `name: value`")),
        }
    }

    /// Returns an error about a field, or about the object if `name` is empty.
    pub(super) fn error(&self, name: &str, reason: &str) -> String {
        let path = join(&self.path, name);
        if path.is_empty() { reason.to_owned() } else { format!("{path}: {reason}") }
    }

    pub(super) fn take(&mut self, name: &'static str) -> Option<Value> {
        self.known.push(name);
        self.rest.remove(name)
    }

    /// Removes a field that people don't write.
    pub(super) fn remove(&mut self, name: &str) -> Option<Value> {
        self.rest.remove(name)
    }

    /// Renames a field that has an older name.
    pub(super) fn alias(&mut self, old: &str, new: &str) -> Result<()> {
        match self.rest.remove(old).and_then(|value| self.rest.insert(new.to_owned(), value)) {
            Some(_) => Err(self.error(old, &format!("this is an older name of {new}: remove one of them"))),
            None => Ok(()),
        }
    }

    /// Reads a field. An empty one is an error, because it is often a variable that is not set.
    fn read<T>(
        &mut self,
        name: &'static str,
        expected: &str,
        parse: impl Fn(&Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.take(name) else { return Ok(None) };
        parse(&value).map(Some).ok_or_else(|| self.error(name, &format!("expected {expected}")))
    }

    pub(super) fn text(&mut self, name: &'static str) -> Result<Option<String>> {
        self.read(name, "a text that is not empty", text)
    }

    pub(super) fn required(&mut self, name: &'static str) -> Result<String> {
        self.text(name)?.ok_or_else(|| self.error("", &format!("missing field {name}")))
    }

    /// Reads a text as it is. YAML changes numbers such as `010` or `1e3`, so they are refused.
    pub(super) fn secret(&mut self, name: &'static str) -> Result<Option<String>> {
        let parse = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        self.read(name, "a text in quotes that is not empty", parse)
    }

    /// Reads a PIN. A shorter number might have lost its leading zeros.
    pub(super) fn pin(&mut self, name: &'static str) -> Result<Option<String>> {
        let parse = |value: &Value| text(value).filter(|pin| value.is_string() || pin.len() == 6);
        self.read(name, "6 digits, in quotes if the first is 0", parse)
    }

    pub(super) fn flag(&mut self, name: &'static str) -> Result<Option<bool>> {
        self.read(name, "true or false", flag)
    }

    /// Moves optional texts and numbers to a row for the converter. Each has its name here, and that in the row.
    pub(super) fn texts_into(&mut self, row: &mut Row, names: &[(&'static str, &'static str)]) -> Result<()> {
        self.columns.extend(names);
        names.iter().try_for_each(|(name, column)| self.text(name).map(|text| row.set(column, text)))
    }

    /// The same for flags.
    pub(super) fn flags_into(&mut self, row: &mut Row, names: &[(&'static str, &'static str)]) -> Result<()> {
        self.columns.extend(names);
        names.iter().try_for_each(|(name, column)| self.flag(name).map(|flag| row.set(column, flag)))
    }

    /// The same for values of any type, which can be empty.
    pub(super) fn values_into(&mut self, row: &mut Row, names: &[(&'static str, &'static str)]) {
        self.columns.extend(names);
        names.iter().for_each(|(name, column)| row.set(column, self.take(name)));
    }

    /// Reports the result of the converter with the names of the blueprint.
    pub(super) fn report(&self, converted: Converted, warnings: &mut Vec<String>) -> Result<()> {
        let describe = |Difference { field, text }| {
            let known = self.columns.iter().chain(&NESTED).find(|(_, column)| *column == field);
            self.error(known.map_or(field, |(name, _)| name), &text)
        };
        let ignored = converted.map_err(describe)?.into_iter().map(describe);
        warnings.extend(ignored.map(|text| format!("{text}; {}", super::NO_EFFECT)));
        Ok(())
    }

    /// Removes the fields that only hold anchors of YAML, as in Compose files.
    pub(super) fn remove_extensions(&mut self) {
        self.rest.retain(|name, _| !name.starts_with("x-"));
    }

    pub(super) fn number(&mut self, name: &'static str) -> Result<Option<u32>> {
        self.read(name, "a number", |value| text(value)?.parse().ok())
    }

    pub(super) fn port(&mut self, name: &'static str) -> Result<Option<u16>> {
        self.read(name, "a port from 1 to 65535", |value| text(value)?.parse().ok().filter(|port| *port > 0))
    }

    pub(super) fn object(&mut self, name: &'static str) -> Result<Option<Self>> {
        self.take(name).map(|value| Self::of(value, join(&self.path, name))).transpose()
    }

    /// Returns the items of a list with their paths. Labels can leave gaps between them.
    fn items(&mut self, name: &'static str) -> Result<Vec<(String, Value)>> {
        let has_items = |items: &&Vec<Value>| items.is_empty() || !items.iter().all(Value::is_null);
        let expected = "a list with values; in labels, add [0] to the name";
        let items = self.read(name, expected, |value| value.as_array().filter(has_items).cloned())?;
        let items = items.into_iter().flatten().enumerate().filter(|(_, item)| !item.is_null());
        Ok(items.map(|(position, item)| (format!("{}[{position}]", join(&self.path, name)), item)).collect())
    }

    pub(super) fn objects(&mut self, name: &'static str) -> Result<Vec<Self>> {
        self.items(name)?.into_iter().map(|(path, item)| Self::of(item, path)).collect()
    }

    pub(super) fn texts(&mut self, name: &'static str) -> Result<Vec<String>> {
        let items = self.items(name)?.into_iter();
        items.map(|(path, item)| text(&item).ok_or_else(|| format!("{path}: expected a text"))).collect()
    }

    /// Warns about fields that have no effect here, and protect nothing.
    pub(super) fn skip(&mut self, names: &[&str], warnings: &mut Vec<String>) {
        for name in names {
            if self.rest.remove(*name).is_some() {
                warnings.push(self.error(name, super::NO_EFFECT));
            }
        }
    }

    /// Refuses fields that Pangolin has, and that have no equivalent.
    pub(super) fn refuse(&self, names: &[&str]) -> Result<()> {
        match names.iter().find(|name| self.rest.contains_key(**name)) {
            Some(name) => Err(self.error(name, "not supported: remove it, or publish with pangolinctl")),
            None => Ok(()),
        }
    }

    /// Refuses the fields that were not read.
    pub(super) fn finish(&self) -> Result<()> {
        let Some(name) = self.rest.keys().next() else { return Ok(()) };
        let reason = unknown_field(&cut(name, 64), self.known.iter().map(ToString::to_string));
        Err(self.error("", &reason))
    }

    pub(super) fn into_entries(self) -> Map<String, Value> {
        self.rest
    }
}

fn flag(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| text(value)?.to_lowercase().parse().ok())
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.trim().to_owned()).filter(|text| !text.is_empty()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Sets a field of an entry if there is a value.
pub(super) fn set(entry: &mut Value, name: &str, value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        entry[name] = value.into();
    }
}

/// Returns a list unless it is empty.
pub(super) fn filled<T>(items: Vec<T>) -> Option<Vec<T>> {
    Some(items).filter(|items| !items.is_empty())
}
