//! Manifests: documents that describe objects, and the changes that apply them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::Moment;

/// Largest manifest, in bytes.
pub const MANIFEST_MAX: usize = 8 * 1024 * 1024;

/// The roles, domains, records, sites and resources of an organisation, in the format of `/manual/configuration-files`. Secrets
/// are `{"value": SECRET}`, or `"stored"` to keep the current one.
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
    /// The value for `If-Match` in the next request. After a dry run of `PUT`, it permits only these changes.
    pub etag: String,
    /// The objects that change. The response to a repeated request does not list them again.
    pub changes: Vec<ManifestChange>,
    /// With `dryRun`: whom the changes of access would have refused or admitted, for up to 50 resources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previews: Vec<crate::AccessPreview>,
    /// With `showUnmanaged` or `prune`: everything that remains after the changes, although the manifest does not describe it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmanaged: Option<Vec<UnmanagedEntry>>,
    /// With `withoutSecrets`, or for a caller who can only read: the paths of the secrets that might also change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncompared: Vec<String>,
}

/// Something that a manifest does not describe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnmanagedEntry {
    /// `application`, `second_name`, `access_token`, `share_link`, `role_member` or `disabled`.
    pub code: String,
    /// The host name, the ID of the token or link, the email address, or the disabled object.
    pub name: String,
    /// A description for people.
    pub description: String,
    /// Why `prune` does not remove it. Null: it does.
    pub kept_because: Option<String>,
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
    /// The current value, as a text.
    pub before: String,
    /// The new value, as a text.
    pub after: String,
    /// Whether the field is a list, and the value is one entry that is removed or added. With both values, a hidden part of the
    /// entry changes.
    #[serde(default)]
    pub is_entry: bool,
    /// Who has set the current value, if the history contains it.
    pub set_by: Option<String>,
    /// When the current value was set.
    pub set_at: Option<Moment>,
}
