//! The bodies of the routes that change one kind, as a table. In them, null is the same as a missing field, unless the setting
//! can be null.

use std::borrow::Cow;

use pangolin_core::model::{
    ClusterSpec, Form, InvalidSetting, Kind, OfKind, OrgSpec, ResourceSpec, RoleSpec, Shape, SiteSpec,
    TargetSpec, UserSpec,
};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{Setting, SettingsChange, into_fields, make_optional, set_value};

/// A request body that changes settings.
pub trait Update {
    /// The settings that it contains.
    const FIELDS: UpdateFields;

    /// Returns the body for a patch of the settings.
    fn from_patch(patch: Value) -> Self;

    /// Returns the patch of the settings.
    ///
    /// # Errors
    /// A field is unknown.
    fn into_patch(self) -> Result<Value, InvalidSetting>;
}

macro_rules! updates {
    ($($(#[doc = $doc:literal])+ $name:ident: $spec:ty { $($field:literal = $path:literal),* })*) => {$(
        $(#[doc = $doc])+
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(#[serde(deserialize_with = "crate::unique_keys::object")] Map<String, Value>);

        impl Update for $name {
            const FIELDS: UpdateFields = UpdateFields { kind: <$spec>::KIND, names: &[$(($field, $path)),*] };

            fn from_patch(patch: Value) -> Self {
                Self(Self::FIELDS.body(patch))
            }

            fn into_patch(self) -> Result<Value, InvalidSetting> {
                Self::FIELDS.patch(self.0)
            }
        }

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                let settings = Self::FIELDS.names.is_empty().then(|| generator.subschema_for::<Option<SettingsChange<$spec>>>());
                Self::FIELDS.schema(concat!($($doc),+).trim(), settings)
            }
        }
    )*};
}

updates! {
    /// Request body of `POST /org/{orgId}`.
    UpdateOrg: OrgSpec {}
    /// Request body of `POST /role/{roleId}`.
    UpdateRole: RoleSpec {}
    /// Request body of `POST /user/{userId}`.
    UpdateUser: UserSpec {}
    /// Request body of `POST /site/{siteId}`.
    UpdateSite: SiteSpec {}
    /// Request body of `POST /resource/{resourceId}`.
    UpdateResource: ResourceSpec {}
    /// Request body of `POST /target/{targetId}`.
    UpdateTarget: TargetSpec {}
    /// Request body of `POST /target/{targetId}/share`.
    SetShare: TargetSpec { "weight" = "weight", "priority" = "priority" }
    /// Request body of `POST /org/{orgId}/sign-in`.
    SetOrgSignIn: OrgSpec { "secondFactor" = "secondFactor", "sessionLimitSeconds" = "sessionLimitSeconds" }
    /// Request body of `POST /org/{orgId}/limits`.
    SetOrgLimits: OrgSpec {
        "objects" = "limits.objects", "ports" = "limits.ports", "provisioningKeys" = "limits.provisioningKeys",
        "certificates" = "limits.certificates", "firstPort" = "limits.firstPort", "lastPort" = "limits.lastPort"
    }
    /// Request body of `POST /cluster/autopilot`.
    UpdateAutopilot: ClusterSpec {
        "stableMilliseconds" = "autopilot.stableMs", "exchangeAfterSeconds" = "autopilot.exchangeAfterS",
        "removeAfterSeconds" = "autopilot.removeAfterS"
    }
    /// Request body of `POST /requests/retention`.
    UpdateRequestRetention: ClusterSpec { "days" = "requestLogDays", "rows" = "requestLogRows" }
}

/// The settings in a request body.
#[derive(Clone, Copy, Debug)]
pub struct UpdateFields {
    /// The kind of object.
    pub kind: Kind,
    /// The name of each field, and the path of its setting. Empty: all settings, by their own names or within `settings`.
    names: &'static [(&'static str, &'static str)],
}

impl UpdateFields {
    /// Returns whether the command for this route has an option for a setting.
    #[must_use]
    pub fn has_option(&self, setting: &Setting) -> bool {
        if self.names.is_empty() { setting.is_main() } else { self.name_of(&setting.path).is_some() }
    }

    /// Returns the name that the table has for a setting.
    #[must_use]
    pub fn name_of(&self, path: &str) -> Option<&'static str> {
        self.names.iter().find(|(_, known)| *known == path).map(|(name, _)| *name)
    }

    fn body(&self, patch: Value) -> Map<String, Value> {
        let named =
            |setting: &Setting| Some((self.name_of(&setting.path)?.to_owned(), setting.get(&patch)?.clone()));
        match (self.names, self.kind) {
            // Outside `settings`, `priority` has the meaning that it has in Pangolin's API.
            ([], Kind::Target) if patch != json!({}) => into_fields(json!({ "settings": patch })),
            ([], _) => into_fields(patch),
            _ => Setting::all(self.kind).iter().filter_map(named).collect(),
        }
    }

    fn patch(&self, body: Map<String, Value>) -> Result<Value, InvalidSetting> {
        let mut patch = json!({});
        let mut further = Value::Null;
        for (name, value) in body {
            match self.names.iter().find(|(known, _)| *known == name) {
                Some((_, path)) => set_value(&mut patch, path, value),
                None if !self.names.is_empty() => {
                    let known = Vec::from_iter(self.names.iter().map(|(name, _)| *name)).join(", ");
                    let name = pangolin_core::values::cut(&name, 64);
                    return Err(InvalidSetting::new(&name, format!("unknown field {name:?}: use {known}")));
                }
                None if name == "settings" => further = value,
                None => patch[name] = value,
            }
        }
        remove_nulls(self.kind.shape(), &mut patch);
        match further {
            Value::Null => {}
            Value::Object(_) => add(&mut patch, further),
            _ => return Err(InvalidSetting::new("settings", "invalid settings: expected a JSON object")),
        }
        Ok(patch)
    }

    fn schema(&self, description: &str, settings: Option<Schema>) -> Schema {
        let mut all = self.kind.schema();
        make_optional(&mut all);
        allow_nulls(&mut all);
        let field =
            |path: &str| path.split('.').fold(&all, |object, name| &object["properties"][name]).clone();
        let mut fields: Value = self.names.iter().map(|(name, path)| (*name, field(path))).collect();
        if let Some(settings) = settings {
            fields = all["properties"].take();
            fields["settings"] = settings.into();
        }
        json_schema!({ "description": description, "type": "object", "properties": fields, "additionalProperties": false })
    }
}

fn remove_nulls(shape: &Shape, patch: &mut Value) {
    let (Form::Object(shapes), Value::Object(fields)) = (&shape.form, patch) else { return };
    fields.retain(|name, value| {
        let Some(shape) = shapes.get(name) else { return true };
        remove_nulls(shape, value);
        // Clients of released versions rely on these exceptions.
        !value.is_null() || (shape.is_nullable && !["pathMatchType", "niceId"].contains(&name.as_str()))
    });
}

fn allow_nulls(object: &mut Value) {
    for (_, field) in object.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten() {
        allow_nulls(field);
        if field["type"].is_string() {
            field["type"] = json!([field["type"], "null"]);
        } else if field["oneOf"].is_array() {
            *field = json!({ "anyOf": [field, { "type": "null" }] });
        }
    }
}

/// Adds a later patch to an earlier one.
fn add(patch: &mut Value, later: Value) {
    match later {
        Value::Object(fields) if patch.is_object() => {
            fields.into_iter().for_each(|(name, value)| add(&mut patch[name], value));
        }
        later => *patch = later,
    }
}
