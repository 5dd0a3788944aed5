//! Lists and counts in messages for people.

use std::fmt::Display;

/// Most names in one text, and most warnings in one response. More are only counted.
const LISTED_MAX: usize = 20;

/// Returns `1 site` or `2 sites`, for a noun whose plural ends with an added `s`.
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Joins names with commas.
pub(crate) fn join(names: &[impl ToString]) -> String {
    shortened(names.iter().map(ToString::to_string).collect()).join(", ")
}

/// Shortens a long list of texts, and counts the rest.
#[must_use]
pub fn shortened<T: From<String>>(mut texts: Vec<T>) -> Vec<T> {
    if texts.len() > LISTED_MAX {
        let more = texts.split_off(LISTED_MAX).len();
        texts.push(format!("and {more} more").into());
    }
    texts
}

/// Joins names with commas. `None` if there are none.
pub fn listed(names: impl IntoIterator<Item = impl ToString>) -> Option<String> {
    let names: Vec<_> = names.into_iter().collect();
    (!names.is_empty()).then(|| join(&names))
}

/// Returns `a`, `a and b`, or `a, b and c`.
#[must_use]
pub fn list_in_words(items: &[String]) -> String {
    match items {
        [] => String::new(),
        [only] => only.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_shortened() {
        assert_eq!(listed(0..0), None);
        assert_eq!(listed(1..3).as_deref(), Some("1, 2"));
        assert!(listed(0..25).is_some_and(|text| text.ends_with("18, 19, and 5 more")));
    }
}
