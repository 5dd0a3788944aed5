//! Settings of a site.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BlueprintRefusals, BlueprintSpec, InvalidSetting, Key, Secret, SentValues, Settings,
    invalid::{Checked, fixed, in_field, title},
};
use crate::{
    model::record::Digest,
    values::{NodeId, Slug, typed::check_short_name},
};

/// Length of the ID of a connector.
const CONNECTOR_ID_LEN: usize = 15;

/// A private network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SiteSpec {
    /// Owner.
    #[schemars(extend("x-restore" = "earlier", "x-writer" = "creation"))]
    pub org_id: Slug,
    /// Short name, unique in the organisation. Null: derive it from the display name.
    #[serde(default)]
    #[schemars(title = "Short name", extend("x-restore" = "earlier", "x-group" = "names", "x-value" = "NAME"))]
    pub nice_id: Option<Slug>,
    /// Display name.
    #[schemars(extend("x-restore" = "earlier"))]
    pub name: String,
    /// Whether the site can have a tunnel.
    #[serde(default = "super::enabled")]
    #[schemars(extend("x-restore" = "stricter", "x-stricter" = "off"))]
    pub enabled: bool,
    /// Nodes with the same `node.region`, such as `eu-west`, are preferred for its tunnels. Null: no region.
    #[serde(default)]
    #[schemars(extend("x-restore" = "earlier"))]
    pub region: Option<Slug>,
    /// Whether this site uses streams over TLS even if the cluster setting `httpStreams` is off. They need less CPU time than
    /// WireGuard, but a lost packet delays other connections too. Newt ignores it.
    #[serde(default)]
    #[schemars(title = "Streams over TLS", extend("x-level" = 6, "x-restore" = "earlier"))]
    pub streams: bool,
    /// The IDs of the nodes that reach the targets without a connector. `[]` means all data nodes. Null: the site has a
    /// connector.
    #[serde(default)]
    #[schemars(extend("x-restore" = "stricter", "x-group" = "local", "x-writer" = "administrator"))]
    pub local: Option<BTreeSet<NodeId>>,
    /// Public half of the connector's credentials: 15 letters and digits.
    #[schemars(extend("x-restore" = "current", "x-writer" = "creation"))]
    pub connector_id: String,
    /// SHA-256 of the secret half. Null: no connector can sign in.
    #[serde(default)]
    #[schemars(extend("x-restore" = "current", "x-stricter" = "common"))]
    pub connector_secret: Option<Secret<Digest>>,
    /// Argon2id hash of the secret half, from an import. It counts only until the site has `connectorSecret`.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "current", "x-stricter" = "common"))]
    pub imported_secret: Option<Secret<String>>,
    /// What its connector can publish with blueprints and the labels of containers. By default, nothing.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "stricter", "x-group" = "blueprints"))]
    pub blueprints: BlueprintSpec,
    /// The refused and unused parts of its blueprints, by their source. The cluster sets this.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub blueprint_warnings: BTreeMap<String, Vec<String>>,
    /// Which of these warnings are refusals, by their source. The cluster sets this.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub blueprint_refusals: BTreeMap<String, BlueprintRefusals>,
    /// The manifest to which the site belongs.
    #[serde(default)]
    #[schemars(extend("x-level" = 3, "x-restore" = "earlier", "x-writer" = "apply"))]
    pub manifest: Option<Slug>,
    /// What clients of Pangolin's API have sent, where it differs from these settings. The cluster maintains it.
    #[serde(default)]
    #[schemars(extend("x-level" = 5, "x-confidential" = true, "x-restore" = "earlier", "x-writer" = "cluster"))]
    pub sent_values: SentValues,
}

impl SiteSpec {
    /// Returns a site with the defaults.
    #[must_use]
    pub fn new(org_id: Slug, name: String, connector_id: String) -> Self {
        Self {
            org_id,
            nice_id: None,
            name,
            enabled: true,
            region: None,
            streams: false,
            local: None,
            connector_id,
            connector_secret: None,
            imported_secret: None,
            blueprints: BlueprintSpec::default(),
            blueprint_warnings: BTreeMap::new(),
            blueprint_refusals: BTreeMap::new(),
            manifest: None,
            sent_values: SentValues::default(),
        }
    }
}

impl Settings for SiteSpec {
    fn prepare(&mut self, _: &Key, before: Option<&Self>) -> Checked {
        fixed("orgId", &self.org_id, before.map(|before| &before.org_id))?;
        if let Some(name) =
            self.nice_id.as_ref().filter(|_| before.is_none_or(|old| old.nice_id != self.nice_id))
        {
            check_short_name("site", name).map_err(in_field("niceId"))?;
        }
        // A secret that was replaced must not work again when its successor is removed.
        if before.is_some_and(|old| {
            *old != *self && (old.connector_secret.is_some() || self.connector_secret.is_some())
        }) {
            self.imported_secret = None;
        }
        let id = &self.connector_id;
        if id.len() != CONNECTOR_ID_LEN || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            let reason = format!("invalid id of the connector: use {CONNECTOR_ID_LEN} letters and digits");
            return Err(InvalidSetting::new("connectorId", reason));
        }
        self.blueprint_refusals.retain(|source, _| self.blueprint_warnings.contains_key(source));
        self.blueprints.prepare().map_err(|error| error.within("blueprints"))?;
        title(&mut self.name, before.map(|before| &before.name))
    }
}
