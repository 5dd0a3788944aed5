//! The field of a form, and the words of a command, that follow from a declared field.

use pangolin_wire::{
    operations::{self as declared, FieldKind, Need, Placement, text_of},
    time_text,
};
use serde_json::Value;

use crate::{
    form::{CommandLine, Field},
    text::sentence,
};

/// Returns the field with its current value, or else with its default. `fixed` are the other values of the form.
pub(super) fn input(declared: &'static declared::Field, current: &Value, fixed: &Value) -> Field {
    let declared::Field { name, label, kind, choices, .. } = declared;
    let is_required = declared.need != Need::Optional;
    let parse = move |text: &str| declared.parse(text).map_err(|error| sentence(&error.to_string()));
    let menu = choices.iter().map(|choice| (&choice.value, choice.label));
    let field = match kind {
        FieldKind::Choice if declared.is_list => Field::checks(name, label, menu),
        FieldKind::Choice | FieldKind::Flag if !choices.is_empty() => Field::radios(name, label, menu),
        _ if !choices.is_empty() => Field::select(name, label, menu),
        _ if declared.is_list => Field::lines(name, label).parsed(move |text| {
            text.lines()
                .map(str::trim)
                .filter(|line| !line.is_empty())
                .map(parse)
                .collect::<Result<Value, _>>()
        }),
        FieldKind::Flag => Field::check(name, label),
        FieldKind::Number => Field::number(name, label),
        FieldKind::Pem => Field::area(name, label).parsed(parse),
        FieldKind::File(read) => Field::file(name, label)
            .parsed_bytes(|bytes| read(bytes).map_err(|error| sentence(&error.to_string()))),
        FieldKind::Secret { service: None, .. } => Field::secret(name, label),
        FieldKind::Secret { service: Some(service), .. } => {
            let service = service(fixed);
            Field::secret(name, label).credential(move |text| {
                let found = service.find(text)?;
                let value = declared.parse(found.value)?;
                Ok(found.map(|_| value))
            })
        }
        _ => Field::text(name, label).parsed(parse),
    };
    let default = declared.default.or(declared.if_empty.filter(|_| is_required));
    let value = match (kind, current) {
        _ if has_file(declared) => Value::Null,
        (_, Value::Null) if choices.is_empty() => default.into(),
        (_, Value::Null) => default.and_then(|text| declared.parse(text).ok()).into(),
        (FieldKind::Seconds, _) if choices.is_empty() => typed(declared, current).into(),
        _ => current.clone(),
    };
    let example = if has_file(declared) { "" } else { declared.if_empty.unwrap_or(declared.example) };
    let mut field = field.value(value).hint(declared.hint).placeholder(example);
    if is_required {
        field = field.required();
    }
    if declared.is_advanced {
        field = field.advanced();
    }
    if let Some((other, values)) = declared.when {
        field = field.when(other, values.iter().copied());
    }
    declared.errors_of.into_iter().fold(field, Field::errors_of)
}

/// Whether a command reads it from a file.
fn has_file(field: &declared::Field) -> bool {
    matches!(field.kind, FieldKind::Secret { .. } | FieldKind::Pem | FieldKind::File(_))
}

/// Returns what people type for one value. None: a command has no word for it.
fn typed(field: &declared::Field, value: &Value) -> Option<String> {
    match field.kind {
        _ if value.is_null() => None,
        _ if has_file(field) => {
            Some(if field.example.is_empty() { "FILE" } else { field.example }.to_owned())
        }
        FieldKind::Choice => Some(field.choices.iter().find(|choice| choice.value == *value)?.word.clone()),
        FieldKind::Seconds => Some(time_text(value.as_u64()?.saturating_mul(1000))),
        _ => Some(text_of(value)),
    }
}

/// Adds the arguments or options for the value of a field.
pub(super) fn add_words(command: CommandLine, field: &declared::Field, value: &Value) -> CommandLine {
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let texts = values.iter().filter_map(|value| typed(field, value));
    match (&field.placement, &field.kind) {
        (Placement::Forms, _) => command,
        (Placement::Argument, _) => texts.fold(command, CommandLine::word),
        (Placement::Option(name), FieldKind::Flag) if *value == true => command.word(format!("--{name}")),
        (Placement::Option(_), FieldKind::Flag) => command,
        (Placement::Option(name), _) => {
            texts.fold(command, |command, text| command.with(&format!("--{name}"), text))
        }
    }
}
