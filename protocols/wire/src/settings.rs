//! Settings in requests and responses. Their fields come from the types in [`pangolin_core::model`], so none is listed here.

use std::{borrow::Cow, marker::PhantomData};

use pangolin_core::model::{OfKind, Spec};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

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
    /// Returns what clients can see of settings.
    #[must_use]
    pub fn new(spec: &Spec) -> Self {
        let Value::Object(fields) = spec.without_secrets() else {
            return Self { fields: Map::new(), kind: PhantomData };
        };
        Self { fields, kind: PhantomData }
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
    /// Returns the change of the fields that have a value. `None` if there are none.
    #[must_use]
    pub fn of<'a>(fields: impl IntoIterator<Item = (&'a str, Option<Value>)>) -> Option<Self> {
        let fields = fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        Some(Self { fields, kind: PhantomData }).filter(|change| !change.is_empty())
    }

    /// Returns whether it names no field.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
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
