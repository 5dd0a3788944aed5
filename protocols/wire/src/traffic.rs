//! Open ports, the distribution of traffic among targets, and the health of targets.

use std::net::IpAddr;

use ipnet::IpNet;
use pangolin_core::{
    HostName, InvalidValue, NodeId, ResourceId, SiteId,
    model::{
        PortSpec,
        access::ADMIT_SECONDS_MAX,
        traffic::{Balancing, PortKind, PortRules, ProxyProtocol},
    },
    values::duration,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    Pagination,
    catalog::nullable,
    shape::{request, response},
};

/// Health of a target, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TargetCondition {
    /// Its checks succeed.
    Healthy,
    /// It has no check, or no check has finished yet.
    Unknown,
    /// Its checks fail. It only receives traffic if there is no better target.
    Unhealthy,
    /// No node has a working tunnel to its site.
    Unreachable,
    /// It receives no traffic because it is disabled.
    Disabled,
}

response! {
    /// Health of a target, as seen by the node that responds.
    TargetState {
        /// The health.
        standing: TargetCondition,
        /// The reason.
        reason: String,
        /// The reason without the times that change every second, if it has such.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        last_error: Option<String>,
        /// When a probe, a health check or a request has shown that it works. Null: not in the last 90 seconds.
        #[serde(default)]
        checked_at: Option<crate::Moment>,
        /// If it works, but slowly: the milliseconds that its last probe has needed, at least 5,000.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        slow_ms: Option<u64>,
    }

    /// An open port of a resource.
    Port {
        /// The resource.
        resource_id: ResourceId,
        /// Its name.
        full_domain: HostName,
        /// Port and protocol: `25565/tcp`, `53/udp`, `tls`.
        port: String,
        /// Version of the PROXY protocol for connections to targets; none = targets don't receive the client's address.
        proxy_protocol: Option<ProxyProtocol>,
        /// Allowed clients; empty = all.
        #[schemars(with = "Vec<crate::shape::Network>")]
        allow: Vec<IpNet>,
        /// Denied clients.
        #[schemars(with = "Vec<crate::shape::Network>")]
        deny: Vec<IpNet>,
        /// Most connections or UDP flows at the same time on each node.
        connections: u32,
        /// Most of them from one IPv4 address or one IPv6 /64.
        per_source: u32,
        /// Seconds without data until one is closed.
        idle_seconds: u32,
        /// Whether it can be reached only through the VPN.
        #[serde(default)]
        private: bool,
        /// Seconds for which people with access can admit their network. An empty `allow` then means nobody.
        admit_seconds: Option<u32>,
        /// Why no connection to it can succeed.
        warning: Option<String>,
    }

    /// Response to `PUT /node/service`.
    PublishedService {
        /// The node that connects to it.
        node_id: NodeId,
    }

    /// Response to `GET /org/{orgId}/ports`.
    PortList {
        /// The open ports, by resource.
        ports: Vec<Port>,
        /// Position of this page in the list.
        pagination: Pagination,
    }
}

impl Port {
    /// Renders an open port.
    #[must_use]
    pub fn new(resource_id: ResourceId, full_domain: HostName, kind: PortKind, spec: &PortSpec) -> Self {
        let PortRules { proxy_protocol, allow, deny, connections, per_source, idle } = spec.rules(kind);
        let port = kind.to_string();
        // The API has one version 2. The state has two: for TCP and for UDP.
        let proxy_protocol = match proxy_protocol {
            Some(ProxyProtocol::V2Datagrams) => Some(ProxyProtocol::V2),
            other => other,
        };
        Self {
            resource_id,
            full_domain,
            port,
            proxy_protocol,
            allow,
            deny,
            connections,
            per_source,
            idle_seconds: idle,
            private: false,
            admit_seconds: spec.admit_seconds,
            warning: None,
        }
    }
}

request! {
    /// Request body of `POST /resource/{resourceId}/balancing`.
    SetBalancing {
        /// How requests are distributed among equally healthy targets.
        balancing: Balancing,
    }

    /// Request body of `PUT /node/service`: allows targets of a site to use this address of the node's own host. Only
    /// operators on this host can send it.
    PublishService {
        /// A site without a connector and targets, or one for other services of this host.
        site_id: SiteId,
        /// An address of the host, such as its loopback.
        ip: IpAddr,
        /// TCP port of the service.
        port: u16,
    }

    /// Request body of `PUT /resource/{resourceId}/port`: opens a port, or replaces its rules. A new one needs `public`, `allow`,
    /// `admitSeconds` or `private`. An open one keeps its networks unless the request names others.
    OpenPort {
        /// Port and protocol: `25565/tcp`, `53/udp`, `tls`.
        port: String,
        /// Whether everyone can connect.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        public: bool,
        /// Whether only people with access to the resource reach it, through the VPN.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        private: bool,
        /// Seconds for which people with access can admit their network. An empty `allow` then means nobody.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        admit_seconds: Option<u32>,
        /// Version of the PROXY protocol for targets; for UDP `v2`, in front of each datagram.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        proxy_protocol: Option<ProxyProtocol>,
        /// Allowed clients.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<Vec<crate::shape::Network>>")]
        allow: Option<Vec<IpNet>>,
        /// Denied clients.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<Vec<crate::shape::Network>>")]
        deny: Option<Vec<IpNet>>,
        /// Most connections or UDP flows at the same time on each node; 1000 by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        connections: Option<u32>,
        /// Most of them from one IPv4 address or one IPv6 /64; 100 by default.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        per_source: Option<u32>,
        /// Seconds without data until one is closed; 3600 by default. For UDP 60 by default, and 90 at most.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idle_seconds: Option<u32>,
    }

    /// Request body of `POST /resource/{resourceId}/port`: changes only the given rules of an open port.
    UpdatePort {
        /// Port and protocol: `25565/tcp`, `53/udp`, `tls`.
        port: String,
        /// Lets everyone connect, instead of the allowed and admitted networks.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        public: bool,
        /// Version of the PROXY protocol for its targets; null = none.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        proxy_protocol: Option<Option<ProxyProtocol>>,
        /// Seconds for which people with access can admit their network; null = they can't.
        #[serde(default, deserialize_with = "nullable", skip_serializing_if = "Option::is_none")]
        admit_seconds: Option<Option<u32>>,
        /// Allowed clients. Removing the last one needs `public` or admissions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<Vec<crate::shape::Network>>")]
        allow: Option<Vec<IpNet>>,
        /// Denied clients.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Option<Vec<crate::shape::Network>>")]
        deny: Option<Vec<IpNet>>,
        /// Most connections or UDP flows at the same time on each node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        connections: Option<u32>,
        /// Most of them from one IPv4 address or one IPv6 /64.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        per_source: Option<u32>,
        /// Seconds without data until one is closed; for UDP 90 at most.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        idle_seconds: Option<u32>,
    }

    /// Request body of `POST /site/{siteId}/local`.
    SetLocal {
        /// Nodes that connect to its targets directly; an empty list = all data nodes, none = its connector does.
        #[serde(default)]
        nodes: Option<Vec<NodeId>>,
    }

    /// Request body of `POST /resource/{resourceId}/port/close`.
    ClosePort {
        /// Port and protocol.
        port: String,
    }
}

impl OpenPort {
    /// Returns the rules for a port of this kind. `before` are its rules if it is open.
    #[must_use]
    pub fn spec(&self, kind: PortKind, before: Option<&PortSpec>) -> PortSpec {
        let defaults = PortRules::usual(kind);
        let names_audience = self.public || self.allow.is_some() || self.admit_seconds.is_some();
        let audience = if names_audience { None } else { before };
        let rules = PortRules {
            proxy_protocol: self.proxy_protocol.map(|version| version_for(kind, version)),
            allow: self.allow.as_ref().or(audience.map(|port| &port.allow)).cloned().unwrap_or_default(),
            deny: self.deny.as_ref().or(before.map(|port| &port.deny)).cloned().unwrap_or_default(),
            connections: self.connections.unwrap_or(defaults.connections),
            // If the total is lower than the default per source, it limits that too.
            per_source: self
                .per_source
                .unwrap_or(defaults.per_source.min(self.connections.unwrap_or(u32::MAX))),
            idle: self.idle_seconds.unwrap_or(defaults.idle),
        };
        let admit_seconds = audience.map_or(self.admit_seconds, |port| port.admit_seconds);
        PortSpec { admit_seconds, ..PortSpec::of(kind, &rules) }
    }
}

impl UpdatePort {
    /// Returns whether the request changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        let Self {
            port: _,
            public,
            proxy_protocol,
            admit_seconds,
            allow,
            deny,
            connections,
            per_source,
            idle_seconds,
        } = self;
        !public
            && proxy_protocol.is_none()
            && admit_seconds.is_none()
            && [allow, deny].iter().all(|networks| networks.is_none())
            && [connections, per_source, idle_seconds].iter().all(|number| number.is_none())
    }

    /// Returns the rules of a port of this kind after the changes.
    #[must_use]
    pub fn over(&self, kind: PortKind, before: &PortSpec) -> PortSpec {
        let admit_seconds =
            self.admit_seconds.unwrap_or(if self.public { None } else { before.admit_seconds });
        let mut before = before.rules(kind);
        if self.public {
            before.allow.clear();
        }
        let protocol = self.proxy_protocol.map(|given| given.map(|version| version_for(kind, version)));
        let rules = PortRules {
            proxy_protocol: protocol.unwrap_or(before.proxy_protocol),
            allow: self.allow.clone().unwrap_or(before.allow),
            deny: self.deny.clone().unwrap_or(before.deny),
            connections: self.connections.unwrap_or(before.connections),
            per_source: self.per_source.unwrap_or(before.per_source),
            idle: self.idle_seconds.unwrap_or(before.idle),
        };
        PortSpec { admit_seconds, ..PortSpec::of(kind, &rules) }
    }
}

/// Parses the time for which people can admit their network.
///
/// # Errors
/// The text is no time, or the time is too short or too long.
pub fn admit_seconds(text: &str) -> Result<u32, InvalidValue> {
    let seconds = u32::try_from(duration::parse(text)?.as_secs()).ok();
    seconds
        .filter(|seconds| (1..=ADMIT_SECONDS_MAX).contains(seconds))
        .ok_or_else(|| InvalidValue::new(format!("use 1s to {}d", ADMIT_SECONDS_MAX / 86_400)))
}

/// The API has one version 2. The state has two: for TCP and for UDP.
fn version_for(kind: PortKind, version: ProxyProtocol) -> ProxyProtocol {
    match (kind, version) {
        (PortKind::Udp(_), ProxyProtocol::V2) => ProxyProtocol::V2Datagrams,
        (_, version) => version,
    }
}
