//! Encodes an optional field only in JSON between nodes. In the log and the state, the released encoding has no room for it.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

/// Writes the field in JSON, and otherwise nothing.
pub(super) fn serialize<T: Serialize, S: Serializer>(
    field: &Option<T>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() { field.serialize(serializer) } else { serializer.serialize_unit() }
}

/// Reads what [`serialize`] has written. A value that only a later version can read counts as none.
pub(super) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    if !deserializer.is_human_readable() {
        return <()>::deserialize(deserializer).map(|()| None);
    }
    Ok(serde_json::from_value(serde_json::Value::deserialize(deserializer)?).ok())
}
