//! The state directory of a node. It contains the Raft store, and the keys and certificates of the node.
//!
//! ```text
//! identity.json   IDs and certificates, known nodes      keyring      key-encryption keys of the cluster
//! node.key        its certificate's key                  tunnel.key   its WireGuard key
//! raft/           log, vote, snapshots                   journal/     node-local journal
//! keyring.sealed  keys that rotations have added to a keyring from the service manager
//! recovery.pub    public half of the recovery key      backups/     encrypted copies of the state
//! endpoints       last known addresses of Newts
//! vpn-endpoints   the same for devices in the VPN
//! connections     Postgres and Valkey from `init`, until the cluster has stored them
//! history/        requests, visits, usage and outages
//! first-settings  other settings from `init`, until the cluster has stored them
//! distant         voters were too far away for the timing `lan`
//! begun           this node has taken part in the cluster: without raft/, it must not start
//! diverged        the state of this node differed from that of the majority: it must not start
//! forked          other nodes have another history: it must not start. Lists the changes that only this node has
//! loss            it has lost entries of its log, and has not caught up yet
//! ```

mod connections;
mod distant;
mod first_settings;
mod keys;
mod rollback;

use std::{
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, lchown},
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
pub use keys::Member;
use pangolin_core::{
    NodeId,
    model::record::{Digest, RecoveryPublic},
};
use pangolin_peer::keys::{
    KeyringError, NodeKey, RecoveryKey,
    private_file::{self, PrivateFileError},
};
use pangolin_tunnel::SecretKey;
use zeroize::Zeroizing;

/// The files that move into the directory `left-SECONDS` when a node has left.
const LEFT_BEHIND: [&str; 18] = [
    "identity.json",
    "begun",
    "node.key",
    "tunnel.key",
    "keyring",
    "keyring.sealed",
    "recovery.pub",
    "raft",
    "journal",
    "history",
    "backups",
    "endpoints",
    "connections",
    "first-settings",
    distant::FILE,
    rollback::LOSS,
    rollback::FORKED,
    rollback::COPIED,
];

/// Why the state directory can't be used.
#[derive(Debug, thiserror::Error)]
pub enum StateDirError {
    /// There is no node here yet.
    #[error(
        "{0} contains no node: run `pangolinctl init` on the first host, `pangolinctl join` on the others"
    )]
    Empty(PathBuf),
    /// There is already a node here.
    #[error("{0} holds node {1} already; nothing was changed")]
    Occupied(PathBuf, NodeId),
    /// There are files of an earlier node, but not its identity.
    #[error(
        "{0} is left from an earlier node: a new one must not use its log; move it out of the way, or choose \
         another node.state_dir; nothing was changed"
    )]
    Leftover(PathBuf),
    /// The node has taken part in its cluster, but its log is missing.
    #[error(
        "{0} is gone, though this node has taken part in its cluster: a node that has forgotten its log and its votes \
         must not vote again; on another node, get a token with `pangolinctl node replace {1}`, and join again with \
         an empty state directory"
    )]
    LogGone(PathBuf, NodeId),
    /// The state of the node differs from that of the others.
    #[error(
        "node {node} has stopped permanently: {found}. Its state is damaged, and it must rejoin: remove it from the \
         cluster (`pangolinctl leave --node {node}` on another node), keep {dir} for a report of the fault, and join \
         again with an empty state directory. The other nodes are not affected"
    )]
    Diverged {
        /// The state directory.
        dir: PathBuf,
        /// The node ID.
        node: NodeId,
        /// The difference, and when it was found.
        found: String,
    },
    /// Other nodes have committed another history. The text says what to do.
    #[error("{0}")]
    Forked(String),
    /// The node runs, or has run, on another host.
    #[error(
        "this program has stopped, because {dir} is a copy of node {name}, which was running on another host. To move the \
         node here, stop it there first, delete {dir}/copied, and start it here again. To add this host as a new node, empty {dir}, and run \
         `pangolinctl join` with a new token"
    )]
    Copied {
        /// The state directory.
        dir: PathBuf,
        /// The name of the node.
        name: String,
    },
    /// A recovery was interrupted.
    #[error(
        "a recovery of {0} was interrupted: run `pangolinctl recover --force-new-cluster` again to finish it"
    )]
    Recovering(PathBuf),
    /// A private file can't be read or written.
    #[error(transparent)]
    File(#[from] PrivateFileError),
    /// The keyring can't be read or written.
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    /// A directory can't be created, or a file can't be renamed.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A file is invalid.
    #[error(
        "{path} is damaged ({reason}): restore it from a backup of this host, or remove the node from the cluster \
             and join again with an empty state directory"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}

/// The state directory.
#[derive(Clone, Debug)]
pub struct StateDir(PathBuf);

impl StateDir {
    /// The directory at a path. Does not open it.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// The path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Creates the directory, readable only by its owner.
    ///
    /// # Errors
    /// The directory can't be created or written.
    pub fn create(&self) -> Result<(), StateDirError> {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.0)
            .map_err(|source| StateDirError::Io { action: "create", path: self.0.clone(), source })
    }

    /// Checks that the directory does not contain a node.
    ///
    /// # Errors
    /// It does, or can't be read.
    pub fn need_empty(&self) -> Result<(), StateDirError> {
        match self.load() {
            Err(StateDirError::Empty(_)) => match ["raft", "journal"].map(|name| self.file(name)) {
                [raft, _] if has_entries(&raft) => Err(StateDirError::Leftover(raft)),
                [_, journal] if has_entries(&journal) => Err(StateDirError::Leftover(journal)),
                _ => Ok(()),
            },
            Ok(member) => Err(StateDirError::Occupied(self.0.clone(), member.identity.node)),
            Err(error) => Err(error),
        }
    }

    /// The key of the node's certificate. Creates it if there is none. An interrupted join uses the same key again,
    /// and gets the same response.
    ///
    /// # Errors
    /// The key can't be read or written.
    pub fn node_key(&self) -> Result<NodeKey, StateDirError> {
        if let Some(key) = self.found_key()? {
            return Ok(key);
        }
        let path = self.file("node.key");
        let key = NodeKey::generate().map_err(|error| damaged(&path, error))?;
        private_file::write(&path, &key.to_pkcs8())?;
        Ok(key)
    }

    /// The key of the node's certificate. None before the first attempt to join.
    ///
    /// # Errors
    /// The key can't be read.
    pub fn found_key(&self) -> Result<Option<NodeKey>, StateDirError> {
        let path = self.file("node.key");
        let bytes = read_optional(&path)?;
        bytes.map(|bytes| NodeKey::from_pkcs8(&bytes).map_err(|error| damaged(&path, error))).transpose()
    }

    /// Checks that the log of a node that has taken part still exists. Without it, the node does not know its votes
    /// and acknowledged entries.
    ///
    /// # Errors
    /// [`StateDirError::LogGone`].
    pub fn check_log(&self, node: NodeId) -> Result<(), StateDirError> {
        let raft = self.file("raft");
        if self.has_begun()? && !has_entries(&raft) {
            return Err(StateDirError::LogGone(raft, node));
        }
        Ok(())
    }

    /// Checks that the state of the node did not differ from that of the majority.
    ///
    /// # Errors
    /// [`StateDirError::Diverged`].
    pub fn check_agreement(&self, node: NodeId) -> Result<(), StateDirError> {
        match read_optional(&self.file("diverged"))? {
            None => Ok(()),
            Some(found) => {
                let found = String::from_utf8_lossy(&found).trim().to_owned();
                Err(StateDirError::Diverged { dir: self.0.clone(), node, found })
            }
        }
    }

    /// Records that the state of this node differs from that of the majority. Returns the error for this.
    #[must_use]
    pub fn note_diverged(&self, node: NodeId, found: &str) -> StateDirError {
        match private_file::write(&self.file("diverged"), found.as_bytes()) {
            Ok(()) => StateDirError::Diverged { dir: self.0.clone(), node, found: found.to_owned() },
            // If the file exists although a later step of the write has failed, the node can't start again either.
            Err(error) => self.check_agreement(node).err().unwrap_or_else(|| error.into()),
        }
    }

    /// Whether this node has taken part in its cluster.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn has_begun(&self) -> Result<bool, StateDirError> {
        Ok(read_optional(&self.file("begun"))?.is_some())
    }

    /// Records that this node takes part from now on. Call this when the log exists.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn note_begun(&self) -> Result<(), StateDirError> {
        let path = self.file("begun");
        if read_optional(&path)?.is_none() {
            private_file::write(&path, b"this node has taken part in its cluster\n")?;
        }
        Ok(())
    }

    /// The WireGuard key of the node. Creates it if there is none.
    ///
    /// # Errors
    /// The key can't be read or written.
    pub fn tunnel_key(&self) -> Result<SecretKey, StateDirError> {
        let path = self.file("tunnel.key");
        if let Some(bytes) = read_optional(&path)? {
            let bytes: [u8; 32] = bytes
                .as_slice()
                .try_into()
                .map_err(|_| damaged(&path, format!("{} bytes, not 32", bytes.len())))?;
            return Ok(SecretKey::from_bytes(bytes));
        }
        let key = SecretKey::generate();
        private_file::write(&path, key.to_bytes().as_slice())?;
        Ok(key)
    }

    /// Changes the owner of new files to the owner of the directory: root runs `init`, `join` and `recover`, but not
    /// the node.
    ///
    /// # Errors
    /// The owner can't be changed.
    pub fn give_to_owner(&self) -> Result<(), StateDirError> {
        let written = [
            "identity.json",
            "node.key",
            "tunnel.key",
            "keyring",
            "recovery.pub",
            "connections",
            "raft",
            "lock",
        ];
        self.give(written.iter().map(|name| self.file(name)).collect())
    }

    /// Changes the owner of these files and directories to the owner of the state directory.
    fn give(&self, mut paths: Vec<PathBuf>) -> Result<(), StateDirError> {
        let io = |path: &Path, source| StateDirError::Io {
            action: "give the owner of the state directory",
            path: path.to_owned(),
            source,
        };
        let owner = std::fs::metadata(&self.0).map_err(|source| io(&self.0, source))?;
        while let Some(path) = paths.pop() {
            let file = match std::fs::symlink_metadata(&path) {
                Ok(file) => file,
                Err(source) if source.kind() == io::ErrorKind::NotFound => continue,
                Err(source) => return Err(io(&path, source)),
            };
            if file.uid() != owner.uid() {
                lchown(&path, Some(owner.uid()), Some(owner.gid())).map_err(|source| io(&path, source))?;
            }
            if file.is_dir() {
                let entries = std::fs::read_dir(&path).map_err(|source| io(&path, source))?;
                paths.extend(entries.flatten().map(|entry| entry.path()));
            }
        }
        Ok(())
    }

    /// The file with the keyring, unless the service manager provides it.
    #[must_use]
    pub fn keyring_file(&self) -> PathBuf {
        self.file("keyring")
    }

    /// The files outside the Raft store without which the node can't start. The keyring can also come from the service manager.
    #[must_use]
    pub fn identity_files(&self) -> [PathBuf; 2] {
        ["identity.json", "node.key"].map(|name| self.file(name))
    }

    /// The file with the addresses of Newts.
    #[must_use]
    pub fn endpoints_file(&self) -> PathBuf {
        self.file("endpoints")
    }

    /// Stores the public half of the recovery key and its proof, until the cluster knows them.
    ///
    /// # Errors
    /// The file can't be written.
    pub fn store_recovery(&self, key: &RecoveryKey) -> Result<(), StateDirError> {
        let bytes: Vec<u8> =
            key.public().0.into_iter().chain(key.proof().into_iter().flat_map(|proof| proof.0)).collect();
        Ok(private_file::write(&self.file("recovery.pub"), BASE64_STANDARD.encode(bytes).as_bytes())?)
    }

    /// The public half of the recovery key and its proof, on the first node of a cluster.
    ///
    /// # Errors
    /// The file can't be read.
    pub fn recovery(&self) -> Result<Option<(RecoveryPublic, Option<Digest>)>, StateDirError> {
        let path = self.file("recovery.pub");
        let Some(text) = read_optional(&path)? else { return Ok(None) };
        let bytes = BASE64_STANDARD.decode(text.trim_ascii()).map_err(|error| damaged(&path, error))?;
        match bytes.as_chunks() {
            ([key], []) => Ok(Some((RecoveryPublic(*key), None))),
            ([key, proof], []) => Ok(Some((RecoveryPublic(*key), Some(Digest(*proof))))),
            _ => Err(damaged(&path, "it has neither 32 nor 64 bytes")),
        }
    }

    /// Renames the state of a node that has left. Never deletes it.
    ///
    /// # Errors
    /// The files can't be renamed.
    pub fn retire(&self) -> Result<PathBuf, StateDirError> {
        let io = |action, path: &Path, source| StateDirError::Io { action, path: path.to_owned(), source };
        let seconds = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |since| since.as_secs());
        let aside = self.file(&format!("left-{seconds}"));
        std::fs::create_dir_all(&aside).map_err(|source| io("create", &aside, source))?;
        self.move_to(&aside, &LEFT_BEHIND)?;
        Ok(aside)
    }

    /// Moves those of the files that exist into a directory.
    fn move_to(&self, aside: &Path, names: &[&str]) -> Result<(), StateDirError> {
        for name in names {
            let path = self.file(name);
            match std::fs::rename(&path, aside.join(name)) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(StateDirError::Io { action: "rename", path, source });
                }
                _ => {}
            }
        }
        // Root also does this, for a node that is not running.
        self.give(vec![aside.to_owned()])
    }
}

impl StateDir {
    /// Moves the Raft store of the previous lineage into `aside`, with a copy of the identity. Can be repeated.
    ///
    /// # Errors
    /// The files can't be moved.
    pub fn put_aside(&self, aside: &Path) -> Result<(), StateDirError> {
        let io = |action, path: &Path, source| StateDirError::Io { action, path: path.to_owned(), source };
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(aside)
            .map_err(|source| io("create", aside, source))?;
        let identity = self.file("identity.json");
        if let Some(bytes) = read_optional(&identity)? {
            private_file::write(&aside.join("identity.json"), &bytes)?;
        }
        self.move_to(aside, &["raft", rollback::LOSS, rollback::FORKED, rollback::COPIED])?;
        self.sync()
    }

    /// Moves the new Raft store from `from` to its place. `from` remains. Can be repeated.
    ///
    /// # Errors
    /// The store can't be moved.
    pub fn adopt_raft(&self, from: &Path) -> Result<(), StateDirError> {
        let io = |action, path: &Path, source| StateDirError::Io { action, path: path.to_owned(), source };
        let new = from.join("raft");
        match std::fs::rename(&new, self.file("raft")) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => Err(io("rename", &new, source)),
            _ => self.sync(),
        }
    }

    /// Deletes the directory in which a new Raft store was created. If no node exists yet, also deletes the store that
    /// came from it, because no node has used it.
    ///
    /// # Errors
    /// The files can't be deleted.
    pub fn clear_making(&self, making: &Path) -> Result<(), StateDirError> {
        let unused = ["identity.json", "begun"].iter().all(|name| !self.file(name).exists());
        let raft = (making.exists() && unused).then(|| self.file("raft"));
        // The directory is deleted last, because it shows that the store is unused.
        for dir in raft.iter().map(PathBuf::as_path).chain([making]) {
            match std::fs::remove_dir_all(dir) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(StateDirError::Io { action: "remove", path: dir.to_owned(), source });
                }
                _ => self.sync()?,
            }
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), StateDirError> {
        let synced = std::fs::File::open(&self.0).and_then(|dir| dir.sync_all());
        synced.map_err(|source| StateDirError::Io { action: "sync", path: self.0.clone(), source })
    }
}

fn has_entries(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}

fn damaged(path: &Path, reason: impl ToString) -> StateDirError {
    StateDirError::Damaged { path: path.to_owned(), reason: reason.to_string() }
}

fn read_optional(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, StateDirError> {
    match private_file::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests;
