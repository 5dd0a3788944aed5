//! Connects the REST API to this node. The other files of this folder implement the traits of its subjects.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use pangolin_api::{
    BackupPort, BlockListPort, CertificatePort, DnsPort, IdentityPort, KeyringPort, LocationPort, NodePort,
};
use pangolin_edge::Edge;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use super::zones::Zones;
use crate::{
    cluster::{bus::Bus, leader::LeaderTasks, membership::check::Probe},
    data::{backup::Backups, connections::Connections, durable::DurableData},
    node::{NodeContext, keys::Keys},
    serving::{
        packages::Packages,
        relay::{local_targets::LocalTargets, published_services::PublishedServices},
        served::ServedQueries,
    },
    watching::{
        journal::Journal,
        problems::{ProblemWatch, SharedProblems},
        targets::{
            certificates::CertificateTests, first_page::FirstPages, probes::TargetProbes,
            states::TargetStates,
        },
        traffic::Traffic,
    },
};

/// The parts of this node that the API uses.
#[derive(Clone)]
pub struct ApiBackend {
    /// The location databases of the cluster.
    pub locations: crate::serving::locations::Locations,
    /// The block lists of the cluster.
    pub block_lists: crate::serving::block_lists::BlockLists,
    /// The packages that it offers to new hosts.
    pub packages: Packages,
    /// This node and its connections to the cluster.
    pub ctx: NodeContext,
    /// Encrypts secrets. None on a witness.
    pub keyring: Option<Keys>,
    /// Tasks of the leader.
    pub leader_tasks: Arc<LeaderTasks>,
    /// Journal of this node.
    pub journal: Journal,
    /// Backups of the cluster.
    pub backups: Backups,
    /// The data of the cluster in Postgres.
    pub durable: DurableData,
    /// Connections to Postgres and Valkey.
    pub connections: Connections,
    /// Failover of Postgres and Valkey.
    pub databases: crate::data::failover::Databases,
    /// The live state. Set when the layers start.
    pub bus: Arc<OnceLock<Arc<Bus>>>,
    /// The edge. Set when the layers start.
    pub edge: Arc<OnceLock<Edge>>,
    /// The request log and the usage of this node.
    pub traffic: Traffic,
    /// Zones and their DNS server.
    pub zones: Zones,
    /// The problems, as this node knows them.
    pub problems: ProblemWatch,
    /// The latest request for the problems that the leader knows.
    pub shared_problems: SharedProblems,
    /// Probes of targets. Set when the layers start.
    pub probes: Arc<OnceLock<Arc<TargetProbes>>>,
    /// The tests of first pages, once the edge runs.
    pub first_pages: Arc<OnceLock<Arc<FirstPages>>>,
    /// The tests of the certificates of targets, once the edge runs.
    pub certificate_tests: Arc<OnceLock<CertificateTests>>,
    /// State of each target.
    pub targets: TargetStates,
    /// The addresses that this node can use for local sites.
    pub local_targets: Arc<LocalTargets>,
    /// The published services of this host.
    pub services: PublishedServices,
    /// Open ports of this node that joining hosts try to reach.
    pub(crate) open: Arc<[Probe]>,
    /// True when this node has left the cluster.
    pub left: watch::Sender<bool>,
    /// When an operator confirmed that only this node stays in the cluster.
    pub disbanded: Arc<Mutex<Option<Instant>>>,
    /// Finds out when a revision is served.
    pub served: ServedQueries,
    /// Cancelled when this node is about to stop.
    pub stopping: CancellationToken,
}

impl NodePort for ApiBackend {
    fn backups(&self) -> &dyn BackupPort {
        &self.backups
    }

    fn block_lists(&self) -> Option<&dyn BlockListPort> {
        self.keyring.as_ref()?;
        Some(&self.block_lists)
    }

    fn certificates(&self) -> &dyn CertificatePort {
        self
    }

    fn dns(&self) -> &dyn DnsPort {
        &self.zones
    }

    fn identity(&self) -> &dyn IdentityPort {
        self
    }

    fn keyring(&self) -> &dyn KeyringPort {
        self
    }

    fn locations(&self) -> Option<&dyn LocationPort> {
        self.keyring.as_ref()?;
        Some(&self.locations)
    }

    fn stopping(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.stopping.cancelled())
    }
}
