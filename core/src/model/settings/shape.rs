//! The structure of settings, derived from their JSON Schema. It allows one function to work on all kinds and fields.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::Deserialize as _;
use serde_json::{Map, Value};

use super::{InvalidSetting, Key, Kind, Order, Restore, STORED};
use crate::values::{duration, feature::FeatureLevel};

/// Maximum number of characters of an unknown name in an error.
const NAME_MAX: usize = 64;

/// The structure of a JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The value of a missing field. `None`: it is required.
    pub default: Option<Value>,
    /// The same without the defaults of its own fields.
    pub(super) short_default: Option<Value>,
    /// Whether null is a value.
    pub is_nullable: bool,
    /// The feature level that introduced the field (`x-level`). `None` for the fields of version 0.2.
    pub level: Option<FeatureLevel>,
    /// What a restore does with the field (`x-restore`).
    pub restore: Option<Restore>,
    /// Which of its values give less access (`x-stricter`).
    pub stricter: Option<Order>,
    /// The unit of a duration (`x-unit` or `x-counts`).
    pub unit: Option<Duration>,
    /// The content.
    pub form: Form,
}

/// The content of a JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Form {
    /// A text, number or boolean.
    Plain,
    /// A value that clients can read, but that the history must not contain (`x-confidential`).
    Confidential,
    /// A hash or an encrypted value, which is never shown (`x-secret`).
    Secret,
    /// The ID of another object (`x-reference`).
    Reference(Kind),
    /// A list.
    List(Box<Shape>),
    /// An object with any keys.
    Map(Box<Shape>),
    /// An object with these fields.
    Object(BTreeMap<String, Shape>),
}

/// A field with two different values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldChange<'a> {
    /// The field, after the fields that contain it.
    pub path: Vec<String>,
    /// Its structure.
    pub shape: &'a Shape,
    /// The earlier value. `None`: the map had no such entry.
    pub before: Option<Value>,
    /// The later value. `None`: the map has no such entry.
    pub after: Option<Value>,
}

fn join(path: &str, field: &str) -> String {
    if path.is_empty() { field.to_owned() } else { format!("{path}.{field}") }
}

impl Shape {
    /// Reads a schema that has no references to other schemas.
    pub(super) fn of(schema: &Value) -> Self {
        let options = || schema["anyOf"].as_array().into_iter().flatten();
        let inner = options().find(|option| option["type"] != "null").unwrap_or(schema);
        let is_nullable = options().any(|option| option["type"] == "null")
            || schema["type"].as_array().is_some_and(|types| types.iter().any(|one| one == "null"));
        let patterns = inner["patternProperties"].as_object().and_then(|patterns| patterns.values().next());
        let entries = patterns.or(inner.get("additionalProperties").filter(|entries| entries.is_object()));
        let form = if let Some(kind) = Kind::ALL.iter().find(|kind| inner["x-reference"] == kind.as_str()) {
            Form::Reference(*kind)
        } else if inner["x-secret"] == true {
            Form::Secret
        } else if inner["x-confidential"] == true {
            Form::Confidential
        } else if let Some(fields) = inner["properties"].as_object() {
            Form::Object(fields.iter().map(|(name, field)| (name.clone(), Self::of(field))).collect())
        } else if let Some(entries) = entries {
            Form::Map(Box::new(Self::of(entries)))
        } else if let Some(items) = inner.get("items") {
            Form::List(Box::new(Self::of(items)))
        } else {
            Form::Plain
        };
        let level = schema["x-level"].as_u64().and_then(|level| level.try_into().ok()).map(FeatureLevel);
        let default = schema.get("default").cloned().or(is_nullable.then_some(Value::Null));
        let restore = Restore::deserialize(&schema["x-restore"]).ok();
        let stricter = Order::deserialize(&schema["x-stricter"]).ok();
        let unit = schema["x-unit"].as_str().or(schema["x-counts"].as_str()).and_then(duration::unit);
        let mut short_default = default.clone();
        let shape = Self { default, short_default: None, is_nullable, level, restore, stricter, unit, form };
        short_default.iter_mut().for_each(|value| shape.remove_defaults(value));
        Self { short_default, ..shape }
    }

    /// Returns the structure of a field, or of an entry of a map.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Self> {
        match &self.form {
            Form::Object(fields) => fields.get(name),
            Form::Map(entries) => Some(entries),
            _ => None,
        }
    }

    /// Calls `visit` for each field, entry or item of a value, and removes those for which it returns false.
    fn retain(&self, value: &mut Value, mut visit: impl FnMut(&str, &Self, &mut Value) -> bool) {
        match (&self.form, value) {
            (Form::List(shape), Value::Array(items)) => items.retain_mut(|item| visit("", shape, item)),
            (_, Value::Object(fields)) => {
                fields.retain(|name, field| self.field(name).is_none_or(|shape| visit(name, shape, field)));
            }
            _ => {}
        }
    }

    /// Removes the fields that have their default.
    pub fn remove_defaults(&self, value: &mut Value) {
        let is_object = matches!(self.form, Form::Object(_));
        self.retain(value, |_, shape, field| {
            let is_default = is_object && shape.default.as_ref() == Some(field);
            shape.remove_defaults(field);
            !is_default
        });
    }

    /// Replaces secrets with [`STORED`].
    pub fn hide_secrets(&self, value: &mut Value) {
        self.hide(value, &|form| *form == Form::Secret);
    }

    /// Replaces confidential values with [`STORED`].
    pub fn hide_confidential(&self, value: &mut Value) {
        self.hide(value, &|form| *form == Form::Confidential);
    }

    /// Replaces the values of some forms with [`STORED`].
    pub(crate) fn hide(&self, value: &mut Value, is_hidden: &dyn Fn(&Form) -> bool) {
        if is_hidden(&self.form) && !value.is_null() {
            *value = STORED.into();
        }
        self.retain(value, |_, shape, field| {
            shape.hide(field, is_hidden);
            true
        });
    }

    /// Calls `visit` with the field, the object and the ID of each reference. If it returns false, the entry of the list
    /// that contains the reference is removed. Returns false if there is no such list.
    pub fn visit_references(
        &self,
        value: &mut Value,
        visit: &mut dyn FnMut(&str, Key, &mut Value) -> bool,
    ) -> bool {
        self.visit_below("", value, visit)
    }

    fn visit_below(
        &self,
        path: &str,
        value: &mut Value,
        visit: &mut dyn FnMut(&str, Key, &mut Value) -> bool,
    ) -> bool {
        if let Form::Reference(kind) = self.form {
            return value.as_u64().and_then(|id| kind.key(id)).is_none_or(|key| visit(path, key, value));
        }
        let mut is_complete = true;
        self.retain(value, |name, shape, field| match (&self.form, &shape.form) {
            (_, Form::Plain) => true,
            (Form::List(_), _) => shape.visit_below(path, field, visit),
            _ => {
                is_complete &= shape.visit_below(&join(path, name), field, visit);
                true
            }
        });
        is_complete
    }

    /// Returns the highest level of the fields in a value without defaults.
    pub(super) fn level_of(&self, value: &Value) -> FeatureLevel {
        let below = match (&self.form, value) {
            (Form::List(shape), Value::Array(items)) => items.iter().map(|item| shape.level_of(item)).max(),
            (_, Value::Object(fields)) => {
                fields.iter().filter_map(|(name, field)| Some(self.field(name)?.level_of(field))).max()
            }
            _ => None,
        };
        below.max(self.level).unwrap_or_default()
    }

    /// Returns the parts of a value without defaults that are stored by name: fields with a level, and lists that contain
    /// such fields.
    pub(crate) fn named_part(&self, value: &Value) -> Option<Value> {
        if self.level_of(value) == FeatureLevel::default() {
            return None;
        }
        let (None, Value::Object(fields)) = (self.level, value) else { return Some(value.clone()) };
        let part =
            |(name, field): (&String, &Value)| Some((name.clone(), self.field(name)?.named_part(field)?));
        Some(Value::Object(fields.iter().filter_map(part).collect()))
    }

    /// Adds a [named part](Self::named_part) to the other fields of an object. An unknown field is an error.
    pub(crate) fn add_named_part(&self, value: &mut Value, part: Value) -> Result<(), InvalidSetting> {
        match (self.level, value, part) {
            (None, Value::Object(fields), Value::Object(part)) => {
                for (name, part) in part {
                    let shape =
                        self.field(&name).ok_or_else(|| InvalidSetting::new(&name, "unknown field"))?;
                    if let Some(field) = fields.get_mut(&name) {
                        shape.add_named_part(field, part).map_err(|error| error.within(&name))?;
                    }
                }
            }
            // The field that contained the part was removed.
            (None, _, Value::Object(_)) => {}
            (_, value, part) => *value = part,
        }
        Ok(())
    }

    /// Applies the changes of a client, similar to RFC 7396: objects are merged, and other values are replaced. Null removes
    /// an entry of a map, and resets a field that can't be null. A secret can only be kept or removed.
    ///
    /// # Errors
    /// A field is unknown or secret.
    pub fn merge(&self, value: &mut Value, changes: &Value) -> Result<(), InvalidSetting> {
        match (&self.form, changes) {
            (Form::Secret, _) if changes == STORED && !value.is_null() => {}
            (_, Value::Null) if self.is_nullable => *value = Value::Null,
            (_, Value::Null) => *value = self.default.clone().unwrap_or_default(),
            (Form::Secret, _) => return Err(InvalidSetting::new("", "this request can't set secrets")),
            (Form::Object(_) | Form::Map(_), Value::Object(changes)) => {
                let mut fields = match value.take() {
                    Value::Object(fields) => fields,
                    _ => Map::new(),
                };
                for (name, change) in changes {
                    let shape = self.field(name).ok_or_else(|| self.unknown(name))?;
                    if change.is_null() && matches!(self.form, Form::Map(_)) {
                        let removed = fields.remove(name);
                        let name: String = name.chars().take(NAME_MAX).collect();
                        let missing =
                            || InvalidSetting::new(&name, format!("there is no entry {name:?} to remove"));
                        removed.ok_or_else(missing)?;
                        continue;
                    }
                    let field = fields.entry(name).or_insert(Value::Null);
                    shape.merge(field, change).map_err(|error| error.within(name))?;
                }
                *value = Value::Object(fields);
            }
            // Without this, serde accepts a list with the fields in order.
            (Form::Object(_) | Form::Map(_), _) => {
                return Err(InvalidSetting::new("", "expected a JSON object"));
            }
            (Form::List(shape), Value::Array(changes)) => {
                let item = |(position, change): (usize, &Value)| {
                    let mut item = Value::Null;
                    shape.merge(&mut item, change).map_err(|error| error.within(&format!("[{position}]")))?;
                    Ok(item)
                };
                *value = changes.iter().enumerate().map(item).collect::<Result<_, _>>()?;
            }
            _ => *value = changes.clone(),
        }
        Ok(())
    }

    fn unknown(&self, name: &str) -> InvalidSetting {
        let name: String = name.chars().take(NAME_MAX).collect();
        let known = match &self.form {
            Form::Object(fields) => fields.keys().map(String::as_str).collect::<Vec<_>>().join(", "),
            _ => String::new(),
        };
        InvalidSetting::new(&name, format!("unknown field {name:?}: use {known}"))
    }

    /// Returns the fields and entries that differ. A list is one value.
    #[must_use]
    pub fn changes(&self, before: &Value, after: &Value) -> Vec<FieldChange<'_>> {
        let mut found = Vec::new();
        self.compare(&[], Some(before), Some(after), &mut found);
        found
    }

    fn compare<'a>(
        &'a self,
        path: &[String],
        before: Option<&Value>,
        after: Option<&Value>,
        found: &mut Vec<FieldChange<'a>>,
    ) {
        match (&self.form, before, after) {
            _ if before == after => {}
            (Form::Object(_) | Form::Map(_), Some(Value::Object(before)), Some(Value::Object(after))) => {
                for name in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
                    let before = before.get(name);
                    let after = after.get(name);
                    if let Some(shape) = self.field(name).filter(|_| before != after) {
                        shape.compare(&[path, std::slice::from_ref(name)].concat(), before, after, found);
                    }
                }
            }
            _ => {
                let before = before.cloned();
                let after = after.cloned();
                found.push(FieldChange { path: path.to_vec(), shape: self, before, after });
            }
        }
    }
}
