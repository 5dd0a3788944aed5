//! Starts the parts that every node has, also a witness: connections to the others, Raft, storage and the tasks of the leader.

use std::sync::Arc;

use pangolin_core::{NodeId, model::record::NodeRole, plan::peers_of};
use pangolin_peer::{BoundPeers, Peers, Service};
use pangolin_raft::{Cluster, RaftConfig};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    Core, NodeContext, clock,
    config::{Config, TimingChoice},
    copies::check_old_address,
    keys::Keys,
    old_lineage::detect_new_lineage,
    registration::{InitialRecords, register_node},
    removal::detect_removal,
    state_dir::{Member, StateDir},
    tasks::Tasks,
    timing::{NodeTiming, record_distance},
    watchdog::notify_progress,
};
use crate::{
    cluster::{
        admin::{
            backend::ApiBackend,
            dns_providers::{ProviderTester, TrialHandler},
            dns_trials::clean_up_trials,
            new_members::NewMembers,
            requests::AdminHandler,
            services::ConnectionTester,
            zones::Zones,
        },
        leader::{LeaderTasks, delegation::DelegationWatch},
        membership::{JoinHandler, Renewal, check::open_ports, spec_of},
    },
    data::{
        backup::Backups,
        connections::{Connections, initial},
        durable::DurableData,
        failover::{Databases, socket},
    },
    serving::{
        block_lists::BlockLists, locations::Locations, packages::Packages, reconcile::keyring::KeyringSync,
        relay::published_services::PublishedServices, served::ServedQueries,
    },
    watching::{
        alerts::{Alerts, forwarding::ForwardedAlerts},
        journal::Journal,
        problems::{ProblemWatch, SharedProblems},
        reports::{ReportHandler, Reports, agreement::AgreementCheck, challenge_records::OwnProofs},
        targets::states::TargetStates,
        traffic::Traffic,
        uptime::Exchange,
    },
};

/// Starts connections to the other nodes, Raft, and the tasks of the leader.
pub(super) async fn start_core(config: Config, member: Member, tasks: &mut Tasks) -> anyhow::Result<Core> {
    let shutdown = tasks.shutdown();
    let Member { identity, peers: known, role, keyring, tunnel_key, bootstrap } = member;
    let node = identity.node;
    let spec = spec_of(&config, identity.key.spki_digest(), tunnel_key.public());
    let state_dir = StateDir::new(&config.state_dir);
    let timing = NodeTiming::select(config.timing, &state_dir)?;
    let keyring = keyring.map(|keyring| Keys::new(keyring, state_dir.keyring_file()));

    let (peers, peers_task) = BoundPeers::bind(config.peer_listen).await?.start(identity, tasks.traffic());
    peers.set_plan(known);
    let cluster = start_raft(&config, timing, node, &peers, tasks).await?;
    if bootstrap.is_some() && !cluster.is_bootstrapped() {
        cluster.bootstrap().await?;
    }
    let ctx = context(node, cluster.clone(), peers.clone());
    let (recovery, proof) = state_dir.recovery()?.map_or((None, None), |(key, proof)| (Some(key), proof));
    let stores = start_stores(&config, &ctx, keyring.as_ref(), recovery.is_some(), tasks)?;
    tasks.spawn("lineage", detect_new_lineage(cluster.clone(), peers.clone(), shutdown.clone()));
    let backend = start_backend(&config, timing, &ctx, role, keyring.clone(), stores, tasks)?;
    serve_peers(&backend, role, tasks);

    // Not before the log has been read: a node that responds to probes counts as working.
    tasks.spawn("peers", peers_task.run(shutdown.clone()));
    tasks.spawn("problems", backend.problems.clone().run(backend.leader_tasks.clone(), shutdown.clone()));
    tasks.spawn("leader tasks", backend.leader_tasks.clone().run(shutdown.clone()));
    let left = backend.left.subscribe();
    tasks.spawn("removal", detect_removal(cluster.clone(), peers, backend.left.clone(), shutdown.clone()));
    let agreement = AgreementCheck { ctx: ctx.clone(), state_dir: state_dir.clone() };
    tasks.spawn("agreement", agreement.run(shutdown.clone()));
    tasks.spawn("distance", record_distance(ctx.clone(), state_dir.clone(), shutdown.clone()));
    let renewal = Renewal { state_dir, backend: backend.clone() };
    tasks.spawn("own certificate", renewal.run(shutdown.clone()));
    let initial = InitialRecords { created: bootstrap.map(|created| *created), recovery, proof };
    tasks.spawn("introduction", register_node(cluster, node, initial, spec, shutdown));

    let stopping = backend.stopping.clone();
    Ok(Core {
        config,
        ctx,
        keyring,
        backend,
        left,
        started: clock::steady(),
        layers: Arc::default(),
        stopping,
    })
}

/// Reads the log, and starts Raft.
async fn start_raft(
    config: &Config,
    timing: NodeTiming,
    node: NodeId,
    peers: &Peers,
    tasks: &mut Tasks,
) -> anyhow::Result<Cluster> {
    let state_dir = StateDir::new(&config.state_dir);
    state_dir.check_log(node)?;
    state_dir.check_agreement(node)?;
    let lease_reads = match config.lease_reads {
        Some(wanted) => wanted,
        None => !clock::can_pause().await,
    };
    let raft = RaftConfig {
        timing: timing.times(),
        lease_reads,
        loss: state_dir.loss()?,
        report_progress: notify_progress,
        ..RaftConfig::new(node, &config.state_dir)
    };
    let cluster = Cluster::start(raft, peers.clone()).await?;
    let states = cluster.watch();
    pangolin_http::outside::refuse_if(move || states.borrow().is_practice_copy());
    state_dir.note_begun()?;
    for file in state_dir.identity_files() {
        cluster.directory().require(&file);
    }
    tasks.spawn("loss", state_dir.keep_loss(cluster.rollback(), tasks.shutdown()));
    let state = cluster.state();
    if state.cluster().is_some() {
        peers.set_plan(peers_of(&state));
        check_old_address(config, &state, peers).await?;
    }
    Ok(cluster)
}

fn context(node: NodeId, cluster: Cluster, peers: Peers) -> NodeContext {
    NodeContext {
        node,
        cluster,
        peers,
        reports: Reports::default(),
        dropped: Default::default(),
        sign_in_health: Default::default(),
        findings: Default::default(),
        reach: Default::default(),
        join_checks: Default::default(),
        trackers: Default::default(),
        target_checks: Default::default(),
        uptime: Default::default(),
        gateway: Default::default(),
        progress: Default::default(),
    }
}

/// The parts that keep data outside of the Raft log.
struct Stores {
    journal: Journal,
    connections: Connections,
    durable: DurableData,
    backups: Backups,
}

/// `has_first_key`: `init` has left a recovery key in the state directory.
fn start_stores(
    config: &Config,
    ctx: &NodeContext,
    keyring: Option<&Keys>,
    has_first_key: bool,
    tasks: &mut Tasks,
) -> anyhow::Result<Stores> {
    let shutdown = tasks.shutdown();
    let cluster = &ctx.cluster;
    let state_dir = StateDir::new(&config.state_dir);
    let (journal, journal_task) =
        Journal::new(&config.state_dir, ctx.node, cluster.watch(), ctx.reports.clone());
    tasks.spawn("journal", journal_task.run(shutdown.clone()));
    let connections =
        Connections::new(config, cluster.clone(), journal.clone(), keyring.cloned(), tasks.traffic().clone());
    tasks.spawn_traffic("connections", connections.clone().run(shutdown.clone()));
    let first_connections = state_dir.connections()?;
    if !first_connections.is_empty() {
        let proposing =
            initial::propose(first_connections, state_dir.clone(), cluster.clone(), shutdown.clone());
        tasks.spawn("first connections", proposing);
    }
    if let Some(settings) = state_dir.first_settings()? {
        tasks.spawn("first settings", settings.apply_stored(config.socket(), state_dir, shutdown.clone()));
    }
    let durable = DurableData::new(cluster.clone(), connections.postgres(), connections.postgres_status());
    if let Some(keyring) = keyring {
        tasks.spawn_traffic("durable data", durable.clone().run(keyring.clone(), shutdown.clone()));
    }
    let postgres = connections.file_postgres();
    let backups = Backups::new(
        config.backup.clone(),
        &config.state_dir,
        ctx.node,
        cluster.clone(),
        keyring.cloned(),
        has_first_key,
        postgres,
    );
    tasks.spawn("backups", backups.clone().run(ctx.findings.clone(), shutdown));
    Ok(Stores { journal, connections, durable, backups })
}

/// Starts the failover of supervised databases, and the socket for their agents.
fn start_databases(
    config: &Config,
    timing: NodeTiming,
    ctx: &NodeContext,
    tasks: &mut Tasks,
) -> anyhow::Result<Databases> {
    let lease_s = match timing.choice {
        TimingChoice::Lan => 10,
        TimingChoice::Wan => 20,
    };
    let databases = Databases { ctx: ctx.clone(), lease_s };
    ctx.peers.serve(Service::Databases, Arc::new(databases.clone()));
    tasks.spawn("databases", databases.clone().run(tasks.shutdown()));
    let agents = socket::bind(&config.runtime_dir)?;
    tasks.spawn("agents", socket::run(agents, databases.clone(), tasks.shutdown()));
    Ok(databases)
}

/// Creates the parts that the API uses. The layers add themselves when they start.
fn start_backend(
    config: &Config,
    timing: NodeTiming,
    ctx: &NodeContext,
    role: NodeRole,
    keyring: Option<Keys>,
    Stores { journal, connections, durable, backups }: Stores,
    tasks: &mut Tasks,
) -> anyhow::Result<ApiBackend> {
    let edge = Arc::default();
    let own_proofs = OwnProofs::new(&config.dns, Arc::clone(&edge));
    ctx.peers.serve(Service::Txt, Arc::new(own_proofs.clone()));
    let delegation = DelegationWatch::new(config);
    let leader_tasks =
        LeaderTasks::new(ctx.clone(), keyring.clone(), own_proofs, delegation, timing, &config.state_dir);
    let databases = start_databases(config, timing, ctx, tasks)?;
    let stopping = CancellationToken::new();
    let zones =
        Zones::new(ctx, keyring.clone(), config.dns_resolvers.clone(), leader_tasks.delegation_refresh());
    let backend = ApiBackend {
        locations: Locations::new(ctx.clone(), &config.state_dir),
        block_lists: BlockLists::new(ctx.clone(), keyring.clone(), &config.state_dir),
        packages: Packages::new(ctx.clone(), keyring.clone(), &config.state_dir),
        ctx: ctx.clone(),
        keyring,
        leader_tasks: Arc::new(leader_tasks),
        journal,
        backups: backups.clone(),
        durable,
        connections,
        databases,
        bus: Arc::default(),
        edge,
        zones: zones.clone(),
        traffic: Traffic::new(ctx.clone(), backups, zones, config),
        problems: ProblemWatch::new(ctx.clone()),
        shared_problems: SharedProblems::default(),
        probes: Arc::default(),
        first_pages: Arc::default(),
        certificate_tests: Arc::default(),
        targets: TargetStates::default(),
        local_targets: Arc::new(config.local_targets.clone()),
        services: PublishedServices::open(config.state_dir.join("services.json"))?,
        open: match role {
            NodeRole::Data => open_ports(config).into(),
            NodeRole::Witness => Arc::default(),
        },
        left: watch::Sender::new(false),
        disbanded: Arc::default(),
        served: ServedQueries::new(ctx.clone(), stopping.clone()),
        stopping,
    };
    tasks.spawn("load", backend.traffic.clone().sample_load(tasks.shutdown()));
    Ok(backend)
}

/// Installs the handlers for requests of other nodes, and starts the tasks that belong to them.
fn serve_peers(backend: &ApiBackend, role: NodeRole, tasks: &mut Tasks) {
    let shutdown = tasks.shutdown();
    let ctx = &backend.ctx;
    let peers = &ctx.peers;
    peers.check_new_members(Arc::new(NewMembers(ctx.clone())));
    peers.serve(Service::Report, Arc::new(ReportHandler(ctx.clone())));
    peers.serve(Service::Status, Arc::new(AdminHandler(backend.clone())));
    peers.serve(Service::Admin, Arc::new(AdminHandler(backend.clone())));
    peers.serve(Service::Served, Arc::new(backend.served.clone()));
    peers.serve(Service::Traffic, Arc::new(backend.traffic.clone()));
    peers.serve(Service::Checks, Arc::new(Exchange(ctx.clone())));
    peers.serve(Service::Journal, Arc::new(backend.journal.clone()));
    if role == NodeRole::Data {
        peers.serve(Service::Locations, Arc::new(backend.locations.clone()));
        peers.serve(Service::BlockLists, Arc::new(backend.block_lists.clone()));
        peers.serve(Service::Packages, Arc::new(backend.packages.clone()));
        tasks.spawn_traffic("packages", backend.packages.clone().keep_copies(shutdown.clone()));
        tasks.spawn_traffic("uptime", Exchange(ctx.clone()).run(shutdown.clone()));
    }
    if let Some(keyring) = backend.keyring.clone() {
        let sync = KeyringSync { ctx: ctx.clone(), keys: keyring.clone() };
        peers.serve(Service::Keyring, Arc::new(sync.clone()));
        tasks.spawn("keyring", sync.run(shutdown.clone()));
        tasks.spawn_traffic("alerts", Alerts { ctx: ctx.clone(), keys: keyring.clone() }.run(shutdown));
        peers.serve(Service::Alerts, Arc::new(ForwardedAlerts::new(ctx.clone(), keyring.clone())));
        peers.serve(Service::Connection, Arc::new(ConnectionTester(keyring.clone())));
        peers.serve(Service::DnsProvider, Arc::new(ProviderTester(backend.leader_tasks.clone())));
        peers.serve(Service::DnsTrial, Arc::new(TrialHandler(backend.leader_tasks.clone())));
        tasks.spawn("DNS trials", clean_up_trials(backend.leader_tasks.clone(), tasks.shutdown()));
        peers.serve_joins(Arc::new(JoinHandler { keyring, backend: backend.clone() }));
    }
}
