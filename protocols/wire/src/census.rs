//! Counts the values of a JSON or YAML text without storing them, and refuses a text that would need too much memory.
//!
//! A parsed object needs more than 600 bytes, even if its text has 7. So the limits depend on the size of the text, and
//! not only on the largest size that is allowed.

use std::fmt::{self, Write as _};

use pangolin_core::{edit::manifest::OBJECTS_MAX, values::cut};
use serde::{
    Deserialize,
    de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor},
};

/// Bytes of the largest body for each value that it can contain. In memory, a value needs about 100.
const BYTES_PER_VALUE: usize = 8;
/// The same for each JSON object, which needs more than 600.
const BYTES_PER_OBJECT: usize = 40;
/// Values that a text can contain regardless of its size.
const FREE_VALUES: usize = 5 * OBJECTS_MAX;
/// Objects that a text can contain regardless of its size.
const FREE_OBJECTS: usize = OBJECTS_MAX;
/// Bytes that a text must have for each further value. `"a",` has that many.
const VALUE_BYTES_MIN: usize = 4;
/// Bytes that a text must have for each further object. Those of a usual manifest have 30 to 60.
const OBJECT_BYTES_MIN: usize = 20;
/// Most entries of a list. The longest valid ones are the records and targets of a manifest.
const ENTRIES_MAX: usize = OBJECTS_MAX;
/// Longest path in an error, in bytes.
const PATH_MAX: usize = 300;

/// A text would need too much memory when it is parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TooManyValues {
    /// No text for this purpose can have that many.
    #[error("too many values: the limit is {values}, of which {objects} can be objects")]
    InTotal {
        /// Maximum number of values.
        values: usize,
        /// Maximum number of objects among them.
        objects: usize,
    },
    /// A list is longer than any valid one.
    #[error("{path}: too many entries: no list can have more than {ENTRIES_MAX}")]
    InList {
        /// The place of the list, for example `sites.home.region`.
        path: String,
    },
    /// The values are smaller than valid ones.
    #[error(
        "too many values: the limit for a text of this size is {values}, of which {objects} can be objects"
    )]
    ForSize {
        /// Maximum number of values.
        values: usize,
        /// Maximum number of objects among them.
        objects: usize,
    },
}

/// Counts the values in a JSON text without storing them. `body_max` is the largest body of the endpoint.
///
/// # Errors
/// There are too many. Other mistakes are left to the parser.
pub fn check_values(json: &[u8], body_max: usize) -> Result<(), TooManyValues> {
    if json.len() <= FREE_OBJECTS.min(body_max / BYTES_PER_OBJECT) {
        return Ok(());
    }
    let mut census = Census::default();
    // The parser also stores the values before a mistake, so they count in any case.
    let _ = (&mut census).deserialize(&mut serde_json::Deserializer::from_slice(json));
    census.check(json.len(), body_max)
}

/// The sizes of a text.
#[derive(Default)]
pub(crate) struct Census {
    values: usize,
    objects: usize,
    /// The length of the keys and strings, with their punctuation in JSON.
    bytes: usize,
    /// The path of the current value.
    path: String,
    /// The path of the first list with too many entries.
    long_list: Option<String>,
}

impl Census {
    /// Returns the sizes of two texts together.
    pub(crate) fn combined(mut self, other: Self) -> Self {
        self.values += other.values;
        self.objects += other.objects;
        self.bytes += other.bytes;
        self.long_list = self.long_list.or(other.long_list);
        self
    }

    /// Compares the counts with the limits for a text of this length. What YAML aliases repeat adds to the length.
    pub(crate) fn check(self, length: usize, length_max: usize) -> Result<(), TooManyValues> {
        let values = length_max / BYTES_PER_VALUE;
        let objects = length_max / BYTES_PER_OBJECT;
        if self.values > values || self.objects > objects {
            return Err(TooManyValues::InTotal { values, objects });
        }
        if let Some(path) = self.long_list {
            return Err(TooManyValues::InList { path });
        }
        let length = length.max(self.bytes);
        let values = FREE_VALUES + length / VALUE_BYTES_MIN;
        let objects = FREE_OBJECTS + length / OBJECT_BYTES_MIN;
        if self.values > values || self.objects > objects {
            return Err(TooManyValues::ForSize { values, objects });
        }
        Ok(())
    }

    fn add_text(&mut self, text: &str) {
        self.bytes += text.len() + r#""","#.len();
    }
}

impl<'de> Deserialize<'de> for Census {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut census = Self::default();
        DeserializeSeed::deserialize(&mut census, from)?;
        Ok(census)
    }
}

impl<'de> DeserializeSeed<'de> for &mut Census {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        self.values += 1;
        from.deserialize_any(self)
    }
}

/// Accepts all scalars other than strings.
macro_rules! ignore_scalars {
    () => {
        ignore_scalars!(visit_unit(), visit_none(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64));
    };
    ($($method:ident($($type:ty)?)),+) => {$(
        fn $method<E>(self $(, _: $type)?) -> Result<(), E> {
            Ok(())
        }
    )+};
}

impl<'de> Visitor<'de> for &mut Census {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    ignore_scalars!();

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        self.add_text(text);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let parent = self.path.len();
        for position in 0_usize.. {
            let _ = write!(self.path, "[{position}]");
            let item = items.next_element_seed(&mut *self)?;
            self.path.truncate(parent);
            if item.is_none() {
                break;
            }
            if position == ENTRIES_MAX && self.long_list.is_none() {
                self.long_list = Some(cut(&self.path, PATH_MAX));
            }
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        self.objects += 1;
        self.bytes += "{}".len();
        let parent = self.path.len();
        while fields.next_key_seed(FieldName(&mut *self))?.is_some() {
            fields.next_value_seed(&mut *self)?;
            self.path.truncate(parent);
        }
        Ok(())
    }
}

/// Adds the key of a field to the path.
struct FieldName<'a>(&'a mut Census);

impl<'de> DeserializeSeed<'de> for FieldName<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        // Otherwise, YAML would read a name such as `12e4567` as a number.
        from.deserialize_str(self)
    }
}

impl Visitor<'_> for FieldName<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    ignore_scalars!();

    fn visit_str<E>(self, name: &str) -> Result<(), E> {
        let Self(census) = self;
        census.add_text(name);
        if !census.path.is_empty() {
            census.path.push('.');
        }
        census.path.push_str(name);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MANIFEST_MAX;

    fn list(item: &str, count: usize) -> String {
        format!("[{}]", vec![item; count].join(","))
    }

    fn check(json: &str) -> Result<(), TooManyValues> {
        check_values(json.as_bytes(), MANIFEST_MAX)
    }

    #[test]
    fn values_and_objects_are_counted() {
        // A body of 400 bytes can have 50 values, and 10 objects.
        for (item, count, fits) in [
            ("null", 49, true),
            ("1.5", 50, false),
            (r#"{"a":true}"#, 10, true),
            ("{}", 11, false),
            ("[[-1]]", 16, true),
            ("[[-1]]", 17, false),
            (r#""{},{}""#, 49, true),
            ("invalid", 99, true),
        ] {
            assert_eq!(check_values(list(item, count).as_bytes(), 400).is_ok(), fits, "{count} times {item}");
        }
    }

    #[test]
    fn a_long_list_is_refused_with_its_path() {
        let with = |count| format!(r#"{{"a":{{"b":1}},"c":[0,{{"d":{}}}]}}"#, list(r#""text""#, count));
        assert_eq!(check(&with(ENTRIES_MAX)), Ok(()));
        let expected = Err(TooManyValues::InList { path: "c[1].d".to_owned() });
        assert_eq!(check(&with(ENTRIES_MAX + 1)), expected);
        assert_eq!(check(with(ENTRIES_MAX + 1).trim_end_matches(['}', ']'])), expected, "invalid JSON");
    }

    #[test]
    fn tiny_values_are_also_refused_in_short_lists() {
        for item in [r#"{"a":"b"}"#, "[0]"] {
            let refusal = check(&list(&list(item, 1000), 150));
            assert!(matches!(refusal, Err(TooManyValues::ForSize { .. })), "{item}: {refusal:?}");
        }
    }

    #[test]
    fn the_largest_manifests_with_the_shortest_entries_pass() {
        let resource = r#"{"host":"1.a.b","access":{"pin":{"value":"123456"},"sign_in":{"members":true}},"ports":{"1/tcp":{}}}"#;
        for entry in ["{}", r#"{"name":"a"}"#, resource] {
            let entries: Vec<String> = (0..OBJECTS_MAX).map(|name| format!(r#""{name}":{entry}"#)).collect();
            assert_eq!(check(&format!(r#"{{"all":{{{}}}}}"#, entries.join(","))), Ok(()), "{entry}");
        }
    }
}
