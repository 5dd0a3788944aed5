//! Adapts texts of released formats for people. The API returns these texts unchanged, because programs read them.

/// Words at the start of a text, and their replacements.
const STARTS: [(&str, &str); 3] =
    [("org ", "organisation "), ("home: ", "home node: "), ("good until ", "valid until ")];
/// The same words inside a text. The words around them show that they are no names.
const PHRASES: [(&str, &str); 3] =
    [(" of org ", " of organisation "), (": home: ", ": home node: "), (" good until ", " valid until ")];

/// Returns a fact or a change in the terms of the manual, and without the counters of placements and certificates.
#[must_use]
pub fn in_plain_terms(text: &str) -> String {
    let text = without_number(text, " (epoch ", ")");
    let text = without_number(&text, ", generation ", "");
    let text = PHRASES.iter().fold(text, |text, (old, new)| text.replace(*old, new));
    let replaced =
        STARTS.iter().find_map(|(old, new)| text.strip_prefix(*old).map(|rest| format!("{new}{rest}")));
    replaced.unwrap_or(text)
}

/// Removes each number between two texts, and these texts.
#[must_use]
pub fn without_number(text: &str, start: &str, end: &str) -> String {
    let mut parts = text.split(start);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit());
        match rest.strip_prefix(end).filter(|_| rest.len() < part.len()) {
            Some(rest) => text + rest,
            None => text + start + part,
        }
    })
}

#[test]
fn counters_and_abbreviations_are_removed_but_names_stay() {
    for (text, expected) in [
        ("org lab is created", "organisation lab is created"),
        ("resource wiki of org lab (id 5), enabled", "resource wiki of organisation lab (id 5), enabled"),
        ("home: n1, then n2 (epoch 12) since noon", "home node: n1, then n2 since noon"),
        ("site lab/home: home: n1 (epoch 1)", "site lab/home: home node: n1"),
        ("it is issued, generation 3, valid until noon", "it is issued, valid until noon"),
        ("good until noon; it is renewed", "valid until noon; it is renewed"),
        ("renewing: good until noon", "renewing: valid until noon"),
        ("node org is up", "node org is up"),
        ("site lab/home: name a, generation x", "site lab/home: name a, generation x"),
    ] {
        assert_eq!(in_plain_terms(text), expected);
    }
}

/// Returns the reason of a request without the name of its API key, if `actor` shows that name already.
#[must_use]
pub fn without_key_name(reason: &str, actor: &str) -> String {
    let name = actor.strip_prefix("API key ").and_then(|key| key.rsplit_once(" (")).map(|(name, _)| name);
    let parts = name.and_then(|name| reason.split_once(&format!(" with the API key {name:?}")));
    let Some((request, rest)) = parts else { return reason.to_owned() };
    match rest.strip_prefix(" of ") {
        Some(owner) => format!("{request} as {owner}"),
        None => format!("{request}{rest}"),
    }
}

#[test]
fn a_key_is_named_once() {
    for (reason, actor, expected) in [
        (r#"PUT /a with the API key "ci" from ::1"#, "API key ci (k1)", "PUT /a from ::1"),
        (r#"PUT /a with the API key "c (i)" of a@b.test"#, "API key c (i) (k1)", "PUT /a as a@b.test"),
        (r#"PUT /a with the API key "old""#, "API key new (k1)", r#"PUT /a with the API key "old""#),
        ("PUT /a", "root", "PUT /a"),
    ] {
        assert_eq!(without_key_name(reason, actor), expected);
    }
}
