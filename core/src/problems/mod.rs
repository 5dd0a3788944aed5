//! Problems: everything that is broken, or about to break.
//!
//! [`problems`] returns the one list that `status`, `why`, the API, metrics and alerts show. A new check is one more case
//! of this function. The leader records the start and the end of each problem in the log ([`recorded`]).

mod addresses;
pub mod alerts;
mod applications;
mod blueprints;
mod certificates;
mod clocks;
mod databases;
mod delegation;
mod dns_providers;
mod hidden_names;
mod nodes;
mod outdated;
pub mod recorded;
mod rules;
mod services;
mod state_size;
pub mod summary;
pub mod tracker;
mod traefik;
pub mod what_if;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

pub use clocks::CLOCK_DIFFERENCE_MAX;
pub use delegation::failover_note;
pub use dns_providers::provider_notes;
pub use hidden_names::hidden_name_id;
pub(crate) use hidden_names::hiding_records;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    access::principal::Principal,
    cluster::{
        new_address::{new_addresses, with_new_addresses},
        observation::{Observations, Report},
    },
    database::{self, Reports},
    feature::{self, FeatureLevel},
    id::{NodeId, ResourceId},
    state::ClusterState,
    time::Timestamp,
    why::decision::Subject,
};

/// Everything from which one node derives the problems.
#[derive(Clone, Debug)]
pub struct Situation {
    /// The replicated state.
    pub state: ClusterState,
    /// The reports of the nodes.
    pub seen: Observations,
    /// The steady clock of this node, for the age of reports.
    pub now: Timestamp,
    /// The wall clock of this node.
    pub clock: Timestamp,
    /// This node.
    pub node: NodeId,
    /// The voters of Raft.
    pub voters: BTreeSet<NodeId>,
    /// Whether this node is in contact with a leader, or is the leader of a majority.
    pub has_leader: bool,
    /// How many milliseconds the wall clock of each node is ahead of `now`.
    pub clocks: BTreeMap<NodeId, i64>,
    /// The reports of the agents of supervised databases. Only the leader has them.
    pub agents: BTreeMap<database::Kind, Reports>,
    /// Length of the encoded state, in bytes.
    pub state_size: usize,
}

impl Situation {
    /// Returns whether there is a leader, or enough voters respond to elect one.
    #[must_use]
    pub fn has_majority(&self) -> bool {
        self.has_leader || self.can_elect()
    }

    fn can_elect(&self) -> bool {
        self.voters.iter().filter(|id| self.can_vote(**id)).count() > self.voters.len() / 2
    }

    /// Returns whether a node runs, and at least one other node reaches it.
    #[must_use]
    pub fn responds(&self, node: NodeId) -> bool {
        let own = self.seen.fresh(self.now).find(|(id, _)| *id == self.node);
        // The last reports of nodes that have failed together still confirm each other.
        let is_lost =
            |id: &NodeId| own.and_then(|(_, own)| own.peers.get(id)).is_some_and(|seen| !seen.alive);
        let reports = self.seen.fresh(self.now).filter(|(id, _)| !is_lost(id));
        let opinions = reports.filter_map(|(_, report)| report.peers.get(&node));
        let best = opinions.map(|seen| seen.alive).max();
        node == self.node || best.unwrap_or_else(|| self.seen.fresh(self.now).any(|(id, _)| id == node))
    }

    /// Returns the current reports of the nodes that respond.
    pub fn reports(&self) -> impl Iterator<Item = (NodeId, &Report)> {
        self.seen.fresh(self.now).filter(|(node, _)| self.responds(*node))
    }

    /// Returns the name of a node.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.state.node_name(node).to_string()
    }

    /// Returns the names of nodes as a text: `n1, n2 and n3`.
    #[must_use]
    pub fn names_of(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        list_in_words(&nodes.into_iter().map(|node| self.name_of(node)).collect::<Vec<_>>())
    }
}

/// Returns `a`, `a and b`, or `a, b and c`.
#[must_use]
pub fn list_in_words(items: &[String]) -> String {
    match items {
        [] => String::new(),
        [only] => only.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something is about to fail, or a reserve is lost.
    Warning,
    /// Something fails now, for visitors or for operators.
    Critical,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// Kinds of problems. They are stored, so new variants are only appended. Causes come before their effects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ProblemKind {
            $($(#[$doc])* $kind,)*
        }

        impl ProblemKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// Returns the name in the API, in metrics and in alerts.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }
        }
    };
}

kinds! {
    /// The cluster has no leader.
    Quorum = "quorum",
    /// A node does not respond.
    Node = "node",
    /// Some nodes can't reach a node that runs.
    NodeConnection = "node_connection",
    /// A public port of a node can't be reached.
    BlockedPort = "blocked_port",
    /// A node can't open the port of a resource.
    ClosedPort = "closed_port",
    /// The firewall of a node drops packets inside the tunnels.
    TunnelFirewall = "tunnel_firewall",
    /// The clock of a node is wrong.
    Clock = "clock",
    /// The disk of a node is full, or almost full.
    Disk = "disk",
    /// The parent zone lacks nodes, or names hosts that are not nodes.
    Delegation = "delegation",
    /// No node has a tunnel to a site.
    Site = "site",
    /// Targets of a resource fail.
    Application = "application",
    /// A resource or one of its ports has no target.
    MissingTarget = "missing_target",
    /// A certificate is missing, or is not renewed.
    Certificate = "certificate",
    /// A node can't create or copy its backups.
    Backup = "backup",
    /// Nodes can't use Postgres.
    Postgres = "postgres",
    /// Nodes can't use Valkey.
    Valkey = "valkey",
    /// The mail server fails.
    Mail = "mail",
    /// An identity provider fails.
    Provider = "provider",
    /// Alerts can't be delivered.
    Alert = "alert",
    /// A node can't use Traefik, or a resource can't be served through it.
    Traefik = "traefik",
    /// A supervised database has no primary, or its standbys could not replace it.
    Database = "database",
    /// A site declares something that is refused, or that is in conflict with a restriction.
    Blueprint = "blueprint",
    /// The state of the cluster is full, or almost full.
    State = "state",
    /// A resource refuses visitors, because no node can evaluate one of its rules.
    Rule = "rule",
    /// The leader can't keep the records of a zone at its DNS provider.
    DnsProvider = "dns_provider",
}

impl ProblemKind {
    /// Returns the most similar kind that all nodes know. They read kinds from the log, and from the leader.
    fn at_level(self, level: FeatureLevel) -> Self {
        match self {
            Self::State if level < feature::FOURTH => Self::Disk,
            Self::Rule if level < feature::FOURTH => Self::Application,
            kind => kind,
        }
    }
}

/// Something that is broken, or about to break.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterProblem {
    /// Identifies the problem while it lasts, and when it returns: the kind, a colon, and what has the problem.
    pub id: String,
    /// The kind.
    pub kind: ProblemKind,
    /// How urgent it is.
    pub severity: Severity,
    /// The object that has the problem. Members of its organisation can read the problem.
    pub subject: Subject,
    /// What is wrong, without a full stop: `site acme/home is offline`.
    pub summary: String,
    /// Why, without a full stop.
    pub cause: String,
    /// What to do, as whole sentences.
    pub remedy: String,
    /// Wall-clock time of the start, if it is known.
    pub since: Option<Timestamp>,
    /// Resources that visitors can't use because of it, completely or for some paths or ports.
    pub fails: Vec<ResourceId>,
    /// Resources that still work, but are at risk or have lost a reserve.
    pub degrades: Vec<ResourceId>,
}

/// The texts of a problem: what is wrong, why, and what to do.
pub type Texts = (String, String, String);

impl ClusterProblem {
    /// Returns a warning that affects no resource. `key` distinguishes it from other problems of this kind.
    #[must_use]
    pub fn warning(kind: ProblemKind, key: impl fmt::Display, subject: Subject, texts: Texts) -> Self {
        let (summary, cause, remedy) = texts;
        Self {
            id: format!("{}:{key}", kind.as_str()),
            kind,
            severity: Severity::Warning,
            subject,
            summary,
            cause,
            remedy,
            since: None,
            fails: Vec::new(),
            degrades: Vec::new(),
        }
    }

    /// Makes the problem critical if the condition is true.
    #[must_use]
    pub fn critical_if(self, condition: bool) -> Self {
        Self { severity: if condition { Severity::Critical } else { self.severity }, ..self }
    }

    /// Returns whether `principal` can read the problem.
    #[must_use]
    pub fn is_visible_to(&self, principal: &Principal) -> bool {
        principal.can_read_cluster() || self.subject.org.as_ref().is_some_and(|org| principal.can_read(org))
    }
}

impl fmt::Display for ClusterProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}. {}", self.summary, self.cause.trim_end_matches('.'), self.remedy)
    }
}

/// Returns all problems, the most urgent first.
#[must_use]
pub fn problems(situation: &Situation) -> Vec<ClusterProblem> {
    let checks: &[fn(&Situation) -> Vec<ClusterProblem>] = &[
        nodes::quorum,
        nodes::connections,
        outdated::nodes,
        nodes::blocked_ports,
        nodes::hosts,
        clocks::wrong_clocks,
        clocks::cluster_time,
        delegation::zones,
        dns_providers::connections,
        certificates::certificates,
        certificates::accounts,
        hidden_names::records,
        hidden_names::at_providers,
        applications::sites_and_applications,
        applications::unused_ports,
        blueprints::refusals,
        services::backups,
        services::databases,
        services::sign_in,
        alerts::failing_channels,
        traefik::nodes,
        traefik::overlaps,
        databases::supervised,
        state_size::nearly_full,
        rules::without_database,
    ];
    let moved = new_addresses(&situation.state, &situation.seen, situation.now);
    let actual = Situation { state: with_new_addresses(&situation.state, &moved), ..situation.clone() };
    let mut found: Vec<ClusterProblem> = checks.iter().flat_map(|check| check(&actual)).collect();
    addresses::add_new_addresses(situation, &moved, &mut found);
    found
        .iter_mut()
        .for_each(|problem| problem.kind = problem.kind.at_level(situation.state.feature_level()));
    found.sort_by(|a, b| order(a).cmp(&order(b)));
    found
}

/// Returns the problems that the field `remarks` of the status also contains, for programs that read it.
#[must_use]
pub fn remarks(situation: &Situation) -> Vec<String> {
    let checks = [
        nodes::connections,
        nodes::hosts,
        clocks::wrong_clocks,
        applications::unused_ports,
        services::sign_in,
    ];
    let found = checks.iter().flat_map(|check| check(situation));
    found.filter(|problem| problem.kind != ProblemKind::Node).map(|problem| problem.to_string()).collect()
}

fn order(problem: &ClusterProblem) -> (Reverse<Severity>, ProblemKind, &str, &str) {
    (Reverse(problem.severity), problem.kind, &problem.subject.name, &problem.id)
}
