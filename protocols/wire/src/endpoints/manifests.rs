//! Manifests.

use pangolin_core::Slug;

use super::{declaration::endpoints, parameter::query};
use crate::{AppliedManifest, MANIFEST_MAX, ManifestDocument, ObjectExport};

query! {
    /// Options for applying a manifest.
    #[derive(Default)]
    ApplyQuery {
        /// Return the changes without making them.
        "dryRun" dry_run: Option<bool>,
        /// Add existing objects that belong to no manifest.
        "adopt" adopt: Option<bool>,
        /// Move objects from other manifests.
        "takeOver" take_over: Option<bool>,
        /// Allow deleting more than half of the objects.
        "deleteMany" delete_many: Option<bool>,
        /// Also return the applications, tokens, links and people in roles that the manifest does not describe.
        "showUnmanaged" show_unmanaged: Option<bool>,
        /// Remove them, after a confirmation. This enables nothing, and spares what sites and other manifests own.
        "prune" prune: Option<bool>,
        /// With `dryRun`: don't compare secrets. The document can then contain `{"env": NAME}` and `{"file": PATH}`.
        "withoutSecrets" without_secrets: Option<bool>,
    }

    /// Selects an object.
    ObjectExportQuery {
        /// `domain`, `record set`, `site` or `resource`.
        "kind" kind: String,
        /// Its short name, or the name of a domain. For a record set: its name and type, such as `www.example.com A`.
        "name" name: String,
    }

    /// Options for deleting a manifest.
    #[derive(Default)]
    DeleteManifestQuery {
        /// Return the changes without making them.
        "dryRun" dry_run: Option<bool>,
        /// Keep the objects. They then belong to no manifest.
        "release" release: Option<bool>,
    }
}

endpoints! {
    /// Export all roles, domains, records, sites and resources of an organisation as one manifest.
    GetExport(org: Slug) = GET "/org/{orgId}/export"
        { permission: Owner, response: 200 ManifestDocument }
    /// Export the smallest manifest with which one object can be created or changed.
    GetObjectExport(org: Slug) = GET "/org/{orgId}/export/object"
        { permission: Owner, query: ObjectExportQuery, response: 200 ObjectExport, confidential_response: true }
    /// Export the objects of a manifest.
    GetManifest(org: Slug, manifest: Slug) = GET "/org/{orgId}/manifest/{manifest}"
        { permission: Owner, response: 200 ManifestDocument }
    /// Apply a manifest: make all of its changes, or none.
    ///
    /// For administrators of the cluster, this also creates the organisation. For a dry run, the right to read is enough. Secrets
    /// are then not compared.
    PutManifest(org: Slug, manifest: Slug) = PUT "/org/{orgId}/manifest/{manifest}" {
        permission: AnyKey, query: ApplyQuery, body: ManifestDocument, response: 200 AppliedManifest,
        body_max: MANIFEST_MAX, secret_body: true, recent_sign_in: true, has_deadline: true
    }
    /// Delete a manifest with its objects.
    DeleteManifest(org: Slug, manifest: Slug) = DELETE "/org/{orgId}/manifest/{manifest}"
        { permission: Owner, query: DeleteManifestQuery, response: 200 AppliedManifest }
}
