//! The commands of `pangolinctl postgres` and `pangolinctl valkey` for failovers.

mod adopt;
mod change;
pub(crate) mod show;

use std::time::Duration;

use clap::Subcommand;
use pangolin_core::{NodeId, model::database::Kind};
use pangolin_wire::{
    ClientResponse, DatabaseRole, DatabaseStatus,
    endpoints::{GetDatabase, GetPostgres, GetValkey},
};
use tokio::time::{Instant, sleep};

use crate::{
    confirm::Confirmation,
    escape,
    failure::Failure,
    names, print,
    service::{self, PostgresOptions, ValkeyOptions},
    session::{self, Session},
};

/// Pause between two requests while a command waits.
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub(crate) enum PostgresVerb {
    #[command(flatten)]
    Connection(service::Verb<PostgresOptions>),
    #[command(flatten)]
    Supervision(Verb),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ValkeyVerb {
    #[command(flatten)]
    Connection(service::Verb<ValkeyOptions>),
    #[command(flatten)]
    Supervision(Verb),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Check whether the hosts are ready for `adopt`. The exit code is 1 if something prevents it
    Check {
        /// The node whose data is kept [default: the only one with data]
        #[arg(long, value_name = "NODE")]
        primary: Option<String>,
    },
    /// Create standbys, start automatic failovers, and connect the cluster to the result
    Adopt {
        /// The node whose data is kept [default: the only one with data]
        #[arg(long, value_name = "NODE")]
        primary: Option<String>,
        /// Don't connect the cluster to the database
        #[arg(long)]
        no_connect: bool,
        /// For Valkey: read the password for the cluster's connection from this file, or from stdin with -
        #[arg(long, value_name = "FILE", conflicts_with = "no_connect")]
        password_file: Option<std::path::PathBuf>,
        /// Move the data of the other hosts aside without a question
        #[arg(long, short)]
        yes: bool,
    },
    /// Move the primary to another node without a loss of data
    Switchover {
        /// The next primary [default: the most advanced standby]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
    /// Promote a standby without the help of the primary
    Failover {
        /// The next primary
        #[arg(long, value_name = "NODE")]
        to: String,
        /// Promote it even if it might lack acknowledged writes
        #[arg(long)]
        accept_data_loss: bool,
        /// Skip the confirmation prompt. Required without a terminal
        #[arg(long, short)]
        yes: bool,
    },
    /// Pause automatic failovers, for maintenance of the primary
    Pause,
    /// Resume automatic failovers
    Resume,
    /// Move the data of a node aside, and copy that of the primary
    Rebuild {
        /// Name or ID of the node
        node: String,
        /// Skip the confirmation prompt. Required without a terminal
        #[arg(long, short)]
        yes: bool,
    },
    /// Stop supervising one standby, or the whole database. No data is deleted
    Release {
        /// Name or ID of the standby's node [default: the whole database]
        node: Option<String>,
        /// Skip the confirmation prompt. Required without a terminal
        #[arg(long, short)]
        yes: bool,
    },
}

pub(crate) async fn postgres(session: &Session, verb: PostgresVerb) -> Result<(), Failure> {
    match verb {
        PostgresVerb::Connection(verb) => service::postgres(session, verb).await,
        PostgresVerb::Supervision(verb) => {
            Box::pin(run(Database { session, kind: Kind::Postgres }, verb)).await
        }
    }
}

pub(crate) async fn valkey(session: &Session, verb: ValkeyVerb) -> Result<(), Failure> {
    match verb {
        ValkeyVerb::Connection(verb) => service::valkey(session, verb).await,
        ValkeyVerb::Supervision(verb) => Box::pin(run(Database { session, kind: Kind::Valkey }, verb)).await,
    }
}

async fn run(database: Database<'_>, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Check { primary } => database.check(database.node(primary).await?).await,
        Verb::Adopt { password_file: Some(_), .. } if database.kind == Kind::Postgres => {
            Err(Failure::new("adopt creates its own account in Postgres").hint("Remove --password-file."))
        }
        Verb::Adopt { primary, no_connect, password_file, yes } => {
            let password = password_file.as_deref().map(crate::secret::read_file).transpose()?;
            database.adopt(database.node(primary).await?, !no_connect, password, yes).await
        }
        Verb::Switchover { to } => database.switchover(database.node(to).await?).await,
        Verb::Failover { to, accept_data_loss, yes } => {
            database.failover(names::node(database.session, &to).await?, accept_data_loss, yes).await
        }
        Verb::Pause => database.pause().await,
        Verb::Resume => database.resume().await,
        Verb::Rebuild { node, yes } => {
            database.rebuild(names::node(database.session, &node).await?, yes).await
        }
        Verb::Release { node, yes } => database.release(database.node(node).await?, yes).await,
    }
}

/// Returns which writes might be lost with a node, if it might have the only copy of a supervised database.
pub(crate) async fn loss_by_removal(session: &Session, node: NodeId) -> Option<String> {
    let mut losses = Vec::new();
    for kind in Kind::ALL {
        let Ok(answer) = session.call(GetDatabase(kind)).await else { continue };
        let Ok(status) = session.parse::<DatabaseStatus>(&answer) else { continue };
        let Some(member) = status.members.iter().find(|member| member.node_id == node) else { continue };
        let is_needed = match member.role {
            DatabaseRole::Ports => false,
            _ if status.obstacle.is_some() => true,
            DatabaseRole::Primary => !status.members.iter().any(|other| other.can_be_promoted),
            DatabaseRole::Standby => false,
        };
        if is_needed {
            losses.push(format!(
                "{} might have the only copy of the last writes to {kind}, and no standby can be promoted automatically. \
                 These writes might be lost.",
                member.node
            ));
        }
    }
    (!losses.is_empty()).then(|| losses.join(" "))
}

/// The database of a command.
#[derive(Clone, Copy)]
struct Database<'a> {
    session: &'a Session,
    kind: Kind,
}

impl Database<'_> {
    async fn node(self, name: Option<String>) -> Result<Option<NodeId>, Failure> {
        match name {
            Some(name) => names::node(self.session, &name).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns the connections of the cluster to this kind of database.
    async fn connections(self) -> Result<ClientResponse, Failure> {
        match self.kind {
            Kind::Postgres => self.session.call(GetPostgres).await,
            Kind::Valkey => self.session.call(GetValkey).await,
        }
    }

    /// Returns the status, or fails if the database is not supervised.
    async fn status(self) -> Result<DatabaseStatus, Failure> {
        let status: DatabaseStatus = self.session.parse(&self.session.call(GetDatabase(self.kind)).await?)?;
        if !status.supervised {
            let failure =
                Failure::new(format!("the cluster does not supervise {}", self.kind)).code("conflict");
            return Err(failure.hint(format!("To start, run `pangolinctl {} adopt`.", self.kind.command())));
        }
        Ok(status)
    }

    /// Waits until `is_done` accepts the status. `what` names the change for the error after `limit`.
    async fn wait(
        self,
        what: &str,
        limit: Duration,
        mut is_done: impl FnMut(&DatabaseStatus) -> Result<bool, Failure>,
    ) -> Result<DatabaseStatus, Failure> {
        let began = Instant::now();
        loop {
            let status = self.status().await?;
            if is_done(&status)? {
                return Ok(status);
            }
            if began.elapsed() > limit {
                let message =
                    format!("{what} has not finished within {} s. {}", limit.as_secs(), status.summary);
                let hint = format!("It continues. See `pangolinctl {} status`.", self.kind.command());
                return Err(Failure::unavailable(message).hint(hint));
            }
            // Long waits need no exact time.
            sleep((began.elapsed() / 50).clamp(POLL, POLL * 10)).await;
        }
    }

    /// Prints progress to stderr. With JSON, programs expect only errors and warnings there.
    fn remark(self, text: &str) {
        if !self.session.is_json() {
            print::remark(text);
        }
    }

    /// Prints the result: the status as JSON, or a text.
    fn finish(self, status: &DatabaseStatus, text: &str) -> Result<(), Failure> {
        if self.session.is_json() { print::json(&session::json(status)?) } else { print::line(text) }
    }

    /// Asks before a step that can lose something. Without a terminal, it needs `--yes`.
    fn confirm(self, statement: &str, yes: bool) -> Result<(), Failure> {
        if yes {
            self.remark(&escape::line(statement));
        }
        Confirmation::new(yes).confirm(statement)
    }
}
