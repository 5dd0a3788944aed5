//! Sends a backup to the client instead of writing it to a file. This also works if the node has lost its state directory.
//!
//! A backup can be larger than a response, so the node keeps it in memory for a while, and the client requests it in parts.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use pangolin_api::ApiFailure;
use pangolin_host::task;
use pangolin_wire::{Backup, BackupPart, Code, ExportBackup, Moment};
use tracing::{info, warn};
use uuid::Uuid;

use super::{BackupError, Backups, Inner, blocking, port::render};
use crate::node::clock;

/// Bytes in one response. In Base64, they stay below the limit of clients.
const PART_BYTES: usize = 4 * 1024 * 1024;
/// How long the node keeps a backup for the requests of its parts.
const LIFETIME: Duration = Duration::from_secs(300);
/// The file in the backup directory with the time of the last download.
const DOWNLOAD_FILE: &str = "last-download";

/// The latest exported backup.
pub(super) struct Export {
    id: String,
    backup: Backup,
    bytes: Vec<u8>,
}

impl Backups {
    /// Returns a part of a new backup, or of the one that the request names. `is_remote`: it leaves this host.
    pub(super) async fn export_part(
        &self,
        request: ExportBackup,
        is_remote: bool,
    ) -> Result<BackupPart, ApiFailure> {
        let export = match &request.id {
            None => self.start_export().await?,
            Some(id) => {
                self.inner.export.lock().clone().filter(|export| export.id == *id).ok_or_else(|| {
                    ApiFailure::new(Code::NotFound, "this backup has expired, or a newer one has replaced it")
                        .hint("Create another one, and request all parts from the same node.")
                })?
            }
        };
        let rest = usize::try_from(request.offset).ok().and_then(|offset| export.bytes.get(offset..));
        let rest = rest.ok_or_else(|| {
            ApiFailure::invalid(format!("invalid offset: the backup has {} bytes", export.bytes.len()))
        })?;
        let content = STANDARD.encode(&rest[..rest.len().min(PART_BYTES)]);
        if is_remote && (1..=PART_BYTES).contains(&rest.len()) {
            info!(revision = %export.backup.revision, "sent a backup to a client");
            let inner = self.inner.clone();
            if let Err(error) = blocking(move || inner.record_download()).await {
                warn!(%error, "failed to record the download of a backup, so the dashboard does not show it");
            }
        }
        Ok(BackupPart { id: export.id.clone(), backup: export.backup.clone(), content })
    }

    async fn start_export(&self) -> Result<Arc<Export>, ApiFailure> {
        self.wait_for_first_key().await;
        let inner = self.inner.clone();
        let export = blocking(move || {
            let state = inner.cluster.state();
            let (header, bytes) = inner.seal_state(&state)?;
            if state.recovery_key().is_none() {
                return Err(BackupError::NoRecoveryKey);
            }
            inner.check_file(&header, &bytes)?;
            let backup = render(header.file_name(), bytes.len() as u64, &header);
            Ok(Arc::new(Export { id: Uuid::new_v4().to_string(), backup, bytes }))
        })
        .await?;
        *self.inner.export.lock() = Some(export.clone());
        let inner = Arc::downgrade(&self.inner);
        let id = export.id.clone();
        task::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            if let Some(inner) = inner.upgrade() {
                inner.export.lock().take_if(|export| export.id == id);
            }
        });
        Ok(export)
    }
}

/// These functions block the thread.
impl Inner {
    fn record_download(&self) -> Result<(), BackupError> {
        // The file would create a lost state directory again.
        if self.cluster.directory().loss().is_none() {
            self.place.write(DOWNLOAD_FILE, Moment(clock::now()).to_string().as_bytes())?;
        }
        Ok(())
    }

    /// Returns when this node last sent a whole backup to another host.
    pub(super) fn last_download(&self) -> Option<Moment> {
        let path = self.place.path().join(DOWNLOAD_FILE);
        pangolin_host::read_optional_file(&path, "the last download of a backup is unknown", str::parse)
    }
}
