//! Files that the nodes copy from each other, because they are too large for the log: block lists, location databases and packages.
//!
//! Each kind has a directory in the state directory. A new file is first a [`PartialFile`], and gets its name only when it is complete,
//! checked and on the disk. A node that lacks a file writes its SHA-256 to a stream ([`receive`]), and another node responds with the
//! content ([`send`]). Block lists are short and change under the same name, so each travels in one response instead.
//!
//! The settings name the block lists and location databases that the cluster needs. A [`FileStore`] keeps their content in memory,
//! selects those to use, and deletes the others. A task fetches the missing ones, and starts again whenever these settings change
//! ([`run_until_changed`]). Packages are in no settings, so they need no store.

mod store;

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use aws_lc_rs::digest::{Context, SHA256};
use pangolin_core::{NodeId, values::BoxError};
use pangolin_host::task;
use pangolin_peer::{PeerStream, Service};
pub(super) use store::{Activation, FileContent, FileStore, run_until_changed};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::timeout,
};
use uuid::Uuid;

use crate::node::NodeContext;

/// Time for a copy, and the longest pause after failed ones. With a full disk, each attempt wastes traffic.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(600);
/// The end of the name of an incomplete file.
const PARTIAL: &str = "partial";

/// Why a file can't be stored or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("{0}")]
    Disk(#[from] io::Error),
    #[error("{0}")]
    Content(BoxError),
    #[error("its checksum is wrong")]
    Checksum,
}

/// A file that is being written. It is deleted with this value, unless it has got its name.
pub(crate) struct PartialFile(PathBuf);

impl PartialFile {
    /// Creates an empty file, and its directory if necessary.
    pub(crate) fn create(directory: &Path) -> io::Result<Self> {
        // Unlike `create_dir_all`, this does not create a state directory that was deleted.
        match fs::create_dir(directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let path = directory.join(format!("{}.{PARTIAL}", Uuid::new_v4()));
        File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Moves the file to `path` in the same directory, so that it survives a power loss. Blocks.
    pub(crate) fn persist(&self, path: &Path) -> io::Result<()> {
        File::open(&self.0)?.sync_all()?;
        fs::rename(&self.0, path)?;
        File::open(path.with_file_name("."))?.sync_all()
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

/// Returns the paths in a directory, sorted.
pub(crate) fn paths_in(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Deletes the incomplete files of an earlier run.
pub(crate) fn delete_partial_files(directory: &Path) {
    for path in paths_in(directory).iter().filter(|path| path.to_string_lossy().ends_with(PARTIAL)) {
        let _ = fs::remove_file(path);
    }
}

/// Returns the SHA-256 of a file, in hex. Blocks.
pub(crate) fn sha256_of(mut file: File) -> io::Result<String> {
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = file.read(&mut buffer)? {
        hash.update(&buffer[..length]);
    }
    Ok(hex::encode(hash.finish()))
}

/// Checks that a file has this SHA-256. Blocks.
pub(crate) fn verify(path: &Path, sha256: &str) -> Result<(), StoreError> {
    if sha256_of(File::open(path)?)? == sha256 { Ok(()) } else { Err(StoreError::Checksum) }
}

/// Copies the file with this SHA-256 from another node, and verifies it. `size_max` is in bytes.
pub(crate) async fn receive(
    ctx: &NodeContext,
    from: NodeId,
    service: Service,
    sha256: &str,
    size_max: u64,
    directory: &Path,
) -> anyhow::Result<PartialFile> {
    ctx.cluster.directory().check()?;
    let partial = PartialFile::create(directory)?;
    let receiving = async {
        let mut stream = ctx.peers.open(from, service).await?;
        stream.write_all(sha256.as_bytes()).await?;
        stream.flush().await?;
        let mut file = tokio::fs::File::create(partial.path()).await?;
        let size = tokio::io::copy(&mut stream.take(size_max + 1), &mut file).await?;
        ensure!(size <= size_max, "it is too large: the limit is {size_max} bytes");
        anyhow::Ok(file.flush().await?)
    };
    timeout(COPY_TIMEOUT, receiving).await.context("the copy has taken too long")??;
    let sha256 = sha256.to_owned();
    Ok(task::spawn_blocking(move || verify(partial.path(), &sha256).map(|()| partial)).await??)
}

/// Responds to [`receive`] with the file that `open` returns for a SHA-256.
pub(crate) async fn send<F: Future<Output = Option<tokio::fs::File>>>(
    mut stream: PeerStream,
    open: impl FnOnce(String) -> F,
) {
    let sending = async move {
        let mut sha256 = [0; 64];
        stream.read_exact(&mut sha256).await?;
        let sha256 = String::from_utf8_lossy(&sha256).into_owned();
        let mut file = open(sha256).await.ok_or(io::ErrorKind::NotFound)?;
        tokio::io::copy(&mut file, &mut stream).await?;
        stream.shutdown().await
    };
    // The other node logs a failure.
    let _ = timeout(COPY_TIMEOUT, sending).await;
}

#[test]
fn only_complete_files_remain() {
    let state = tempfile::tempdir().expect("a directory");
    let directory = state.path().join("files");
    let create = || PartialFile::create(&directory).expect("created");
    let complete = directory.join("complete");
    create().persist(&complete).expect("stored");
    drop(create());
    assert_eq!(paths_in(&directory), std::slice::from_ref(&complete));

    // The node is killed during a copy.
    std::mem::forget(create());
    delete_partial_files(&directory);
    assert_eq!(paths_in(&directory), [complete]);

    state.close().expect("deleted");
    assert!(PartialFile::create(&directory).is_err());
}
