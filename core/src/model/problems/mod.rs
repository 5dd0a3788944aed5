//! A problem, with its kind and severity.

mod actions;
mod json_only;
mod org_texts;
mod recorded;
mod remedy;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::{
    actions::{Advice, RemedyAction, TargetCorrection},
    org_texts::OrgTexts,
    recorded::*,
    remedy::{Page, PageScope, Remedy},
};
use crate::{
    model::decision::Subject,
    values::{ResourceId, Timestamp},
};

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
    /// A gateway does not work, profiles are outdated, or a resource needs the VPN while it is off.
    Vpn = "vpn",
    /// A site has spare connectors, but only one of its connectors is connected, or a spare does not allow a network.
    Spare = "spare",
    /// A node or a connector refuses visitors, because it has reached a limit.
    Capacity = "capacity",
    /// A floating address does not work, or could not move.
    Floating = "floating",
    /// No node was running. It is recorded after their return, with its start and its end in one command.
    Downtime = "downtime",
    /// A client of OpenID Connect has no secret, or does not receive its logouts.
    Oidc = "oidc",
    /// Nodes can't read the decisions of CrowdSec, or there are too many.
    CrowdSec = "crowdsec",
    /// A temporary change is overdue, or its revert had conflicts.
    Deadline = "deadline",
    /// A block list can't be refreshed, or nodes lack it.
    BlockList = "block_list",
    /// A connector or an agent is too old. It needs feature level 8.
    Version = "version",
    /// An API key expires soon, or has just expired. Only keys of feature level 8 expire.
    ApiKey = "api_key",
}

impl ProblemKind {
    /// Returns whether it is about a service that a practice copy does not use.
    pub(crate) fn is_about_outside_service(self) -> bool {
        matches!(
            self,
            Self::Alert
                | Self::BlockList
                | Self::CrowdSec
                | Self::Database
                | Self::Delegation
                | Self::DnsProvider
                | Self::Floating
                | Self::Mail
                | Self::Postgres
                | Self::Provider
                | Self::Valkey
        )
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
    /// Resources that visitors can't use because of it, completely or for some names, paths or ports.
    pub fails: Vec<ResourceId>,
    /// Resources that still work, but are at risk or have lost a reserve.
    pub degrades: Vec<ResourceId>,
    /// The remedy with its actions, if it has any. The state keeps it apart from the recorded problem.
    #[serde(default, with = "json_only")]
    pub advice: Option<Advice>,
    /// What its organisation reads in an explanation. `None`: no details, as for recorded problems and those from a leader of 0.7.
    #[serde(default, with = "json_only")]
    pub org_texts: Option<OrgTexts>,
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
            advice: None,
            org_texts: None,
        }
    }

    /// Adds the action whose command is in the remedy, if there is one.
    #[must_use]
    pub fn with_advice(self, advice: impl Into<Option<Advice>>) -> Self {
        Self { advice: advice.into(), ..self }
    }

    /// Appends remedies to the text, which pages then show with buttons instead.
    #[must_use]
    pub(crate) fn with_remedies(mut self, remedies: impl IntoIterator<Item = Remedy>) -> Self {
        for remedy in remedies {
            let text = self.remedy.clone();
            self.remedy = format!("{text} {remedy}.").trim_start().to_owned();
            let advice = self.advice.get_or_insert(Advice { text, actions: Vec::new() });
            advice.actions.push(RemedyAction::Open(remedy));
        }
        self
    }

    /// Adds a resource to those that fail or are degraded, unless another of its names has just added it.
    pub(crate) fn affect(&mut self, id: ResourceId, fails: bool) {
        let list = if fails { &mut self.fails } else { &mut self.degrades };
        if list.last() != Some(&id) {
            list.push(id);
        }
    }

    /// Makes the problem critical if the condition is true.
    #[must_use]
    pub fn critical_if(self, condition: bool) -> Self {
        Self { severity: if condition { Severity::Critical } else { self.severity }, ..self }
    }
}

impl fmt::Display for ClusterProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}. {}", self.summary, self.cause.trim_end_matches('.'), self.remedy)
    }
}
