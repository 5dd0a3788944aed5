//! Connections to Postgres and Valkey.

use super::declaration::endpoints;
use crate::{ConnectService, ServiceList};

endpoints! {
    /// Get the state of the connections to Postgres.
    GetPostgres = GET "/postgres" { permission: Administrator, response: 200 ServiceList }
    /// Connect the cluster to Postgres, or replace the connection.
    /// Every running node tests the connection before it is stored.
    PutPostgres = PUT "/postgres" {
        permission: Administrator, body: ConnectService, response: 200 (), secret_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    /// Disconnect the cluster from Postgres.
    /// The data remains in the database.
    DeletePostgres = DELETE "/postgres"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    /// Get the state of the connections to Valkey.
    GetValkey = GET "/valkey" { permission: Administrator, response: 200 ServiceList }
    /// Connect the cluster to Valkey, or replace the connection.
    /// Every running node tests the connection before it is stored.
    PutValkey = PUT "/valkey" {
        permission: Administrator, body: ConnectService, response: 200 (), secret_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    /// Disconnect the cluster from Valkey.
    DeleteValkey = DELETE "/valkey"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
}
