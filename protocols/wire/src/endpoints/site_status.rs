//! The state of sites.

use pangolin_core::{SiteId, Slug};

use super::{PageQuery, declaration::endpoints, parameter::query};
use crate::{SiteSummaryList, SiteTargetList};

query! {
    /// Selects sites.
    #[derive(Default)]
    SitesQuery {
        /// Only sites whose name, `ORG/SHORT-NAME` or region contains this text, in any case.
        "search" search: Option<String>,
        /// Only `online`, `offline`, `waiting`, `disabled` or `unknown` sites.
        "state" state: Option<String>,
        /// Only the sites of this organisation.
        "orgId" org: Option<Slug>,
        /// Only this site.
        "siteId" site: Option<SiteId>,
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip.
        "offset" offset: Option<u64>,
    }
}

endpoints! {
    /// List sites with their state and their tunnels.
    /// Callers get the sites of their organisations.
    GetSiteSummaries = GET "/sites" { permission: AnyKey, query: SitesQuery, response: 200 SiteSummaryList }
    /// List the targets in a site.
    GetSiteTargets(site: SiteId) = GET "/site/{siteId}/targets"
        { permission: Owner, query: PageQuery, response: 200 SiteTargetList }
}
