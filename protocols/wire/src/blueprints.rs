//! Resources that sites manage, and the restrictions that operators have added to them.

use std::collections::BTreeSet;

use pangolin_core::{
    HostName, ResourceId, Slug,
    model::{BlueprintSpec, PortName},
};
use serde::{Deserialize, Serialize};

use crate::{
    Pagination, Site,
    shape::{request, response},
};

// Released clients reject unknown fields of this object, so new permissions are separate fields of `Site`.
/// What a site can publish with blueprints and labels, except for private resources.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct SiteBlueprints {
    /// The names that the site can publish, with all names below them.
    pub domains: BTreeSet<HostName>,
    /// Whether the site can publish resources that everyone can use.
    pub without_login: bool,
    /// The ports that the site can open, such as `2222/tcp`.
    pub ports: BTreeSet<PortName>,
    /// The names of the roles to which the site can grant access.
    pub roles: BTreeSet<String>,
    /// Seconds for which a container can be missing before its resource is disabled.
    pub grace_seconds: u32,
}

impl From<BlueprintSpec> for SiteBlueprints {
    fn from(allowed: BlueprintSpec) -> Self {
        let BlueprintSpec { domains, without_login, ports, roles, grace_seconds, .. } = allowed;
        Self { domains, without_login, ports, roles, grace_seconds }
    }
}

impl Default for SiteBlueprints {
    fn default() -> Self {
        BlueprintSpec::default().into()
    }
}

impl Site {
    /// Returns everything that the site can publish, including private resources. `None` if blueprints are off.
    #[must_use]
    pub fn blueprint_permission(&self) -> Option<BlueprintSpec> {
        let SiteBlueprints { domains, without_login, ports, roles, grace_seconds } =
            self.blueprints.clone()?;
        Some(BlueprintSpec {
            domains,
            without_login,
            ports,
            roles,
            private_resources: self.blueprint_private_ports.is_some(),
            private_ports: self.blueprint_private_ports.clone().unwrap_or_default(),
            networks: self.blueprint_networks,
            grace_seconds,
        })
    }
}

response! {
    /// What operators have restricted for a name. It applies whenever a site of the organisation publishes this name.
    HostRestrictions {
        /// The name.
        full_domain: HostName,
        /// The resource with this name; none = there is none now.
        resource_id: Option<ResourceId>,
        /// Each restriction in a few words, such as `disabled` or `rule deny path /admin/*`.
        restrictions: Vec<String>,
    }

    /// Response to `GET /org/{orgId}/restrictions`.
    RestrictionList {
        /// The restricted names.
        hosts: Vec<HostRestrictions>,
        /// The position in the list.
        pagination: Pagination,
    }

    /// Response to `POST /site/{siteId}/hand-over`.
    HandedOver {
        /// The names of the resources that belong to the site now.
        hosts: Vec<HostName>,
    }
}

request! {
    /// Body of `POST /site/{siteId}/hand-over`.
    #[derive(Default)]
    HandOver {
        /// The resources to hand over.
        #[serde(default)]
        resource_ids: Vec<ResourceId>,
        /// Also hand over each resource of this manifest that has a target in the site, if the site can publish it.
        #[serde(default)]
        manifest: Option<Slug>,
    }
}
