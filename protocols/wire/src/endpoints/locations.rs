//! Location databases of the cluster.

use std::{convert::Infallible, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use pangolin_core::values::bytes_text;

use super::declaration::endpoints;
use crate::{
    AddLocationDatabase, LOCATION_PART_MAX, LocationDatabase, LocationDatabaseList, LocationPart,
    LocationUpload, StartLocationUpload,
    operations::{Ask, Cell, Described, Field, Form, Row, State, Subject, Tone},
};

/// Largest body with a part. Base64 needs four bytes for three.
const PART_BODY_MAX: usize = LOCATION_PART_MAX / 2 * 3;
/// Time for a request with a part, and for the check of the file with the wait for its copies.
pub const LOCATION_UPLOAD_TIMEOUT: Duration = Duration::from_secs(180);

endpoints! {
    /// List the location databases of the cluster, and the nodes that have them.
    GetLocationDatabases = GET "/location-databases" { permission: Administrator, response: 200 LocationDatabaseList }
    => "location-database list" of LocationDatabase.lists(|list| list.databases);

    /// Start the upload of a location database.
    PutLocationUpload = PUT "/location-upload"
        { permission: Administrator, body: StartLocationUpload, response: 201 LocationUpload }

    /// Send a part of an upload.
    PutLocationPart = PUT "/location-upload/part"
        { permission: Administrator, body: LocationPart, response: 200 (), body_max: PART_BODY_MAX }

    /// Check an uploaded file, and use it on all nodes.
    /// It replaces the database of the same kind. The response waits until the running nodes have copied it, and has a
    /// warning if a node lacks it.
    PutLocationDatabase = PUT "/location-database"
        { permission: Administrator, body: AddLocationDatabase, response: 200 LocationDatabase, recent_sign_in: true }
    => "location-database add" of LocationDatabase
        .about("Upload a database for all nodes. It replaces the database of the same kind")
        .examples("Examples:
  pangolinctl location-database add GeoLite2-Country.tar.gz
  pangolinctl location-database add dbip-asn-lite.mmdb.gz")
        // The command and the form upload the file first.
        .fields([Field::file("file", "File", |bytes| Ok::<_, Infallible>(BASE64_STANDARD.encode(bytes)))
            .argument().unsent().errors_of("size")
            .help("A database of MaxMind, DB-IP or IPinfo: .mmdb, .mmdb.gz or .tar.gz")
            .hint("At most 256 MiB, or 8 MiB without JavaScript. It can be compressed with gzip.")])
        .slow(LOCATION_UPLOAD_TIMEOUT)
        .prints(|message, database| added(message, &database))
        .form("/dns/locations/upload", || {
            Form::new("Upload a location database", "Database added")
                .introduction("Download a database of MaxMind, DB-IP or IPinfo in the format MMDB, and choose it here.")
                .consequence("All nodes copy the file. It replaces the database of the same kind.")
                .button("Upload the database")
        });

    /// Remove the location database of a kind: `country`, `asn` or `region`.
    /// A file with several kinds is removed for all of them.
    DeleteLocationDatabase(kind: String) = DELETE "/location-database/{kind}"
        { permission: Administrator, response: 200 (), recent_sign_in: true }
    => "location-database remove" of LocationDatabase
        .about("Delete a database from all nodes")
        .asks(Ask::Always, "remove the {kind} database. Rules that need it can then refuse all visitors")
        .form_for("Remove", "/dns/locations/{kind}/remove", |database| {
            Form::new(format!("Remove the {} database", database.kinds.join(" and ")), "Database removed")
                .warning("Rules that need this database can then refuse all visitors from the internet.")
                .consequence("All nodes delete the file. To use it again, you must upload it again.")
                .dangerous()
                .button("Remove the database")
        });
}

impl Described for LocationDatabase {
    fn subject() -> Subject {
        let kinds = [("country", "Countries"), ("asn", "AS numbers"), ("region", "Regions")];
        Subject {
            noun: "location database",
            title: "Location databases",
            key: Some(Field::choice("kind", "Its kind", "KIND", &kinds).argument()),
            pages: &[("DNS", "/dns"), ("Location databases", "/dns/locations")],
            empty: "The cluster has no location databases.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let copies = if self.nodes.is_empty() {
            State::new(Tone::Bad, "on no running node")
        } else if self.missing_nodes.is_empty() {
            State::new(Tone::Good, "on all nodes")
        } else {
            State::new(Tone::Partial, format!("missing on {}", self.missing_nodes.join(", ")))
        };
        // Any of its kinds identifies a database.
        Row::new(self.kinds.first().map_or("", String::as_str))
            .named(self.kinds.join(", "))
            .cell("Kind", Cell::list(&self.kinds))
            .cell("Type", &self.database_type)
            .cell("Built", self.build_date())
            .cell("Size", bytes_text(self.size))
            .on_pages("Nodes", copies)
            .in_terminals("Nodes", self.nodes.join(","))
            .in_terminals("Missing on", self.missing_nodes.join(","))
    }
}

fn added(message: &str, database: &LocationDatabase) -> String {
    let LocationDatabase { database_type, kinds, nodes, .. } = database;
    let nodes = if nodes.is_empty() { "-".to_owned() } else { nodes.join(",") };
    format!(
        "{message}: {database_type} ({}), built on {}. Nodes that use it: {nodes}",
        kinds.join(", "),
        database.build_date()
    )
}
