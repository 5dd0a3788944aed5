//! Settings for tunnels: capacities of nodes, regions of sites, provisioning keys and invitations.

use std::net::IpAddr;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::{
    model::record::{Digest, TunnelKey},
    values::{InvalidValue, NodeId, SiteId, Slug, Timestamp},
};

/// UDP port for probes, at sites and nodes.
pub const PROBE_PORT: u16 = 7421;
/// With more registered sites, the nodes are *crowded*, and pause each unused tunnel. Otherwise, a short overload would end all
/// pauses, and the tenfold probes would make it last.
pub const UNCROWDED_MAX: usize = 200;
/// Maximum weight of a node.
pub const WEIGHT_MAX: u16 = 256;
/// Maximum number of provisioning keys of an organisation.
pub const PROVISIONING_KEYS_MAX: usize = 1000;
/// Maximum lifetime of a provisioning key with an expiry time, in seconds: ten years.
pub const PROVISIONING_LIFETIME_MAX: u64 = 10 * 365 * 86_400;
/// Maximum number of invitations per site. A new one replaces the oldest.
pub const INVITATIONS_MAX: usize = 8;
/// Maximum number of spare connectors per site. A node accepts four control sockets of a site.
pub const SPARES_MAX: usize = 3;
/// Maximum lifetime of an invitation, in seconds: 30 days.
pub const INVITATION_LIFETIME_MAX: u64 = 30 * 86_400;
/// Maximum length of the name that a connector reports for its host, in bytes. Linux has the same limit.
pub const HOST_LABEL_MAX: usize = 64;

/// Capacity of a node for sites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Capacity {
    /// Share of the sites, relative to the weights of the other nodes: 1 to [`WEIGHT_MAX`].
    pub weight: u16,
    /// Maximum number of sites with this home while other nodes have free capacity. `None`: unlimited. The limit does
    /// not apply to failovers.
    pub sites: Option<u32>,
}

impl Default for Capacity {
    fn default() -> Self {
        Self { weight: 1, sites: None }
    }
}

impl Capacity {
    /// Checks the values.
    ///
    /// # Errors
    /// A value is out of range.
    pub fn check(self) -> Result<(), InvalidValue> {
        if !(1..=WEIGHT_MAX).contains(&self.weight) {
            return Err(InvalidValue::new(format!(
                "a weight lies between 1 and {WEIGHT_MAX}: to give a node nothing, drain it"
            )));
        }
        if self.sites == Some(0) {
            return Err(InvalidValue::new("a node is home to 1 site at least: to give it none, drain it"));
        }
        Ok(())
    }
}

/// A key with which connectors can create sites and get credentials for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvisioningKey {
    /// Public half, 15 characters.
    pub id: String,
    /// Organisation of the new sites.
    pub org: Slug,
    /// Display name. Also the name of sites whose connectors do not send one.
    pub name: String,
    /// SHA-256 of the secret half. The secret is long and random, so a fast hash is sufficient.
    pub secret: Digest,
    /// Maximum number of sites that the key can create. `None`: unlimited.
    pub uses: Option<u32>,
    /// Number of sites that it has created.
    pub used: u32,
    /// The last of these sites, until an operator replaces its secret.
    pub last: Option<SiteId>,
    /// The key is invalid after this time. `None`: it does not expire.
    pub expires_at: Option<Timestamp>,
    /// Creation time.
    pub created_at: Timestamp,
}

/// Allows one connector to get credentials for a site. They replace the previous ones, unless it is a spare.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invitation {
    /// SHA-256 of the secret in the invitation.
    pub secret: Digest,
    /// The invitation is invalid after this time.
    pub expires_at: Timestamp,
    /// Whether a connector has used it.
    pub used: bool,
}

/// Returns the ID by which people name an invitation or the secret of a connector. It reveals nothing about the digest.
#[must_use]
pub fn secret_id(secret: &Digest) -> String {
    Sha256::digest(secret.0)[..6].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The host of a connector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorHost {
    /// The name that the connector has reported. Empty if it has sent none, as Newt does.
    pub name: String,
    /// The source address of its control socket.
    pub address: IpAddr,
}

impl ConnectorHost {
    /// Returns a host with the part of `name` that is safe to show. A connector can send any text.
    #[must_use]
    pub fn new(name: &str, address: IpAddr) -> Self {
        let is_safe = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        Self {
            name: name.chars().filter(is_safe).take(HOST_LABEL_MAX).collect(),
            address: address.to_canonical(),
        }
    }
}

/// What the connector with one secret has reported last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectorRecord {
    /// Its host.
    pub host: ConnectorHost,
    /// Its WireGuard key, also while it waits as a spare.
    pub tunnel_key: TunnelKey,
    /// Time of its first report.
    pub first_seen: Timestamp,
}

/// Invitations by site, the newest last.
pub type Invitations = OrdMap<SiteId, Vec<Invitation>>;

/// Settings for tunnels. Default values are not stored, so equal states have equal bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelSettings {
    /// Capacities of nodes, if they are not the default.
    pub(crate) capacities: OrdMap<NodeId, Capacity>,
    /// Regions of sites. The names are the same as for nodes.
    pub(crate) regions: OrdMap<SiteId, Slug>,
    /// Provisioning keys by their public half.
    pub provisioning_keys: OrdMap<String, ProvisioningKey>,
}

impl TunnelSettings {
    /// Returns the capacity of a node.
    pub(crate) fn capacity(&self, node: NodeId) -> Capacity {
        self.capacities.get(&node).copied().unwrap_or_default()
    }
}

/// A change of settings for tunnels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum TunnelsChange {
    /// A provisioning key was created.
    ProvisioningKeyCreated {
        /// Public half.
        id: String,
        /// Organisation of the new sites.
        org: Slug,
        /// Display name.
        name: String,
        /// SHA-256 of the secret half.
        secret: Digest,
        /// Maximum number of sites that the key can create. `None`: unlimited.
        uses: Option<u32>,
        /// Lifetime in seconds, from the time at which the command is applied. `None`: unlimited.
        lifetime_s: Option<u64>,
    },
    /// A provisioning key was removed. The sites that it has created remain.
    ProvisioningKeyRemoved(String),
    /// A connector has created its site with a provisioning key.
    SiteProvisioned {
        /// Public half of the key.
        key: String,
        /// Display name of the site. `None`: the name of the key.
        name: Option<String>,
        /// Public half of the connector's credentials.
        connector_id: String,
        /// SHA-256 of the secret half.
        connector_secret: Digest,
    },
    /// An invitation for the connector of a site was created.
    ConnectorInvited {
        /// The site.
        site: SiteId,
        /// SHA-256 of the secret in the invitation.
        secret: Digest,
        /// Lifetime in seconds, from the time at which the command is applied.
        lifetime_s: u64,
    },
    /// A connector has used an invitation.
    InvitationUsed {
        /// The site.
        site: SiteId,
        /// SHA-256 of the secret in the invitation.
        secret: Digest,
        /// SHA-256 of the connector's new secret.
        connector_secret: Digest,
    },
    /// A spare connector has used its invitation. The other connectors of the site keep their secrets.
    SpareAdded {
        /// The site.
        site: SiteId,
        /// The invitation's [`spare_digest`](super::invitation::InvitationText::spare_digest).
        secret: Digest,
        /// SHA-256 of the connector's secret.
        connector_secret: Digest,
    },
    /// A connector has signed in for the first time, or with another host or key.
    ConnectorReported {
        /// The site.
        site: SiteId,
        /// SHA-256 of the connector's secret.
        secret: Digest,
        /// Its host.
        host: ConnectorHost,
        /// Its WireGuard key.
        tunnel_key: TunnelKey,
    },
    /// The secret of one connector was revoked. The other connectors of the site keep theirs.
    ConnectorRevoked {
        /// The site.
        site: SiteId,
        /// The [`secret_id`] of the connector.
        id: String,
    },
    /// An open invitation was revoked.
    InvitationRevoked {
        /// The site.
        site: SiteId,
        /// The [`secret_id`] of the invitation.
        id: String,
    },
    /// A command of an earlier release, which is only replayed. New variants go before this one.
    #[serde(skip)]
    Retired(crate::model::legacy::RetiredTunnels),
}

impl TunnelsChange {
    /// The variant's name, for logs.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Retired(retired) => retired.name(),
            Self::ProvisioningKeyCreated { .. } => "ProvisioningKeyCreated",
            Self::ProvisioningKeyRemoved(_) => "ProvisioningKeyRemoved",
            Self::SiteProvisioned { .. } => "SiteProvisioned",
            Self::ConnectorInvited { .. } => "ConnectorInvited",
            Self::InvitationUsed { .. } => "InvitationUsed",
            Self::SpareAdded { .. } => "SpareAdded",
            Self::ConnectorReported { .. } => "ConnectorReported",
            Self::ConnectorRevoked { .. } => "ConnectorRevoked",
            Self::InvitationRevoked { .. } => "InvitationRevoked",
        }
    }
}

/// Returns advice with the firewall rule that accepts probes on the tunnel interface of a node.
#[must_use]
pub fn probe_rule(interface: &str) -> String {
    format!(
        "accept UDP port {PROBE_PORT} on the interface {interface} there, for example with `ufw allow in on {interface} to \
         any port {PROBE_PORT} proto udp`"
    )
}
