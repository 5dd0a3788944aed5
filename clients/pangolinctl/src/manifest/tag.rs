//! The `ETag` of a dry run, as `apply` prints and accepts it.
//!
//! The node receives the values of secrets, but not the names of their variables and files. A later commit could make a
//! reviewed header read another variable, so a digest of these names follows the tag of the node.

use aws_lc_rs::digest::{Context, SHA256};
use pangolin_core::edit::manifest::Source;

/// Hexadecimal digits in the tag of a node.
const NODE_DIGITS: usize = 64;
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

/// Returns the digits that follow the tag of the node. There are none without sources.
pub(super) fn suffix(sources: &[(String, Source)]) -> String {
    if sources.is_empty() {
        return String::new();
    }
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
