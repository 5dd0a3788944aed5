//! Reads manifests from YAML and JSON, and writes them as YAML.

use pangolin_core::values::{BoxError, sort};
use serde::{Serialize, Serializer, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    MANIFEST_MAX,
    census::{Census, TooManyValues},
};

/// Most keys and values in a file.
const NODES_MAX: usize = 1_000_000;
/// Most keys and values in a text from another host: this many, and [`NODES_PER_BYTE`] for each of its bytes.
const NODES_MIN: usize = 10_000;
/// Only aliases can reach this.
const NODES_PER_BYTE: usize = 10;
/// The fields that are written first, in this order. The others are sorted by name.
const FIRST: [&str; 12] = [
    "version",
    "manifest",
    "org",
    "org_rules",
    "domains",
    "sites",
    "resources",
    "name",
    "host",
    "site",
    "url",
    "type",
];

/// Why a text can't be read, or a document can't be written.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    /// A line is indented with a tab.
    #[error("line {line} is indented with a tab, which YAML does not allow: use spaces")]
    Tab {
        /// Line number, from 1.
        line: usize,
    },
    /// The text exceeds a limit.
    #[error(
        "the text is too large, or nested too deeply: with its aliases expanded, it can have {nodes} keys and \
         values, and {} MiB",
        MANIFEST_MAX >> 20
    )]
    TooLarge {
        /// Maximum number of keys and values.
        nodes: usize,
    },
    /// The parsed text would need too much memory.
    #[error(transparent)]
    TooManyValues(#[from] TooManyValues),
    /// Another mistake, with its line. The parser's own error is no source, because its text is for programmers.
    #[error("{0}")]
    Invalid(String),
    /// YAML can't contain a value.
    #[error("can't write the manifest as YAML: {0}")]
    Write(#[source] BoxError),
}

/// Returns the documents in a text.
///
/// # Errors
/// The line and the text of a mistake.
pub fn read<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, YamlError> {
    read_at_most(text, NODES_MAX)
}

/// Like [`read`], but aliases can only use memory in proportion to the text.
///
/// # Errors
/// The line and the text of a mistake.
pub fn read_untrusted<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, YamlError> {
    read_at_most(text, NODES_MAX.min(NODES_MIN + NODES_PER_BYTE * text.len()))
}

fn read_at_most<T: DeserializeOwned>(text: &str, nodes: usize) -> Result<Vec<T>, YamlError> {
    let documents = parse::<Census>(text, nodes)?;
    documents.into_iter().fold(Census::default(), Census::combined).check(text.len(), MANIFEST_MAX)?;
    parse(text, nodes)
}

fn parse<T: DeserializeOwned>(text: &str, nodes: usize) -> Result<Vec<T>, YamlError> {
    let options = serde_saphyr::options! {
        // Otherwise, `region: no` is a boolean, and `012` is a number.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        reject_unsupported_tags: true,
        // The line might contain a secret.
        with_snippet: false,
        budget: serde_saphyr::budget! {
            max_nodes: nodes,
            max_events: 2 * nodes,
            max_recorded_anchor_events: nodes,
            max_aliases: nodes,
            max_anchors: nodes,
            max_merge_keys: nodes,
            max_documents: nodes,
            max_total_scalar_bytes: MANIFEST_MAX,
            enforce_alias_anchor_ratio: false,
        },
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t') && !line.trim().is_empty();
        match text.lines().position(has_tab).filter(|_| !text.trim_start().starts_with('{')) {
            Some(line) => YamlError::Tab { line: line + 1 },
            None if matches!(error.original_error(), serde_saphyr::Error::Budget { .. }) => {
                YamlError::TooLarge { nodes }
            }
            None => YamlError::Invalid(error.render_with_formatter(&serde_saphyr::UserMessageFormatter)),
        }
    })
}

/// Returns a document as YAML.
///
/// # Errors
/// YAML can't contain a value.
pub fn write(document: &Value) -> Result<String, YamlError> {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(&Ordered(document), options)
        .map_err(|error| YamlError::Write(error.into()))
}

struct Ordered<'a>(&'a Value);

impl Serialize for Ordered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(Ordered)),
            Value::Object(fields) => {
                let mut fields: Vec<_> = fields.iter().map(|(name, value)| (name, Ordered(value))).collect();
                sort::by_key(&mut fields, |(name, _)| {
                    (FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()), *name)
                });
                serializer.collect_map(fields)
            }
            scalar => scalar.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_documented_limits_apply() {
        let merges: Vec<String> = (0..50_001).map(|number| format!("name-{number}: {{<<: *a}}")).collect();
        let merges = format!("first: &a {{x: 1}}\n{}", merges.join("\n"));
        assert_eq!(read::<Value>(&merges).expect("YAML")[0]["name-50000"]["x"], 1);
        assert_eq!(
            read::<Value>(&"---\na: 1\n".repeat(2000)).map(|documents| documents.len()).expect("YAML"),
            2000
        );
    }

    #[test]
    fn a_key_that_looks_like_a_huge_number_is_a_name() {
        for name in ["12e4567", "123456789012345678901234567890"] {
            assert_eq!(read::<Value>(&format!("{name}: 1")).expect("YAML")[0][name], 1);
        }
    }

    #[test]
    fn tiny_objects_are_refused_before_they_are_stored() {
        let long = format!("sites:\n  home:\n    region:\n{}", "    - a: b\n".repeat(20_001));
        let error = read::<Value>(&long).expect_err("too long").to_string();
        assert!(error.starts_with("sites.home.region: too many entries"), "{error}");
        let documents = format!("---\n{}", "- a: b\n".repeat(1000)).repeat(60);
        let error = read::<Value>(&documents).expect_err("too many");
        assert!(matches!(error, YamlError::TooManyValues(TooManyValues::ForSize { .. })), "{error}");
    }
}
