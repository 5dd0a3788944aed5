//! `pangolinctl location-database add`, which uploads its file in parts.

use std::{fs::File, io::Read as _, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::Subcommand;
use pangolin_wire::{
    LOCATION_PART_MAX, LocationPart, LocationUpload, StartLocationUpload,
    endpoints::{LOCATION_UPLOAD_TIMEOUT, PutLocationDatabase, PutLocationPart, PutLocationUpload},
};

use crate::{failure::Failure, operations::Declared, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Add(Declared<PutLocationDatabase>),
}

pub(crate) async fn run(
    session: &Session,
    Verb::Add(Declared { mut call, .. }): Verb,
) -> Result<(), Failure> {
    let id = upload(session, Path::new(call.typed("file").unwrap_or_default())).await?;
    call.remove("file");
    call.set("uploadId", id);
    call.run(session).await
}

/// Sends a file in parts. Returns the ID of the upload.
async fn upload(session: &Session, path: &Path) -> Result<String, Failure> {
    let unreadable =
        |error: std::io::Error| Failure::usage(format!("can't read {}: {error}", path.display()));
    // Before it is opened, because a pipe would wait for a writer.
    if !std::fs::metadata(path).map_err(unreadable)?.is_file() {
        return Err(Failure::usage(format!("{} is not a regular file", path.display()))
            .hint("Name the downloaded file, which ends with .mmdb, .mmdb.gz or .tar.gz."));
    }
    let mut file = File::open(path).map_err(unreadable)?;
    let size = file.metadata().map_err(unreadable)?.len();
    let started = session.send(PutLocationUpload, &StartLocationUpload { size }).await?;
    let LocationUpload { upload_id } = session.parse_exact(&started)?;
    for offset in (0..size).step_by(LOCATION_PART_MAX) {
        let mut bytes = vec![0; (size - offset).min(LOCATION_PART_MAX as u64) as usize];
        file.read_exact(&mut bytes).map_err(unreadable)?;
        let part = LocationPart { upload_id: upload_id.clone(), offset, data: STANDARD.encode(bytes) };
        session.request(PutLocationPart, &(), &part, Some(LOCATION_UPLOAD_TIMEOUT)).await?;
    }
    Ok(upload_id)
}
