//! The file that records that voters are too far away for the timing `lan`.

use pangolin_peer::keys::private_file;

use super::{StateDir, StateDirError, read_optional};

pub(super) const FILE: &str = "distant";

impl StateDir {
    /// Returns whether voters were too far away for `lan`.
    pub(crate) fn has_distant_voters(&self) -> Result<bool, StateDirError> {
        Ok(read_optional(&self.file(FILE))?.is_some())
    }

    /// Records whether voters are too far away for `lan`.
    ///
    /// # Errors
    /// The file can't be written or deleted.
    pub fn set_distant_voters(&self, are_distant: bool) -> Result<(), StateDirError> {
        let path = self.file(FILE);
        if are_distant {
            private_file::write(&path, b"without peer.timing, this node starts with \"wan\"\n")?;
            return self.give(vec![path]);
        }
        match std::fs::remove_file(&path) {
            Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                Err(StateDirError::Io { action: "delete", path, source })
            }
            _ => Ok(()),
        }
    }
}
