//! What a site can publish with blueprints and labels, and which resources it has created.

use std::{collections::BTreeSet, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    InvalidSetting, PortName,
    invalid::{Checked, at_most, in_range},
    traffic::PortKind,
};
use crate::values::{HostName, Moment};

/// Maximum number of domains, ports and roles, each.
const ALLOWED_MAX: usize = 100;
/// Maximum time for which a container can be missing, in seconds.
const GRACE_MAX: u32 = 86_400;
/// Maximum number of stored warnings for each source of a site.
pub const WARNINGS_MAX: usize = 20;

/// What the connector of a site can publish. Its resources outside of these limits are deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct BlueprintSpec {
    /// The names that the site can publish, with all names below them. Empty: it can't publish.
    #[schemars(title = "Domains", extend("x-restore" = "stricter", "x-option" = "blueprint-domain"))]
    pub domains: BTreeSet<HostName>,
    /// The site can publish resources that everyone can use.
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "off"))]
    #[schemars(title = "Allow resources that need no sign-in", extend("x-option" = "blueprint-without-login"))]
    pub without_login: bool,
    /// The ports that the site can open, such as `2222/tcp`.
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "common"))]
    #[schemars(title = "Ports", extend("x-option" = "blueprint-port"))]
    pub ports: BTreeSet<PortName>,
    /// The names of the roles to which the site can grant access.
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "common"))]
    #[schemars(title = "Roles", extend("x-option" = "blueprint-role"))]
    pub roles: BTreeSet<String>,
    /// The site can publish `private-resources`, which people reach only through the VPN.
    #[schemars(extend("x-level" = 6, "x-restore" = "stricter", "x-stricter" = "off"))]
    #[schemars(title = "Allow private resources", extend("x-option" = "blueprint-private"))]
    pub private_resources: bool,
    /// The ports that the site can open only in the VPN, such as `22/tcp`. Private resources can also use its other ports.
    #[schemars(extend("x-level" = 6, "x-restore" = "stricter", "x-stricter" = "common"))]
    #[schemars(title = "Ports only in the VPN", extend("x-option" = "blueprint-private-port"))]
    pub private_ports: BTreeSet<PortName>,
    /// Its private resources can be networks, with any addresses and any ports. The lists of ports don't limit them.
    #[schemars(extend("x-level" = 6, "x-restore" = "stricter", "x-stricter" = "off"))]
    #[schemars(title = "Allow networks with any ports", extend("x-option" = "blueprint-networks"))]
    pub networks: bool,
    /// Seconds for which a container can be missing before its resource is disabled.
    #[schemars(range(max = GRACE_MAX), extend("x-restore" = "earlier"))]
    #[schemars(title = "Seconds for a restart", extend("x-option" = "blueprint-grace", "x-counts" = "s"))]
    pub grace_seconds: u32,
}

impl Default for BlueprintSpec {
    fn default() -> Self {
        Self {
            domains: BTreeSet::new(),
            without_login: false,
            ports: BTreeSet::new(),
            roles: BTreeSet::new(),
            private_resources: false,
            private_ports: BTreeSet::new(),
            networks: false,
            grace_seconds: 60,
        }
    }
}

impl fmt::Display for BlueprintSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let domains: Vec<&str> = self.domains.iter().map(HostName::as_str).collect();
        let login = if self.without_login { "also without" } else { "only with" };
        write!(f, "{} and names below, {login} a sign-in", domains.join(", "))?;
        self.ports.iter().try_for_each(|port| write!(f, ", port {port}"))?;
        if self.private_resources {
            f.write_str(", private resources")?;
            self.private_ports.iter().try_for_each(|port| write!(f, ", private port {port}"))?;
            if self.networks {
                f.write_str(", networks with any ports")?;
            }
        }
        self.roles.iter().try_for_each(|role| write!(f, ", role {}", role.escape_debug()))
    }
}

impl BlueprintSpec {
    pub(super) fn prepare(&self) -> Checked {
        at_most("domains", "domains for blueprints", self.domains.len(), ALLOWED_MAX)?;
        at_most("ports", "ports for blueprints", self.ports.len(), ALLOWED_MAX)?;
        at_most("roles", "roles for blueprints", self.roles.len(), ALLOWED_MAX)?;
        at_most("privatePorts", "private ports for blueprints", self.private_ports.len(), ALLOWED_MAX)?;
        if let Some(domain) = self.domains.iter().find(|domain| domain.is_wildcard()) {
            let reason =
                format!("invalid domain {domain}: remove *., because all names below it are included");
            return Err(InvalidSetting::new("domains", reason));
        }
        if self.ports.contains(&PortName(PortKind::Tls)) {
            return Err(InvalidSetting::new(
                "ports",
                "blueprints can't use tls: use a form such as 2222/tcp",
            ));
        }
        if self.private_ports.contains(&PortName(PortKind::Tls)) {
            return Err(InvalidSetting::new("privatePorts", "the port tls can't be private: use 443/tcp"));
        }
        in_range("graceSeconds", "time for a restart", self.grace_seconds, 0..=GRACE_MAX)
    }
}

/// Where a site has declared a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BlueprintSource {
    /// In its blueprint file.
    File,
    /// In the labels of its containers.
    Labels,
    /// In the blueprint that a Newt sends only once, after it has created its site.
    Provisioning,
}

impl BlueprintSource {
    /// Returns the name for users.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Labels => "labels",
            Self::Provisioning => "provisioning",
        }
    }
}

/// The site that has created a resource, and can change it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Origin {
    /// The ID of the site.
    #[schemars(extend("x-restore" = "earlier"))]
    pub site: u64,
    /// Where it has declared the resource.
    #[schemars(extend("x-restore" = "earlier"))]
    pub source: BlueprintSource,
    /// The permissions that the site has used for it. Changes by operators don't count.
    #[schemars(extend("x-restore" = "earlier"))]
    pub needs: BlueprintNeeds,
    /// Whether the site has disabled the resource. It can't enable one that an operator has disabled.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub disabled_by_site: bool,
    /// When the resource was disabled because it was refused, or its container had gone. It is deleted a week later.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub unpublished: Option<Moment>,
}

impl Origin {
    /// Returns the origin of a resource that an operator hands to a site. Released clients know no other sources, so it has the
    /// one that all others can replace.
    pub(crate) fn undeclared(site: u64) -> Self {
        let source = BlueprintSource::Provisioning;
        let needs = BlueprintNeeds::default();
        Self { site, source, needs, disabled_by_site: false, unpublished: None }
    }

    /// Returns whether the resource was handed over, and the site has not declared it since.
    #[must_use]
    pub fn is_undeclared(&self) -> bool {
        self.needs.host.is_none()
    }
}

/// What the cluster has refused from one source of a site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct BlueprintRefusals {
    /// How many of the source's first warnings are refusals. The others are about parts without an effect.
    pub count: usize,
    /// The names that the site publishes as soon as nobody else has them.
    pub waiting_for: BTreeSet<HostName>,
}

/// The settings of a resource that need a permission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct BlueprintNeeds {
    /// Its host name.
    pub host: Option<HostName>,
    /// Its ports.
    pub ports: Vec<String>,
    /// The names of the roles that have access.
    pub roles: Vec<String>,
    /// Whether it is public, or has a rule that allows.
    pub without_login: bool,
    // Released clients reject unknown fields here, so other resources don't have the next three.
    /// Whether it is a private resource.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("x-level" = 6, "default" = false))]
    pub private: bool,
    /// Its private ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-level" = 6, "default" = []))]
    pub private_ports: Vec<String>,
    /// Whether it is a network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(extend("x-level" = 6, "default" = false))]
    pub network: bool,
}
