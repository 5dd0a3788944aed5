//! Starts the parts of a data node that carry traffic: tunnels, DNS and the edge, and the tasks that watch them.

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use pangolin_api::Api;
use pangolin_core::{
    ClusterState, Revision, SiteId,
    access::sites::{AtSites, at_sites},
    model::observation::LocationDatabases,
    plan::{EdgePlan, TunnelPlan, plan},
};
use pangolin_dashboard::ManualFiles;
use pangolin_dns::{DnsServer, DnsTask, GeoFiles};
use pangolin_edge::{BoundEdge, ClientPlace, Edge, PageFetcher, PlaceQuery};
use pangolin_host::task;
use pangolin_peer::Service;
use pangolin_tunnel::{TunnelLayer, control::ControlService};
use pangolin_web::gate::NodeGate;
use tokio::sync::watch;
use tracing::info;

use super::{
    Core, clock,
    keys::Keys,
    settings::{certify_addresses, dns_config, tunnel_config},
    startup::{wait_for_reports, wait_until_current},
    state_dir::StateDir,
    tasks::Tasks,
    watchdog::watchdog,
};
use crate::{
    cluster::{
        bus::{Bus, BusHandler},
        leader::{
            logouts::LogoutDelivery, safe_defaults::adopt_safe_defaults, sessions::SessionChecks,
            unreached::transfer_if_unreached,
        },
        membership::check::{http3_ports, public_ports},
    },
    serving::{
        ControlHost, ServedFiles,
        block_lists::BlockListTask,
        connectors::{
            addresses::ConnectorAddresses, control::ConnectorBackend, endpoints::EndpointsFile,
            moves::TunnelMoves, site_networks::SiteNetworks, stops::ConnectorStops, writer::ConnectorWriter,
        },
        crowdsec::CrowdSecTask,
        floating::FloatingTask,
        reconcile::{
            layers::{Layers, LiveUpdates, SESSION_TOKENS},
            regions,
        },
        relay::{
            changed_ports::ChangedPorts,
            dialer::NodeDialer,
            direct::DirectDialer,
            handler::{DatagramRelayHandler, RelayHandler},
            local_sites::LocalSites,
        },
        traefik::{TraefikSync, TraefikWatch},
        vpn::VpnTask,
    },
    watching::{
        metrics::LayerSources,
        problems::{ports::check_ports, udp_ports::check_udp_ports},
        reach::ReachTask,
        reports::reporter::{ReportSources, Reporter},
        targets::{
            certificates::CertificateTests,
            first_page::FirstPages,
            health_checks::{CheckResults, Checks},
            probes::TargetProbes,
        },
        uptime::DowntimeWatch,
    },
};

/// How long a starting node waits for reports of the others before it accepts connections from visitors.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(3);

/// Label from which the keys of QUIC's stateless resets are derived.
const QUIC_RESETS: &str = "quic stateless resets";

/// Starts DNS, tunnels and the edge. `first` is the first state that contains this node.
pub(super) async fn start_layers(
    core: &Core,
    keyring: Keys,
    first: &ClusterState,
    api: Api,
    manual: ManualFiles,
    mut edge: BoundEdge,
    tasks: &mut Tasks,
) -> anyhow::Result<Arc<ControlService>> {
    let tunnel = open_tunnels(core, first, tasks).await?;
    let OpenedDns { dns, dns_task, locations } = open_dns(core, &keyring, tasks).await?;
    let (tunnel_plan, tunnel_plans) = watch::channel(Arc::default());
    let edge_plan = Arc::new(ArcSwap::default());
    let stops = ConnectorStops::new(core.ctx.for_visitors());
    let control = control_service(core, &keyring, &tunnel, tunnel_plans.clone(), stops.clone());
    let direct = direct_dialer(core, &tunnel, &edge_plan);
    let gate = start_gate(core, &keyring, &dns, tasks)?;
    let files = ServedFiles { packages: core.backend.packages.clone(), manual };
    let traffic = core.backend.traffic.clone();
    let host = ControlHost::new(control.clone(), &gate, api, files, traffic, &core.ctx, tasks.shutdown());
    let traefik = prepare_edge(core, &keyring, first, &mut edge, &edge_plan)?;
    let changed_ports = ChangedPorts::default();
    let dialer = NodeDialer {
        ctx: core.ctx.for_visitors(),
        direct: direct.clone(),
        plan: edge_plan.clone(),
        interruptions: Default::default(),
        changed_ports: changed_ports.clone(),
        served: core.backend.served.clone(),
        stops: stops.clone(),
    };
    let icons = Arc::clone(&host.icons);
    let (edge, edge_task) = edge.start(Arc::new(dialer), Arc::new(host), gate.clone());
    icons.connect(PageFetcher::of(&edge));
    let results = CheckResults::default();
    let parts =
        LayerParts { core, keyring, tunnel, dns, edge, control, direct, edge_plan, tunnel_plans, results };
    parts.connect_edge(gate, stops, tasks);

    // Visitors are accepted after the first plan has been applied and the reports of the other nodes have arrived.
    let mut reached = parts.apply_plans(tunnel_plan, changed_ports, tasks);
    reached.wait_for(|revision| *revision >= first.revision()).await?;
    if let Some(traefik) = traefik {
        core.ctx.findings.traefik.send_replace(Some(Ok(())));
        let watch = TraefikWatch {
            link: traefik.config.link.clone(),
            public_addresses: core.config.public_addresses.clone(),
            findings: core.ctx.findings.clone(),
        };
        tasks.spawn("traefik outage", watch.run(tasks.shutdown()));
        let syncing = traefik.run(reached.clone(), core.ctx.findings.clone(), tasks.shutdown());
        tasks.spawn_traffic("traefik", syncing);
    }
    // The first report must have them, or the other nodes would conclude that this one has been running.
    let downtimes = DowntimeWatch::start(core.ctx.clone(), &core.config.state_dir).await;
    tasks.spawn("downtimes", downtimes.run(tasks.shutdown()));
    // Before that, because the others might also be waiting for a report of this node.
    let serving = parts.start_reports(locations, tasks);
    let reports = tokio::time::timeout(REPORTS_TIMEOUT, wait_for_reports(core));
    if tokio::join!(reports, wait_until_current(core, reached.clone())).0.is_err() {
        info!("accepting connections, although some nodes have not reported their tunnels yet");
    }
    tasks.spawn_front("edge", edge_task.run(tasks.closing()));
    tasks.spawn_front("dns", dns_task.run(tasks.closing()));
    parts.start_further_addresses(tasks);
    serving.send_replace(Some(true));

    parts.start_checks(reached.clone(), tasks);
    parts.follow_observations(tasks);
    tasks.spawn("watchdog", watchdog(reached, tasks.shutdown()));
    info!(node = %core.ctx.node, name = %core.config.name, revision = %first.revision(), "ready");
    Ok(parts.control)
}

async fn open_tunnels(core: &Core, first: &ClusterState, tasks: &mut Tasks) -> anyhow::Result<TunnelLayer> {
    let (address, network) = Some(plan(first, core.ctx.node).tunnel)
        .and_then(|tunnel| tunnel.address.zip(tunnel.network))
        .ok_or_else(|| anyhow::anyhow!("the state knows no tunnel address for node {}", core.ctx.node))?;
    let state_dir = StateDir::new(&core.config.state_dir);
    let opening = TunnelLayer::open(tunnel_config(&core.config, &state_dir)?, address, network);
    let (tunnel, tunnel_task) = tasks.traffic().spawn(task::boxed(opening)).await??;
    // Before the first plan, which uses the saved addresses.
    let endpoints = EndpointsFile::new(state_dir.endpoints_file());
    tunnel.restore_endpoints(endpoints.read());
    tasks.spawn_traffic("endpoints", endpoints.keep(tunnel.endpoints(), tasks.shutdown()));
    tasks.spawn_traffic("tunnels", tunnel_task.run(tasks.shutdown()));
    Ok(tunnel)
}

/// A DNS server that does not answer yet.
struct OpenedDns {
    dns: DnsServer,
    dns_task: DnsTask,
    /// What its location databases contain.
    locations: watch::Receiver<Option<LocationDatabases>>,
}

async fn open_dns(core: &Core, keyring: &Keys, tasks: &mut Tasks) -> anyhow::Result<OpenedDns> {
    let paths = core.config.dns_regions.clone();
    let geo_files = tasks.traffic().spawn_blocking(move || GeoFiles::open(&paths)).await?;
    let (dns, dns_task) = {
        let _on = tasks.traffic().enter();
        DnsServer::bind(dns_config(&core.config, &keyring.now(), &geo_files))?
    };
    let of_cluster = core.backend.locations.load().await?;
    core.backend.block_lists.load().await?;
    let (locations_tx, locations) =
        watch::channel(Some(regions::apply(&geo_files, &of_cluster.borrow(), &dns)));
    tasks.spawn(
        "regions",
        regions::follow(geo_files, of_cluster, dns.clone(), locations_tx, tasks.shutdown()),
    );
    tasks.spawn_traffic("locations", core.backend.locations.clone().keep_copies(tasks.shutdown()));
    core.backend.zones.serve(dns.clone());
    Ok(OpenedDns { dns, dns_task, locations })
}

/// Creates the control channel for connectors.
fn control_service(
    core: &Core,
    keyring: &Keys,
    tunnel: &TunnelLayer,
    plan: watch::Receiver<Arc<TunnelPlan>>,
    stops: ConnectorStops,
) -> Arc<ControlService> {
    let connectors = ConnectorBackend {
        ctx: core.ctx.for_visitors(),
        writer: ConnectorWriter::new(core.ctx.clone()),
        plan,
        tunnel: tunnel.clone(),
        stops,
    };
    // `LiveUpdates` replaces this key later.
    let token_key = keyring.now().derive_one(SESSION_TOKENS);
    let control = Arc::new(ControlService::new(Arc::new(connectors), *token_key, clock::now));
    core.backend.served.include_connectors(control.clone());
    control
}

fn direct_dialer(core: &Core, tunnel: &TunnelLayer, plan: &Arc<ArcSwap<EdgePlan>>) -> DirectDialer {
    let local_sites = LocalSites {
        node: core.ctx.node,
        plan: plan.clone(),
        policy: core.backend.local_targets.clone(),
        services: core.backend.services.clone(),
    };
    DirectDialer { tunnel: tunnel.clone(), local_sites }
}

fn start_gate(
    core: &Core,
    keyring: &Keys,
    dns: &DnsServer,
    tasks: &mut Tasks,
) -> anyhow::Result<Arc<NodeGate>> {
    let journal = core.backend.journal.clone();
    let geo = dns.clone();
    let locate = Box::new(move |client, query: PlaceQuery| {
        let (country, asn) = geo.locate(client, query);
        ClientPlace { country, asn }
    });
    let ctx = core.ctx.for_visitors();
    let find_sites = Box::new(move |resource, sites: &[SiteId], client| {
        let state = ctx.cluster.effective_state();
        let Some(resource) = state.resources().get(&resource) else { return AtSites::new() };
        let seen = ctx.reports.snapshot();
        let reports: Vec<_> = seen.fresh(clock::steady()).map(|(_, report)| report).collect();
        at_sites(&state, &resource.org, sites, client, &reports)
    });
    let contact = core.config.state_dir.join("contact");
    let note = move |event| journal.note(event);
    let cluster = core.ctx.cluster.effective();
    let health = core.ctx.sign_in_health.clone();
    let gate = Arc::new(NodeGate::new(cluster, keyring.watch(), contact, note, locate, find_sites, health)?);
    tasks.spawn("gate", gate.clone().run(tasks.shutdown()));
    Ok(gate)
}

/// Sets what the edge needs before it starts. Returns the task for Traefik, if the node uses it.
fn prepare_edge(
    core: &Core,
    keyring: &Keys,
    first: &ClusterState,
    edge: &mut BoundEdge,
    plan: &Arc<ArcSwap<EdgePlan>>,
) -> anyhow::Result<Option<TraefikSync>> {
    certify_addresses(edge, core, &keyring.now(), first);
    if core.config.http3 {
        edge.enable_http3(keyring.now().derive_one(QUIC_RESETS).as_slice());
    }
    let Some(config) = core.config.traefik.clone() else { return Ok(None) };
    Ok(Some(TraefikSync {
        client: edge.bind_traefik(config.link.clone())?,
        config,
        node: core.config.name.clone(),
        keyring: keyring.clone(),
        plan: plan.clone(),
        cluster: core.ctx.cluster.effective(),
        certificates: Default::default(),
    }))
}

/// The layers, and what their tasks share.
struct LayerParts<'a> {
    core: &'a Core,
    keyring: Keys,
    tunnel: TunnelLayer,
    dns: DnsServer,
    edge: Edge,
    control: Arc<ControlService>,
    direct: DirectDialer,
    edge_plan: Arc<ArcSwap<EdgePlan>>,
    tunnel_plans: watch::Receiver<Arc<TunnelPlan>>,
    results: CheckResults,
}

impl LayerParts<'_> {
    /// Connects the edge to the API, the bus, the request log and the relays of other nodes.
    fn connect_edge(&self, gate: Arc<NodeGate>, stops: ConnectorStops, tasks: &mut Tasks) {
        let Core { config, ctx, backend, stopping, .. } = self.core;
        let edge = &self.edge;
        edge.keep_foreign_ports_in(config.state_dir.join("foreign-ports.json"));
        backend.edge.get_or_init(|| edge.clone());
        backend.traffic.serve_bans(edge);
        let block_lists = BlockListTask::new(backend.block_lists.clone(), self.keyring.clone(), edge.clone());
        tasks.spawn_traffic("block lists", block_lists.run(tasks.shutdown()));
        let bus =
            Arc::new(Bus::new(ctx.clone(), self.keyring.clone(), &backend.connections, gate, edge.clone()));
        ctx.peers
            .serve(Service::Bus, Arc::new(BusHandler { bus: bus.clone(), runtime: tasks.traffic().clone() }));
        let checks = SessionChecks::new(ctx.clone(), self.keyring.clone(), bus.clone());
        tasks.spawn_traffic("sessions", checks.run(stopping.clone(), tasks.shutdown()));
        tasks.spawn_traffic("bus", backend.bus.get_or_init(|| bus).clone().run(tasks.shutdown()));
        let postgres = backend.connections.postgres();
        let logging =
            backend.traffic.clone().run(edge.requests(), self.control.clone(), postgres, tasks.shutdown());
        tasks.spawn_traffic("requests", logging);
        if !ctx.cluster.state().is_practice_copy() {
            let logouts = LogoutDelivery::new(ctx.clone(), self.keyring.clone(), PageFetcher::of(edge));
            tasks.spawn_traffic("logouts", logouts.run(tasks.shutdown()));
            let crowdsec = CrowdSecTask::new(ctx.clone(), self.keyring.clone(), edge.clone());
            tasks.spawn_traffic("crowdsec", crowdsec.run(tasks.shutdown()));
        }
        backend.targets.serve(edge.clone(), self.results.clone());
        tasks.spawn_traffic("connector stops", stops.clone().run(edge.clone(), tasks.shutdown()));
        let relay = RelayHandler { direct: self.direct.clone(), cluster: ctx.cluster.effective(), stops };
        ctx.peers.serve(Service::Relay, Arc::new(relay));
        let relay = DatagramRelayHandler { direct: self.direct.clone(), ctx: ctx.for_visitors() };
        ctx.peers.serve(Service::Datagrams, Arc::new(relay));
    }

    /// Applies each plan to the layers. Returns the revision that they have reached.
    fn apply_plans(
        &self,
        tunnel_plan: watch::Sender<Arc<TunnelPlan>>,
        changed_ports: ChangedPorts,
        tasks: &mut Tasks,
    ) -> watch::Receiver<Revision> {
        let (reached_tx, reached) = watch::channel(Revision::default());
        let layers = Layers {
            ctx: self.core.ctx.for_visitors(),
            keyring: self.keyring.clone(),
            dns: self.dns.clone(),
            tunnel: self.tunnel.clone(),
            edge: self.edge.clone(),
            tunnel_plan,
            edge_plan: self.edge_plan.clone(),
            changed_ports,
            reached: reached_tx,
        };
        // On this runtime, because applying a plan starts tasks that carry traffic.
        tasks.spawn_traffic("layers", layers.run(tasks.shutdown()));
        reached
    }

    /// Sends reports to the other nodes. Returns the switch that reports whether this node serves visitors.
    fn start_reports(
        &self,
        locations: watch::Receiver<Option<LocationDatabases>>,
        tasks: &mut Tasks,
    ) -> watch::Sender<Option<bool>> {
        let Self { core, tunnel, control, edge, .. } = self;
        let checking =
            check_udp_ports(core.ctx.clone(), edge.clone(), http3_ports(&core.config), tasks.shutdown());
        tasks.spawn("udp ports", checking);
        let (serving, is_serving) = watch::channel(Some(false));
        let reporter = Reporter {
            ctx: core.ctx.clone(),
            sources: ReportSources {
                tunnels: tunnel.seen(),
                dropped_probes: tunnel.dropped_probes(),
                dropped_connections: tunnel.dropped_connections(),
                full_connectors: tunnel.full_connectors(),
                connectors_by_secret: control.connectors_by_secret(),
                allowed_networks: control.allowed_networks(),
                spare_networks: control.spare_networks(),
                sockets: control.attached(),
                targets: control.target_health(),
                connector_failures: control.check_failures(),
                own_failures: self.results.failures(),
                checked: self.results.health(),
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
        tasks.spawn("reports", reporter.run(tasks.shutdown()));
        serving
    }

    /// Starts the other ways to the edge: the VPN and floating addresses.
    fn start_further_addresses(&self, tasks: &mut Tasks) {
        let core = self.core;
        let file = EndpointsFile::new(core.config.state_dir.join("vpn-endpoints"));
        let endpoints = watch::Sender::default();
        endpoints.send_replace(file.read());
        tasks.spawn_traffic("vpn endpoints", file.keep(endpoints.subscribe(), tasks.shutdown()));
        let vpn = VpnTask {
            ctx: core.ctx.for_visitors(),
            config: core.config.clone(),
            keyring: self.keyring.clone(),
            edge: self.edge.clone(),
            endpoints,
            stopping: core.stopping.clone(),
        };
        tasks.spawn_traffic("vpn", vpn.run(tasks.shutdown()));
        let floating = FloatingTask {
            ctx: core.ctx.clone(),
            config: core.config.clone(),
            keyring: self.keyring.clone(),
            edge: self.edge.clone(),
            traffic: tasks.traffic().clone(),
        };
        tasks.spawn("floating addresses", floating.run(tasks.shutdown()));
    }

    /// Starts metrics, health checks, probes and the checks of ports.
    fn start_checks(&self, reached: watch::Receiver<Revision>, tasks: &mut Tasks) {
        let Core { config, ctx, backend, layers, .. } = self.core;
        // This is set only once.
        let _ = layers.set(LayerSources {
            dns: self.dns.clone(),
            edge: self.edge.clone(),
            tunnel: self.tunnel.clone(),
            keys: self.keyring.clone(),
            requests: backend.traffic.clone(),
        });
        let checks = Checks {
            ctx: ctx.clone(),
            direct: self.direct.clone(),
            edge: self.edge.clone(),
            edge_plan: self.edge_plan.clone(),
            tunnel_plan: self.tunnel_plans.clone(),
            reached,
            connectors: self.control.target_health(),
            results: self.results.clone(),
        };
        tasks.spawn_traffic("checks", checks.run(tasks.shutdown()));
        let probes = backend.probes.get_or_init(|| TargetProbes::new(ctx.clone(), self.edge.clone()));
        tasks.spawn_traffic("probes", probes.clone().run(tasks.shutdown()));
        let pages =
            backend.first_pages.get_or_init(|| FirstPages::new(ctx.clone(), PageFetcher::of(&self.edge)));
        tasks.spawn_traffic("first pages", pages.clone().run(tasks.shutdown()));
        let tests = backend
            .certificate_tests
            .get_or_init(|| CertificateTests { ctx: ctx.clone(), edge: self.edge.clone() });
        tasks.spawn_traffic("safe defaults", adopt_safe_defaults(tests.clone(), tasks.shutdown()));
        tasks
            .spawn_traffic("published services", backend.services.clone().run(ctx.clone(), tasks.shutdown()));
        if config.check_ports {
            ctx.findings.public_ports.send_replace(public_ports(config));
            let reach = ReachTask {
                ctx: ctx.clone(),
                edge: self.edge.clone(),
                dns: self.dns.clone(),
                tunnel: self.tunnel.clone(),
                traffic: backend.traffic.clone(),
                is_behind_traefik: config
                    .traefik
                    .as_ref()
                    .is_some_and(|traefik| traefik.link.address.is_none()),
            };
            tasks.spawn("reach", reach.run(tasks.shutdown()));
        }
        tasks.spawn("unreached leader", transfer_if_unreached(ctx.clone(), tasks.shutdown()));
        tasks.spawn("ports", check_ports(ctx.clone(), self.edge.clone(), tasks.shutdown()));
    }

    /// Passes what the nodes observe to the layers, and moves tunnels away from failed nodes.
    fn follow_observations(&self, tasks: &mut Tasks) {
        let ctx = &self.core.ctx;
        let updates = LiveUpdates {
            ctx: ctx.for_visitors(),
            tunnel: self.tunnel.clone(),
            edge: self.edge.clone(),
            dns: self.dns.clone(),
            control: self.control.clone(),
            keyring: self.keyring.clone(),
            checked: self.results.health(),
        };
        tasks.spawn("health", updates.run(tasks.shutdown()));
        let moves =
            TunnelMoves { ctx: ctx.clone(), control: self.control.clone(), plan: self.tunnel_plans.clone() };
        tasks.spawn("moves", moves.run(tasks.shutdown()));
        let addresses = ConnectorAddresses {
            ctx: ctx.for_visitors(),
            tunnel: self.tunnel.clone(),
            edge: self.edge.clone(),
        };
        tasks.spawn_traffic("connector addresses", addresses.run(tasks.shutdown()));
        let networks = SiteNetworks {
            ctx: ctx.for_visitors(),
            tunnel: self.tunnel.clone(),
            control: self.control.clone(),
        };
        tasks.spawn_traffic("site networks", networks.run(tasks.shutdown()));
    }
}
