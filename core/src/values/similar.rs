//! Finds the name that a misspelt one probably means.

/// Most typing errors in a name. With more, unrelated names would be similar.
const EDITS_MAX: usize = 2;
/// Characters of a name for each typing error. Shorter names, such as `n1` and `n2`, are all similar.
const LENGTH_PER_EDIT: usize = 3;

/// Returns the known name with the fewest differences, if they can be typing errors. Pass only names that the reader can see.
#[must_use]
pub fn similar_name<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let typed = typed.to_ascii_lowercase();
    let length = typed.chars().count();
    let most = (length / LENGTH_PER_EDIT).min(EDITS_MAX);
    // The distance takes quadratic time, so a long input must not reach it.
    let near = known.into_iter().filter(|name| name.chars().count().abs_diff(length) <= most);
    let best = near.map(|name| (strsim::osa_distance(&typed, &name.to_ascii_lowercase()), name)).min();
    best.filter(|(edits, _)| *edits <= most).map(|(_, name)| name)
}

/// Returns a hint that starts with a question about a similar name, if there is one.
#[must_use]
pub fn with_suggestion(similar: Option<&str>, hint: &str) -> String {
    let question = similar.map(|name| format!("Did you mean {name}?")).unwrap_or_default();
    format!("{question} {hint}").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_typing_errors_are_similar() {
        let known = ["wiki", "home", "n1", "jellyfin", "jellyfish", "Admins", "wiki.lab.example.com"];
        for (typed, expected) in [
            ("wikki", Some("wiki")),
            ("wki", Some("wiki")),
            ("hoem", Some("home")),
            ("HOME", Some("home")),
            ("admin", Some("Admins")),
            ("jelyfinn", Some("jellyfin")),
            ("jellyfis", Some("jellyfin")),
            ("jellyfihs", Some("jellyfish")),
            ("wiki.lab.exmaple.com", Some("wiki.lab.example.com")),
            ("n2", None),
            ("work", None),
            ("mail.lab.example.com", None),
            ("wíkí", None),
            ("", None),
        ] {
            assert_eq!(similar_name(typed, known), expected, "{typed:?}");
        }
    }
}
