//! Manifests: documents that describe objects, and the changes that apply them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Moment;

/// Largest manifest, in bytes.
pub const MANIFEST_MAX: usize = 8 * 1024 * 1024;

/// The domains, records, sites and resources of an organisation, in the format of `/manual/configuration-files`. Secrets are
/// `{"value": SECRET}`, or `"stored"` to keep the current one.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct ManifestDocument(#[serde(deserialize_with = "crate::unique_keys::object")] pub Map<String, Value>);

/// Response to `GET /org/{orgId}/export/object`.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectExport {
    /// The whole manifest of the object. If it belongs to none: a manifest with an unused name, and only this object, if it exists.
    pub document: ManifestDocument,
    /// Whether the object belongs to a manifest.
    pub managed: bool,
}

/// The result of applying or deleting a manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AppliedManifest {
    /// Whether anything was changed, or would be changed without `dryRun`.
    pub changed: bool,
    /// The value for `If-Match` in the next request.
    pub etag: String,
    /// The objects that change. The response to a repeated request does not list them again.
    pub changes: Vec<ManifestChange>,
    /// With `dryRun`: whom the changes of access would have refused or admitted, for up to 50 resources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previews: Vec<crate::AccessPreview>,
}

/// An object that a manifest changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ManifestChange {
    /// What happens to it.
    pub action: ManifestAction,
    /// Its kind, for example `resource` or `record set`.
    pub kind: String,
    /// Its name. For a target: its URL, site and resource.
    pub name: String,
    /// The fields that change. For a new object: those that differ from their defaults.
    pub fields: Vec<ManifestField>,
}

/// What happens to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ManifestAction {
    /// It is created.
    Create,
    /// Its settings change.
    Update,
    /// It is deleted.
    Delete,
}

/// A field that a manifest changes. Both values are empty if only a secret changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ManifestField {
    /// Its name in manifests.
    pub field: String,
    /// The current value, as a shortened text.
    pub before: String,
    /// The new value, as a shortened text.
    pub after: String,
    /// Who has set the current value, if the history contains it.
    pub set_by: Option<String>,
    /// When the current value was set.
    pub set_at: Option<Moment>,
}
