//! The file with the settings of an `init` that has not started the node.

use pangolin_peer::keys::private_file;

use super::{StateDir, StateDirError, damaged, read_optional};
use crate::cluster::membership::FirstSettings;

const FILE: &str = "first-settings";

impl StateDir {
    /// Stores settings until the node starts.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn store_first_settings(&self, settings: &FirstSettings) -> Result<(), StateDirError> {
        let path = self.file(FILE);
        let json = serde_json::to_vec(settings).map_err(|error| damaged(&path, error))?;
        private_file::write(&path, &json)?;
        self.give(vec![path])
    }

    /// Returns the stored settings.
    pub(crate) fn first_settings(&self) -> Result<Option<FirstSettings>, StateDirError> {
        let path = self.file(FILE);
        let Some(json) = read_optional(&path)? else { return Ok(None) };
        serde_json::from_slice(&json).map_err(|error| damaged(&path, error))
    }

    /// Deletes the stored settings.
    pub(crate) fn delete_first_settings(&self) -> Result<(), StateDirError> {
        let path = self.file(FILE);
        std::fs::remove_file(&path).map_err(|source| StateDirError::Io { action: "delete", path, source })
    }
}
