//! Texts of users in commands that people paste into a shell.

use std::fmt::Display;

/// Returns a text as one word of a shell, in which nothing is expanded.
#[must_use]
pub fn shell_word(text: impl Display) -> String {
    let text = text.to_string();
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@,=+%".contains(c)) {
        return text;
    }
    // A terminal would act on control characters.
    format!("'{}'", text.replace(char::is_control, " ").replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_words_stay_without_quotes() {
        for (text, word) in [
            ("eve+home@example.com", "eve+home@example.com"),
            ("", "''"),
            ("*.example.com", "'*.example.com'"),
            ("x`id`y$(id)@example.net", "'x`id`y$(id)@example.net'"),
            ("o'hara@example.com", r"'o'\''hara@example.com'"),
            ("a\u{1b}[2Jb", "'a [2Jb'"),
        ] {
            assert_eq!(shell_word(text), word);
        }
    }
}
