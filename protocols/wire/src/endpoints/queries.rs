//! The query parameters of the endpoints.

use std::net::{IpAddr, SocketAddr};

use pangolin_core::DnsName;

use super::parameter::query;
use crate::Moment;

query! {
    /// Selects a page of a list that is sorted by key.
    #[derive(Default)]
    PageQuery {
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip. Not with `cursor`.
        "offset" offset: Option<u64>,
        /// The value of `pagination.next` on the previous page.
        "cursor" cursor: Option<String>,
    }

    /// Selects a page of a list that has no cursor.
    #[derive(Default)]
    OffsetQuery {
        /// Most entries on the page: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Number of entries to skip.
        "offset" offset: Option<u64>,
    }

    /// Selects entries of a journal.
    #[derive(Default)]
    JournalQuery {
        /// Most entries: 1 to 1000, and 1000 by default.
        "limit" limit: Option<u64>,
        /// Return the entries after this serial number. By default, the newest entries are returned.
        "after" after: Option<u64>,
    }

    /// Selects events.
    #[derive(Default)]
    EventsQuery {
        /// Return the events after this revision: `LINEAGE.INDEX`, or an index. By default, the newest are returned.
        "since" since: Option<String>,
        /// Only events before this revision. To get older events, send the first revision of the previous response.
        "before" before: Option<String>,
        /// Most events: 1 to 1000, and 50 by default.
        "limit" limit: Option<u64>,
        /// Seconds to wait if there are no new events: 0 to 8.
        "wait" wait: Option<u64>,
        /// Add the observations of the node with this ID, or of `all` nodes. Only for administrators.
        "node" node: Option<String>,
        /// The value of `after` in the previous response.
        "after" after: Option<String>,
        /// Only changes of this kind of object, such as `resource`.
        "kind" kind: Option<String>,
        /// Only changes of the object with this ID, or with this name at the time of the change. For an application, this
        /// includes the people who got or lost access to it.
        "object" object: Option<String>,
        /// Only events whose actor contains this text.
        "author" author: Option<String>,
        /// Only events at this time or later. The oldest ones are returned first.
        "from" from: Option<Moment>,
        /// Only events before this time.
        "until" until: Option<Moment>,
    }

    /// Selects what to explain.
    WhyQuery {
        /// A host name, site, certificate or node.
        "name" name: String,
        /// `host`, `site`, `certificate` or `node`, if the name is ambiguous.
        "kind" kind: Option<String>,
        /// If the name is ambiguous, respond with `candidates` instead of an error.
        "candidates" candidates: Option<bool>,
        /// For an application or the control host: also explain what happens to a visitor from this address.
        "from" from: Option<IpAddr>,
    }

    /// Options for a new secret of a site.
    #[derive(Default)]
    SiteSecretQuery {
        /// Only return a new secret. To activate it, send it in a second request.
        "inactive" inactive: Option<bool>,
    }

    /// Options for the removal of a second factor.
    #[derive(Default)]
    SecondFactorQuery {
        /// Keep the personal tokens and VPN profiles of the user.
        "keepTokens" keep_tokens: Option<bool>,
    }

    /// A DNS query.
    DnsQuery {
        /// The name to look up.
        "name" name: DnsName,
        /// The record type, such as `AAAA`.
        "kind" kind: Option<String>,
        /// The address of the client, which selects its region.
        "client" client: Option<IpAddr>,
    }

    /// Options for the check of a delegation.
    #[derive(Default)]
    ZoneCheckQuery {
        /// Address and port of a name server of the parent zone. Only for administrators.
        "server" server: Option<SocketAddr>,
    }

    /// Options for the end of signing.
    #[derive(Default)]
    StopSigningQuery {
        /// Do not query the parent zone: its DS record is removed, and has expired in all caches.
        "dsRemoved" ds_removed: Option<bool>,
        /// Address and port of a name server of the parent zone. Only for administrators.
        "server" server: Option<SocketAddr>,
    }

    /// Describes the request of a visitor.
    ExplainQuery {
        /// Email address of the user who is signed in.
        "as" user: Option<String>,
        /// The visitor's address.
        "from" from: IpAddr,
        /// The path; `/` by default.
        "path" path: Option<String>,
        /// The HTTP method; `GET` by default.
        "method" method: Option<String>,
        /// The time; now by default. For a past time, the node uses the settings of that time, or refuses if its log begins later.
        "at" at: Option<Moment>,
        /// `page` (the default), `script`, `program`, `websocket` or `preflight`.
        "client" client: Option<String>,
        /// The header `Origin`.
        "origin" origin: Option<String>,
        /// ID of the share link or access token that the visitor has.
        "key" key: Option<String>,
        /// The visitor has entered the PIN.
        "pin" pin: Option<bool>,
        /// The visitor has entered the password.
        "password" password: Option<bool>,
        /// The visitor sends correct Basic credentials.
        "basic" basic: Option<bool>,
        /// Email address of the guest who has entered a code.
        "guest" guest: Option<String>,
        /// ID of the visitor's device, or `known` for any device that counts.
        "device" device: Option<String>,
        /// Whether the user comes through the VPN, instead of signing in.
        "vpn" vpn: Option<bool>,
        /// Explains a connection to this port, such as `22/tcp`, instead of a request.
        "port" port: Option<String>,
    }
}
