//! Location databases of the cluster.

use super::declaration::endpoints;
use crate::{
    AddLocationDatabase, LOCATION_PART_MAX, LocationDatabase, LocationDatabaseList, LocationPart,
    LocationUpload, StartLocationUpload,
};

/// Largest body with a part. Base64 needs four bytes for three.
const PART_BODY_MAX: usize = LOCATION_PART_MAX / 2 * 3;

endpoints! {
    /// List the location databases of the cluster, and the nodes that have them.
    GetLocationDatabases = GET "/location-databases" { permission: Administrator, response: 200 LocationDatabaseList }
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
    /// Remove the location database of a kind: `country`, `asn` or `region`.
    /// A file with several kinds is removed for all of them.
    DeleteLocationDatabase(kind: String) = DELETE "/location-database/{kind}"
        { permission: Administrator, response: 200 (), recent_sign_in: true }
}
