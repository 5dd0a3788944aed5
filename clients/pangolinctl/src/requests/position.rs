//! The position from which `pangolinctl requests` continues, and the file that keeps it between runs.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    path::PathBuf,
};

use crate::failure::Failure;

/// Longest position, in bytes. Each node needs at most 42.
const LENGTH_MAX: usize = 8192;

/// Checks the form of a position. Only nodes know its meaning.
pub(super) fn parse(text: &str) -> Result<String, &'static str> {
    let is_valid = text.len() <= LENGTH_MAX
        && text.contains('.')
        && text.bytes().all(|byte| byte.is_ascii_digit() || b".,".contains(&byte));
    is_valid.then(|| text.to_owned()).ok_or("use the field `position` of a request in JSON")
}

/// A file with one position.
pub(super) struct PositionFile {
    path: PathBuf,
    /// None: the file does not exist yet, or is empty.
    stored: Option<String>,
}

impl PositionFile {
    /// Reads the file. Anything other than a position is an error, because the file will be replaced.
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        let name = path.display();
        let other =
            || Failure::usage(format!("{name} is not a position file")).hint("Use the name of a new file.");
        if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
            return Err(other());
        }
        let mut text = String::new();
        match File::open(&path).and_then(|file| file.take(2 * LENGTH_MAX as u64).read_to_string(&mut text)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Failure::new(format!("can't read {name}: {error}")));
            }
            _ => {}
        }
        let stored = if text.is_empty() { None } else { Some(parse(text.trim()).map_err(|_| other())?) };
        Ok(Self { path, stored })
    }

    pub(super) fn position(&self) -> Option<String> {
        self.stored.clone()
    }

    /// Replaces the position. After a crash, the file contains the previous one or the new one.
    pub(super) fn store(&mut self, position: &str) -> Result<(), Failure> {
        if self.stored.as_deref() == Some(position) {
            return Ok(());
        }
        let temporary = self.path.with_file_name(format!(".{}.tmp", uuid::Uuid::new_v4()));
        let replace = || {
            let mut file = File::create_new(&temporary)?;
            file.write_all(format!("{position}\n").as_bytes())?;
            file.sync_all()?;
            fs::rename(&temporary, &self.path)
        };
        replace().map_err(|error: io::Error| {
            let _ = fs::remove_file(&temporary);
            Failure::new(format!("can't write {}: {error}", self.path.display()))
        })?;
        self.stored = Some(position.to_owned());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_file_or_one_with_a_position_is_used() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("position");
        let open = || PositionFile::open(path.clone()).ok();
        let mut file = open().expect("a new file");
        assert_eq!(file.position(), None);
        assert!(file.store("0.7,1.10").is_ok());
        assert_eq!(open().expect("a position").position().as_deref(), Some("0.7,1.10"));
        fs::write(&path, "{\"id\":1}\n").expect("written");
        assert!(open().is_none() && PositionFile::open(dir.path().into()).is_err());
    }
}
