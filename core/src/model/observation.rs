//! Observations: measurements of the nodes. They are kept in memory, sent to all other nodes, and never written to the
//! log.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    model::{
        ServiceKind,
        certificates::Issuer,
        check_failure::CheckFailure,
        cluster::agreement::StateHash,
        delegation::{DelegationSeen, ParentAnswers, TokenResult},
        downtime::Downtime,
        floating::FloatingReport,
        record::Digest,
        traffic::PortKind,
    },
    values::{HostName, NodeId, Revision, SiteId, Slug, TargetId, Timestamp, feature::FeatureLevel, sort},
};

/// Older reports are ignored. Nodes report every second, and immediately after a change.
pub const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// How long the answers of parent zones in a report count. They outlast the leader that has reported them.
const DELEGATIONS_LIFETIME: Duration = Duration::from_secs(600);

/// A node is behind if it has not applied a change this long after another node. A snapshot arrives faster.
pub const BEHIND_AFTER: Duration = Duration::from_secs(10);

/// Reachability of a node or tunnel, as measured by one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reachability {
    /// Whether it answers.
    pub alive: bool,
    /// Time since which `alive` has this value, according to the reporting node's clock. For nodes, this is the
    /// monotonic clock.
    pub since: Timestamp,
}

/// Health of a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetHealth {
    /// The checks succeed.
    Healthy,
    /// There is no check, or no result yet.
    #[default]
    Unknown,
    /// The checks fail.
    Unhealthy,
}

impl TargetHealth {
    /// Returns the name, which the control protocol of connectors also uses.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// Data about a site's tunnel at the node with the control socket of its connector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The node to which a single-homed connector was sent last.
    pub end: Option<NodeId>,
    /// Round-trip times between the connector and nodes in milliseconds, as measured by the connector. Empty if it has
    /// not measured them.
    pub distances: BTreeMap<NodeId, u32>,
}

/// A problem with the disk of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskWarning {
    /// Little free space is left, in MiB.
    Low(u32),
    /// The disk is full, and the node accepts no changes.
    Full,
}

/// The limit at which a connector refuses connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// The limit of open files on its host.
    OpenFiles,
    /// Its own limit of connections.
    Connections,
}

/// Whether the connector of a site carries a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkState {
    /// It does.
    Carried,
    /// Its settings don't allow all addresses of the network.
    NotAllowed,
    /// It is a Newt, or a version before 0.6.
    Unsupported,
    /// The site is not connected.
    Offline,
}

/// A connector with an open control socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ConnectorSeen {
    /// Source address of its control socket.
    pub address: SocketAddr,
    /// Whether it has the site's tunnels. Otherwise, it waits until the other connector of the site stops.
    pub active: bool,
}

/// Datagrams from or to a target that a node has dropped, because they were too long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedDatagrams {
    /// Number of datagrams.
    pub count: u64,
    /// The limit that the last one exceeded, and what to do.
    pub reason: String,
}

/// What the location databases of a node contain: those in `dns.regions`, and those of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocationDatabases {
    /// Whether one of them contains countries.
    pub has_countries: bool,
    /// Whether one of them contains the numbers of autonomous systems.
    pub has_asns: bool,
    /// A message for each file that the node can't use.
    pub problems: Vec<String>,
}

/// Report of a node about itself and its observations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Time of the report, according to the monotonic clock of the node. That clock starts with the wall-clock time,
    /// but is never adjusted. All durations in the report use it.
    pub at: Timestamp,
    /// Revision up to which the node has applied the log.
    pub applied: Revision,
    /// Version of `pangolind`.
    pub version: String,
    /// Reachability of other nodes, measured directly.
    pub peers: BTreeMap<NodeId, Reachability>,
    /// Sites with a live tunnel to this node, measured inside the tunnel.
    pub tunnels: BTreeMap<SiteId, Reachability>,
    /// Sites whose connector has its control socket at this node.
    pub sockets: BTreeSet<SiteId>,
    /// Health of targets, as reported by these connectors or measured by this node.
    pub targets: BTreeMap<TargetId, TargetHealth>,
    /// Whether the node is about to stop, and must not get new traffic.
    pub stopping: bool,
    /// Wall-clock time of the report.
    pub clock: Timestamp,
    /// Start time of `pangolind`, according to the same clock as `at`.
    pub started: Timestamp,
    /// Highest feature level that this version supports.
    pub feature_level: FeatureLevel,
    /// Hashes of the state at the latest checkpoints, oldest first.
    pub hashes: Vec<StateHash>,
    /// Ports of resources that this node can't open, with the reason.
    pub closed_ports: BTreeMap<PortKind, String>,
    /// Data about the tunnels of sites whose connector has its control socket at this node.
    pub attachments: BTreeMap<SiteId, Attachment>,
    /// Sites whose connector has just announced that it stops, and closes its tunnels.
    pub stopped_connectors: BTreeSet<SiteId>,
    /// Whether its edge and DNS server accept clients. `None` if it has neither, or if its version does not report
    /// this.
    pub serving: Option<bool>,
    /// A problem with the disk that contains its state directory.
    pub disk: Option<DiskWarning>,
    /// Connectors with a control socket at this node, by site.
    pub connectors: BTreeMap<SiteId, Vec<ConnectorSeen>>,
    /// Datagrams that this node has recently dropped because they were too long, by target.
    pub dropped_datagrams: BTreeMap<TargetId, DroppedDatagrams>,
    /// Its databases with the locations of addresses. `None` on a witness, or if its version does not report them.
    pub locations: Option<LocationDatabases>,
    /// Name of the tunnel interface, if the host drops the probes that sites send through it.
    pub dropped_probes: Option<String>,
    /// Its connections to Postgres and Valkey.
    pub services: Vec<ServiceSeen>,
    /// Its last requests to the mail server and to identity providers.
    pub sign_in_services: BTreeMap<SignInService, LastRequest>,
    /// Targets that have failed for a visitor of this node, and for each probe since then.
    pub failing_targets: BTreeMap<TargetId, TargetFailure>,
    /// The TCP addresses at which visitors reach it, each with its purpose: `https`, `http` or `dns`.
    pub public_ports: BTreeMap<SocketAddr, String>,
    /// Its last connections to the public ports of other nodes, each with the error.
    pub port_checks: BTreeMap<NodeId, BTreeMap<SocketAddr, Option<String>>>,
    /// Why its last attempts to create and copy backups have failed.
    pub backup_errors: BTreeMap<BackupStep, String>,
    /// What it has found in the parents of the cluster's zones.
    pub delegations: BTreeMap<HostName, DelegationSeen>,
    /// Why its last attempts to deliver alerts have failed, by channel.
    pub alert_errors: BTreeMap<Slug, String>,
    /// Why it could not register accounts, by the [`Issuer::digest`] of the settings that it has used.
    pub account_errors: BTreeMap<Digest, String>,
    /// Whether it can configure and reach the Traefik on its host, or why not. `None`: it uses no Traefik.
    pub traefik: Option<Result<(), String>>,
    /// Whether it has lost entries of its log, and neither votes nor serves until it has them again.
    pub has_lost_entries: bool,
    /// The nodes that have committed another history than this one.
    pub forked_nodes: BTreeSet<NodeId>,
    /// The [`DelegationSeen::token`] of the names in `delegations`.
    pub test_tokens: BTreeMap<HostName, TokenResult>,
    /// Its public addresses that no interface of its host has, each with the address on which it listens instead.
    pub forwarded_addresses: BTreeMap<IpAddr, HostAddress>,
    /// Other addresses than its public ones at which connectors say that they have reached it, the latest first.
    pub reached_at: Vec<IpAddr>,
    /// Targets that another node reports as failing, and that have served a visitor of this one since.
    pub served_targets: BTreeSet<TargetId>,
    /// The UDP addresses at which it accepts HTTP/3.
    pub http3_ports: BTreeSet<SocketAddr>,
    /// Whether those of other nodes, and their gateways, have responded to it.
    pub udp_checks: BTreeMap<SocketAddr, bool>,
    /// Why a certificate authority could not connect to port 443 of the only node. No other host has done so since.
    pub authority_error: Option<String>,
    /// If it is a gateway: the UDP addresses that other nodes can test, or why it can't start.
    pub gateway: Option<Result<BTreeSet<SocketAddr>, String>>,
    /// Name of the tunnel interface, if the host drops the responses to connections through it.
    pub dropped_connections: Option<String>,
    /// Its limit of open files, if it has recently refused connections because of it. Version 0.7 knows no `reached_limits`.
    pub reached_file_limit: Option<u64>,
    /// Sites whose connectors have recently refused connections, according to their probes.
    pub full_connectors: BTreeMap<SiteId, Shortage>,
    /// Those of `connectors` whose sites have spares, by the [`secret_id`](super::cluster::tunnels::secret_id) of each.
    pub connectors_by_secret: BTreeMap<SiteId, BTreeMap<String, ConnectorSeen>>,
    /// The floating addresses that it has checked.
    pub floating: BTreeMap<IpAddr, FloatingReport>,
    /// The [`TargetFailure::fault`] of the entries in `failing_targets`.
    pub target_faults: BTreeMap<TargetId, TargetFault>,
    /// Whether it is `stopping` because of a signal, as in a shutdown of its host, and not because of an error.
    pub is_shut_down: bool,
    /// The recent times in which it was not running, without those in which another data node is known to have run.
    pub downtimes: Vec<Downtime>,
    /// Targets that have served its visitors without errors since their health checks began to fail.
    pub serving_unhealthy: BTreeMap<TargetId, LastSuccess>,
    /// Why the health checks of the unhealthy ones among `targets` fail. It has a limited number of entries.
    pub check_failures: BTreeMap<TargetId, CheckFailure>,
    /// If it is a gateway: the IDs of the VPN profiles that two devices seem to use.
    pub shared_profiles: BTreeSet<String>,
    /// The latest results of the heartbeat that it knows, its own or those of another node.
    pub heartbeat: Option<crate::model::alerts::HeartbeatCalls>,
    /// When it has last sent a test alert successfully, by channel.
    pub alert_tests: BTreeMap<Slug, Timestamp>,
    /// Why its next start would not find the state that it uses.
    pub directory_loss: Option<super::cluster::directory::DirectoryLoss>,
    /// The nodes whose certificates it refuses, because they are not valid at the time of its clock.
    pub misdated_peers: BTreeSet<NodeId>,
    /// The state of its list of the decisions of CrowdSec.
    pub crowdsec: Option<super::crowdsec::CrowdSecSeen>,
    /// The public addresses from which its tunnels come, if no control socket of the site has the same one.
    pub tunnel_addresses: BTreeMap<SiteId, IpAddr>,
    /// The digests of the location databases of the cluster that it uses, and can send to other nodes.
    pub location_files: BTreeSet<String>,
    /// The networks that the active connectors with a control socket here allow. A site is missing if its connector can't carry networks.
    pub allowed_networks: BTreeMap<SiteId, Vec<ipnet::Ipv4Net>>,
    /// The connectors that wait with a control socket here, and the networks that they allow.
    pub spare_networks: BTreeMap<SiteId, Vec<SpareNetworks>>,
    /// The evidence from outside about its public ports.
    pub reach: super::reach::ReachReport,
    /// The floating addresses that it holds, and that another host also claims, each with the Ethernet address of that host.
    pub floating_claims: BTreeMap<IpAddr, Option<[u8; 6]>>,
    /// The networks from which the active connectors reach it directly, and that no stranger shares through a proxy or a router.
    pub site_networks: BTreeMap<SiteId, BTreeSet<ipnet::IpNet>>,
    /// The state of its copies of the block lists.
    pub block_lists: BTreeMap<Slug, super::block_lists::BlockListSeen>,
    /// The targets that have refused the proxy in a test of this node, and in each repetition since then.
    pub refused_pages: BTreeMap<TargetId, super::first_page::FirstPage>,
    /// The limits at which it has recently refused visitors.
    pub reached_limits: Vec<super::capacity::ReachedLimit>,
    /// The field `paused_until` of its block lists.
    pub block_list_pauses: BTreeMap<Slug, Timestamp>,
    /// While the checks of a port fail: when visitors have last acknowledged data on open connections, at each port.
    pub served_visitors: BTreeMap<super::reach::PublicPort, Timestamp>,
    /// While the checks of a port fail: until when new visitors had arrived steadily, at each port at which that has ended.
    pub steady_visitors: BTreeMap<super::reach::PublicPort, Timestamp>,
    /// Since when the Traefik on its host refuses connections.
    pub traefik_outage: Option<super::reach::TraefikOutage>,
}

/// The networks that a spare connector would carry after a takeover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpareNetworks {
    /// Source address of its control socket.
    pub address: SocketAddr,
    /// The networks that its settings allow. Empty if it can't carry networks.
    pub allowed: Vec<ipnet::Ipv4Net>,
}

/// An address of an interface of a node's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostAddress {
    /// The address.
    pub address: IpAddr,
    /// Whether it is a private one, as behind a router.
    pub is_private: bool,
}

/// When a target has last served a visitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LastSuccess {
    /// Within the last minutes.
    Recent,
    /// Before that.
    Earlier,
}

/// Why a target fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetFailure {
    /// Wall-clock time of the first failure.
    pub since: Timestamp,
    /// The last error, with the address of the target.
    pub reason: String,
    /// The kind of error. It is sent in [`Report::target_faults`], which earlier versions lack.
    #[serde(skip)]
    pub fault: Option<TargetFault>,
}

/// The ways in which a target can fail, as far as they have different remedies. They are sent as their positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
pub enum TargetFault {
    /// It can't be reached, or fails in another way. A fault of a later version also counts as this one.
    Other,
    /// It expects TLS.
    NeedsHttps,
    /// It expects HTTP/1 without TLS.
    NeedsHttp,
    /// It expects HTTP/2 without TLS.
    NeedsH2c,
    /// It refuses the server name of the handshake.
    ServerName,
    /// Its certificate is refused.
    Certificate,
    /// Its health check fails.
    HealthCheck,
    /// It closes the connection after a request.
    Unanswered,
    /// Its name has no address.
    Lookup,
    /// It responds with the error of a gateway.
    Broken,
    /// It refuses the version of HTTP in the handshake.
    HttpVersion,
    /// It is a TCP target, and closes the connection without data.
    Closed,
    /// It accepts connections, but does not respond in time.
    Timeout,
}

impl From<u8> for TargetFault {
    fn from(number: u8) -> Self {
        use TargetFault::*;
        let known = [
            NeedsHttps,
            NeedsHttp,
            NeedsH2c,
            ServerName,
            Certificate,
            HealthCheck,
            Unanswered,
            Lookup,
            Broken,
            HttpVersion,
            Closed,
            Timeout,
        ];
        known.into_iter().find(|fault| *fault as u8 == number).unwrap_or(Other)
    }
}

impl From<TargetFault> for u8 {
    fn from(fault: TargetFault) -> Self {
        fault as Self
    }
}

/// A step of keeping backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackupStep {
    /// Writing backups and the archive of the log.
    Create,
    /// Copying them to other places.
    Copy,
}

/// Another service that people need for signing in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SignInService {
    /// The mail server.
    Mail,
    /// The configuration and keys of an identity provider.
    Discovery(Slug),
    /// The token endpoint of an identity provider.
    Tokens(Slug),
}

/// The result of a node's last request to another service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRequest {
    /// Wall-clock time.
    pub at: Timestamp,
    /// Why it has failed.
    pub error: Option<String>,
}

/// The state of one node's connection to Postgres or Valkey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSeen {
    /// The service.
    pub kind: ServiceKind,
    /// URL without the password.
    pub url: String,
    /// Whether it is in the configuration file of the node, not in the settings of the cluster.
    pub from_file: bool,
    /// Whether it works, and the wall-clock time since when. `None`: there is no result yet.
    pub up: Option<(bool, Timestamp)>,
    /// The last error and its wall-clock time. It remains when the connection works again.
    pub last_error: Option<(String, Timestamp)>,
    /// The nodes to which it sends the live state directly, although the cluster is connected to Valkey.
    pub direct: BTreeSet<NodeId>,
}

impl Report {
    /// Returns whether the report contains changes since `before`, the previous report of the same node. Later times
    /// alone do not count.
    #[must_use]
    pub fn has_news_since(&self, before: &Self) -> bool {
        let expected = Self { at: self.at, clock: self.clock, applied: self.applied, ..before.clone() };
        *self != expected
    }

    /// Removes everything about traffic. A witness has none, so that it can't direct connections to itself.
    #[must_use]
    pub fn without_traffic(self) -> Self {
        Self {
            tunnels: BTreeMap::new(),
            sockets: BTreeSet::new(),
            targets: BTreeMap::new(),
            closed_ports: BTreeMap::new(),
            attachments: BTreeMap::new(),
            stopped_connectors: BTreeSet::new(),
            serving: None,
            connectors: BTreeMap::new(),
            dropped_datagrams: BTreeMap::new(),
            locations: None,
            location_files: BTreeSet::new(),
            dropped_probes: None,
            sign_in_services: BTreeMap::new(),
            alert_errors: BTreeMap::new(),
            heartbeat: None,
            crowdsec: None,
            alert_tests: BTreeMap::new(),
            failing_targets: BTreeMap::new(),
            target_faults: BTreeMap::new(),
            check_failures: BTreeMap::new(),
            served_targets: BTreeSet::new(),
            http3_ports: BTreeSet::new(),
            udp_checks: BTreeMap::new(),
            authority_error: None,
            gateway: None,
            shared_profiles: BTreeSet::new(),
            dropped_connections: None,
            full_connectors: BTreeMap::new(),
            connectors_by_secret: BTreeMap::new(),
            floating: BTreeMap::new(),
            public_ports: BTreeMap::new(),
            delegations: BTreeMap::new(),
            traefik: None,
            downtimes: Vec::new(),
            serving_unhealthy: BTreeMap::new(),
            tunnel_addresses: BTreeMap::new(),
            allowed_networks: BTreeMap::new(),
            spare_networks: BTreeMap::new(),
            reach: Default::default(),
            floating_claims: BTreeMap::new(),
            site_networks: BTreeMap::new(),
            block_lists: BTreeMap::new(),
            refused_pages: BTreeMap::new(),
            reached_limits: Vec::new(),
            served_visitors: BTreeMap::new(),
            steady_visitors: BTreeMap::new(),
            traefik_outage: None,
            ..self
        }
    }
}

/// The last report of each node, with the time of its arrival according to the local monotonic clock. A clone is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    reports: BTreeMap<NodeId, (Timestamp, Arc<Report>)>,
    /// Nodes that lack a revision of another node, and since when.
    missing: BTreeMap<NodeId, (Revision, Timestamp)>,
}

impl Observations {
    /// Stores a report that arrived at `now`, according to the local monotonic clock. With the wall clock, a time
    /// change could make old reports current.
    pub fn insert(&mut self, node: NodeId, now: Timestamp, report: Report) {
        // The time starts again when a node returns, and whenever it has reached its last goal.
        let was_running = self.fresh(now).any(|(id, _)| id == node);
        let known = self.missing.remove(&node).filter(|(goal, _)| was_running && report.applied < *goal);
        let others = self.fresh(now).filter(|(id, _)| *id != node);
        let newest = others.map(|(_, other)| other.applied).max().filter(|newest| report.applied < *newest);
        self.missing.extend(newest.map(|newest| (node, known.unwrap_or((newest, now)))));
        self.reports.insert(node, (now, Arc::new(report)));
    }

    /// Returns the revision that a running node has lacked for more than [`BEHIND_AFTER`], if there is one.
    #[must_use]
    pub fn overdue_revision(&self, node: NodeId, now: Timestamp) -> Option<Revision> {
        let (goal, since) = self.missing.get(&node)?;
        let (arrived, _) = self.reports.get(&node)?;
        (now.since(*arrived) <= REPORT_LIFETIME && arrived.since(*since) > BEHIND_AFTER).then_some(*goal)
    }

    /// Removes the report of a node.
    pub fn remove(&mut self, node: NodeId) {
        self.reports.remove(&node);
        self.missing.remove(&node);
    }

    /// Returns the nodes with a report.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.reports.keys().copied()
    }

    /// Returns the reports that are current at `now`.
    pub fn fresh(&self, now: Timestamp) -> impl Iterator<Item = (NodeId, &Report)> {
        self.reports
            .iter()
            .filter(move |(_, (arrived, _))| now.since(*arrived) <= REPORT_LIFETIME)
            .map(|(node, (_, report))| (*node, &**report))
    }

    /// Returns the last report of a node, however old it is.
    #[must_use]
    pub fn last(&self, node: NodeId) -> Option<&Report> {
        self.reports.get(&node).map(|(_, report)| &**report)
    }

    /// Converts a time in the last report of a node to the steady clock of this node.
    #[must_use]
    pub fn on_own_clock(&self, node: NodeId, time: Timestamp) -> Option<Timestamp> {
        self.reports.get(&node).map(|(arrived, report)| *arrived - report.at.since(time))
    }

    /// Returns the nodes with a live tunnel to a site, sorted by ID.
    pub fn tunnels_to(&self, site: SiteId, now: Timestamp) -> impl Iterator<Item = NodeId> {
        self.fresh(now)
            .filter(move |(_, report)| report.tunnels.get(&site).is_some_and(|seen| seen.alive))
            .map(|(node, _)| node)
    }

    /// Returns the round-trip times between a site's connector and nodes in milliseconds, as measured by the connector.
    #[must_use]
    pub fn distances(&self, site: SiteId, now: Timestamp) -> BTreeMap<NodeId, u32> {
        let attached = self.fresh(now).filter_map(|(_, report)| report.attachments.get(&site));
        let measured = attached.map(|attachment| &attachment.distances).find(|measured| !measured.is_empty());
        measured.cloned().unwrap_or_default()
    }

    /// Returns the connectors of a site with a control socket at a node that is not suspect. The one with the site's
    /// tunnels comes first.
    pub fn connectors(
        &self,
        site: SiteId,
        is_suspect: impl Fn(NodeId) -> bool,
        now: Timestamp,
    ) -> Vec<ConnectorSeen> {
        let answering = self.fresh(now).filter(|(node, _)| !is_suspect(*node));
        let mut connectors: Vec<ConnectorSeen> =
            answering.filter_map(|(_, report)| report.connectors.get(&site)).flatten().copied().collect();
        sort::by_key(&mut connectors, |connector| (!connector.active, connector.address));
        connectors
    }

    /// Returns whether a single-homed site no longer has the tunnel that `node` still keeps. This is the case if the
    /// connector has announced its end, if the node with the control socket reports that the tunnel moved and the other
    /// node has it, or if another node has a newer tunnel and no report contradicts. Reports of suspect nodes do not
    /// count: the tunnel might have moved to `node` because the suspect one failed, before a new report could arrive.
    #[must_use]
    pub fn has_left(
        &self,
        site: SiteId,
        node: NodeId,
        is_suspect: impl Fn(NodeId) -> bool,
        now: Timestamp,
    ) -> bool {
        if self.has_ended(site, now) {
            return true;
        }
        let mut ends = self
            .fresh(now)
            .filter_map(|(_, report)| report.attachments.get(&site).and_then(|attachment| attachment.end))
            .peekable();
        if ends.peek().is_none() {
            return self.has_newer_tunnel(site, node, is_suspect, now);
        }
        let carries = |end| !is_suspect(end) && self.tunnels_to(site, now).any(|other| other == end);
        ends.all(|end| end != node && carries(end))
    }

    /// Returns whether another node has a newer tunnel to the site than `node`. Single-homed connectors close the old
    /// tunnel without a message.
    fn has_newer_tunnel(
        &self,
        site: SiteId,
        node: NodeId,
        is_suspect: impl Fn(NodeId) -> bool,
        now: Timestamp,
    ) -> bool {
        let age = |report: &Report| {
            report.tunnels.get(&site).filter(|seen| seen.alive).map(|seen| report.at.since(seen.since))
        };
        let Some(own) = self.fresh(now).find(|(id, _)| *id == node).and_then(|(_, report)| age(report))
        else {
            return false;
        };
        let mut others = self.fresh(now).filter(|(id, _)| *id != node && !is_suspect(*id));
        others.any(|(_, report)| age(report).is_some_and(|age| age < own))
    }

    /// Returns whether the connector of a site has announced its end, and no other one has connected since.
    fn has_ended(&self, site: SiteId, now: Timestamp) -> bool {
        let is_announced = self.fresh(now).any(|(_, report)| report.stopped_connectors.contains(&site));
        is_announced && !self.fresh(now).any(|(_, report)| report.sockets.contains(&site))
    }

    /// Returns the latest result of any node about the parent of a zone.
    #[must_use]
    pub fn delegation(&self, zone: &HostName, now: Timestamp) -> Option<&DelegationSeen> {
        self.parent_answers(now).filter_map(|answers| answers.get(zone)).max_by_key(|seen| seen.at)
    }

    /// Returns the latest results about the parents of all zones.
    #[must_use]
    pub fn delegations(&self, now: Timestamp) -> ParentAnswers {
        let mut all: Vec<_> = self.parent_answers(now).flatten().collect();
        sort::by_key(&mut all, |(_, seen)| seen.at);
        let mut latest = ParentAnswers::new();
        latest.extend(all.into_iter().map(|(name, seen)| (name.clone(), seen.clone())));
        latest
    }

    fn parent_answers(&self, now: Timestamp) -> impl Iterator<Item = &ParentAnswers> {
        let recent =
            self.reports.values().filter(move |(arrived, _)| now.since(*arrived) <= DELEGATIONS_LIFETIME);
        recent.map(|(_, report)| &report.delegations)
    }

    /// Returns why a node could not register an account with the current settings of an issuer.
    #[must_use]
    pub fn account_error(&self, issuer: &Issuer, now: Timestamp) -> Option<&str> {
        let digest = issuer.digest();
        self.fresh(now).find_map(|(_, report)| report.account_errors.get(&digest)).map(String::as_str)
    }

    /// Returns the health of a target: the best value of all current reports.
    #[must_use]
    pub fn target(&self, target: TargetId, now: Timestamp) -> TargetHealth {
        self.fresh(now)
            .filter_map(|(_, report)| report.targets.get(&target).copied())
            .min()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: SiteId = SiteId(4);
    const NOW: Timestamp = Timestamp(100_000);

    /// Returns reports with the given tunnel ends, and the nodes with a live tunnel.
    fn seen(ends: &[(u64, u64)], carriers: &[u64]) -> Observations {
        let mut seen = Observations::default();
        for node in 1..=4 {
            let mut report = Report::default();
            if carriers.contains(&node) {
                report.tunnels.insert(SITE, Reachability { alive: true, since: Timestamp(0) });
            }
            for (_, end) in ends.iter().filter(|(holder, _)| *holder == node) {
                let attachment = Attachment { end: Some(NodeId(*end)), distances: BTreeMap::new() };
                report.attachments.insert(SITE, attachment);
            }
            seen.insert(NodeId(node), NOW, report);
        }
        seen
    }

    #[test]
    fn a_report_without_traffic_contains_only_facts_about_the_node() {
        let about_node = Report { at: NOW, stopping: true, version: "1".into(), ..Report::default() };
        let claims = Report {
            tunnels: [(SITE, Reachability { alive: true, since: NOW })].into(),
            sockets: [SITE].into(),
            stopped_connectors: [SITE].into(),
            serving: Some(true),
            connectors: [(SITE, vec![])].into(),
            ..about_node.clone()
        };
        assert_eq!(claims.without_traffic(), about_node);
    }

    #[test]
    fn a_tunnel_has_left_if_it_was_moved_and_another_node_has_it() {
        /// Description, reported tunnel ends, nodes with a tunnel, suspect nodes, expected result.
        type Case = (&'static str, &'static [(u64, u64)], &'static [u64], &'static [u64], bool);
        let cases: [Case; 8] = [
            ("there are no reports", &[], &[1, 2], &[], false),
            ("it ends here", &[(3, 1)], &[1, 2], &[], false),
            ("it is moving to node 2", &[(3, 2)], &[1], &[], false),
            ("it is at node 2", &[(3, 2)], &[1, 2], &[], true),
            ("it was at node 2, which has failed", &[(3, 2)], &[1, 2], &[2], false),
            ("it is at node 2, and another node has failed", &[(3, 2)], &[1, 2], &[4], true),
            ("node 2 also has its control socket", &[(2, 2)], &[1, 2], &[], true),
            ("another node still reports an old control socket", &[(3, 2), (4, 1)], &[1, 2], &[], false),
        ];
        for (what, ends, carriers, suspect, left) in cases {
            let is_suspect = |node: NodeId| suspect.contains(&node.0);
            assert_eq!(seen(ends, carriers).has_left(SITE, NodeId(1), is_suspect, NOW), left, "{what}");
        }
        let late = seen(&[(3, 2)], &[1, 2]).has_left(SITE, NodeId(1), |_| false, Timestamp(NOW.0 + 10_000));
        assert!(!late, "old reports are ignored");
    }

    #[test]
    fn a_tunnel_has_left_if_another_node_has_a_newer_one_and_no_report_contradicts() {
        let mut seen = Observations::default();
        for (node, since) in [(1, 50_000), (2, 90_000), (3, 10_000)] {
            let tunnels = [(SITE, Reachability { alive: true, since: Timestamp(since) })].into();
            seen.insert(NodeId(node), NOW, Report { at: NOW, tunnels, ..Report::default() });
        }
        let has_left = |seen: &Observations, node| seen.has_left(SITE, NodeId(node), |_| false, NOW);
        assert_eq!([1, 2, 3].map(|node| has_left(&seen, node)), [true, false, true]);
        assert!(!seen.has_left(SITE, NodeId(1), |node| node == NodeId(2), NOW), "node 2 has failed");
        let attachment = Attachment { end: Some(NodeId(1)), ..Attachment::default() };
        seen.insert(NodeId(4), NOW, Report { attachments: [(SITE, attachment)].into(), ..Report::default() });
        assert!(!has_left(&seen, 1), "it has returned to node 1");
    }

    #[test]
    fn a_tunnel_has_left_if_its_connector_has_stopped_and_no_other_one_has_connected() {
        let cases: [(&str, &[u64], &[u64], bool); 4] = [
            ("it has a control socket", &[], &[3], false),
            ("its control socket is closed", &[], &[], false),
            ("it has announced its end", &[3], &[], true),
            ("it has connected again to another node", &[3], &[2], false),
        ];
        for (what, stopped_connectors, sockets, left) in cases {
            let mut seen = Observations::default();
            for node in 1..=3 {
                let of = |nodes: &[u64]| nodes.contains(&node).then_some(SITE).into_iter().collect();
                let stopped_connectors = of(stopped_connectors);
                let sockets = of(sockets);
                seen.insert(NodeId(node), NOW, Report { stopped_connectors, sockets, ..Report::default() });
            }
            assert_eq!(seen.has_left(SITE, NodeId(1), |_| false, NOW), left, "{what}");
        }
    }

    #[test]
    fn distances_are_the_measured_ones() {
        let mut seen = seen(&[(3, 2)], &[]);
        assert!(seen.distances(SITE, NOW).is_empty());
        let distances: BTreeMap<NodeId, u32> = [(NodeId(1), 11), (NodeId(2), 80)].into();
        let attachment = Attachment { end: None, distances: distances.clone() };
        let report = Report { attachments: [(SITE, attachment)].into(), ..Report::default() };
        seen.insert(NodeId(4), NOW, report);
        assert_eq!(seen.distances(SITE, NOW), distances);
    }
}
