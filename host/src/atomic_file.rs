//! Replaces a file, so that readers see either the old or the complete new content.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

/// What remains after a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The file might be damaged.
    None,
    /// The old or the new content.
    Either,
    /// The new content.
    New,
}

/// How a file is replaced.
#[derive(Clone, Copy, Debug)]
pub struct AtomicFile<'a> {
    /// The file.
    pub path: &'a Path,
    /// A name in the same directory that no other writer uses at the same time.
    pub temporary: &'a Path,
    /// The permissions, which the umask can reduce.
    pub mode: u32,
    /// What remains after a power loss.
    pub durability: Durability,
}

impl AtomicFile<'_> {
    /// Replaces the content. Blocks.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write(self, bytes: &[u8]) -> io::Result<()> {
        self.write_with(|file| file.write_all(bytes)).map(drop)
    }

    /// Like [`Self::write`], for a caller who also sets an owner or a lock. Returns the open file.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn write_with(self, fill: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<File> {
        // It might remain from a crash, with other permissions.
        let _ = fs::remove_file(self.temporary);
        let mut file = File::options().write(true).create_new(true).mode(self.mode).open(self.temporary)?;
        fill(&mut file)
            .and_then(|()| if self.durability == Durability::None { Ok(()) } else { file.sync_all() })
            .and_then(|()| fs::rename(self.temporary, self.path))
            // The disk might be full, and the content secret.
            .inspect_err(|_| drop(fs::remove_file(self.temporary)))?;
        if self.durability == Durability::New {
            File::open(self.path.with_file_name("."))?.sync_all()?;
        }
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_failure_keeps_the_old_content_and_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = &dir.path().join("a");
        let temporary = &dir.path().join("a.new");
        let file = AtomicFile { path, temporary, mode: 0o600, durability: Durability::New };
        fs::write(temporary, "from a crash").unwrap();
        file.write(b"old").unwrap();
        assert!(
            file.write_with(|file| file.write_all(b"new").and(Err(io::ErrorKind::StorageFull.into())))
                .is_err()
        );
        assert_eq!((fs::read(path).unwrap(), temporary.exists()), (b"old".to_vec(), false));
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}
