//! Failover of Postgres and Valkey.

use pangolin_core::{
    NodeId,
    model::database::{Durability, Kind},
};
use schemars::{JsonSchema as _, Schema, SchemaGenerator};

use super::{
    declaration::endpoints,
    parameter::{Parameter, ParameterError, query},
};
use crate::{
    AdoptDatabase, DatabaseCheck, DatabaseFailover, DatabaseRebuild, DatabaseRelease, DatabaseSettings,
    DatabaseStatus, DatabaseSwitchover, FailoverLoss,
    operations::{Field, Need},
};

impl Parameter for Kind {
    fn parse(name: &str, text: &str) -> Result<Self, ParameterError> {
        Self::named(text).ok_or_else(|| ParameterError {
            name: name.to_owned(),
            message: format!("invalid {name}: use postgres or valkey"),
        })
    }

    fn text(&self) -> Option<String> {
        Some(self.command().to_owned())
    }

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        Self::json_schema(generator)
    }
}

query! {
    /// Selects the first primary.
    #[derive(Default)]
    DatabaseCheckQuery {
        /// ID of the node. By default, the only node with data.
        "primary" primary: Option<NodeId>,
    }
}

query! {
    /// Selects the next primary.
    FailoverQuery {
        /// ID of the node.
        "to" to: NodeId,
    }
}

endpoints! {
    /// Get the primary and the standbys of Postgres or Valkey.
    GetDatabase(database: Kind) = GET "/database/{database}"
        { permission: Administrator, response: 200 DatabaseStatus }
    /// Check whether the cluster can adopt a database.
    GetDatabaseCheck(database: Kind) = GET "/database/{database}/check"
        { permission: Administrator, query: DatabaseCheckQuery, response: 200 DatabaseCheck }
    /// Start to supervise a database.
    /// The agents then create the standbys.
    PostDatabaseAdopt(database: Kind) = POST "/database/{database}/adopt" {
        permission: Administrator, body: AdoptDatabase, response: 200 (), secret_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    /// Start a switchover, which loses no data.
    PostDatabaseSwitchover(database: Kind) = POST "/database/{database}/switchover"
        { permission: Administrator, body: DatabaseSwitchover, response: 200 (), waits_for_postgres: false }
    /// Get what a failover to a node might lose.
    GetDatabaseFailover(database: Kind) = GET "/database/{database}/failover"
        { permission: Administrator, query: FailoverQuery, response: 200 FailoverLoss }
    /// Start to promote a standby without the help of the primary.
    PostDatabaseFailover(database: Kind) = POST "/database/{database}/failover"
        { permission: Administrator, body: DatabaseFailover, response: 200 (), waits_for_postgres: false }
    /// Pause automatic failovers.
    /// The pause is in effect when the status contains `primaryIsCurrent`.
    PostDatabasePause(database: Kind) = POST "/database/{database}/pause"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    /// Resume automatic failovers.
    PostDatabaseResume(database: Kind) = POST "/database/{database}/resume"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    /// Move the data of a node aside, and copy that of the primary.
    PostDatabaseRebuild(database: Kind) = POST "/database/{database}/rebuild"
        { permission: Administrator, body: DatabaseRebuild, response: 200 (), waits_for_postgres: false }
    /// Stop supervising one standby, or the whole database.
    PostDatabaseRelease(database: Kind) = POST "/database/{database}/release"
        { permission: Administrator, body: DatabaseRelease, response: 200 (), waits_for_postgres: false }
    /// Set what commits do without a standby.
    PostDatabaseSettings(database: Kind) = POST "/database/{database}/settings"
        { permission: Administrator, body: DatabaseSettings, response: 200 (), waits_for_postgres: false }
    => "postgres set"
        .about("Set what commits do while no standby follows the primary")
        .fields([Field::text("database", "Database", "").only_in_forms(), durability()])
        .completes(|values| values["database"] = Kind::Postgres.command().into());
}

fn durability() -> Field {
    let choices = [
        (Durability::Prefer, "Continue on the primary alone. No other node is then promoted automatically"),
        (Durability::Require, "Wait for a standby"),
    ];
    Field::choice("durability", "What commits do without a standby", "DURABILITY", &choices)
        .need(Need::Always)
}
