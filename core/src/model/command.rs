//! Commands: the entries of the replicated log.
//!
//! Architecture invariant: new variants are only appended, and existing ones never change their meaning, because nodes
//! of two versions apply the same log. `tests/golden.rs` checks the encoding.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        Batch,
        access::{
            AccessChange, AccountChange, Confirmation, DeviceChange, IdentityChange, OidcChange,
            PeopleChange, VpnChange,
        },
        alerts::AlertsChange,
        certificates::CertificatesChange,
        cluster::{keyring::KeyringChange, node_authority::AuthorityChange, tunnels::TunnelsChange},
        database::DatabaseChange,
        decision::{LINKS_MAX, MESSAGE_MAX, REASON_MAX},
        dns::DnsChange,
        dns_provider::ProviderChange,
        floating::FloatingChange,
        record::{
            AdminState, Authority, Digest, JoinToken, NodeHealth, NodeSpec, RecoveryPublic, Sealed, Settings,
            TunnelKey,
        },
    },
    values::{
        CertificateId, Epoch, HostName, NodeId, RequestId, Revision, SiteId, Slug, Timestamp, TokenId,
        UserId, cut,
        feature::{self, FeatureLevel},
    },
};

/// The user or program that caused a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// A person or program with administrator rights that uses the local socket of a node.
    Operator(String),
    /// An API key.
    ApiKey(String),
    /// A user.
    User(UserId),
    /// The leader, automatically.
    Leader(NodeId),
    /// A node, automatically.
    Node(NodeId),
    /// A site's connector.
    Connector(SiteId),
}

impl Actor {
    /// Returns whether a person or a program caused the command. Otherwise, the cluster decided automatically.
    #[must_use]
    pub fn is_operator(&self) -> bool {
        matches!(self, Self::Operator(_) | Self::ApiKey(_) | Self::User(_))
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator(name) => write!(f, "operator {name}"),
            Self::ApiKey(id) => write!(f, "API key {id}"),
            Self::User(id) => write!(f, "user {id}"),
            Self::Leader(id) => write!(f, "leader (node {id})"),
            Self::Node(id) => write!(f, "node {id}"),
            Self::Connector(id) => write!(f, "connector of site {id}"),
        }
    }
}

/// The reason of a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredCause", into = "StoredCause")]
pub struct Cause {
    /// The user or program that caused it.
    pub actor: Actor,
    /// Reason, as a text for operators. For automatic decisions: what was observed, by which nodes, and since when.
    pub reason: String,
    /// Earlier decisions that led to this one, most direct first.
    pub because: Vec<Revision>,
    /// What an operator has written about the change, such as a commit. Only from feature level 8 on.
    pub message: Option<String>,
}

/// The stored form of [`Cause`]. It can't get another field, so the message follows the reason.
#[derive(Serialize, Deserialize)]
struct StoredCause {
    actor: Actor,
    reason: String,
    because: Vec<Revision>,
}

/// Ends the reason in a [`StoredCause`] with a message. No request line contains it.
const BEFORE_MESSAGE: char = '\0';

impl From<Cause> for StoredCause {
    fn from(Cause { actor, mut reason, because, message }: Cause) -> Self {
        if let Some(message) = message {
            reason.push(BEFORE_MESSAGE);
            reason.push_str(&message);
        }
        Self { actor, reason, because }
    }
}

impl From<StoredCause> for Cause {
    fn from(StoredCause { actor, reason, because }: StoredCause) -> Self {
        let (reason, message) = match reason.split_once(BEFORE_MESSAGE) {
            Some((reason, message)) if actor.is_operator() => (reason.to_owned(), Some(message.to_owned())),
            _ => (reason, None),
        };
        Self { actor, reason, because, message }
    }
}

impl Cause {
    /// Returns the cause within the limits of a decision. The result depends only on the stored form.
    pub(crate) fn limited(&self, level: FeatureLevel) -> Self {
        let mut stored = StoredCause::from(self.clone());
        stored.because.truncate(LINKS_MAX);
        if level < feature::EIGHTH {
            stored.reason = cut(&stored.reason, REASON_MAX);
        }
        let Self { actor, reason, because, message } = stored.into();
        let message = message.map(|message| cut(&message, MESSAGE_MAX));
        Self { actor, reason: cut(&reason, REASON_MAX), because, message }
    }

    /// Creates a cause without earlier decisions.
    pub fn new(actor: Actor, reason: impl Into<String>) -> Self {
        Self { actor, reason: reason.into(), because: Vec::new(), message: None }
    }

    /// Adds earlier decisions that led to this one.
    #[must_use]
    pub fn because(mut self, decisions: impl IntoIterator<Item = Revision>) -> Self {
        for revision in decisions {
            if !self.because.contains(&revision) {
                self.because.push(revision);
            }
        }
        self
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.actor, self.reason)?;
        self.message.iter().try_for_each(|message| write!(f, ", message {message:?}"))
    }
}

/// Condition that must still be true when a command is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fence {
    /// No condition.
    #[default]
    None,
    /// The leader of this term is still the leader.
    Term(u64),
    /// The leader of this term is still the leader, and the site's placement still has this epoch.
    Placement {
        /// Term of the leader that made the decision.
        term: u64,
        /// The site.
        site: SiteId,
        /// Epoch on which the decision is based.
        epoch: Epoch,
    },
    /// The user is not suspended, and has the same credentials and sessions. See
    /// [`ClusterState::account_fence`](crate::ClusterState::account_fence).
    Account {
        /// The user.
        user: UserId,
        /// The revision at which the password, the passkey or the session of the user was checked.
        proved: Revision,
    },
    /// A connector of the site still has this secret.
    Connector {
        /// The site.
        site: SiteId,
        /// SHA-256 of the secret.
        secret: Digest,
    },
}

/// A command, as proposed for the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// ID of the request, so that it is applied only once. `None` for decisions of the leader, which have a fence.
    pub request: Option<RequestId>,
    /// Time of the proposal. An earlier time than that of the state has no effect.
    pub at: Timestamp,
    /// Reason.
    pub cause: Cause,
    /// Condition that must still be true.
    pub fence: Fence,
    /// The change itself.
    pub body: Body,
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.body.name(), self.cause)
    }
}

/// The change that a command makes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum Body {
    /// `init` created the cluster with its first node.
    ClusterCreated(Box<ClusterCreated>),
    /// A new leader has started its tasks.
    LeaderStarted {
        /// Raft term.
        term: u64,
        /// The leader.
        node: NodeId,
    },
    /// A join token was created.
    TokenCreated(Box<JoinToken>),
    /// A join token was revoked.
    TokenRevoked(TokenId),
    /// A node has joined. Uses up the join token in the same step.
    NodeAdmitted(Box<NodeAdmitted>),
    /// A node has reported changed properties, such as addresses, ports or its version.
    NodeChanged {
        /// The node.
        node: NodeId,
        /// New properties. Name, role and certificate key can't change.
        spec: Box<NodeSpec>,
    },
    /// An operator has changed the `admin` state of a node.
    NodeAdmin {
        /// The node.
        node: NodeId,
        /// New state.
        admin: AdminState,
    },
    /// The leader has marked a node as up or down.
    NodeVerdict {
        /// The node.
        node: NodeId,
        /// New state.
        verdict: NodeHealth,
    },
    /// A node has left permanently.
    NodeRemoved(NodeId),
    /// A site was placed on a node.
    SitePlaced {
        /// The site.
        site: SiteId,
        /// The node that should have the site's tunnel.
        home: NodeId,
        /// The nodes to which the tunnel moves if the home fails, best first.
        standbys: Vec<NodeId>,
    },
    /// A connector has registered with a new key or version.
    ConnectorRegistered {
        /// The site.
        site: SiteId,
        /// Its WireGuard key.
        tunnel_key: TunnelKey,
        /// Its version.
        version: String,
        /// Whether it keeps tunnels to several nodes at once.
        multi_homed: bool,
    },
    /// A certificate was issued.
    CertificateIssued(Box<CertificateIssued>),
    /// Every node supports this feature level. From now on it can be used, and older versions can't join.
    FeatureLevelRaised(FeatureLevel),
    /// A step of a rolling upgrade.
    Upgrade(UpgradeChange),
    /// The recovery key for backups was replaced.
    RecoveryKeyChanged(RecoveryPublic),
    /// One part of a long batch, stored until [`Body::StagedBatch`] applies it. Part 0 discards parts that were stored before.
    CatalogStaged {
        /// SHA-256 of all parts together.
        catalog: Digest,
        /// Number of the part, from 0.
        part: u32,
        /// Content of the part.
        bytes: Vec<u8>,
    },
    /// A new lineage has started: the cluster was recovered from one node, or from a backup on a new host.
    LineageBegun(Box<LineageBegun>),
    /// An operator has promoted a learner to a voter.
    NodePromoted(NodeId),
    /// The cluster is being dissolved: all nodes except one leave.
    Disbanded {
        /// The node that stays.
        survivor: NodeId,
    },
    /// The leadership was transferred on request.
    LeadershipHanded {
        /// Previous leader.
        from: NodeId,
        /// New leader.
        to: NodeId,
    },
    /// A certificate that is no longer necessary was removed.
    CertificateRemoved(CertificateId),
    /// DNS settings were changed.
    Dns(Box<DnsChange>),
    /// Issuers, accounts, orders or imported certificates were changed.
    Certificates(Box<CertificatesChange>),
    /// The key-encryption keys were changed, or stored secrets were encrypted with another one.
    Keyring(Box<KeyringChange>),
    /// Capacities of nodes, regions of sites or provisioning keys were changed.
    Tunnels(Box<TunnelsChange>),
    /// The access settings or access keys of a resource were changed.
    Access(Box<AccessChange>),
    /// Accounts, sessions, or the access of users to resources were changed.
    Account(Box<AccountChange>),
    /// The authority for connections between nodes is being replaced.
    NodeAuthority(Box<AuthorityChange>),
    /// Identity providers or the mail server were changed, or a provider has confirmed a user.
    Identity(Box<IdentityChange>),
    /// Objects were created, changed or deleted.
    Batch(Box<Batch>),
    /// Like [`Body::Batch`], for a batch that was stored in parts by [`Body::CatalogStaged`].
    StagedBatch {
        /// SHA-256 of the encoded batch.
        digest: Digest,
        /// The feature level that the batch needs.
        level: FeatureLevel,
    },
    /// Personal tokens or credentials were changed, or an identity provider has confirmed users.
    People(Box<PeopleChange>),
    /// A device was added or revoked.
    Devices(Box<DeviceChange>),
    /// The leader is about to send alerts to a channel, or has sent them.
    Alerts(Box<AlertsChange>),
    /// The record of a supervised database was replaced.
    Database(Box<DatabaseChange>),
    /// A recovery key was created that accepts only copies of the state with this proof.
    RecoveryKeyCreated {
        /// Its public half.
        key: RecoveryPublic,
        /// A hash of its secret half.
        proof: Digest,
    },
    /// An operator has set the time of the state back. Credentials with an expiry that were created at a later time end.
    TimeReset {
        /// The time of the nodes' clocks.
        to: Timestamp,
    },
    /// The leader is about to change the records at a DNS provider or has done so, or an operator has started the connection.
    DnsProvider(Box<ProviderChange>),
    /// The control host gets another name.
    ControlHost(Box<crate::model::cluster::control_host::ControlHostChange>),
    /// Gateways, profiles and admitted networks.
    Vpn(Box<VpnChange>),
    /// A floating address is added, assigned or removed.
    Floating(Box<FloatingChange>),
    /// Problems have started or ended. They have the actions that alerts offer.
    AdvisedProblems(Box<super::problems::AdvisedProblems>),
    /// An application has got or revoked tokens of OpenID Connect, or the key for them was replaced.
    Oidc(Box<OidcChange>),
    /// Settings were changed until a deadline, or such a change was reverted, kept or extended.
    Deadline(Box<super::deadline::DeadlineChange>),
    /// A restored cluster is only a practice copy. It follows [`Self::LineageBegun`], before the node starts.
    PracticeBegun,
    /// The leader has found that visitors can't reach the addresses of a node, or that they can again.
    Withdrawal(super::reach::WithdrawalChange),
    /// A command of an earlier release, which is only replayed. New variants go before this one.
    #[serde(skip)]
    Retired(crate::model::legacy::RetiredBody),
}

impl Body {
    /// Returns what an identity provider has confirmed, if the command is such a sign-in.
    #[must_use]
    pub fn confirmation(&self) -> Option<&Confirmation> {
        match self {
            Self::Identity(change) => change.confirmation(),
            Self::People(change) => match &**change {
                PeopleChange::Confirmed { confirmation, .. } => Some(confirmation),
                _ => None,
            },
            _ => None,
        }
    }

    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::ClusterCreated(_) => "ClusterCreated",
            Self::LeaderStarted { .. } => "LeaderStarted",
            Self::TokenCreated(_) => "TokenCreated",
            Self::TokenRevoked(_) => "TokenRevoked",
            Self::NodeAdmitted(_) => "NodeAdmitted",
            Self::NodeChanged { .. } => "NodeChanged",
            Self::NodeAdmin { .. } => "NodeAdmin",
            Self::NodeVerdict { .. } => "NodeVerdict",
            Self::NodeRemoved(_) => "NodeRemoved",
            Self::SitePlaced { .. } => "SitePlaced",
            Self::ConnectorRegistered { .. } => "ConnectorRegistered",
            Self::CertificateIssued(_) => "CertificateIssued",
            Self::Retired(retired) => retired.name(),
            Self::FeatureLevelRaised(_) => "FeatureLevelRaised",
            Self::Upgrade(_) => "Upgrade",
            Self::RecoveryKeyChanged(_) => "RecoveryKeyChanged",
            Self::CatalogStaged { .. } => "CatalogStaged",
            Self::LineageBegun(_) => "LineageBegun",
            Self::NodePromoted(_) => "NodePromoted",
            Self::Disbanded { .. } => "Disbanded",
            Self::LeadershipHanded { .. } => "LeadershipHanded",
            Self::CertificateRemoved(_) => "CertificateRemoved",
            Self::Dns(change) => change.name(),
            Self::Certificates(_) => "Certificates",
            Self::Keyring(change) => change.name(),
            Self::Tunnels(change) => change.name(),
            Self::Access(change) => change.name(),
            Self::Account(change) => change.name(),
            Self::NodeAuthority(change) => change.name(),
            Self::Identity(change) => change.name(),
            Self::People(change) => change.name(),
            Self::Devices(change) => change.name(),
            Self::Alerts(_) => "Alerts",
            Self::DnsProvider(_) => "DnsProvider",
            Self::ControlHost(_) => "ControlHost",
            Self::Vpn(_) => "Vpn",
            Self::Floating(_) => "Floating",
            Self::AdvisedProblems(_) => "AdvisedProblems",
            Self::Oidc(change) => change.name(),
            Self::Deadline(_) => "Deadline",
            Self::PracticeBegun => "PracticeBegun",
            Self::Withdrawal(_) => "Withdrawal",
            Self::Database(_) => "Database",
            Self::RecoveryKeyCreated { .. } => "RecoveryKeyCreated",
            Self::TimeReset { .. } => "TimeReset",
            Self::Batch(_) => "Batch",
            Self::StagedBatch { .. } => "StagedBatch",
        }
    }

    /// Returns the feature level that the cluster must have before this command can be proposed. If a release adds a
    /// variant, or changes its effect, the variant needs the level of that release here.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevel {
        match self {
            Self::Batch(batch) => batch.feature_level(),
            Self::StagedBatch { level, .. } => *level,
            Self::Account(change) if matches!(**change, AccountChange::EveryoneSignedOut { .. }) => {
                feature::EIGHTH
            }
            Self::Deadline(change) => {
                change.payload().map_or(feature::FLOOR, |payload| payload.body().feature_level())
            }
            _ => feature::FLOOR,
        }
    }
}

/// See [`Body::Upgrade`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeChange {
    /// A rolling upgrade was started.
    Started {
        /// Whether the nodes return to the version that they had before the current upgrade.
        rollback: bool,
    },
    /// A node is out of service while its program is replaced.
    NodeBegun(NodeId),
    /// A node runs the other version and is back in service.
    NodeDone(NodeId),
    /// All nodes are upgraded. After this, a rollback is not possible.
    Finished,
}

/// See [`Body::ClusterCreated`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCreated {
    /// Cluster ID.
    pub id: crate::values::ClusterId,
    /// Cluster name.
    pub name: Slug,
    /// The authority that issues the internal certificates of nodes.
    pub authority: Authority,
    /// The authority of the internal issuer.
    pub issuer: Authority,
    /// Initial settings.
    pub settings: Settings,
    /// ID of the first node.
    pub node: NodeId,
    /// The first node.
    pub spec: NodeSpec,
}

/// See [`Body::NodeAdmitted`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAdmitted {
    /// The join token that is used up.
    pub token: TokenId,
    /// Digest of the certificate signing request. A repeated request with the same digest gets the same response.
    pub csr: Digest,
    /// Addresses and properties of the node.
    pub spec: NodeSpec,
}

/// See [`Body::CertificateIssued`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateIssued {
    /// Host names in the certificate.
    pub names: Vec<HostName>,
    /// Certificate chain, leaf first, DER.
    pub chain: Vec<Vec<u8>>,
    /// PKCS #8 private key, encrypted.
    pub key: Sealed,
    /// Start of validity.
    pub not_before: Timestamp,
    /// End of validity.
    pub not_after: Timestamp,
}

/// See [`Body::LineageBegun`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineageBegun {
    /// Number of the new lineage, higher than all earlier ones.
    pub lineage: u64,
    /// The first node of the new lineage.
    pub node: NodeId,
    /// Properties of that node. `None`: an existing node keeps its properties.
    pub spec: Option<NodeSpec>,
    /// Last known revision of the previous lineage.
    pub from: Revision,
}
