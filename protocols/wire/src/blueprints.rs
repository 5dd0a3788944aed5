//! Resources that sites manage, and the restrictions that operators have added to them.

use pangolin_core::{HostName, ResourceId, Slug};
use serde::{Deserialize, Serialize};

use crate::{
    Pagination,
    shape::{request, response},
};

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
