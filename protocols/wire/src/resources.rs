//! Resources with their states, and publishing in one request.

use pangolin_core::{
    CertificateId, HostName, ResourceId, SiteId, Slug, decide::certificates::CertificateStatus,
};
use serde::{Deserialize, Serialize};

use crate::{
    AccessMode, CreateTarget, Moment, Pagination,
    shape::{request, response},
};

response! {
    /// A resource with its state.
    ResourceSummary {
        /// Id.
        resource_id: ResourceId,
        /// Owner.
        org_id: Slug,
        /// Short name, unique in the organisation.
        nice_id: Slug,
        /// Display name.
        name: String,
        /// Its full host name.
        full_domain: HostName,
        /// `works`, `degraded`, `fails`, `maintenance` or `disabled`.
        state: String,
        /// When the decisive problem started.
        since: Option<Moment>,
        /// Why it fails, or is degraded.
        reason: Option<String>,
        /// IDs of the problems that affect it, the decisive one first.
        problem_ids: Vec<String>,
        /// Number of its targets.
        targets: usize,
        /// Number of those that are enabled, and not known to fail.
        available_targets: usize,
        /// No problem affects it, but no health check or probe has reached a target yet. This request starts the probes.
        untried: bool,
        /// The sites of its targets.
        sites: Vec<SiteReference>,
        /// Whether visitors need permission.
        access: AccessMode,
        /// The access settings in use: `signIn`, `guests`, `pin`, `password`, `basic`, `device` and `rules`. With `tls`, that
        /// port is open, so they don't apply.
        access_settings: Vec<String>,
        /// The certificate that visitors get.
        certificate: Option<ServedCertificate>,
    }

    /// The names of a site.
    SiteReference {
        /// Id.
        site_id: SiteId,
        /// Short name, unique in the organisation.
        nice_id: Slug,
        /// Display name.
        name: String,
    }

    /// The certificate that nodes use for a name.
    ServedCertificate {
        /// Its id.
        certificate_id: CertificateId,
        /// Its state.
        state: CertificateStatus,
        /// End of validity.
        not_after: Moment,
    }

    /// Numbers of resources by their state.
    #[derive(Default)]
    ResourceCounts {
        /// Those that fail.
        fails: usize,
        /// Those that work, but are affected by a problem.
        degraded: usize,
        /// Those that are in maintenance.
        maintenance: usize,
        /// Those without a problem.
        works: usize,
        /// Those that are disabled.
        disabled: usize,
    }

    /// Response to `GET /resources`.
    ResourceSummaryList {
        /// The resources, by state and host name.
        resources: Vec<ResourceSummary>,
        /// The numbers for all filters except `state`.
        counts: ResourceCounts,
        /// Position of this page in the list.
        pagination: Pagination,
        /// Why the states are only the view of one node; none = the view of the leader.
        partial: Option<String>,
    }
}

request! {
    /// Request body of `POST /resource/{resourceId}/rename`.
    RenameResource {
        /// The new host name, in a domain of the same organisation.
        full_domain: HostName,
        /// Another display name. One that was the host name follows it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// Another short name.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        nice_id: Option<Slug>,
        /// Create a public resource for the old host name, which redirects to the new one.
        #[serde(default)]
        redirect: bool,
    }

    /// Request body of `PUT /org/{orgId}/application`. Without `public`, `members` and `pin`, nobody has access.
    CreateApplication {
        /// Full host name, in a domain of the organisation.
        full_domain: HostName,
        /// Its first target.
        target: CreateTarget,
        /// Everyone has access.
        #[serde(default)]
        public: bool,
        /// Members of the organisation have access after signing in.
        #[serde(default)]
        members: bool,
        /// Anyone with this PIN of 6 to 12 digits has access.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pin: Option<String>,
    }
}
