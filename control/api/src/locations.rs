//! What the API needs from the node for the upload of location databases.

use futures_util::future::BoxFuture;
use pangolin_core::model::LocationFiles;
use pangolin_wire::LocationPart;

use crate::failure::ApiFailure;

/// Receives files. Each data node accepts the requests for every upload, because a client can reach another one each time.
pub trait LocationPort: Send + Sync {
    /// Starts an upload of `size` bytes. Returns its ID.
    fn start_upload(&self, size: u64) -> BoxFuture<'_, Result<String, ApiFailure>>;

    /// Stores a part. A repeated part has no further effect.
    fn write_part(&self, part: LocationPart) -> BoxFuture<'_, Result<(), ApiFailure>>;

    /// Checks a complete upload, and keeps its file. Returns the entries for the settings.
    fn finish_upload(&self, upload_id: String) -> BoxFuture<'_, Result<LocationFiles, ApiFailure>>;
}
