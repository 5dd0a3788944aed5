//! A made-up language without letters, for tests. Any word that remains on a page or in a mail was not translated.

use std::sync::LazyLock;

use crate::{Language, placeholders, po};

/// Words that are the same in all languages.
const NAMES: [&str; 3] = ["UTC", "AllowedIPs", "PrivateKey"];

/// Returns the language. It translates each text of `messages.pot` to `※` and the placeholders.
#[must_use]
pub fn language() -> &'static Language {
    static LANGUAGE: LazyLock<Language> = LazyLock::new(|| {
        let mut language = Language::without_texts("xx", "※");
        // A test checks that the template can be read.
        for entry in po::parse(include_str!("../translations/messages.pot")).unwrap_or_default() {
            let values: String = placeholders(&entry.english).flat_map(|name| ["{", name, "}"]).collect();
            let forms = vec![format!("※{values}"); language.plural_forms()];
            language.texts.insert(entry.english, forms);
        }
        language.texts.remove("");
        language
    });
    &LANGUAGE
}

/// Returns the first word of a text that has not been translated. A single letter is the picture of an application.
#[must_use]
pub fn first_word(text: &str) -> Option<&str> {
    text.split(|letter: char| !letter.is_ascii_alphabetic())
        .find(|word| word.len() > 1 && !NAMES.contains(word))
}
