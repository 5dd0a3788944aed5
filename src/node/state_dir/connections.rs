//! The file with the connections of `init --postgres` and `init --valkey`.

use pangolin_core::model::Connection;
use pangolin_peer::keys::private_file;

use super::{StateDir, StateDirError, damaged, read_optional};

impl StateDir {
    /// Stores connections until the cluster knows them. An empty list deletes the file.
    ///
    /// # Errors
    /// The file can't be written or deleted.
    pub fn store_connections(&self, connections: &[Connection]) -> Result<(), StateDirError> {
        let path = self.file("connections");
        if connections.is_empty() {
            return std::fs::remove_file(&path).map_err(|source| StateDirError::Io {
                action: "delete",
                path,
                source,
            });
        }
        let json = serde_json::to_vec(connections).map_err(|error| damaged(&path, error))?;
        Ok(private_file::write(&path, &json)?)
    }

    /// Returns the stored connections.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn connections(&self) -> Result<Vec<Connection>, StateDirError> {
        let path = self.file("connections");
        let Some(json) = read_optional(&path)? else { return Ok(Vec::new()) };
        serde_json::from_slice(&json).map_err(|error| damaged(&path, error))
    }
}
