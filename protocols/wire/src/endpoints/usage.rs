//! The request log and usage.

use std::net::IpAddr;

use pangolin_core::{ResourceId, SiteId, Slug};

use super::{declaration::endpoints, parameter::query};
use crate::{
    Moment, NodeLoadList, RequestPage, RequestRetention, SitePathList, StatusPage, UpdateRequestRetention,
    UptimeList, Usage, VisitList,
};

query! {
    /// Selects requests.
    #[derive(Default)]
    RequestsQuery {
        /// Only requests to this resource.
        "resourceId" resource: Option<ResourceId>,
        /// Only requests to the resources of this organisation.
        "orgId" org: Option<Slug>,
        /// Only the request with this ID.
        "id" id: Option<String>,
        /// Only requests of the user with this email address.
        "user" user: Option<String>,
        /// Only requests with the share link, token, device or VPN profile that has this public ID.
        "credential" credential: Option<String>,
        /// Only requests from this address.
        "client" client: Option<IpAddr>,
        /// Only this status, such as `404`, or this class, such as `5xx`.
        "status" status: Option<String>,
        /// Only `answered`, `refused`, `failed` or `aborted` requests.
        "outcome" outcome: Option<String>,
        /// Only responses that began after at least this many milliseconds.
        "slowerThanMs" slower_than_ms: Option<u64>,
        /// Only requests since this time (RFC 3339), or within this number of seconds.
        "since" since: Option<String>,
        /// Only requests that ended before this time. Not with `after`.
        "until" until: Option<Moment>,
        /// Most requests: 1 to 1000, and 50 by default.
        "limit" limit: Option<u64>,
        /// Return older requests: the value of `before` in the previous response.
        "before" before: Option<String>,
        /// Return newer requests: the value of `after` in the previous response, or the `position` of a request.
        "after" after: Option<String>,
        /// With `after`: seconds to wait if there are no new requests, 0 to 5.
        "wait" wait: Option<u64>,
    }

    /// Selects visits.
    #[derive(Default)]
    VisitsQuery {
        /// Only visits of this resource.
        "resourceId" resource: Option<ResourceId>,
        /// Only visits of the resources of this organisation.
        "orgId" org: Option<Slug>,
        /// Only visits of users whose email address contains this text.
        "user" user: Option<String>,
        /// Start: a time (RFC 3339), or a number of seconds before now. One day by default.
        "since" since: Option<String>,
        /// Only requests that ended before this time.
        "until" until: Option<Moment>,
        /// Most visits: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
    }

    /// Selects uptime.
    #[derive(Default)]
    UptimeQuery {
        /// Only these resources: IDs with commas between them.
        "resourceId" resources: Option<String>,
        /// Only the resources of this organisation.
        "orgId" org: Option<Slug>,
        /// Start: a time (RFC 3339), or a number of seconds before now. At most 35 days ago, and 30 by default.
        "since" since: Option<String>,
        /// End each of the `days` at midnight in this time zone, such as `Europe/Berlin`. By default, each has 24 hours.
        "timeZone" time_zone: Option<String>,
        /// Most applications: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of applications to skip.
        "offset" offset: Option<u64>,
    }

    /// Selects usage.
    #[derive(Default)]
    UsageQuery {
        /// Only requests to this resource.
        "resourceId" resource: Option<ResourceId>,
        /// Only requests to the resources of this organisation.
        "orgId" org: Option<Slug>,
        /// Only requests to the targets of this site.
        "siteId" site: Option<SiteId>,
        /// Sum up by `resource` (the default), `site`, `target` or `node`.
        "by" by: Option<String>,
        /// Start: a time (RFC 3339), or a number of seconds before now. 3600 by default.
        "since" since: Option<String>,
        /// Only minutes or hours that start before this time.
        "until" until: Option<Moment>,
        /// Most groups: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
    }
}

endpoints! {
    /// Get the requests of visitors from all nodes and from Postgres.
    /// Callers get the requests to the resources of their organisations.
    GetRequests = GET "/requests" { permission: AnyKey, query: RequestsQuery, response: 200 RequestPage }
    /// Get how long Postgres keeps requests.
    GetRequestRetention = GET "/requests/retention" { permission: Administrator, response: 200 RequestRetention }
    /// Change how long Postgres keeps requests.
    PostRequestRetention = POST "/requests/retention" {
        permission: Administrator, body: UpdateRequestRetention, response: 200 RequestRetention,
        has_deadline: true
    }
    /// Get requests, bytes, errors and latency.
    /// Callers get the usage of the resources of their organisations.
    GetUsage = GET "/usage" { permission: AnyKey, query: UsageQuery, response: 200 Usage }
    /// Get the status page of an organisation. It can be 10 seconds old, and exists only if it lists an application.
    GetStatusPage(org: Slug) = GET "/org/{orgId}/status-page" { permission: Public, response: 200 StatusPage }
    /// Get who has used which application.
    /// Callers get the visits of the resources of their organisations.
    GetVisits = GET "/visits" { permission: AnyKey, query: VisitsQuery, response: 200 VisitList }
    /// Get the uptime and the outages of applications.
    /// Callers get those of their organisations.
    GetUptime = GET "/uptime" { permission: AnyKey, query: UptimeQuery, response: 200 UptimeList }
    /// Get CPU, memory, disk, clock and version of each node.
    GetNodeLoads = GET "/usage/nodes" { permission: Administrator, response: 200 NodeLoadList }
    /// Get how each node reaches a site, with the round-trip times.
    GetSitePaths(site: SiteId) = GET "/site/{siteId}/paths" { permission: Owner, response: 200 SitePathList }
}
