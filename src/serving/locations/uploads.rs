//! Receives the file of a location database in parts. The ID of an upload names the node that stores it, and the other nodes
//! forward its requests there.

use std::{
    collections::BTreeMap,
    fs::OpenOptions,
    io,
    os::unix::fs::FileExt as _,
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, LocationPort};
use pangolin_core::{NodeId, model::LocationFiles};
use pangolin_host::task;
use pangolin_peer::Service;
use pangolin_wire::{Code, LOCATION_PART_MAX, LocationPart};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    Locations,
    store::{LocationStore, accept_upload},
};
use crate::serving::shared_files::{PartialFile, StoreError};

/// Most uploads at a node. A further one ends the one that has waited longest, which its client has probably abandoned.
const UPLOADS_MAX: usize = 4;
/// Time without a request after which an upload ends.
const IDLE_TIME: Duration = Duration::from_secs(600);
/// Time for a forwarded request. The check of a large file needs several seconds.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(120);

/// A request for an upload that has started.
#[derive(Serialize, Deserialize)]
pub(super) enum UploadStep {
    Part(LocationPart),
    Finish(String),
}

impl UploadStep {
    fn upload_id(&self) -> &str {
        match self {
            Self::Part(part) => &part.upload_id,
            Self::Finish(id) => id,
        }
    }
}

/// Why a request for an upload has failed.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(super) enum UploadError {
    #[error("the upload is unknown: it has expired, or its node has restarted")]
    Unknown,
    #[error("invalid part: send at most {} MiB in Base64", LOCATION_PART_MAX >> 20)]
    Encoding,
    #[error(
        "invalid part: the upload has {received} of {size} bytes, and a part must not leave a gap or exceed the size"
    )]
    Position { received: u64, size: u64 },
    #[error("the upload is incomplete: it has {received} of {size} bytes")]
    Incomplete { received: u64, size: u64 },
    #[error("the file can't be used as a location database: {0}")]
    Content(String),
    #[error("the node can't store the file: {0}")]
    Disk(String),
}

impl From<io::Error> for UploadError {
    fn from(error: io::Error) -> Self {
        Self::Disk(error.to_string())
    }
}

impl UploadError {
    fn into_failure(self) -> ApiFailure {
        let message = self.to_string();
        match self {
            Self::Unknown => ApiFailure::new(Code::NotFound, message).hint("Upload the file again."),
            Self::Encoding | Self::Position { .. } | Self::Incomplete { .. } => ApiFailure::invalid(message),
            Self::Content(_) => ApiFailure::invalid(message)
                .hint("Use the provider's download in the format MMDB, not CSV. Unpack a ZIP archive first."),
            Self::Disk(_) => ApiFailure::new(Code::Conflict, message)
                .hint("Check the free space in the state directory of the node."),
        }
    }
}

struct Upload {
    file: PartialFile,
    size: u64,
    received: u64,
    last_request: Instant,
    /// The result of the check, for a repeated request.
    accepted: Option<LocationFiles>,
}

/// The uploads that this node stores. Its methods block.
pub(super) struct Uploads {
    store: Arc<LocationStore>,
    open: Mutex<BTreeMap<String, Upload>>,
}

impl Uploads {
    pub(super) fn new(store: Arc<LocationStore>) -> Self {
        Self { store, open: Mutex::default() }
    }

    fn start(&self, node: NodeId, size: u64) -> Result<String, UploadError> {
        let mut open = self.open.lock();
        let oldest = open.iter().min_by_key(|(_, upload)| (upload.accepted.is_none(), upload.last_request));
        let ended = oldest.filter(|_| open.len() >= UPLOADS_MAX).map(|(id, _)| id.clone());
        if let Some(id) = ended {
            open.remove(&id);
        }
        let id = format!("{}-{}", node.0, Uuid::new_v4().simple());
        let file = PartialFile::create(&self.store.directory)?;
        open.insert(
            id.clone(),
            Upload { file, size, received: 0, last_request: Instant::now(), accepted: None },
        );
        Ok(id)
    }

    /// Returns the entries for the settings, which are empty for a part.
    pub(super) fn run(&self, step: UploadStep) -> Result<LocationFiles, UploadError> {
        let mut open = self.open.lock();
        let upload = open.get_mut(step.upload_id()).ok_or(UploadError::Unknown)?;
        upload.last_request = Instant::now();
        match step {
            UploadStep::Part(part) => upload.write(&part).map(|()| LocationFiles::new()),
            UploadStep::Finish(id) => {
                let result = upload.finish(&self.store);
                if matches!(result, Err(UploadError::Content(_))) {
                    open.remove(&id);
                }
                result
            }
        }
    }

    /// Ends the uploads that their clients have abandoned, unless a request is running. Does not block.
    pub(super) fn end_idle(&self) {
        if let Some(mut open) = self.open.try_lock() {
            open.retain(|_, upload| upload.last_request.elapsed() < IDLE_TIME);
        }
    }
}

impl Upload {
    fn write(&mut self, part: &LocationPart) -> Result<(), UploadError> {
        let bytes = STANDARD.decode(&part.data).ok().filter(|bytes| bytes.len() <= LOCATION_PART_MAX);
        let bytes = bytes.ok_or(UploadError::Encoding)?;
        let end = part.offset.saturating_add(bytes.len() as u64);
        if part.offset > self.received || end > self.size {
            return Err(UploadError::Position { received: self.received, size: self.size });
        }
        if end > self.received {
            OpenOptions::new().write(true).open(self.file.path())?.write_all_at(&bytes, part.offset)?;
            self.received = end;
        }
        Ok(())
    }

    fn finish(&mut self, store: &LocationStore) -> Result<LocationFiles, UploadError> {
        if let Some(entries) = &self.accepted {
            // The node deletes a file that was replaced since then.
            let is_stored = entries.values().all(|file| store.path(&file.sha256).is_some());
            return if is_stored { Ok(entries.clone()) } else { Err(UploadError::Unknown) };
        }
        if self.received < self.size {
            return Err(UploadError::Incomplete { received: self.received, size: self.size });
        }
        let entries = accept_upload(store, &self.file).map_err(|error| match error {
            StoreError::Disk(error) => UploadError::from(error),
            other => UploadError::Content(other.to_string()),
        })?;
        self.accepted = Some(entries.clone());
        Ok(entries)
    }
}

fn internal(error: impl std::fmt::Display) -> ApiFailure {
    ApiFailure::internal(format!("the upload has failed: {error}"))
}

impl Locations {
    /// Runs a request at the node that stores its upload.
    async fn run_step(&self, step: UploadStep) -> Result<LocationFiles, ApiFailure> {
        let state = self.ctx.cluster.state();
        let holder = step.upload_id().split_once('-').and_then(|(node, _)| node.parse().ok()).map(NodeId);
        let holder = holder.filter(|node| state.nodes().contains_key(node));
        let holder = holder.ok_or_else(|| UploadError::Unknown.into_failure())?;
        let result: Result<LocationFiles, UploadError> = if holder == self.ctx.node {
            let uploads = Arc::clone(&self.uploads);
            task::spawn_blocking(move || uploads.run(step)).await.map_err(internal)?
        } else {
            let body = serde_json::to_vec(&step).map_err(internal)?;
            let reply =
                self.ctx.peers.request(holder, Service::Locations, body.into(), FORWARD_TIMEOUT).await;
            let reply = reply.map_err(|error| {
                let name = state.node_name(holder);
                ApiFailure::new(
                    Code::Behind,
                    format!("node {name} stores the upload, and does not respond: {error}"),
                )
                .hint("Upload the file again.")
            })?;
            serde_json::from_slice(&reply).map_err(internal)?
        };
        result.map_err(UploadError::into_failure)
    }
}

impl LocationPort for Locations {
    fn start_upload(&self, size: u64) -> BoxFuture<'_, Result<String, ApiFailure>> {
        let uploads = Arc::clone(&self.uploads);
        let node = self.ctx.node;
        Box::pin(async move {
            let started = task::spawn_blocking(move || uploads.start(node, size)).await.map_err(internal)?;
            started.map_err(UploadError::into_failure)
        })
    }

    fn write_part(&self, part: LocationPart) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(async move { self.run_step(UploadStep::Part(part)).await.map(drop) })
    }

    fn finish_upload(&self, upload_id: String) -> BoxFuture<'_, Result<LocationFiles, ApiFailure>> {
        Box::pin(self.run_step(UploadStep::Finish(upload_id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_can_be_repeated_and_leave_no_gap() {
        let directory = tempfile::tempdir().expect("a directory");
        let uploads = Uploads::new(Arc::new(LocationStore::new(directory.path().to_owned())));
        let id = uploads.start(NodeId(1), 6).expect("started");
        let send = |offset: u64, data: &str| {
            uploads
                .run(UploadStep::Part(LocationPart { upload_id: id.clone(), offset, data: data.to_owned() }))
                .err()
        };
        let finish = || uploads.run(UploadStep::Finish(id.clone())).err();
        let misplaced = || Some(UploadError::Position { received: 3, size: 6 });
        assert_eq!([send(0, "YWJj"), send(0, "YWJj")], [None, None]);
        assert_eq!(send(3, "?"), Some(UploadError::Encoding));
        assert_eq!(send(4, "YQ=="), misplaced());
        assert_eq!(send(3, "YWJjZA=="), misplaced());
        assert_eq!(send(u64::MAX, "YWJj"), misplaced());
        assert_eq!(finish(), Some(UploadError::Incomplete { received: 3, size: 6 }));
        assert_eq!(send(3, "YWJj"), None);
        assert!(matches!(finish(), Some(UploadError::Content(_))));
        assert_eq!(finish(), Some(UploadError::Unknown));
        assert_eq!(std::fs::read_dir(directory.path()).expect("listed").count(), 0);
    }

    #[test]
    fn abandoned_uploads_do_not_fill_the_disk() {
        let directory = tempfile::tempdir().expect("a directory");
        let uploads = Uploads::new(Arc::new(LocationStore::new(directory.path().to_owned())));
        for _ in 0..2 * UPLOADS_MAX {
            uploads.start(NodeId(1), 1).expect("started");
        }
        assert_eq!(std::fs::read_dir(directory.path()).expect("listed").count(), UPLOADS_MAX);
    }
}
