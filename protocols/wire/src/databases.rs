//! Failover of Postgres and Valkey.

use std::{collections::BTreeSet, fmt};

pub use pangolin_core::decide::database::{
    forecast::{DatabaseEffect, DatabaseForecast},
    overview::{DatabaseEpoch, DatabaseFinding, DatabaseMember, DatabasePhase, DatabaseRole, DatabaseStatus},
};
use pangolin_core::{NodeId, model::database::Durability};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::shape::{request, response};

/// Request body of `POST /database/{database}/adopt`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdoptDatabase {
    /// The first primary. By default, the only node with data.
    pub primary: Option<NodeId>,
    /// The nodes whose data can be moved aside.
    #[serde(default)]
    pub replace: BTreeSet<NodeId>,
    /// Only for Postgres: create the role and the database `pangolin_cluster`, or change the password of this role. Use 24
    /// to 128 random letters and digits. Only a SCRAM verifier is stored.
    pub password: Option<String>,
}

impl fmt::Debug for AdoptDatabase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdoptDatabase").finish_non_exhaustive()
    }
}

request! {
    /// Request body of `POST /database/{database}/switchover`.
    DatabaseSwitchover {
        /// The next primary. By default, the most advanced standby.
        to: Option<NodeId>,
        /// Do nothing if this epoch has ended. With it, a repeated request does not switch twice.
        epoch: Option<u64>,
    }

    /// Request body of `POST /database/{database}/failover`.
    DatabaseFailover {
        /// The next primary.
        to: NodeId,
        /// Promote it even if it might lack acknowledged writes.
        #[serde(default)]
        accept_data_loss: bool,
    }

    /// Request body of `POST /database/{database}/rebuild`.
    DatabaseRebuild {
        /// The node that gets a new copy.
        node: NodeId,
    }

    /// Request body of `POST /database/{database}/release`.
    DatabaseRelease {
        /// The standby. By default, the whole database is released.
        node: Option<NodeId>,
    }

    /// Request body of `POST /database/{database}/settings`.
    DatabaseSettings {
        /// Only for Postgres: what commits do without a standby.
        durability: Durability,
    }
}

response! {
    /// Response to `GET /database/{database}/check`.
    DatabaseCheck {
        /// Whether the database is already adopted.
        supervised: bool,
        /// Name of the primary, if it is clear.
        primary: Option<String>,
        /// Names of the nodes that get a standby.
        standbys: Vec<String>,
        /// Those of them whose own data is moved aside.
        replaced: Vec<ReplacedData>,
        /// Names of the data nodes without an agent.
        without_agent: Vec<String>,
        /// What is wrong.
        findings: Vec<DatabaseFinding>,
    }

    /// Data that `adopt` moves aside.
    ReplacedData {
        /// ID of its node.
        node_id: NodeId,
        /// Name of its node.
        node: String,
        /// What it contains.
        contents: String,
    }

    /// Response to `GET /database/{database}/failover`.
    FailoverLoss {
        /// What might be lost; none = no acknowledged write.
        possible_loss: Option<String>,
    }
}
