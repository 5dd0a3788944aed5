//! `pangolinctl location-database`: the databases with the countries and AS numbers of addresses.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use clap::Subcommand;
use pangolin_core::values::bytes_text;
use pangolin_wire::{
    AddLocationDatabase, LOCATION_PART_MAX, LocationDatabase, LocationDatabaseList, LocationPart,
    LocationUpload, StartLocationUpload,
    endpoints::{
        DeleteLocationDatabase, GetLocationDatabases, PutLocationDatabase, PutLocationPart, PutLocationUpload,
    },
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    print::{self, cell},
    session::Session,
};

/// Time for a request with a part, and for the check of the file with the wait for its copies.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Upload a database for all nodes. It replaces the database of the same kind
    #[command(after_help = "Examples:
  pangolinctl location-database add GeoLite2-Country.tar.gz
  pangolinctl location-database add dbip-asn-lite.mmdb.gz")]
    Add {
        /// A database of MaxMind, DB-IP or IPinfo: .mmdb, .mmdb.gz or .tar.gz
        file: PathBuf,
    },
    /// List the databases, and the nodes that have them
    List,
    /// Delete a database from all nodes
    Remove {
        /// Its kind
        #[arg(value_parser = ["country", "asn", "region"], ignore_case = true)]
        kind: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Add { file } => {
            let request = AddLocationDatabase { upload_id: upload(session, &file).await? };
            let answer = session.request(PutLocationDatabase, &(), &request, Some(REQUEST_TIMEOUT)).await?;
            session.show(&answer, |database: LocationDatabase| {
                format!(
                    "{}: {} ({}), built on {}. Nodes that use it: {}",
                    answer.message,
                    database.database_type,
                    database.kinds.join(", "),
                    database.build_date(),
                    print::list(&database.nodes)
                )
            })
        }
        Verb::List => session.show(&session.call(GetLocationDatabases).await?, table),
        Verb::Remove { kind, confirmation } => {
            confirmation.ask(&format!(
                "remove the {kind} database. Rules that need it can then refuse all visitors"
            ))?;
            session.done(&session.call(DeleteLocationDatabase(kind)).await?)
        }
    }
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
        session.request(PutLocationPart, &(), &part, Some(REQUEST_TIMEOUT)).await?;
    }
    Ok(upload_id)
}

fn table(list: LocationDatabaseList) -> String {
    if list.databases.is_empty() {
        return "the cluster has no location databases: add one with `pangolinctl location-database add FILE`"
            .to_owned();
    }
    let rows = list.databases.iter().map(|database| {
        [
            cell(database.kinds.join(", ")),
            cell(&database.database_type),
            cell(database.build_date()),
            cell(bytes_text(database.size)),
            cell(print::list(&database.nodes)),
            cell(print::list(&database.missing_nodes)),
        ]
    });
    print::table(["KIND", "TYPE", "BUILT", "SIZE", "NODES", "MISSING ON"], rows)
}
