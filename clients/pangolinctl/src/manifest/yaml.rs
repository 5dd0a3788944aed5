//! Reads YAML and JSON with the position of each field, and writes YAML.

use std::fmt;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::Value;
use serde_saphyr::Spanned;

use crate::failure::Failure;

/// Most keys and values in a file.
const NODES_MAX: usize = 1_000_000;
/// The fields that are written first, in this order. The others are sorted by name.
const FIRST: [&str; 11] =
    ["version", "manifest", "org", "domains", "sites", "resources", "name", "host", "site", "url", "type"];

/// A value with the positions of its parts.
pub(super) enum Node {
    Scalar(Value),
    List(Vec<Spanned<Self>>),
    Fields(Vec<(Spanned<String>, Self)>),
}

/// Returns the documents in a text, or the line and the text of an error.
pub(super) fn read(text: &str) -> Result<Vec<Node>, String> {
    let options = serde_saphyr::options! {
        // Otherwise, `region: no` is a boolean, and `012` is a number.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        reject_unsupported_tags: true,
        // The line might contain a secret.
        with_snippet: false,
        budget: serde_saphyr::budget! {
            max_nodes: NODES_MAX,
            max_events: 2 * NODES_MAX,
            enforce_alias_anchor_ratio: false,
        },
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t') && !line.trim().is_empty();
        match text.lines().position(has_tab).filter(|_| !text.trim_start().starts_with('{')) {
            Some(line) => {
                format!("line {} is indented with a tab, which YAML does not allow: use spaces", line + 1)
            }
            None => error.render_with_formatter(&serde_saphyr::UserMessageFormatter),
        }
    })
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

macro_rules! scalars {
    ($($method:ident($type:ty)),*) => {$(
        fn $method<E>(self, value: $type) -> Result<Node, E> {
            Ok(Node::Scalar(value.into()))
        }
    )*};
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    scalars!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Node, A::Error> {
        std::iter::from_fn(|| fields.next_entry().transpose()).collect::<Result<_, _>>().map(Node::Fields)
    }
}

/// Returns a document as YAML.
pub(super) fn write(document: &Value) -> Result<String, Failure> {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(&Ordered(document), options)
        .map_err(|error| Failure::new(format!("can't write the manifest as YAML: {error}")))
}

struct Ordered<'a>(&'a Value);

impl Serialize for Ordered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(Ordered)),
            Value::Object(fields) => {
                let mut fields: Vec<_> = fields.iter().map(|(name, value)| (name, Ordered(value))).collect();
                fields.sort_by_key(|(name, _)| {
                    (FIRST.iter().position(|first| first == name).unwrap_or(FIRST.len()), *name)
                });
                serializer.collect_map(fields)
            }
            scalar => scalar.serialize(serializer),
        }
    }
}
