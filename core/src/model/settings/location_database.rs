//! The location databases of the cluster. The settings only name their files, which the nodes copy from each other.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{InvalidSetting, invalid::Checked};
use crate::values::Moment;

/// Largest file in bytes: about twice the size of a database with cities. Each data node keeps it on disk and in memory.
pub const LOCATION_FILE_MAX: u64 = 256 << 20;
/// Longest name of the type of a database, in bytes. The names of providers have less than half of this.
pub const LOCATION_TYPE_MAX: usize = 128;

/// The file for each kind. One file can have several kinds.
pub type LocationFiles = BTreeMap<LocationKind, LocationFile>;

/// What a location database contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LocationKind {
    /// Regions of nodes, without countries.
    Region,
    /// Countries.
    Country,
    /// Numbers of autonomous systems.
    Asn,
}

impl LocationKind {
    /// Returns its name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Region => "region",
            Self::Country => "country",
            Self::Asn => "asn",
        }
    }

    /// Returns the kind with this name, in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        [Self::Region, Self::Country, Self::Asn]
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(name))
    }
}

/// The file of a location database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LocationFile {
    /// SHA-256 of the file, as it was added.
    pub sha256: String,
    /// Its size in bytes.
    pub size: u64,
    /// The type that its provider has written into it, such as `GeoLite2-Country`.
    pub database_type: String,
    /// When its provider has built it.
    pub built_at: Moment,
}

impl LocationFile {
    /// Whether a text has the form of [`Self::sha256`], and is therefore safe as the name of a file.
    #[must_use]
    pub fn is_digest(text: &str) -> bool {
        text.len() == 64 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
    }

    /// Returns each different file once, with the kinds for which it is used.
    #[must_use]
    pub fn grouped(files: &LocationFiles) -> Vec<(&Self, BTreeSet<LocationKind>)> {
        let mut groups: Vec<(&Self, BTreeSet<LocationKind>)> = Vec::new();
        for (kind, file) in files {
            match groups.iter_mut().find(|(known, _)| known.sha256 == file.sha256) {
                Some((_, kinds)) => kinds.extend([*kind]),
                None => groups.push((file, BTreeSet::from([*kind]))),
            }
        }
        groups
    }
}

/// Checks the field `locationDatabases`.
pub(super) fn check(files: &LocationFiles) -> Checked {
    let is_valid = |file: &LocationFile| {
        LocationFile::is_digest(&file.sha256)
            && file.size <= LOCATION_FILE_MAX
            && file.database_type.len() <= LOCATION_TYPE_MAX
    };
    if files.values().all(is_valid) {
        return Ok(());
    }
    Err(InvalidSetting::new(
        "locationDatabases",
        "invalid location database: add it with `pangolinctl location-database add FILE`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::values::Timestamp;

    #[test]
    fn only_a_digest_can_name_a_file() {
        for (sha256, is_valid) in [
            ("0f".repeat(32), true),
            ("0F".repeat(32), false),
            ("0f".repeat(31), false),
            ("../a".repeat(16), false),
        ] {
            let file = LocationFile {
                sha256,
                size: 1,
                database_type: String::new(),
                built_at: Moment(Timestamp(0)),
            };
            let files = LocationFiles::from([(LocationKind::Asn, file)]);
            assert_eq!(check(&files).is_ok(), is_valid, "{files:?}");
        }
    }
}
