//! The `ETag` of a dry run, as `apply` prints and accepts it.
//!
//! The node receives the values of secrets, but not the names of their variables and files. A later commit could make a
//! reviewed header read another variable, so a digest of these names follows the tag of the node.
//!
//! The digest has no key, and tags appear in logs, so it must not cover a secret that a file contains as `{value: …}`. Such files
//! need a review that has compared the secrets.

use aws_lc_rs::digest::{Context, SHA256};
use pangolin_core::{edit::manifest::Source, model::STORED};
use serde_json::Value;

/// Hexadecimal digits in the tag of a node.
const NODE_DIGITS: usize = 64;
/// The end of the tag of a node if the dry run has not compared secrets.
const NOT_COMPARED: &str = "0000000000000000";
/// Bytes of the digest of the sources. It has no key, so it must be too long for a search for two equal ones.
const SUFFIX_BYTES: usize = 16;

/// Parses a tag with or without its quotes, which shells remove.
pub(super) fn parse(text: &str) -> Result<String, String> {
    let tag = text.trim().trim_matches('"');
    if tag.is_empty() || !tag.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err("use the ETag that `apply --dry-run` prints".to_owned());
    }
    Ok(tag.to_ascii_lowercase())
}

/// Returns the part of a parsed tag that the node compares, in quotes.
pub(super) fn for_node(tag: &str) -> String {
    format!("\"{}\"", tag.get(..NODE_DIGITS).unwrap_or(tag))
}

/// Returns the digits that follow the tag of the node. Files without sources have them, too, so that none can be added.
pub(super) fn suffix(sources: &[(String, Source)]) -> String {
    let mut digest = Context::new(&SHA256);
    for (path, source) in sources {
        let (kind, name) = match source {
            Source::Env(name) => ("env", name),
            Source::File(name) => ("file", name),
        };
        digest.update(serde_json::json!([path, kind, name]).to_string().as_bytes());
    }
    digest.finish().as_ref()[..SUFFIX_BYTES].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns whether a parsed tag is for other sources. One without a suffix can come from the API, which knows none.
pub(super) fn has_other_suffix(tag: &str, suffix: &str) -> bool {
    tag.get(NODE_DIGITS..).is_some_and(|reviewed| !reviewed.is_empty() && reviewed != suffix)
}

/// Returns whether a tag without quotes is from a dry run that has not compared secrets.
pub(super) fn omits_secrets(tag: &str) -> bool {
    tag.get(..NODE_DIGITS).is_some_and(|digits| digits.ends_with(NOT_COMPARED))
}

/// Returns whether a document contains a secret as `{value: …}`.
pub(super) fn has_literal(value: &Value) -> bool {
    match value {
        Value::Object(fields) => {
            let is_literal = fields.len() == 1 && value["value"].as_str().is_some_and(|text| text != STORED);
            is_literal || fields.values().any(has_literal)
        }
        Value::Array(items) => items.iter().any(has_literal),
        _ => false,
    }
}

#[test]
fn a_tag_for_files_without_sources_accepts_none() {
    let tag = "0a".repeat(32) + &suffix(&[]);
    assert!(!has_other_suffix(&tag, &suffix(&[])));
    assert!(has_other_suffix(&tag, &suffix(&[("pin".to_owned(), Source::Env("KEY".to_owned()))])));
}

#[test]
fn a_literal_secret_needs_a_review_that_has_compared_it() {
    use serde_json::json;
    let with = |value: Value| json!({ "response_headers": [{ "name": "Vary", "value": value }] });
    let compared = "0a".repeat(32);
    let uncompared = "0a".repeat(24) + NOT_COMPARED + &suffix(&[]);
    assert!(omits_secrets(&uncompared) && !omits_secrets(&compared));
    assert!(has_literal(&with(json!({ "value": "*" }))));
    for covered in [json!("*"), json!({ "env": "VARY" })] {
        assert!(!has_literal(&with(covered)));
    }
}

#[test]
fn a_tag_is_for_the_same_variables_and_files() {
    let of = |source| suffix(&[("resources.git.access.pin".to_owned(), source)]);
    let reviewed = of(Source::Env("PIN".to_owned()));
    let node = "0a".repeat(32);
    let tag = parse(&format!("\"{node}{reviewed}\"")).expect("a tag");
    assert_eq!(for_node(&tag), format!("\"{node}\""));
    assert!(!has_other_suffix(&tag, &reviewed) && !has_other_suffix(&node, &reviewed));
    for other in [of(Source::Env("KEY".to_owned())), of(Source::File("PIN".to_owned())), suffix(&[])] {
        assert!(has_other_suffix(&tag, &other), "{other}");
    }
}
