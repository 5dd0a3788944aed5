//! Starts, connects and stops all parts of a node.
//!
//! All ports are bound first, so that a used port is reported before the node starts to work.

pub mod clock;
pub mod config;
pub mod context;
mod copies;
mod host_addresses;
pub mod keys;
pub mod logging;
mod old_lineage;
pub(crate) mod pace;
mod registration;
mod removal;
pub mod seal;
mod settings;
mod startup;
pub mod state_dir;
pub mod tasks;
mod watchdog;
mod witness;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use arc_swap::ArcSwap;
use copies::{check_old_address, refused_as_copy};
use host_addresses::AddressChanged;
use old_lineage::detect_new_lineage;
use pangolin_api::Api;
use pangolin_core::{
    ClusterState,
    model::record::NodeRole,
    plan::{peers_of, plan},
    values::error_text::error_text,
};
use pangolin_dns::{DnsServer, GeoFiles};
use pangolin_edge::{BoundEdge, ClientPlace, PlaceQuery};
use pangolin_peer::{BoundPeers, Service};
use pangolin_raft::{Cluster, RaftConfig, RaftError, Timing};
use pangolin_tunnel::{NetworkDropped, TunnelLayer, control::ControlService};
use pangolin_web::gate::NodeGate;
use pangolin_wire::JournalEvent;
use registration::{InitialRecords, register_node};
use removal::detect_removal;
use settings::{certify_addresses, check_free, dns_config, edge_config, tunnel_config};
use startup::{wait_for_reports, wait_for_state, wait_until_current};
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    sync::watch,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use watchdog::{notify_progress, notify_ready, watchdog};
use witness::start_witness;

pub use self::context::NodeContext;
use crate::{
    cluster::admin::dns_providers::{ProviderTester, TrialHandler},
    cluster::{
        admin::{
            backend::ApiBackend, new_members::NewMembers, requests::AdminHandler, services::ConnectionTester,
            socket::LocalSocket, zones::Zones,
        },
        bus::{Bus, BusHandler},
        leader::{
            LeaderTasks, delegation::DelegationWatch, sessions::SessionChecks,
            unreached::transfer_if_unreached,
        },
        membership::{
            JoinHandler, Renewal,
            check::{http3_ports, open_ports, public_ports},
            is_interrupted, spec_of,
        },
    },
    data::{
        backup::Backups,
        connections::{self as export, Connections},
        durable::DurableData,
        failover::{self as databases, Databases},
    },
    node::{
        config::{Config, TimingChoice},
        keys::Keys,
        state_dir::{Member, StateDir, StateDirError},
        tasks::Tasks,
    },
    serving::{
        ControlHost,
        connectors::{control::ConnectorBackend, endpoints::EndpointsFile, moves::TunnelMoves},
        floating::{self, FloatingTask},
        packages::Packages,
        reconcile::{
            keyring::KeyringSync,
            layers::{Layers, LiveUpdates, SESSION_TOKENS},
            regions,
        },
        relay::{
            dialer::NodeDialer,
            direct::DirectDialer,
            handler::{DatagramRelayHandler, RelayHandler},
            local_sites::LocalSites,
            published_services::PublishedServices,
        },
        served::ServedQueries,
        traefik::{TraefikFile, TraefikSync},
        vpn::VpnTask,
    },
    watching::{
        alerts::Alerts,
        health::{
            checks::{CheckResults, Checks},
            targets::TargetStates,
        },
        journal::Journal,
        metrics::{BoundMetrics, LayerSources, Sources},
        problems::{
            ProblemWatch, SharedProblems, ports::check_ports, targets::TargetProbes,
            udp_ports::check_udp_ports,
        },
        reports::{
            ReportHandler, Reports,
            agreement::AgreementCheck,
            challenge_records::OwnProofs,
            reporter::{ReportSources, Reporter},
        },
        traffic::Traffic,
        uptime::Exchange,
    },
};

/// How long a starting node waits for reports of the others before it accepts connections from visitors.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);

/// The parts of a node that take part in the cluster. The layers, which carry traffic, start after them.
struct Core {
    config: Config,
    ctx: NodeContext,
    /// None on a witness.
    keyring: Option<Keys>,
    backend: ApiBackend,
    left: watch::Receiver<bool>,
    /// When the node was started, a time of the steady clock.
    started: pangolin_core::Timestamp,
    /// For metrics. Set when the layers start.
    layers: Arc<OnceLock<LayerSources>>,
    /// Cancelled when the node is about to stop.
    stopping: CancellationToken,
}

/// Runs a node until a signal stops it, it leaves the cluster, or a part of it fails.
///
/// Tasks that carry traffic run on `traffic`, all others on the current runtime.
///
/// # Errors
/// A part of the node failed. The message says what to do.
pub async fn run(config: Config, traffic: Handle) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut tasks = Tasks::new(traffic.clone());

    let state_dir = StateDir::new(&config.state_dir);
    if is_interrupted(&config.state_dir) {
        return Err(StateDirError::Recovering(config.state_dir).into());
    }
    let member = state_dir.load()?;
    state_dir.check_fork()?;
    state_dir.check_copy()?;
    let metrics = BoundMetrics::bind(&config.metrics).await?;
    let (socket, bound_edge) = {
        let _on = traffic.enter();
        let socket = LocalSocket::bind(config.socket(), &config.name)?;
        // A witness has no edge.
        let edge = match member.role {
            NodeRole::Data => Some(BoundEdge::bind(edge_config(&config))?),
            NodeRole::Witness => None,
        };
        (socket, edge)
    };
    if bound_edge.is_some() {
        check_free(&config)?;
    }
    // Reading a long log can take a while. A signal during this time stops the node immediately.
    let core = tokio::select! {
        core = start_core(config, member, &mut tasks) => core?,
        _ = terminate.recv() => return Ok(()),
        _ = interrupt.recv() => return Ok(()),
    };
    let api = Api::new(core.ctx.cluster.clone(), Arc::new(core.backend.clone()));
    let sources = Sources {
        ctx: core.ctx.clone(),
        started: core.started,
        layers: core.layers.clone(),
        connections: core.backend.connections.clone(),
    };
    tasks.spawn_traffic("metrics", metrics.run(sources, tasks.shutdown()));
    tasks.spawn_front("local socket", socket.run(api.clone(), tasks.closing()));

    let cluster = core.ctx.cluster.clone();
    let mut left = core.left.clone();
    let mut control = None;
    let outcome = tokio::select! {
        outcome = async {
            let first = tokio::select! {
                first = wait_for_state(&core) => first?,
                ended = tasks.first_end() => return Err(ended.into()),
            };
            // A copy must not open tunnels or serve visitors.
            core.ctx.peers.wait_for_acceptance().await;
            match bound_edge.zip(core.keyring.clone()) {
                Some((edge, keyring)) => {
                    control = Some(start_layers(&core, keyring, &first, api, edge, &mut tasks).await?);
                }
                None => start_witness(&core, &mut tasks),
            }
            notify_ready();
            tokio::select! {
                ended = tasks.first_end() => Err::<(), anyhow::Error>(ended.into()),
                Some(dropped) = needs_other_backend(&core) => Err(dropped.into()),
            }
        } => outcome,
        error = cluster.failed() => Err(error.into()),
        error = refused_as_copy(&core) => Err(error.into()),
        changed = host_addresses::follow(&core) => Err(changed.into()),
        _ = left.wait_for(|left| *left) => {
            info!("this node has left the cluster");
            Ok(())
        }
        _ = terminate.recv() => {
            info!("received SIGTERM, shutting down");
            Ok(())
        }
        _ = interrupt.recv() => {
            info!("received SIGINT, shutting down");
            Ok(())
        }
    };
    // Errors of tasks are only text, but the exit status must say whether this node can start again.
    let outcome =
        outcome.map_err(|error| state_dir.check_agreement(core.ctx.node).map_or_else(Into::into, |()| error));
    let outcome = outcome.map_err(|error| match error.downcast_ref() {
        Some(RaftError::Forked(fork)) => state_dir.note_fork(core.ctx.node, fork, &cluster.state()).into(),
        _ => error,
    });
    let reason = match &outcome {
        Err(error) => error_text(&**error),
        Ok(()) if *core.left.borrow() => "it has left the cluster".to_owned(),
        Ok(()) => "shutdown requested".to_owned(),
    };
    let starts_again = outcome.as_ref().is_err_and(must_start_again);
    if outcome.is_ok() || starts_again {
        crate::node::logging::begin_normal_stop();
    }
    core.stopping.cancel();
    core.backend.journal.note(JournalEvent::NodeStopped { reason });
    if !starts_again {
        // This fails without a service manager.
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
    }
    if let Some(control) = control {
        floating::hand_over(&core.ctx).await;
        let control: Arc<ControlService> = control;
        control.close().await;
    }
    cluster.shutdown().await;
    tasks.end().await;
    if *left.borrow() {
        if let Some(traefik) = &core.config.traefik
            && let Err(reason) = TraefikFile::new(&traefik.directory, &core.config.name).remove()
        {
            warn!(reason, "failed to delete the file for Traefik, which contains private keys");
        }
        let aside = state_dir.retire()?;
        info!(aside = %aside.display(), "the state of the node that left has been put aside");
    }
    outcome
}

/// Returns whether the node has ended because its host has changed, and works again after a new start.
#[must_use]
pub fn must_start_again(error: &anyhow::Error) -> bool {
    error.is::<AddressChanged>() || error.is::<NetworkDropped>()
}

/// Waits until the backend of the tunnels no longer works. Returns `None` on a witness.
async fn needs_other_backend(core: &Core) -> Option<NetworkDropped> {
    Some(core.layers.get()?.tunnel.needs_other_backend().await)
}

/// Starts connections to the other nodes, Raft, and the tasks of the leader.
async fn start_core(config: Config, member: Member, tasks: &mut Tasks) -> anyhow::Result<Core> {
    let shutdown = tasks.shutdown();
    let Member { identity, peers: known, role, keyring, tunnel_key, bootstrap } = member;
    let node = identity.node;
    let spki = identity.key.spki_digest();

    let (peers, peers_task) = BoundPeers::bind(config.peer_listen).await?.start(identity, tasks.traffic());
    peers.set_plan(known);
    let timing = match config.timing {
        TimingChoice::Lan => Timing::lan(),
        TimingChoice::Wan => Timing::wan(),
    };
    let state_dir = StateDir::new(&config.state_dir);
    let keyring = keyring.map(|keyring| Keys::new(keyring, state_dir.keyring_file()));
    state_dir.check_log(node)?;
    state_dir.check_agreement(node)?;
    let lease_reads = match config.lease_reads {
        Some(wanted) => wanted,
        None => !clock::can_pause().await,
    };
    let raft = RaftConfig {
        timing,
        lease_reads,
        loss: state_dir.loss()?,
        report_progress: notify_progress,
        ..RaftConfig::new(node, &config.state_dir)
    };
    let cluster = Cluster::start(raft, peers.clone()).await?;
    state_dir.note_begun()?;
    tasks.spawn("loss", state_dir.clone().keep_loss(cluster.rollback(), shutdown.clone()));
    let state = cluster.state();
    if state.cluster().is_some() {
        peers.set_plan(peers_of(&state));
        check_old_address(&config, &state, &peers).await?;
    }
    if bootstrap.is_some() && !cluster.is_bootstrapped() {
        cluster.bootstrap().await?;
    }

    let reports = Reports::default();
    let (journal, journal_task) = Journal::new(&config.state_dir, node, cluster.watch(), reports.clone());
    tasks.spawn("journal", journal_task.run(shutdown.clone()));
    let ctx = NodeContext {
        node,
        cluster: cluster.clone(),
        peers: peers.clone(),
        reports,
        dropped: Default::default(),
        sign_in_health: Default::default(),
        findings: Default::default(),
        join_checks: Default::default(),
        trackers: Default::default(),
        target_checks: Default::default(),
        uptime: Default::default(),
        gateway: Default::default(),
        progress: Default::default(),
    };
    let connections =
        Connections::new(&config, cluster.clone(), journal.clone(), keyring.clone(), tasks.traffic().clone());
    tasks.spawn_traffic("connections", connections.clone().run(shutdown.clone()));
    let initial = state_dir.connections()?;
    if !initial.is_empty() {
        tasks.spawn(
            "first connections",
            export::initial::propose(initial, state_dir.clone(), cluster.clone(), shutdown.clone()),
        );
    }
    if let Some(settings) = state_dir.first_settings()? {
        tasks.spawn(
            "first settings",
            settings.apply_stored(config.socket(), state_dir.clone(), shutdown.clone()),
        );
    }
    let durable = DurableData::new(cluster.clone(), connections.postgres(), connections.postgres_status());
    if let Some(keyring) = keyring.clone() {
        tasks.spawn_traffic("durable data", durable.clone().run(keyring, shutdown.clone()));
    }
    let postgres = connections.file_postgres();
    let (first_key, proof) = state_dir.recovery()?.map_or((None, None), |(key, proof)| (Some(key), proof));
    let backups = Backups::new(
        config.backup.clone(),
        node,
        cluster.clone(),
        keyring.clone(),
        first_key.is_some(),
        postgres,
    );
    tasks.spawn("backups", backups.clone().run(ctx.findings.clone(), shutdown.clone()));
    tasks.spawn("lineage", detect_new_lineage(cluster.clone(), peers.clone(), shutdown.clone()));
    let edge = Arc::default();
    let own_proofs = OwnProofs::new(&config.dns, Arc::clone(&edge));
    let delegation = DelegationWatch::new(&config);
    let leader_tasks =
        Arc::new(LeaderTasks::new(ctx.clone(), keyring.clone(), own_proofs.clone(), delegation, timing));
    let lease_s = match config.timing {
        TimingChoice::Lan => 10,
        TimingChoice::Wan => 20,
    };
    let databases = Databases { ctx: ctx.clone(), lease_s };
    peers.serve(Service::Databases, Arc::new(databases.clone()));
    tasks.spawn("databases", databases.clone().run(shutdown.clone()));
    let agents = databases::socket::bind(&config.runtime_dir)?;
    tasks.spawn("agents", databases::socket::run(agents, databases.clone(), shutdown.clone()));
    let (left_tx, left) = watch::channel(false);
    let stopping = CancellationToken::new();
    let zones = Zones::new(&ctx, keyring.clone(), config.dns_resolvers.clone());
    let backend = ApiBackend {
        packages: Packages::new(ctx.clone(), keyring.clone(), &config.state_dir),
        ctx: ctx.clone(),
        keyring: keyring.clone(),
        leader_tasks: leader_tasks.clone(),
        journal,
        backups: backups.clone(),
        durable,
        connections,
        databases,
        bus: Arc::default(),
        edge,
        zones: zones.clone(),
        traffic: Traffic::new(ctx.clone(), backups, zones, &config),
        problems: ProblemWatch::new(ctx.clone()),
        shared_problems: SharedProblems::default(),
        probes: Arc::default(),
        targets: TargetStates::default(),
        local_targets: Arc::new(config.local_targets.clone()),
        services: PublishedServices::open(config.state_dir.join("services.json"))
            .map_err(anyhow::Error::msg)?,
        open: match role {
            NodeRole::Data => open_ports(&config).into(),
            NodeRole::Witness => Arc::default(),
        },
        left: left_tx,
        disbanded: Arc::default(),
        served: ServedQueries::new(ctx.clone(), stopping.clone()),
        stopping: stopping.clone(),
    };
    tasks.spawn("load", backend.traffic.clone().sample_load(shutdown.clone()));
    peers.check_new_members(Arc::new(NewMembers(ctx.clone())));
    peers.serve(Service::Report, Arc::new(ReportHandler(ctx.clone())));
    peers.serve(Service::Status, Arc::new(AdminHandler(backend.clone())));
    peers.serve(Service::Admin, Arc::new(AdminHandler(backend.clone())));
    peers.serve(Service::Served, Arc::new(backend.served.clone()));
    peers.serve(Service::Traffic, Arc::new(backend.traffic.clone()));
    peers.serve(Service::Checks, Arc::new(Exchange(ctx.clone())));
    if role == NodeRole::Data {
        peers.serve(Service::Packages, Arc::new(backend.packages.clone()));
        tasks.spawn_traffic("packages", backend.packages.clone().keep_copies(shutdown.clone()));
        tasks.spawn_traffic("uptime", Exchange(ctx.clone()).run(shutdown.clone()));
    }
    peers.serve(Service::Txt, Arc::new(own_proofs));
    peers.serve(Service::Journal, Arc::new(backend.journal.clone()));
    if let Some(keyring) = keyring.clone() {
        let sync = KeyringSync { ctx: ctx.clone(), keys: keyring.clone() };
        peers.serve(Service::Keyring, Arc::new(sync.clone()));
        tasks.spawn("keyring", sync.run(shutdown.clone()));
        tasks.spawn_traffic(
            "alerts",
            Alerts { ctx: ctx.clone(), keys: keyring.clone() }.run(shutdown.clone()),
        );
        peers.serve(Service::Connection, Arc::new(ConnectionTester(keyring.clone())));
        peers.serve(Service::DnsProvider, Arc::new(ProviderTester(leader_tasks.clone())));
        peers.serve(Service::DnsTrial, Arc::new(TrialHandler(leader_tasks.clone())));
        peers.serve_joins(Arc::new(JoinHandler { keyring, backend: backend.clone() }));
    }
    // Not before the log has been read: a node that responds to probes counts as working.
    tasks.spawn("peers", peers_task.run(shutdown.clone()));
    tasks.spawn("problems", backend.problems.clone().run(leader_tasks.clone(), shutdown.clone()));
    tasks.spawn("leader tasks", leader_tasks.run(shutdown.clone()));
    tasks.spawn("removal", detect_removal(cluster.clone(), peers, backend.left.clone(), shutdown.clone()));
    let agreement = AgreementCheck { ctx: ctx.clone(), state_dir: state_dir.clone() };
    tasks.spawn("agreement", agreement.run(shutdown.clone()));
    let renewal = Renewal { state_dir, backend: backend.clone() };
    tasks.spawn("own certificate", renewal.run(shutdown.clone()));

    let spec = spec_of(&config, spki, tunnel_key.public());
    let initial = InitialRecords { created: bootstrap.map(|created| *created), recovery: first_key, proof };
    tasks.spawn("introduction", register_node(cluster, node, initial, spec, shutdown));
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

/// Label from which the keys of QUIC's stateless resets are derived.
const QUIC_RESETS: &str = "quic stateless resets";

/// Starts DNS, tunnels and the edge. `first` is the first state that contains this node.
async fn start_layers(
    core: &Core,
    keyring: Keys,
    first: &ClusterState,
    api: Api,
    mut edge: BoundEdge,
    tasks: &mut Tasks,
) -> anyhow::Result<Arc<ControlService>> {
    let shutdown = tasks.shutdown();
    let (address, network) = Some(plan(first, core.ctx.node).tunnel)
        .and_then(|tunnel| tunnel.address.zip(tunnel.network))
        .ok_or_else(|| anyhow::anyhow!("the state knows no tunnel address for node {}", core.ctx.node))?;

    let state_dir = StateDir::new(&core.config.state_dir);
    let traffic = tasks.traffic().clone();
    let opening = TunnelLayer::open(tunnel_config(&core.config, &state_dir)?, address, network);
    let (tunnel, tunnel_task) = traffic.spawn(opening).await??;
    // Before the first plan, which uses the saved addresses.
    let endpoints = EndpointsFile::new(state_dir.endpoints_file());
    tunnel.restore_endpoints(endpoints.read());
    tasks.spawn_traffic("endpoints", endpoints.keep(tunnel.endpoints(), shutdown.clone()));
    tasks.spawn_traffic("tunnels", tunnel_task.run(shutdown.clone()));
    let paths = core.config.dns_regions.clone();
    let geo_files = traffic.spawn_blocking(move || GeoFiles::open(&paths)).await?;
    let (dns, dns_task) = {
        let _on = traffic.enter();
        DnsServer::bind(dns_config(&core.config, &keyring.now(), &geo_files))?
    };
    let (locations_tx, locations) = watch::channel(Some(geo_files.report()));
    if !core.config.dns_regions.is_empty() {
        tasks.spawn("regions", regions::follow(geo_files, dns.clone(), locations_tx, shutdown.clone()));
    }

    core.backend.zones.serve(dns.clone());

    let (tunnel_plan, tunnel_plans) = watch::channel(Arc::default());
    let edge_plan = Arc::new(ArcSwap::default());
    let connectors = ConnectorBackend {
        ctx: core.ctx.clone(),
        plan: tunnel_plans.clone(),
        wireguard: tunnel.listen_address(),
    };
    // `LiveUpdates` replaces this key later.
    let token_key = keyring.now().derive_one(SESSION_TOKENS);
    let control = Arc::new(ControlService::new(Arc::new(connectors), *token_key, clock::now));
    core.backend.served.include_connectors(control.clone());
    let local_sites = LocalSites {
        node: core.ctx.node,
        plan: edge_plan.clone(),
        policy: core.backend.local_targets.clone(),
        services: core.backend.services.clone(),
    };
    let direct = DirectDialer { tunnel: tunnel.clone(), local_sites };
    let dialer = NodeDialer { ctx: core.ctx.clone(), direct: direct.clone(), plan: edge_plan.clone() };
    let journal = core.backend.journal.clone();
    let geo = dns.clone();
    let locate = Box::new(move |client, query: PlaceQuery| {
        let (country, asn) = geo.locate(client, query);
        ClientPlace { country, asn }
    });
    let contact = core.config.state_dir.join("contact");
    let note = move |event| journal.note(event);
    let cluster = core.ctx.cluster.clone();
    let health = core.ctx.sign_in_health.clone();
    let gate = Arc::new(NodeGate::new(cluster, keyring.watch(), contact, note, locate, health)?);
    tasks.spawn("gate", gate.clone().run(shutdown.clone()));
    let host = ControlHost::new(
        control.clone(),
        &gate,
        api,
        core.backend.packages.clone(),
        &core.ctx,
        shutdown.clone(),
    );
    certify_addresses(&mut edge, core, &keyring.now(), first);
    if core.config.http3 {
        edge.enable_http3(keyring.now().derive_one(QUIC_RESETS).as_slice());
    }
    let traefik = match core.config.traefik.clone() {
        Some(config) => Some(TraefikSync {
            client: edge.bind_traefik(config.link.clone())?,
            config,
            node: core.config.name.clone(),
            keyring: keyring.clone(),
            plan: edge_plan.clone(),
            cluster: core.ctx.cluster.clone(),
            certificates: Default::default(),
        }),
        None => None,
    };
    let (edge, edge_task) = edge.start(Arc::new(dialer), Arc::new(host), gate.clone());
    edge.keep_foreign_ports_in(core.config.state_dir.join("foreign-ports.json"));
    core.backend.edge.get_or_init(|| edge.clone());
    let bus =
        Arc::new(Bus::new(core.ctx.clone(), keyring.clone(), &core.backend.connections, gate, edge.clone()));
    core.ctx.peers.serve(Service::Bus, Arc::new(BusHandler { bus: bus.clone(), runtime: traffic.clone() }));
    let checks = SessionChecks::new(core.ctx.clone(), keyring.clone(), bus.clone());
    tasks.spawn_traffic("sessions", checks.run(core.stopping.clone(), shutdown.clone()));
    tasks.spawn_traffic("bus", core.backend.bus.get_or_init(|| bus).clone().run(shutdown.clone()));
    let postgres = core.backend.connections.postgres();
    tasks.spawn_traffic(
        "requests",
        core.backend.traffic.clone().run(edge.requests(), control.clone(), postgres, shutdown.clone()),
    );
    let results = CheckResults::default();
    core.backend.targets.serve(edge.clone(), results.clone());
    let relay = RelayHandler { direct: direct.clone(), cluster: core.ctx.cluster.clone() };
    core.ctx.peers.serve(Service::Relay, Arc::new(relay));
    let relay = DatagramRelayHandler { direct: direct.clone(), ctx: core.ctx.clone() };
    core.ctx.peers.serve(Service::Datagrams, Arc::new(relay));

    let (reached_tx, mut reached) = watch::channel(Default::default());
    let layers = Layers {
        ctx: core.ctx.clone(),
        keyring: keyring.clone(),
        dns: dns.clone(),
        tunnel: tunnel.clone(),
        edge: edge.clone(),
        tunnel_plan,
        edge_plan: edge_plan.clone(),
        reached: reached_tx,
    };
    // On this runtime, because applying a plan starts tasks that carry traffic.
    tasks.spawn_traffic("layers", layers.run(shutdown.clone()));
    // Visitors are accepted after the first plan has been applied and the reports of the other nodes have arrived.
    reached.wait_for(|revision| *revision >= first.revision()).await?;
    if let Some(traefik) = traefik {
        core.ctx.findings.traefik.send_replace(Some(Ok(())));
        let syncing = traefik.run(reached.clone(), core.ctx.findings.clone(), shutdown.clone());
        tasks.spawn_traffic("traefik", syncing);
    }
    let checking =
        check_udp_ports(core.ctx.clone(), edge.clone(), http3_ports(&core.config), shutdown.clone());
    tasks.spawn("udp ports", checking);
    let (serving, is_serving) = watch::channel(Some(false));
    // Before that, because the others might also be waiting for a report of this node.
    let reporter = Reporter {
        ctx: core.ctx.clone(),
        sources: ReportSources {
            tunnels: tunnel.seen(),
            dropped_probes: tunnel.dropped_probes(),
            dropped_connections: tunnel.dropped_connections(),
            full_connectors: tunnel.full_connectors(),
            connectors_by_secret: control.connectors_by_secret(),
            sockets: control.attached(),
            targets: control.target_health(),
            checked: results.health(),
            closed_ports: edge.port_problems(),
            attachments: control.attachments(),
            stopped_connectors: control.stopped_connectors(),
            serving: is_serving,
            connectors: control.connectors(),
            locations,
        },
        connections: core.backend.connections.clone(),
        started: core.started,
        stopping: core.stopping.clone(),
    };
    tasks.spawn("reports", reporter.run(shutdown.clone()));
    let reports = tokio::time::timeout(REPORTS_TIMEOUT, wait_for_reports(core));
    if tokio::join!(reports, wait_until_current(core, reached.clone())).0.is_err() {
        info!("accepting connections, although some nodes have not reported their tunnels yet");
    }
    tasks.spawn_front("edge", edge_task.run(tasks.closing()));
    tasks.spawn_front("dns", dns_task.run(tasks.closing()));
    let file = EndpointsFile::new(core.config.state_dir.join("vpn-endpoints"));
    let endpoints = watch::Sender::default();
    endpoints.send_replace(file.read());
    tasks.spawn_traffic("vpn endpoints", file.keep(endpoints.subscribe(), shutdown.clone()));
    let vpn = VpnTask {
        ctx: core.ctx.clone(),
        config: core.config.clone(),
        keyring: keyring.clone(),
        edge: edge.clone(),
        endpoints,
        stopping: core.stopping.clone(),
    };
    tasks.spawn_traffic("vpn", vpn.run(shutdown.clone()));
    let floating = FloatingTask {
        ctx: core.ctx.clone(),
        config: core.config.clone(),
        keyring: keyring.clone(),
        edge: edge.clone(),
        traffic: traffic.clone(),
    };
    tasks.spawn("floating addresses", floating.run(shutdown.clone()));
    serving.send_replace(Some(true));
    // This is set only once.
    let _ = core.layers.set(LayerSources {
        dns: dns.clone(),
        edge: edge.clone(),
        tunnel: tunnel.clone(),
        keys: keyring.clone(),
        requests: core.backend.traffic.clone(),
    });
    let checks = Checks {
        ctx: core.ctx.clone(),
        direct,
        edge: edge.clone(),
        edge_plan,
        tunnel_plan: tunnel_plans.clone(),
        reached: reached.clone(),
        connectors: control.target_health(),
        results: results.clone(),
    };
    tasks.spawn_traffic("checks", checks.run(shutdown.clone()));
    let probes = core.backend.probes.get_or_init(|| TargetProbes::new(core.ctx.clone(), edge.clone()));
    tasks.spawn_traffic("probes", probes.clone().run(shutdown.clone()));
    tasks.spawn_traffic(
        "published services",
        core.backend.services.clone().run(core.ctx.clone(), shutdown.clone()),
    );
    if core.config.check_ports {
        core.ctx.findings.public_ports.send_replace(public_ports(&core.config));
    }
    tasks.spawn("unreached leader", transfer_if_unreached(core.ctx.clone(), shutdown.clone()));
    tasks.spawn("ports", check_ports(core.ctx.clone(), edge.clone(), shutdown.clone()));
    let updates = LiveUpdates {
        ctx: core.ctx.clone(),
        tunnel,
        edge,
        dns,
        control: control.clone(),
        keyring,
        checked: results.health(),
    };
    tasks.spawn("health", updates.run(shutdown.clone()));
    let moves = TunnelMoves { ctx: core.ctx.clone(), control: control.clone(), plan: tunnel_plans };
    tasks.spawn("moves", moves.run(shutdown.clone()));
    tasks.spawn("watchdog", watchdog(reached, shutdown));
    info!(node = %core.ctx.node, name = %core.config.name, revision = %first.revision(), "ready");
    Ok(control)
}
