//! Escapes control characters, so that a text from the server can neither control the terminal nor forge lines.
//!
//! The escapes are those of JSON. An escaped JSON document therefore stays valid, and has the same values.

use pangolin_core::values::is_layout_control;
use serde_json::Value;

/// Escapes all control characters. The result is one line.
pub(crate) fn line(text: &str) -> String {
    except(text, &[])
}

/// Escapes control characters, except where one of the `kept` sequences begins.
pub(crate) fn except(text: &str, kept: &[&str]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        match c {
            c if !is_layout_control(c) || kept.iter().any(|kept| text[at..].starts_with(kept)) => {
                escaped.push(c)
            }
            '\n' => escaped.push_str("\\n"),
            '\r' => escaped.push_str("\\r"),
            '\t' => escaped.push_str("\\t"),
            c => escaped.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    escaped
}

/// Returns a copy in which each text, including the names of fields, is one line without control characters.
pub(crate) fn texts(value: &Value) -> Value {
    match value {
        Value::String(text) => line(text).into(),
        Value::Array(values) => values.iter().map(texts).collect(),
        Value::Object(fields) => fields.iter().map(|(name, value)| (line(name), texts(value))).collect(),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_are_escaped_and_other_text_stays() {
        for (text, expected) in [
            ("x\x1b[31m\n2026 signed in", r"x\u001b[31m\n2026 signed in"),
            ("\0\x07\x08\r\t\x7f", r"\u0000\u0007\u0008\r\t\u007f"),
            ("\u{85}\u{9b}2J", r"\u0085\u009b2J"),
            ("a\u{202e}b\u{2066}c\u{2028}", r"a\u202eb\u2066c\u2028"),
            ("Köln, 東京, שלום \\ 👩‍💻", "Köln, 東京, שלום \\ 👩‍💻"),
        ] {
            assert_eq!(line(text), expected);
        }
        assert_eq!(except("a\n\x1b[0m\x1b[2J", &["\n", "\x1b[0m"]), "a\n\x1b[0m\\u001b[2J");
        assert_eq!(texts(&json!({ "a\n": ["b\n", 1, null] })), json!({ "a\\n": ["b\\n", 1, null] }));
    }

    #[test]
    fn escaped_json_has_the_same_values_for_every_character() {
        let all: String = ('\0'..='\u{ffff}').flat_map(|c| ['\\', c]).collect();
        let value = json!({ "text": all });
        let escaped = except(&format!("{value:#}"), &["\n"]);
        assert!(!escaped.contains(|c| is_layout_control(c) && c != '\n'));
        assert_eq!(serde_json::from_str::<Value>(&escaped).expect("JSON"), value);
    }
}
