//! Files with secrets. They are read only if no other user can read them, and written atomically.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown},
    path::{Path, PathBuf},
};

use pangolin_host::{AtomicFile, Durability};
use rustix::fs::OFlags;
use zeroize::Zeroizing;

use super::random;

/// Largest file. Keys and keyrings are much smaller.
const SIZE_MAX: u64 = 256 * 1024;

/// Why a private file can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum PrivateFileError {
    /// The system returned an error.
    #[error("cannot {doing} {path}: {source}")]
    Io {
        /// `read`, `write`.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
    /// The path is not a regular file.
    #[error("{path} is {what}, not a regular file; replace it with the file itself")]
    NotRegular {
        /// The file.
        path: PathBuf,
        /// Its type.
        what: &'static str,
    },
    /// Other users can read the file.
    #[error(
        "{path} has mode {mode:04o}: other users could read or change the secret in it; run `chmod 600 {path}`"
    )]
    Open {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file belongs to another user.
    #[error("{path} belongs to user id {owner}, this program runs as {me}; run `chown {rightful} {path}`")]
    Owner {
        /// The file.
        path: PathBuf,
        /// User ID of its owner.
        owner: u32,
        /// User ID of this process.
        me: u32,
        /// User ID of the expected owner.
        rightful: u32,
    },
    /// The file is too large for a key or keyring.
    #[error("{path} has {size} bytes, but the limit is {SIZE_MAX}; this is not the right file")]
    TooLarge {
        /// The file.
        path: PathBuf,
        /// Its size.
        size: u64,
    },
}

impl PrivateFileError {
    /// Whether the file does not exist.
    #[must_use]
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// Reads a secret. Root can also read files of the owner of the directory, because it runs `join` and `recover` with
/// the files of a node.
///
/// # Errors
/// The file can't be read, is not a regular file, belongs to another user, or has permissions for the group or others.
pub fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    // Without waiting for data, in case this is a pipe.
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits().cast_signed();
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path).map_err(|source| {
        if source.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) {
            return PrivateFileError::NotRegular { path: path.to_owned(), what: "a symbolic link" };
        }
        PrivateFileError::Io { doing: "read", path: path.to_owned(), source }
    })?;
    let metadata = file.metadata().map_err(io_error("read", path))?;
    if !metadata.is_file() {
        let what = if metadata.is_dir() { "a directory" } else { "a device, pipe or socket" };
        return Err(PrivateFileError::NotRegular { path: path.to_owned(), what });
    }
    let me = rustix::process::geteuid().as_raw();
    let owner = metadata.uid();
    if owner != me {
        let rightful = foreign_owner(directory_of(path)).map_err(io_error("read", path))?;
        let rightful = rightful.map_or(me, |(user, _)| user);
        if owner != rightful {
            return Err(PrivateFileError::Owner { path: path.to_owned(), owner, me, rightful });
        }
    }
    let mode = metadata.mode() & 0o7777;
    if mode & 0o077 != 0 {
        return Err(PrivateFileError::Open { path: path.to_owned(), mode });
    }
    read_limited(file, path)
}

/// Reads a secret from the service manager, which protects it in another way. With systemd, credentials can have group
/// permissions that are only the mask of an access list.
///
/// # Errors
/// The file can't be read, or is too large.
pub(super) fn read_credential(path: &Path) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    read_limited(File::open(path).map_err(io_error("read", path))?, path)
}

fn read_limited(file: File, path: &Path) -> Result<Zeroizing<Vec<u8>>, PrivateFileError> {
    let size = file.metadata().map_err(io_error("read", path))?.len();
    // Allocated at its full size, because a growing vector would leave copies of the secret in memory.
    let room = usize::try_from(size.min(SIZE_MAX) + 1).unwrap_or_default();
    let mut content = Zeroizing::new(Vec::with_capacity(room));
    file.take(SIZE_MAX + 1).read_to_end(&mut content).map_err(io_error("read", path))?;
    if content.len() as u64 > SIZE_MAX {
        return Err(PrivateFileError::TooLarge { path: path.to_owned(), size });
    }
    Ok(content)
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// User and group of the directory if root is the current user and does not own it.
fn foreign_owner(directory: &Path) -> io::Result<Option<(u32, u32)>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let metadata = fs::metadata(directory)?;
    Ok((metadata.uid() != 0).then(|| (metadata.uid(), metadata.gid())))
}

/// Writes a secret atomically with mode 0600: writes a new file, syncs it, renames it, and syncs the directory. The
/// owner of the directory also owns the file, because the node has to read it.
///
/// # Errors
/// The directory is not writable, the disk is full, …
pub fn write(path: &Path, content: &[u8]) -> Result<(), PrivateFileError> {
    let error = io_error("write", path);
    let directory = directory_of(path);
    let suffix: [u8; 8] = random().map_err(|e| error(io::Error::other(e)))?;
    let mut name = std::ffi::OsString::from(".");
    name.push(path.file_name().ok_or_else(|| error(io::ErrorKind::InvalidInput.into()))?);
    name.push(format!(".{}.new", hex::encode(suffix)));
    let new = directory.join(name);
    let file = AtomicFile { path, temporary: &new, mode: 0o600, durability: Durability::New };
    let written = file.write_with(|file| {
        if let Some((user, group)) = foreign_owner(directory)? {
            fchown(&*file, Some(user), Some(group))?;
        }
        file.write_all(content)
    });
    written.map(drop).map_err(error)
}

fn io_error(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> PrivateFileError {
    move |source| PrivateFileError::Io { doing, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    #[test]
    fn written_files_are_private_and_can_be_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        write(&path, b"one").unwrap();
        write(&path, b"two").unwrap();
        assert_eq!(read(&path).unwrap().as_slice(), b"two");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "the temporary file is gone");
    }

    #[test]
    fn files_with_wrong_permissions_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        write(&path, b"x").unwrap();
        for mode in [0o640, 0o604, 0o620, 0o666] {
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            let error = read(&path).unwrap_err();
            assert!(matches!(error, PrivateFileError::Open { .. }), "{mode:o}");
            assert!(error.to_string().contains("chmod 600"), "{error}");
        }
    }

    #[test]
    fn links_directories_and_large_files_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        let link = directory.path().join("link");
        write(&path, b"x").unwrap();
        symlink(&path, &link).unwrap();
        assert!(matches!(read(&link), Err(PrivateFileError::NotRegular { .. })));
        assert!(matches!(read(directory.path()), Err(PrivateFileError::NotRegular { .. })));
        write(&path, &vec![0; 300_000]).unwrap();
        assert!(matches!(read(&path), Err(PrivateFileError::TooLarge { .. })));
        assert!(read(&directory.path().join("absent")).unwrap_err().is_not_found());
    }

    #[test]
    #[expect(clippy::print_stdout, reason = "a skipped test says so")]
    fn files_of_other_users_are_refused() {
        if !rustix::process::geteuid().is_root() {
            println!("skipped: needs root");
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        write(&path, b"x").unwrap();
        chown(&path, Some(65_534), None).unwrap();
        assert!(matches!(read(&path), Err(PrivateFileError::Owner { owner: 65_534, rightful: 0, .. })));
    }

    #[test]
    #[expect(clippy::print_stdout, reason = "a skipped test says so")]
    fn root_can_use_files_of_the_directory_owner() {
        if !rustix::process::geteuid().is_root() {
            println!("skipped: needs root");
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        chown(directory.path(), Some(65_534), Some(65_534)).unwrap();
        write(&path, b"x").unwrap();
        let file = fs::metadata(&path).unwrap();
        assert_eq!((file.uid(), file.gid(), file.mode() & 0o777), (65_534, 65_534, 0o600));
        assert_eq!(read(&path).unwrap().as_slice(), b"x");
        chown(&path, Some(65_533), None).unwrap();
        let error = read(&path).unwrap_err().to_string();
        assert!(error.contains("chown 65534 "), "{error}");
    }
}
