//! Results of this node's checks. Each check writes its own, and the next report contains them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use pangolin_core::{
    HostName, NodeId, Slug, TargetId,
    model::{
        delegation::DelegationSeen,
        downtime::Downtime,
        floating::FloatingReport,
        observation::{BackupStep, HostAddress, LastSuccess, TargetFailure},
        reach::{PublicPort, TraefikOutage},
        record::Digest,
    },
};
use tokio::sync::watch::Sender;

/// The error of the last connection to each public port of a node. None: it was reached.
pub type PortResults = BTreeMap<SocketAddr, Option<String>>;

/// The fields of [`Report`](pangolin_core::Report) with the same names. Cheap to clone.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the report describes them")]
pub struct Findings {
    pub failing_targets: Sender<BTreeMap<TargetId, TargetFailure>>,
    pub served_targets: Sender<BTreeSet<TargetId>>,
    pub http3_ports: Sender<BTreeSet<SocketAddr>>,
    pub udp_checks: Sender<BTreeMap<SocketAddr, bool>>,
    /// The error is text, because it is sent to other nodes in reports.
    pub gateway: Sender<Option<Result<BTreeSet<SocketAddr>, String>>>,
    pub authority_error: Sender<Option<String>>,
    pub public_ports: Sender<BTreeMap<SocketAddr, String>>,
    pub port_checks: Sender<BTreeMap<NodeId, PortResults>>,
    pub backup_errors: Sender<BTreeMap<BackupStep, String>>,
    pub delegations: Sender<BTreeMap<HostName, DelegationSeen>>,
    pub alert_errors: Sender<BTreeMap<Slug, String>>,
    pub account_errors: Sender<BTreeMap<Digest, String>>,
    /// The error is text, because it is sent to other nodes in reports.
    pub traefik: Sender<Option<Result<(), String>>>,
    pub traefik_outage: Sender<Option<TraefikOutage>>,
    pub forwarded_addresses: Sender<BTreeMap<IpAddr, HostAddress>>,
    pub reached_at: Sender<Vec<IpAddr>>,
    pub floating: Sender<BTreeMap<IpAddr, FloatingReport>>,
    pub serving_unhealthy: Sender<BTreeMap<TargetId, LastSuccess>>,
    pub is_shut_down: Sender<bool>,
    pub downtimes: Sender<Vec<Downtime>>,
    pub shared_profiles: Sender<BTreeSet<String>>,
    pub location_files: Sender<BTreeSet<String>>,
    pub tunnel_addresses: Sender<BTreeMap<pangolin_core::SiteId, IpAddr>>,
    pub heartbeat: Sender<Option<pangolin_core::model::alerts::HeartbeatCalls>>,
    pub crowdsec: Sender<Option<pangolin_core::model::crowdsec::CrowdSecSeen>>,
    pub alert_tests: Sender<BTreeMap<Slug, pangolin_core::Timestamp>>,
    pub reach: Sender<pangolin_core::model::reach::ReachReport>,
    pub served_visitors: Sender<BTreeMap<PublicPort, pangolin_core::Timestamp>>,
    pub steady_visitors: Sender<BTreeMap<PublicPort, pangolin_core::Timestamp>>,
    pub floating_claims: Sender<BTreeMap<IpAddr, Option<[u8; 6]>>>,
    pub site_networks: Sender<BTreeMap<pangolin_core::SiteId, BTreeSet<ipnet::IpNet>>>,
    pub block_lists: Sender<BTreeMap<Slug, pangolin_core::model::block_lists::BlockListSeen>>,
    pub refused_pages: Sender<BTreeMap<TargetId, pangolin_core::model::first_page::FirstPage>>,
    /// The floating addresses that an interface of this host has. It is not reported.
    pub floating_on_host: Sender<BTreeSet<IpAddr>>,
}

impl Findings {
    /// Stores the result of the last attempt to create or copy backups.
    pub fn note_backup(&self, step: BackupStep, error: Option<String>) {
        self.backup_errors.send_modify(|errors| match error {
            Some(error) => drop(errors.insert(step, error)),
            None => drop(errors.remove(&step)),
        });
    }
}
