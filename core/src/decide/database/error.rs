//! Why the leader refuses the operation of an operator, or the report of an agent.

use crate::model::database::Kind;

/// Why an operation is not possible. The text says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OperationError {
    /// The database is not adopted.
    #[error("the cluster does not supervise {0}: run pangolinctl {command} adopt", command = .0.command())]
    NotSupervised(Kind),
    /// A switchover or failover is in progress.
    #[error("the primary of {0} is changing: see pangolinctl {command} status", command = .0.command())]
    PrimaryChanging(Kind),
    /// The database is adopted with another primary.
    #[error("{kind} is already adopted, with the primary {primary}: use switchover")]
    AlreadyAdopted {
        /// The database.
        kind: Kind,
        /// Name of the primary's node.
        primary: String,
    },
    /// The data of the primary was replaced during a pause.
    #[error(
        "{primary} has other data than before the pause, as after pg_upgrade: run pangolinctl {command} release, \
         then adopt",
        command = .kind.command()
    )]
    ForeignData {
        /// The database.
        kind: Kind,
        /// Name of the primary's node.
        primary: String,
    },
    /// The operation is only for standbys.
    #[error("{primary} is the primary: first run pangolinctl {command} switchover", command = .kind.command())]
    IsPrimary {
        /// The database.
        kind: Kind,
        /// Name of the primary's node.
        primary: String,
    },
    /// A finding about a host prevents the operation.
    #[error("{text}. {remedy}")]
    Blocked {
        /// What is wrong.
        text: String,
        /// What the operator can do.
        remedy: String,
    },
    /// An agent no longer reports.
    #[error("an agent has stopped: try again")]
    AgentStopped,
    /// No server can be the first primary.
    #[error("there is no primary")]
    NoPrimary,
    /// The operator has not confirmed that the data of a node is replaced.
    #[error("{node} has {contents}: confirm that this data is moved aside")]
    Unconfirmed {
        /// Name of the node.
        node: String,
        /// What its server contains.
        contents: String,
    },
    /// Failovers are paused.
    #[error("failovers are paused: first run pangolinctl {command} resume", command = .0.command())]
    Paused(Kind),
    /// No suitable standby can take over now.
    #[error("{source}: see pangolinctl {command} status, and try again", command = .kind.command())]
    NotReady {
        /// The database.
        kind: Kind,
        /// The reason.
        source: StandbyError,
    },
    /// The node with this name is drained.
    #[error("{0} is drained: return it to service first")]
    Drained(String),
    /// Only standbys on drained nodes are ready.
    #[error("all standbys are on drained nodes")]
    AllDrained,
    /// The node has no standby with data.
    #[error("{node} has no running standby: see pangolinctl {command} status", command = .kind.command())]
    NoRunningStandby {
        /// The database.
        kind: Kind,
        /// Name of the node.
        node: String,
    },
    /// The failover can lose the data that the text describes.
    #[error("this failover can lose data. {0} To accept this, add --accept-data-loss.")]
    DataLoss(String),
    /// No agent on the node reports a server.
    #[error(
        "{node} has no agent with a {kind}: as root there, run pangolin-agent enable {command}",
        command = .kind.command()
    )]
    NoAgent {
        /// The database.
        kind: Kind,
        /// Name of the node.
        node: String,
    },
}

/// Why a standby can't take over in a switchover now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StandbyError {
    /// The primary, on the node with this name, has not reported its standbys.
    #[error("{0} does not respond")]
    PrimaryNotResponding(String),
    /// Commits wait for no standby yet.
    #[error("no standby has caught up")]
    NoneCaughtUp,
    /// The candidate on the node with this name receives no data.
    #[error("{0} does not follow the primary at the moment")]
    CandidateNotFollowing(String),
    /// The chosen standby can't serve as the primary.
    #[error("{node} can't be promoted, because {reason}")]
    Unfit {
        /// Name of its node.
        node: String,
        /// What it lacks.
        reason: String,
    },
    /// The chosen node has no standby that receives data.
    #[error("{0} is not a standby that follows")]
    NotStandby(String),
    /// No standby can serve as the primary.
    #[error("no standby can be promoted")]
    NoneFit,
}

/// Why the leader does not reply to the report of an agent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// A forwarded report has an unknown key.
    #[error("this agent is not a member")]
    NotMember,
    /// The report comes from a witness.
    #[error("a witness can't have a database")]
    Witness,
    /// The record still has the agent at its node from before a recovery.
    #[error("the cluster was recovered, and is assigning this agent to its new node")]
    Reassigning,
}
