//! The request log.

use std::{collections::BTreeMap, fmt, net::IpAddr};

use pangolin_core::{NodeId, ResourceId, SiteId, TargetId, model::request_log::CredentialKind};
use serde::{Deserialize, Serialize};

use crate::{HistoryRange, Moment, shape::response};

response! {
    /// A request, connection or UDP flow of a visitor.
    VisitorRequest {
        /// The ID on error pages and in the header field `X-Request-Id`.
        id: String,
        /// When it ended.
        at: Moment,
        /// The node that has received it.
        node_id: NodeId,
        /// Name of this node, or its ID if it was removed.
        node: String,
        /// Its resource. Null: the name is not published.
        resource_id: Option<ResourceId>,
        /// `http`, `websocket`, `tcp`, `udp` or `tls`.
        protocol: String,
        /// Address of the client.
        client: IpAddr,
        /// Its country (ISO 3166-1), if the location database of the responding node has it.
        #[serde(default)]
        country: Option<String>,
        /// Email address of the user or guest, or the name in Basic credentials.
        user: Option<String>,
        /// Its share link, tokens, client certificate and VPN profile, also if they gave no access.
        #[serde(default)]
        credentials: Vec<RequestCredential>,
        /// The HTTP method. Empty for other protocols.
        method: String,
        /// Host name, with the port for TCP and UDP.
        host: String,
        /// The path without the query, share links and tokens. `…` marks what is left out.
        path: String,
        /// The HTTP status.
        status: Option<u16>,
        /// `answered`, `refused`, `failed`, or `aborted` by the client before a response.
        outcome: String,
        /// Why it was refused or has failed.
        reason: Option<String>,
        /// Priority of the access rule that has refused it.
        rule: Option<u32>,
        /// Microseconds from its start to its end.
        duration_us: u64,
        /// Microseconds until the HTTP response began.
        latency_us: Option<u64>,
        /// Bytes from the client, without header fields.
        bytes_in: u64,
        /// Bytes to the client, without header fields.
        bytes_out: u64,
        /// The last target that was tried.
        target_id: Option<TargetId>,
        /// Its current address.
        target: Option<String>,
        /// Its site.
        site_id: Option<SiteId>,
        /// Short name of this site.
        site: Option<String>,
        /// Name of the other node whose tunnel was used.
        relay: Option<String>,
        /// Whether a detector such as CrowdSec can count it towards a ban of `client`. False if the visitor is identified, uses
        /// the VPN or is already banned, if a page of another origin has sent it, and if any of this is unknown.
        #[serde(default)]
        can_cause_ban: bool,
        /// To continue after this request, send this as `after`. Null unless the query had `after`.
        #[serde(default)]
        position: Option<String>,
    }

    /// A credential of a request. It contains no secret.
    RequestCredential {
        /// `share_link`, `access_token`, `personal_token`, `certificate` or `vpn_profile`.
        kind: String,
        /// Its public ID. For a certificate, this is the ID of the device.
        id: String,
        /// Its name at the time of the request. For a certificate from the authority of an organisation, this is the subject.
        name: Option<String>,
    }

    /// Response to `GET /requests`.
    RequestPage {
        /// The requests, newest first.
        requests: Vec<VisitorRequest>,
        /// To get older requests, send this as `before`. Null: there are none. A long search can return an empty page with it.
        before: Option<String>,
        /// To get newer requests, send this as `after`. It is valid on every node, also after restarts.
        after: String,
        /// With `after`: whether more requests are already available.
        more: bool,
        /// With `after`: the number of requests of any resource that the nodes no longer have. An unknown number,
        /// as after a crash, counts as 1. Without rights for the cluster, it is 1 if there are any.
        missed: u64,
        /// How far back the log reaches.
        history: HistoryRange,
        /// The state of the log on each node that has responded.
        nodes: Vec<NodeRequestLog>,
        /// Names of the other nodes, with the reasons.
        unavailable: BTreeMap<String, String>,
    }

    /// The request log of one node.
    NodeRequestLog {
        /// Name of the node.
        node: String,
        /// It has all requests since this time.
        complete_since: Moment,
        /// Requests since its start that it has neither logged nor counted, because it was overloaded.
        dropped: u64,
        /// Requests since its start that it has replaced by newer ones before Postgres had stored them.
        not_stored: u64,
        /// Why its last write to Postgres has failed.
        postgres_error: Option<String>,
        /// Why its last write of the history to its disk has failed.
        #[serde(default)]
        disk_error: Option<String>,
    }

    /// How long Postgres keeps requests.
    RequestRetention {
        /// Number of days.
        days: u32,
        /// Number of requests above which the oldest ones are deleted earlier.
        rows: u32,
    }
}

impl fmt::Display for RequestCredential {
    /// Writes it for people, such as `access token ci (k3j9x0q2m1b7c4d)`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, id, name } = self;
        let known = CredentialKind::ALL.into_iter().find(|known| known.name() == kind);
        let label = known.map_or(kind.as_str(), |known| known.label());
        match name.as_deref().filter(|name| *name != label) {
            Some(name) => write!(f, "{label} {name} ({id})"),
            None => write!(f, "{label} {id}"),
        }
    }
}

/// Returns a number of microseconds for people, such as `34 ms`.
#[must_use]
pub fn micros_text(micros: u64) -> String {
    match micros {
        0..10_000 => format!("{:.1} ms", micros as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", micros / 1000),
        1_000_000..120_000_000 => format!("{:.1} s", micros as f64 / 1e6),
        _ => format!("{} min", micros / 60_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_short() {
        assert_eq!(
            [420, 34_900, 2_500_000, 600_000_000].map(micros_text),
            ["0.4 ms", "34 ms", "2.5 s", "10 min"]
        );
    }
}
