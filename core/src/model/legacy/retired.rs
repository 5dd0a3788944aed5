//! The commands that no node proposes any more. Logs and backups still contain them, with the numbers that they had in the live enums.

use std::{collections::BTreeSet, net::SocketAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{CatalogChange, LimitsSet, ObjectChange, RoutingChange, TrafficChange, numbering::stored_with};
use crate::{
    model::{
        Body,
        access::{
            AccessChange, AccessSettings, AccountChange, Confirmation, IdentityChange, IdentityProvider,
            MailServer, OidcChange, OidcSessionKey, SignIn, SignInRules,
        },
        certificates::{CertificatesChange, Issuer},
        cluster::tunnels::{Capacity, TunnelsChange},
        dns::{AnswerPolicy, DnsChange},
        problems::ProblemsChange,
        record::{Autopilot, Digest, RecordData, RecordKind, RecordSet, Settings},
    },
    values::{DnsName, HostName, NodeId, ResourceId, Revision, SiteId, Slug, UserId},
};

/// The retired variants of [`Body`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredBody {
    /// The cluster's settings were changed.
    SettingsChanged(Box<Settings>),
    /// An object of the catalog was created, changed or removed.
    Catalog(Box<CatalogChange>),
    /// The staged catalog replaces the current one. Revoked and used credentials stay invalid.
    CatalogReplaced {
        /// SHA-256 of the complete encoded catalog.
        catalog: Digest,
        /// Number of parts.
        parts: u32,
        /// The revision from which the catalog was taken.
        from: Revision,
    },
    /// The settings for the automatic management of voters were changed.
    AutopilotChanged(Autopilot),
    /// Load balancing, ports or local sites were changed.
    Traffic(Box<TrafficChange>),
    /// An object was created with settings, or its settings were changed.
    Object(Box<ObjectChange>),
    /// The limits of an organisation were changed.
    LimitsSet(Box<LimitsSet>),
    /// Paths, redirects, header fields or trusted proxies were changed.
    Routing(Box<RoutingChange>),
    /// Problems have started or ended.
    Problems(Box<ProblemsChange>),
}

stored_with!(Body, RetiredBody, [12, 13, 18, 21, 28, 30, 31, 32, 41]);

impl RetiredBody {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::SettingsChanged(_) => "SettingsChanged",
            Self::Catalog(_) => "Catalog",
            Self::CatalogReplaced { .. } => "CatalogReplaced",
            Self::AutopilotChanged(_) => "AutopilotChanged",
            Self::Traffic(change) => change.name(),
            Self::Object(change) => change.name(),
            Self::LimitsSet(_) => "LimitsSet",
            Self::Routing(change) => change.name(),
            Self::Problems(_) => "Problems",
        }
    }
}

/// The retired variants of [`AccessChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredAccess {
    /// The access settings of a resource were replaced. `None`: it is public.
    Set {
        /// The resource.
        resource: ResourceId,
        /// New settings.
        settings: Option<Box<AccessSettings>>,
    },
}

stored_with!(AccessChange, RetiredAccess, [0]);

impl RetiredAccess {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Set { .. } => "AccessSet",
        }
    }
}

/// The retired variants of [`AccountChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredAccount {
    /// The access settings of a resource were replaced, including those for users.
    AccessSet {
        /// The resource.
        resource: ResourceId,
        /// New access settings. `None`: it is public.
        settings: Option<Box<AccessSettings>>,
        /// Which users have access. `None`: accounts give no access.
        sign_in: Option<SignIn>,
    },
    /// The requirements of an organisation were replaced.
    RulesSet {
        /// The organisation.
        org: Slug,
        /// New requirements.
        rules: SignInRules,
    },
}

stored_with!(AccountChange, RetiredAccount, [6, 7]);

impl RetiredAccount {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::AccessSet { .. } => "AccessOfUsersSet",
            Self::RulesSet { .. } => "SignInRulesSet",
        }
    }
}

/// The retired variants of [`IdentityChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredIdentity {
    /// A provider was added or replaced.
    ProviderSet {
        /// Its name.
        id: Slug,
        /// The provider.
        provider: Box<IdentityProvider>,
    },
    /// A provider was removed. Sessions that were opened with it end.
    ProviderRemoved(Slug),
    /// A provider has confirmed who a user is. The user is created if necessary, and gets the roles.
    Confirmed(Confirmation),
    /// The mail server was replaced or removed.
    MailSet(Option<Box<MailServer>>),
    /// A user has removed a passkey.
    PasskeyRemoved {
        /// The user.
        user: UserId,
        /// Credential ID.
        id: Vec<u8>,
    },
    /// The access settings of a resource were replaced.
    AccessSet {
        /// The resource.
        resource: ResourceId,
        /// New access settings. `None`: it is public.
        settings: Option<Box<AccessSettings>>,
        /// Which users have access. `None`: accounts give no access.
        sign_in: Option<SignIn>,
        /// People who have access with a code that is sent to them: email addresses in lower case, or `*@DOMAIN`.
        guests: BTreeSet<String>,
    },
}

stored_with!(IdentityChange, RetiredIdentity, [0, 1, 2, 4, 6, 7]);

impl RetiredIdentity {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::ProviderSet { .. } => "IdentityProviderSet",
            Self::ProviderRemoved(_) => "IdentityProviderRemoved",
            Self::Confirmed(_) => "IdentityConfirmed",
            Self::MailSet(_) => "MailServerSet",
            Self::PasskeyRemoved { .. } => "PasskeyRemoved",
            Self::AccessSet { .. } => "AccessOfGuestsSet",
        }
    }
}

/// The retired variants of [`OidcChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredOidc {
    /// A client has used a refresh token of this session, below feature level 7.
    Refreshed {
        /// The session.
        key: OidcSessionKey,
        /// SHA-256 of the secret in the token.
        used: Digest,
        /// The same for the token that replaces it.
        next: Digest,
    },
}

stored_with!(OidcChange, RetiredOidc, [1]);

impl RetiredOidc {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Refreshed { .. } => "OidcRefreshed",
        }
    }
}

/// The retired variants of [`CertificatesChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredCertificates {
    /// Replaces the complete list of issuers, sorted by preference.
    IssuersSet(Vec<Issuer>),
    /// A new order is planned.
    OrderPlanned {
        /// Names for the certificate.
        names: Vec<HostName>,
        /// Generation of the new certificate.
        generation: u64,
        /// Directory URL of the issuer.
        directory: String,
        /// Whether the order tells the issuer which certificate it replaces.
        replaces: bool,
    },
    /// An issuer was added or changed.
    IssuerSet {
        /// The issuer.
        issuer: Box<Issuer>,
        /// Whether it becomes the preferred issuer. Otherwise, a new issuer comes last.
        first: bool,
        /// [`Issuer::digest`] on which the change is based. `None`: a new issuer. The command is refused if the issuer
        /// has changed since.
        before: Option<Digest>,
    },
    /// An issuer was removed.
    IssuerRemoved(Slug),
}

stored_with!(CertificatesChange, RetiredCertificates, [0, 4, 11, 12]);

/// The retired variants of [`TunnelsChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredTunnels {
    /// The capacity of a node was changed.
    CapacitySet {
        /// The node.
        node: NodeId,
        /// New capacity.
        capacity: Capacity,
    },
    /// The region of a site was changed.
    SiteRegionSet {
        /// The site.
        site: SiteId,
        /// New region. `None`: no region.
        region: Option<Slug>,
    },
    /// An operator has lifted the restrictions of a name, at feature level 4. Later levels use a batch.
    RestrictionLifted {
        /// The organisation.
        org: Slug,
        /// The name.
        host: HostName,
    },
}

stored_with!(TunnelsChange, RetiredTunnels, [0, 1, 7]);

impl RetiredTunnels {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::CapacitySet { .. } => "CapacitySet",
            Self::SiteRegionSet { .. } => "SiteRegionSet",
            Self::RestrictionLifted { .. } => "RestrictionLifted",
        }
    }
}

/// The retired variants of [`DnsChange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetiredDns {
    /// A value was added to a record set of an operator. The record set is created if necessary.
    RecordAdded {
        /// Owner name.
        name: DnsName,
        /// New TTL of the record set. `None`: the previous one, or the default.
        ttl: Option<u32>,
        /// The value.
        data: RecordData,
    },
    /// A value or a complete record set of an operator was removed.
    RecordRemoved {
        /// Owner name.
        name: DnsName,
        /// Record type.
        kind: RecordKind,
        /// The value. `None`: all values.
        data: Option<RecordData>,
    },
    /// Record sets were imported from a zone file. Their values are added to the existing ones.
    RecordsImported {
        /// The zone.
        zone: HostName,
        /// Whether the operators' existing records of the zone are removed first.
        replace: bool,
        /// Owner names and values. The values of a record set can be in several entries.
        sets: Vec<(DnsName, RecordSet)>,
    },
    /// The answer policy of a resource was changed.
    PolicySet {
        /// The resource.
        resource: ResourceId,
        /// The policy.
        policy: AnswerPolicy,
    },
    /// The region of a client network was changed.
    RegionSet {
        /// The network.
        network: IpNet,
        /// Region name, as set for nodes. `None`: the rule was removed.
        region: Option<Slug>,
    },
    /// A secondary of a zone was set or removed. It gets notifications, and can transfer the zone with the key.
    SecondarySet {
        /// The zone.
        zone: HostName,
        /// Address for notifications.
        address: SocketAddr,
        /// Name of the key. `None`: the secondary was removed.
        key: Option<HostName>,
    },
}

stored_with!(DnsChange, RetiredDns, [0, 1, 2, 3, 4, 8]);

impl RetiredDns {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::RecordAdded { .. } => "RecordAdded",
            Self::RecordRemoved { .. } => "RecordRemoved",
            Self::RecordsImported { .. } => "RecordsImported",
            Self::PolicySet { .. } => "PolicySet",
            Self::RegionSet { .. } => "RegionSet",
            Self::SecondarySet { .. } => "SecondarySet",
        }
    }
}

impl IdentityChange {
    pub(crate) fn confirmation(&self) -> Option<&Confirmation> {
        match self {
            Self::Retired(RetiredIdentity::Confirmed(confirmation)) => Some(confirmation),
            _ => None,
        }
    }
}
