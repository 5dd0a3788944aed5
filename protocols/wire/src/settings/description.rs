//! Describes each setting for people. Rights in the API, options, forms and docs/settings.md follow from this.

use std::sync::OnceLock;

use pangolin_core::model::Kind;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use super::input::{Input, without_null};

/// One setting, from the doc comment and the `schemars` attributes of its field. All attributes are optional. A field inherits
/// `x-group`, `x-writer` and `x-sign-in` from the field or type that contains it.
#[derive(Clone, Debug, Default)]
pub struct Setting {
    /// Its name in JSON, such as `healthCheck.interval`.
    pub path: String,
    /// Its option without `--` (`x-option`). By default, the name of the field.
    pub option: String,
    /// The placeholder for the value of its option (`x-value`).
    pub value_name: String,
    /// Its name beside its value (`x-label`). By default, the words of the option.
    pub label: String,
    /// Its name in a form (`title`). By default, the label.
    pub title: String,
    /// The doc comment up to `Null:` or `Empty:`. Values are between backticks.
    pub help: String,
    /// The rest of the doc comment: what an empty value means.
    pub if_empty: Option<String>,
    /// Where it appears (`x-group`): see [`Self::is_main`].
    pub group: String,
    /// Its values.
    pub input: Input,
    /// The value of a new object. `None`: it is required.
    pub default: Option<Value>,
    /// Whether null is a value.
    pub is_nullable: bool,
    /// Who changes it (`x-writer`).
    pub writer: Writer,
    /// Whether a change needs a recent sign-in, even if it gives no access (`x-sign-in`).
    pub needs_sign_in: bool,
    /// Whether the value true can give access, or lock people out.
    pub is_risky: bool,
    /// Whether a part of its value can be a credential.
    pub is_confidential: bool,
    /// The setting that options and forms switch on when this one gets a value (`x-enables`).
    pub enables: Option<String>,
}

/// Who changes a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Writer {
    /// Anyone who administers the object.
    #[default]
    Owner,
    /// Administrators of the cluster (`administrator`).
    Administrator,
    /// Only the request that creates the object (`creation`).
    Creation,
    /// Only the cluster (`cluster`).
    Cluster,
    /// Only the route that hashes or encrypts it.
    Secret,
    /// Only this command and its route, which test a server, need its secret again, or check other objects.
    Command(String),
}

/// Returns the value at a path such as `a.b`, or null.
#[must_use]
pub fn value_at<'a>(object: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(object, |object, name| &object[name])
}

/// Sets the value at a path, and creates the objects on the way.
pub fn set_value(object: &mut Value, path: &str, value: Value) {
    let place = path.split('.').fold(object, |object, name| {
        if !object.is_object() {
            *object = Value::Null;
        }
        &mut object[name]
    });
    *place = value;
}

pub(crate) fn with_hyphens(name: &str) -> String {
    let letters =
        name.chars().flat_map(|c| [c.is_ascii_uppercase().then_some('-'), Some(c.to_ascii_lowercase())]);
    letters.flatten().collect()
}

fn contains_mark(schema: &Value, mark: &str) -> bool {
    schema[mark] == true
        || schema.as_object().is_some_and(|parts| parts.values().any(|part| contains_mark(part, mark)))
}

impl Setting {
    /// Returns the settings of a kind, in the order of their fields.
    #[must_use]
    pub fn all(kind: Kind) -> &'static [Self] {
        static ALL: [OnceLock<Vec<Setting>>; Kind::ALL.len()] = [const { OnceLock::new() }; Kind::ALL.len()];
        ALL[kind as usize].get_or_init(|| {
            // In the schema for responses, `required` has all fields in their order.
            let schema = kind.schema_with(SchemaSettings::draft2020_12().for_serialize());
            let mut all = Vec::new();
            Self::default().field("", &schema).add_fields(&schema, &mut all);
            all
        })
    }

    fn add_fields(&self, object: &Value, all: &mut Vec<Self>) {
        for name in object["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let schema = &object["properties"][name];
            let field = self.field(name, schema);
            let has_fields = field.input == Input::Presence && field.is_editable();
            if !has_fields || field.is_nullable {
                all.push(field.clone());
            }
            if has_fields {
                field.add_fields(without_null(schema).0, all);
            }
        }
    }

    /// Describes a field of this object.
    fn field(&self, name: &str, schema: &Value) -> Self {
        let text = |keyword: &str| schema[keyword].as_str().map(str::to_owned);
        let (inner, is_nullable) = without_null(schema);
        let input = Input::of(schema);
        let option = text("x-option").unwrap_or_else(|| with_hyphens(name));
        // The option of a list is in the singular.
        let plural = if matches!(input, Input::List(_)) && name.ends_with('s') && !option.ends_with('s') {
            "s"
        } else {
            ""
        };
        let label = text("x-label").unwrap_or_else(|| option.replace('-', " ") + plural);
        let (initial, rest) = label.split_at_checked(1).unwrap_or_default();
        let doc = text("description").unwrap_or_default().replace('\n', " ").replace(" Null: ", " Empty: ");
        let (help, if_empty) = doc.split_once(" Empty: ").unzip();
        let needs_sign_in = self.needs_sign_in || schema["x-sign-in"] == true;
        let group = text("x-group").unwrap_or_else(|| self.group.clone());
        Self {
            path: format!("{}.{name}", self.path).trim_start_matches('.').to_owned(),
            value_name: text("x-value").unwrap_or_else(|| input.value_name(&option)),
            title: text("title").unwrap_or_else(|| initial.to_uppercase() + rest),
            help: help.unwrap_or(&doc).to_owned(),
            if_empty: if_empty.map(|text| text.trim_end_matches('.').to_owned()),
            default: schema.get("default").cloned().or(is_nullable.then_some(Value::Null)),
            writer: match schema["x-writer"].as_str() {
                None if input != Input::Presence && contains_mark(inner, "x-secret") => Writer::Secret,
                None => self.writer.clone(),
                Some("administrator") => Writer::Administrator,
                Some("creation") => Writer::Creation,
                Some("cluster") => Writer::Cluster,
                Some(command) => Writer::Command(command.to_owned()),
            },
            needs_sign_in,
            is_risky: needs_sign_in
                || schema["x-stricter"] == "off"
                || (Input::of(schema) == Input::Presence && schema["x-restore"] == "stricter"),
            is_confidential: contains_mark(schema, "x-confidential"),
            enables: text("x-enables"),
            option,
            label,
            group,
            input,
            is_nullable,
        }
    }

    /// Whether the general route, option and form can change it.
    #[must_use]
    pub fn is_editable(&self) -> bool {
        matches!(self.writer, Writer::Owner | Writer::Administrator)
    }

    /// Whether `update`, `show` and the form "Edit" have it. Forms fold away the group `advanced`, and have one field for
    /// `address`. The other groups have their own commands and forms.
    #[must_use]
    pub fn is_main(&self) -> bool {
        self.is_editable() && ["", "advanced", "address"].contains(&self.group.as_str())
    }

    /// Returns its value in settings or in a patch, if they contain it.
    #[must_use]
    pub fn get<'a>(&self, object: &'a Value) -> Option<&'a Value> {
        self.path.split('.').try_fold(object, |object, name| object.get(name))
    }

    /// Adds a value to a patch, after those of the earlier settings. Returns false if the patch switches off what the value needs.
    pub fn set(&self, patch: &mut Value, value: Value) -> bool {
        let parent = self.path.rsplit_once('.').map(|(parent, _)| format!("/{}", parent.replace('.', "/")));
        if parent.is_some_and(|parent| patch.pointer(&parent) == Some(&Value::Null)) {
            return false;
        }
        if let Some(switch) = self.enables.as_ref().filter(|_| !value.is_null() && value != json!([])) {
            if *value_at(patch, switch) == false {
                return false;
            }
            set_value(patch, switch, true.into());
        }
        let value = match (&self.input, value) {
            (Input::Presence, Value::Bool(is_on)) => is_on.then(|| json!({})).into(),
            (_, value) => value,
        };
        set_value(patch, &self.path, value);
        true
    }

    /// Returns the help for options and forms, with the limits. There, times have a unit.
    #[must_use]
    pub fn hint(&self) -> String {
        match (&self.input, self.help.split_once(' ')) {
            (Input::Time(_), Some((_, rest))) => format!("Time {rest} Such as `30s`, `12h` or `7d`."),
            (Input::Number { range: Some((least, most)), .. }, _) => {
                format!("{} {least} to {most}.", self.help)
            }
            _ => self.help.clone(),
        }
    }
}
