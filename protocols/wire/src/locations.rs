//! The location databases of the cluster, and the upload of their files.

use serde::{Deserialize, Serialize};

use crate::{
    Moment,
    shape::{request, response},
};

/// Largest part of an upload, in bytes. It arrives within the time limit for a body at 400 kbit/s.
pub const LOCATION_PART_MAX: usize = 2 << 20;

request! {
    /// Request body of `PUT /location-upload`.
    StartLocationUpload {
        /// Size of the file in bytes: at most 256 MiB.
        size: u64,
    }

    /// Request body of `PUT /location-upload/part`.
    LocationPart {
        /// ID of the upload.
        upload_id: String,
        /// Position of the part in the file, in bytes. Send the parts in their order.
        offset: u64,
        /// At most 2 MiB of the file, in Base64.
        data: String,
    }

    /// Request body of `PUT /location-database`.
    AddLocationDatabase {
        /// ID of a complete upload.
        upload_id: String,
    }
}

response! {
    /// Response to `PUT /location-upload`.
    LocationUpload {
        /// Names the upload in further requests, at any data node.
        upload_id: String,
    }

    /// Response to `GET /location-databases`.
    LocationDatabaseList {
        /// The databases of the cluster, without the files in `dns.regions` of a host.
        databases: Vec<LocationDatabase>,
    }

    /// A location database of the cluster.
    LocationDatabase {
        /// What the nodes use it for: `country`, `asn` or `region`.
        kinds: Vec<String>,
        /// The type that its provider has written into it, such as `GeoLite2-Country`.
        database_type: String,
        /// When its provider has built it.
        built_at: Moment,
        /// Size of the file in bytes.
        size: u64,
        /// SHA-256 of the file.
        sha256: String,
        /// Names of the data nodes that have the file and use it.
        nodes: Vec<String>,
        /// Names of the other data nodes: they have not copied it yet, or don't respond.
        missing_nodes: Vec<String>,
    }
}

impl LocationDatabase {
    /// Returns the day of [`Self::built_at`] in UTC, such as `2026-11-21`.
    #[must_use]
    pub fn build_date(&self) -> String {
        self.built_at.to_string().chars().take_while(|letter| *letter != 'T').collect()
    }
}
