//! A field of a form, and how its text becomes a JSON value.

use std::collections::BTreeSet;

use pangolin_core::values::{
    InvalidValue,
    credentials::{Found, Service},
    duration,
};
pub(super) use pangolin_wire::operations::text_of;
use pangolin_wire::{Setting, value_at};
use serde::Serialize;
use serde_json::Value;

use super::{Values, When, values::VALUES_MAX};
use crate::text::sentence;

type Parse = Box<dyn Fn(&[u8]) -> Result<Value, String> + Send + Sync>;
type Remark = Box<dyn Fn(&[u8]) -> Option<String> + Send + Sync>;

/// A value to choose, and its label.
pub(super) type Choices = Vec<(Value, String)>;

pub(super) enum Input {
    Text,
    Number,
    /// A date with a time of day, in the form `2027-01-09T22:00`.
    Time,
    /// Only the script fills it in.
    Hidden,
    /// Never sent back to the browser.
    Secret,
    Area,
    /// A list with one entry per line.
    Lines,
    Check,
    Select(Choices),
    Radios(Choices),
    Checks(Choices),
    /// A text file in any encoding, unless the field has its own parser.
    File,
}

/// A menu below a field, from which the script adds an entry to it.
#[derive(Default)]
pub(crate) struct Picker {
    pub(crate) label: &'static str,
    /// The entries, each with its text in the menu.
    pub(crate) entries: Vec<(String, String)>,
    /// Whether the field has only one entry, which a choice replaces.
    pub(crate) replaces: bool,
    pub(crate) when: Vec<When>,
}

/// A field. Its name is the path of its value in the request, such as `healthCheck.path`.
///
/// An empty field is omitted from the request. If it had a value before, it is sent as null or as an empty list.
pub(crate) struct Field {
    pub(super) name: String,
    pub(super) label: String,
    pub(super) input: Input,
    /// The current value, or the default.
    pub(super) value: Value,
    pub(super) hint: String,
    pub(super) placeholder: String,
    pub(super) is_required: bool,
    /// Shown below "More settings".
    pub(super) is_advanced: bool,
    /// Other names under which the API reports errors of this field.
    pub(super) aliases: Vec<&'static str>,
    /// The setting that it changes. Such a field is sent only if the user has changed it.
    pub(super) setting: Option<&'static Setting>,
    /// The choices with which it is visible.
    pub(super) when: Vec<When>,
    /// The values of its choices that are visible only with a choice of another field.
    pub(super) choices_when: Vec<(&'static str, When)>,
    pub(super) pickers: Vec<Picker>,
    /// Values that the browser suggests.
    pub(super) suggestions: Vec<String>,
    /// The icons of its choices, in their order.
    pub(super) icons: &'static [&'static str],
    parse: Option<Parse>,
    remark: Option<Remark>,
}

fn choices(choices: impl IntoIterator<Item = (impl Serialize, impl Into<String>)>) -> Choices {
    choices
        .into_iter()
        .map(|(value, label)| (serde_json::to_value(value).unwrap_or_default(), label.into()))
        .collect()
}

/// Returns the texts of a field without the differences that browsers cause.
pub(super) fn normal(texts: &[String]) -> BTreeSet<String> {
    texts
        .iter()
        .map(|text| text.replace("\r\n", "\n").trim().to_owned())
        .filter(|text| !text.is_empty())
        .collect()
}

impl Field {
    fn new(name: &str, label: &str, input: Input) -> Self {
        Self {
            name: name.to_owned(),
            label: label.to_owned(),
            input,
            value: Value::Null,
            hint: String::new(),
            placeholder: String::new(),
            is_required: false,
            is_advanced: false,
            aliases: Vec::new(),
            setting: None,
            when: Vec::new(),
            choices_when: Vec::new(),
            pickers: Vec::new(),
            suggestions: Vec::new(),
            icons: &[],
            parse: None,
            remark: None,
        }
    }

    pub(crate) fn text(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Text)
    }

    /// A whole number that is not negative.
    pub(crate) fn number(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Number)
    }

    pub(crate) fn time(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Time)
    }

    pub(crate) fn hidden(name: &str) -> Self {
        Self::new(name, "", Input::Hidden)
    }

    pub(crate) fn secret(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Secret)
    }

    /// A number of seconds, or a time with a unit.
    pub(crate) fn seconds(name: &str, label: &str) -> Self {
        Self::number(name, label)
            .parsed(|text| duration::seconds(text).map_err(|error| sentence(&error.to_string())))
    }

    /// A token, key or client secret, for which users can also paste a file of variables. Passwords need [`Self::secret`].
    pub(crate) fn token(name: &str, label: &str, service: Service) -> Self {
        Self::secret(name, label).credential(move |text| Ok(service.find(text)?.map(Value::from)))
    }

    /// Uses only the credential in the text or the file. After the change, the page names its variables.
    pub(crate) fn credential(
        self,
        find: impl Fn(&str) -> Result<Found<Value>, InvalidValue> + Copy + Send + Sync + 'static,
    ) -> Self {
        let read = move |bytes: &[u8]| {
            let text =
                pangolin_core::values::decode_text(bytes).map_err(|error| sentence(&error.to_string()))?;
            find(&text).map_err(|error| sentence(&error.to_string()))
        };
        let field = self.parsed_bytes(move |bytes| read(bytes).map(|found| found.value));
        Self { remark: Some(Box::new(move |bytes: &[u8]| read(bytes).ok()?.remark())), ..field }
    }

    /// Returns which part of the input was used, if it has variables.
    pub(super) fn remark(&self, values: &Values) -> Option<String> {
        self.remark.as_ref()?(values.bytes(&self.name))
    }

    pub(crate) fn area(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Area)
    }

    pub(crate) fn lines(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Lines)
    }

    pub(crate) fn check(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::Check)
    }

    pub(crate) fn file(name: &str, label: &str) -> Self {
        Self::new(name, label, Input::File)
    }

    /// One of many values, each with its label. Null can be one of them.
    pub(crate) fn select(
        name: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl Serialize, impl Into<String>)>,
    ) -> Self {
        Self::new(name, label, Input::Select(choices(values)))
    }

    /// One of a few values.
    pub(crate) fn radios(
        name: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl Serialize, impl Into<String>)>,
    ) -> Self {
        Self::new(name, label, Input::Radios(choices(values)))
    }

    /// Any number of values, as a list.
    pub(crate) fn checks(
        name: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl Serialize, impl Into<String>)>,
    ) -> Self {
        Self::new(name, label, Input::Checks(choices(values)))
    }

    /// Sets the current value, or the default. It must not depend on the time, because a difference counts as a change by
    /// someone else.
    pub(crate) fn value(self, value: impl Serialize) -> Self {
        Self { value: serde_json::to_value(value).unwrap_or_default(), ..self }
    }

    /// Sets the text below the field. Commands and values can be between backticks.
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: hint.into(), ..self }
    }

    pub(crate) fn placeholder(self, example: impl Into<String>) -> Self {
        Self { placeholder: example.into(), ..self }
    }

    pub(crate) fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    pub(crate) fn advanced(self) -> Self {
        Self { is_advanced: true, ..self }
    }

    /// Shows it only with some choices of another field. If the user has filled it in, it stays.
    pub(crate) fn when<'a>(mut self, field: &str, values: impl IntoIterator<Item = &'a str>) -> Self {
        self.when.push(When::is(field, values));
        self
    }

    /// The same for one of its radio buttons.
    pub(crate) fn choice_when(mut self, value: &'static str, when: When) -> Self {
        self.choices_when.push((value, when));
        self
    }

    pub(crate) fn picker(mut self, picker: Picker) -> Self {
        self.pickers.push(picker);
        self
    }

    pub(crate) fn suggestions(self, suggestions: impl IntoIterator<Item = String>) -> Self {
        Self { suggestions: suggestions.into_iter().collect(), ..self }
    }

    pub(crate) fn icons(self, icons: &'static [&'static str]) -> Self {
        Self { icons, ..self }
    }

    /// Also shows the errors that the API reports for another field.
    pub(crate) fn errors_of(mut self, name: &'static str) -> Self {
        self.aliases.push(name);
        self
    }

    /// Converts text that is not empty. The error says what to enter.
    pub(crate) fn parsed<T: Serialize>(
        self,
        parse: impl Fn(&str) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        self.parsed_bytes(move |bytes| parse(String::from_utf8_lossy(bytes).replace("\r\n", "\n").trim()))
    }

    /// The same for the content of a file.
    pub(crate) fn parsed_bytes<T: Serialize>(
        self,
        parse: impl Fn(&[u8]) -> Result<T, String> + Send + Sync + 'static,
    ) -> Self {
        let parse =
            move |bytes: &[u8]| serde_json::to_value(parse(bytes)?).map_err(|error| error.to_string());
        Self { parse: Some(Box::new(parse)), ..self }
    }

    pub(super) fn fill_from(&mut self, object: &Value) {
        let value = value_at(object, &self.name);
        if !value.is_null() && !self.is_confidential() {
            self.value = value.clone();
        }
    }

    /// Whether its value must not be shown again.
    pub(super) fn is_confidential(&self) -> bool {
        matches!(self.input, Input::Secret | Input::File)
    }

    /// Whether the API means this field, or a part of it.
    pub(super) fn is_named(&self, path: &str) -> bool {
        let is_within = |name: &str| {
            path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        };
        is_within(&self.name) || self.aliases.iter().any(|name| is_within(name))
    }

    /// The texts of its inputs before the user has typed.
    pub(super) fn initial(&self) -> Vec<String> {
        match (&self.input, &self.value) {
            (Input::Check, Value::Bool(true)) => vec!["true".to_owned()],
            (Input::Check, _) | (Input::Checks(_), Value::Null) => Vec::new(),
            (Input::Checks(_), Value::Array(entries)) => entries.iter().map(text_of).collect(),
            (_, value) => vec![text_of(value)],
        }
    }

    /// Whether the user has entered something else than the current value.
    pub(super) fn differs(&self, values: &Values) -> bool {
        normal(&values.all(&self.name)) != normal(&self.initial())
    }

    /// Returns the value for the request. None: the field is omitted. The error says what to enter.
    pub(super) fn read(&self, values: &Values) -> Result<Option<Value>, String> {
        let bytes = values.bytes(&self.name);
        let typed = values.text(&self.name);
        let text = typed.trim();
        if matches!(self.input, Input::Check) && !(self.is_required && text.is_empty()) {
            return Ok(Some(Value::Bool(!text.is_empty())));
        }
        if text.is_empty() {
            let is_list = matches!(self.input, Input::Lines | Input::Checks(_));
            let nothing = if is_list { Value::Array(Vec::new()) } else { Value::Null };
            return match (self.is_required, &self.input) {
                (false, _) => Ok((!text_of(&self.value).is_empty()).then_some(nothing)),
                (_, Input::File) => Err("Choose a file".to_owned()),
                (_, Input::Check) => Err("Select this to continue".to_owned()),
                (_, Input::Select(_) | Input::Radios(_) | Input::Checks(_)) => {
                    Err("Choose an option".to_owned())
                }
                _ => Err("Enter a value".to_owned()),
            };
        }
        let chosen = |choices: &Choices, text: &str| {
            let found = choices.iter().find(|(value, _)| text_of(value) == text);
            found
                .map(|(value, _)| value.clone())
                .ok_or_else(|| "This option no longer exists. Choose another one".to_owned())
        };
        let value = match (&self.parse, &self.input) {
            (_, Input::Lines) if text.lines().nth(VALUES_MAX).is_some() => {
                return Err(format!("Enter at most {VALUES_MAX} lines"));
            }
            (Some(parse), _) => parse(bytes)?,
            (_, Input::Number) => text.parse::<u64>().map_err(|_| "Enter a whole number")?.into(),
            (_, Input::Secret) => typed.as_str().into(),
            (_, Input::File) => {
                pangolin_core::values::decode_text(bytes).map_err(|error| error.to_string())?.into()
            }
            (_, Input::Lines) => text.lines().map(str::trim).filter(|line| !line.is_empty()).collect(),
            (_, Input::Select(choices) | Input::Radios(choices)) => chosen(choices, &typed)?,
            (_, Input::Checks(choices)) => {
                values.all(&self.name).iter().map(|text| chosen(choices, text)).collect::<Result<_, _>>()?
            }
            _ => text.into(),
        };
        Ok(Some(value))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_become_values() {
        let sites = || [(1, "Home"), (2, "Office")];
        for (field, form, expected) in [
            (Field::text("a", ""), "a=+x+", Ok(Some(json!("x")))),
            (Field::text("a", ""), "a=", Ok(None)),
            (Field::text("a", "").value("x"), "a=", Ok(Some(json!(null)))),
            (Field::text("a", "").required(), "", Err("Enter a value")),
            (Field::secret("a", ""), "a=+x", Ok(Some(json!(" x")))),
            (Field::secret("a", ""), "a=TOKEN%3Dx", Ok(Some(json!("TOKEN=x")))),
            (
                Field::token("a", "", Service::HEARTBEAT),
                "a=export+HEARTBEAT_TOKEN%3D%22x%3D%22",
                Ok(Some(json!("x="))),
            ),
            (Field::seconds("a", ""), "a=90", Ok(Some(json!(90)))),
            (Field::seconds("a", ""), "a=1+Hour", Ok(Some(json!(3600)))),
            (Field::number("a", ""), "a=80", Ok(Some(json!(80)))),
            (Field::number("a", ""), "a=808O", Err("Enter a whole number")),
            (Field::lines("a", ""), "a=x%0D%0A%0D%0A+y", Ok(Some(json!(["x", "y"])))),
            (Field::lines("a", "").value(["x"]), "a=", Ok(Some(json!([])))),
            (Field::check("a", "").value(true), "", Ok(Some(json!(false)))),
            (Field::select("a", "", sites()), "a=2", Ok(Some(json!(2)))),
            (Field::select("a", "", sites()), "a=3", Err("This option no longer exists. Choose another one")),
            (Field::checks("a", "", sites()), "a=1&a=2", Ok(Some(json!([1, 2])))),
            (Field::file("a", ""), "a=%EF%BB%BFx", Ok(Some(json!("x")))),
        ] {
            let values = Values::decode(form.as_bytes()).expect("a form");
            assert_eq!(field.read(&values), expected.map_err(str::to_owned), "{form}");
        }
    }
}
