//! The command that changes settings: a list of operations that is applied completely or not at all.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Key, Kind, ResourceSpec};
use crate::{
    model::{Body, record::Digest},
    values::{
        Revision, Timestamp,
        codec::{self, CodecError},
        feature::{self, FeatureLevel},
    },
};

/// Maximum length of a part, in bytes. It is below the limit of a command.
pub const STAGED_PART_MAX: usize = 192 * 1024;
/// Maximum length of an encoded catalog, in bytes. This is enough for some million resources.
pub const CATALOG_MAX: usize = 256 * 1024 * 1024;

/// Maximum length of an encoded batch, in bytes.
pub const BATCH_MAX: usize = CATALOG_MAX;
/// The first temporary ID. The cluster never assigns IDs that are so high.
const NEW_IDS: u64 = 1 << 62;

/// Returns whether an ID comes from [`Batch::new_id`].
#[must_use]
pub fn is_new_id(id: u64) -> bool {
    id >= NEW_IDS
}

/// Changes of objects. Their order does not matter: names, ports and references are checked when all are made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The highest feature level of the fields in use.
    pub(crate) level: FeatureLevel,
    /// Number of temporary IDs.
    new_ids: u64,
    /// The revision whose settings the batch restores, if it is a restore.
    pub restores: Option<Revision>,
    /// At most one operation for each object, apart from [`Action::RevokeKeys`].
    pub operations: Vec<Operation>,
}

/// The change of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The object.
    pub key: Key,
    /// The [tag](crate::model::Spec::tag) that the object must have. `None`: it must not exist.
    pub expected: Option<Digest>,
    /// The change.
    pub action: Action,
}

/// What happens to an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Creates the object, or replaces its settings.
    Put {
        /// The settings as JSON, with sorted keys and without defaults.
        settings: String,
        /// The creation time of an object that returns. `None`: now.
        created: Option<Timestamp>,
    },
    /// Deletes the object, with the targets of a resource, and the roles and keys of an organisation.
    Delete,
    /// Only checks the tag.
    Keep,
    /// Revokes these share links and access tokens of a resource, from feature level 8 on. It changes no settings, so the
    /// resource can have another operation.
    RevokeKeys(Vec<String>),
}

impl Operation {
    /// Returns the settings that it writes, if they are those of a resource.
    pub(crate) fn resource(&self) -> Option<ResourceSpec> {
        match (&self.key, &self.action) {
            (Key::Resource(_), Action::Put { settings, .. }) => serde_json::from_str(settings).ok(),
            _ => None,
        }
    }
}

impl Batch {
    /// Returns a temporary ID for a new object. Other objects of the batch can refer to it. `apply` replaces it with the next
    /// free ID.
    pub fn new_id(&mut self) -> u64 {
        self.new_ids += 1;
        NEW_IDS + self.new_ids
    }

    /// Returns the operations that change settings.
    pub fn changes(&self) -> impl Iterator<Item = &Operation> {
        self.operations
            .iter()
            .filter(|operation| matches!(operation.action, Action::Put { .. } | Action::Delete))
    }

    /// Returns the changes without those of restrictions, which only accompany the changes of resources.
    pub(crate) fn main_changes(&self) -> impl Iterator<Item = &Operation> {
        self.changes().filter(|operation| operation.key.kind() != Kind::Restriction)
    }

    /// Returns the feature level that the cluster must have.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        self.level.max(feature::THIRD)
    }

    /// Returns the commands to propose, in this order. A long batch is staged in parts, and the last command applies it.
    ///
    /// # Errors
    /// The batch is longer than [`BATCH_MAX`].
    pub fn into_bodies(self) -> Result<Vec<Body>, CodecError> {
        let bytes = codec::encode(&self)?;
        if bytes.len() <= STAGED_PART_MAX {
            return Ok(vec![Body::Batch(Box::new(self))]);
        }
        if bytes.len() > BATCH_MAX {
            return Err(CodecError::TooLarge { size: bytes.len(), limit: BATCH_MAX });
        }
        let digest = Digest(Sha256::digest(&bytes).into());
        let stage = |(part, bytes): (u32, &[u8])| Body::CatalogStaged {
            catalog: digest,
            part,
            bytes: bytes.to_vec(),
        };
        let mut bodies: Vec<Body> = (0..).zip(bytes.chunks(STAGED_PART_MAX)).map(stage).collect();
        bodies.push(Body::StagedBatch { digest, level: self.feature_level() });
        Ok(bodies)
    }
}
