//! Settings in requests and responses. Their fields come from the types in [`pangolin_core::model`], so none is listed here.

mod description;
mod input;
mod object;
mod updates;

use std::{borrow::Cow, marker::PhantomData};

use pangolin_core::model::OfKind;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

pub(crate) use self::description::with_hyphens;
pub use self::{
    description::{Setting, Writer, set_value, value_at},
    input::{Input, InvalidInput, duration, require_unit, time_text},
    object::{ObjectName, kind_word},
    updates::*,
};

/// All settings of an object, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct SettingsOf<T> {
    /// The fields by name.
    pub fields: Map<String, Value>,
    #[serde(skip)]
    kind: PhantomData<T>,
}

impl<T> SettingsOf<T> {
    /// Returns the settings in a JSON object.
    #[must_use]
    pub fn new(settings: Value) -> Self {
        Self { fields: into_fields(settings), kind: PhantomData }
    }
}

impl<T: OfKind> JsonSchema for SettingsOf<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        T::schema_name()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// Changes of settings. Missing fields keep their values, objects are merged, and null removes or resets a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct SettingsChange<T> {
    fields: Map<String, Value>,
    #[serde(skip)]
    kind: PhantomData<T>,
}

impl<T> SettingsChange<T> {
    /// Returns the change that a JSON object describes.
    #[must_use]
    pub fn new(patch: Value) -> Self {
        Self { fields: into_fields(patch), kind: PhantomData }
    }

    /// Returns the JSON object.
    #[must_use]
    pub fn to_json(&self) -> Value {
        Value::Object(self.fields.clone())
    }
}

impl<T: OfKind> JsonSchema for SettingsChange<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("{}Change", T::schema_name()).into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let mut schema = T::KIND.schema();
        make_optional(&mut schema);
        let mut schema = Schema::try_from(schema).unwrap_or_default();
        for keyword in ["$schema", "title"] {
            schema.remove(keyword);
        }
        schema
    }
}

fn into_fields(object: Value) -> Map<String, Value> {
    if let Value::Object(fields) = object { fields } else { Map::new() }
}

/// Removes requirements and defaults from the objects that are merged.
fn make_optional(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    keywords.remove("required");
    keywords.remove("default");
    if let Some(Value::Object(fields)) = keywords.get_mut("properties") {
        fields.values_mut().for_each(make_optional);
    }
    keywords.get_mut("additionalProperties").into_iter().for_each(make_optional);
}

/// Settings of any kind, or changes of them. `/manual/settings` lists the fields of each kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct AnySettings(#[serde(deserialize_with = "crate::unique_keys::object")] pub Map<String, Value>);

impl From<Value> for AnySettings {
    fn from(object: Value) -> Self {
        Self(into_fields(object))
    }
}

#[cfg(test)]
mod tests;
