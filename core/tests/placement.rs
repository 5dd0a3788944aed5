//! Properties of placements in any cluster: homes and standbys are in service, each move has a new epoch and a cause,
//! the leader stops after some decisions, and only few single-homed sites move at a time.

use std::collections::BTreeSet;

use pangolin_core::{
    Body, ClusterState, Command, NodeId, Object, Observations, Outcome, Report, SiteId, Timestamp,
    decide::decide,
    model::{
        cluster::tunnels::{Capacity, TunnelsChange},
        legacy::{CatalogChange, RetiredBody, RetiredTunnels},
        observation::Reachability,
        record::{AdminState, Digest, JoinToken, NodeHealth, NodeSpec, TunnelKey},
    },
};
use proptest::prelude::*;

use crate::facts::{admitted, command, created, slug, spec, token};

/// Maximum number of single-homed sites that move within a second.
const MOVES_MAX: usize = 50;
/// Number of rounds, one second each, after which the leader must have no more decisions.
const ROUNDS: u64 = 30;

/// State of a node.
#[derive(Clone, Copy, Debug)]
struct NodeStatus {
    down: bool,
    drained: bool,
}

/// Properties of a site. Nodes are given by index.
#[derive(Clone, Debug)]
struct SiteSetup {
    single_homed: bool,
    tunnels: BTreeSet<usize>,
    socket: usize,
    /// Home that was set before, if any.
    home: Option<usize>,
}

struct TestCluster {
    state: ClusterState,
    index: u64,
    nodes: Vec<NodeId>,
}

impl TestCluster {
    fn apply(&mut self, command: &Command) -> Option<Object> {
        self.index += 1;
        match self.state.apply(self.index, command) {
            Outcome::Done(object) => object,
            Outcome::Refused(refusal) => panic!("{command} was refused: {refusal}"),
        }
    }

    fn change(&mut self, body: Body) -> Option<Object> {
        self.apply(&command(1000, body))
    }

    fn new(statuses: &[NodeStatus]) -> Self {
        let mut cluster = Self { state: ClusterState::default(), index: 0, nodes: Vec::new() };
        for n in 1..=u8::try_from(statuses.len()).expect("few nodes") {
            let name = format!("n{n}");
            if cluster.nodes.is_empty() {
                cluster.change(created(spec(&name, n)));
                cluster.nodes.push(NodeId(1));
                continue;
            }
            cluster.change(Body::TokenCreated(Box::new(JoinToken { ..token(n, Timestamp(u64::MAX)) })));
            let Some(Object::Node(id)) = cluster.change(admitted(n, spec(&name, n))) else {
                panic!("no node")
            };
            cluster.nodes.push(id);
        }
        let first = cluster.nodes[0];
        cluster.change(Body::LeaderStarted { term: 1, node: first });
        let org = CatalogChange::OrgCreated { id: slug("acme"), name: "Acme".to_owned() };
        cluster.change(Body::Retired(RetiredBody::Catalog(Box::new(org))));
        cluster
    }

    fn add_site(&mut self, number: usize, setup: &SiteSetup) -> SiteId {
        let site = CatalogChange::SiteCreated {
            id: None,
            org: slug("acme"),
            nice_id: None,
            name: format!("site {number}"),
            connector_id: format!("{number:015}"),
            connector_secret: Digest([1; 32]),
        };
        let Some(Object::Site(site)) = self.change(Body::Retired(RetiredBody::Catalog(Box::new(site))))
        else {
            panic!("no site")
        };
        let mut key = [9; 32];
        key[..8].copy_from_slice(&site.0.to_be_bytes());
        let version = "1".to_owned();
        let multi_homed = !setup.single_homed;
        self.change(Body::ConnectorRegistered { site, tunnel_key: TunnelKey(key), version, multi_homed });
        if let Some(home) = setup.home {
            let home = self.nodes[home % self.nodes.len()];
            self.change(Body::SitePlaced { site, home, standbys: Vec::new() });
        }
        site
    }

    fn set_statuses(&mut self, statuses: &[NodeStatus]) {
        for (node, status) in self.nodes.clone().into_iter().zip(statuses) {
            if status.drained {
                self.change(Body::NodeAdmin { node, admin: AdminState::Drained });
            }
            // The leader is never marked as down.
            if status.down && node != self.nodes[0] {
                self.change(Body::NodeVerdict { node, verdict: NodeHealth::Down });
            }
        }
    }

    /// Returns the reports of all nodes that are up. Their observations are old enough for every decision.
    fn observations(
        &self,
        sites: &[(SiteId, SiteSetup)],
        statuses: &[NodeStatus],
        now: Timestamp,
    ) -> Observations {
        let mut seen = Observations::default();
        let up = |number: usize| number == 0 || !statuses[number].down;
        let level = self.state.nodes()[&self.nodes[0]].spec.feature_level;
        for (number, node) in self.nodes.iter().enumerate().filter(|(number, _)| up(*number)) {
            let mut report = Report { at: now, feature_level: level, ..Report::default() };
            for (other, id) in self.nodes.iter().enumerate().filter(|(other, _)| *other != number) {
                report.peers.insert(*id, Reachability { alive: up(other), since: Timestamp(0) });
            }
            for (site, setup) in sites {
                if setup.tunnels.iter().any(|at| at % self.nodes.len() == number) {
                    report.tunnels.insert(*site, Reachability { alive: true, since: Timestamp(0) });
                }
                if setup.socket % self.nodes.len() == number {
                    report.sockets.insert(*site);
                }
            }
            seen.insert(*node, now, report);
        }
        seen
    }
}

/// Maximum number of rounds, ten seconds each, for slow decisions about one site at a time.
const LONG_ROUNDS: u64 = 400;
/// Number of rounds without a decision that is longer than any delay.
const QUIET_ROUNDS: u64 = 70;

/// Capacity and region of a node.
#[derive(Clone, Copy, Debug)]
struct NodeProperties {
    weight: u16,
    sites_max: Option<u32>,
    other_region: bool,
}

impl TestCluster {
    fn set_properties(&mut self, properties: &[NodeProperties]) {
        for (node, node_properties) in self.nodes.clone().into_iter().zip(properties) {
            let capacity = Capacity { weight: node_properties.weight, sites: node_properties.sites_max };
            self.change(Body::Tunnels(Box::new(TunnelsChange::Retired(RetiredTunnels::CapacitySet {
                node,
                capacity,
            }))));
            let known = self.state.nodes()[&node].spec.clone();
            let region = Some(slug(if node_properties.other_region { "us" } else { "eu" }));
            self.change(Body::NodeChanged { node, spec: Box::new(NodeSpec { region, ..known }) });
        }
    }

    /// Runs the leader every ten seconds until it has had no decision for longer than any delay. Returns whether this
    /// happened.
    fn decide_until_stable(&mut self, sites: &[(SiteId, SiteSetup)], statuses: &[NodeStatus]) -> bool {
        let leader = self.nodes[0];
        let mut quiet = 0;
        for round in 0..LONG_ROUNDS {
            let now = Timestamp(100_000 + round * 10_000);
            let commands = decide(&self.state, &self.observations(sites, statuses, now), leader, now);
            quiet = if commands.is_empty() { quiet + 1 } else { 0 };
            for command in commands {
                self.apply(&command);
            }
            if quiet > QUIET_ROUNDS {
                return true;
            }
        }
        false
    }
}

fn properties() -> impl Strategy<Value = Vec<NodeProperties>> {
    let node_properties = (1..4_u16, prop::option::of(1..20_u32), any::<bool>());
    prop::collection::vec(
        node_properties.prop_map(|(weight, sites_max, other_region)| NodeProperties {
            weight,
            sites_max,
            other_region,
        }),
        5,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pangolin_test_support::usually_a_quarter(12)))]
    #[test]
    fn the_leader_stops_making_decisions_with_any_capacities_and_regions(
        properties in properties(),
        setups in prop::collection::vec((setups(), prop::option::of(any::<bool>())), 1..40),
        nodes in 1..6_usize,
    ) {
        let statuses = vec![NodeStatus { down: false, drained: false }; nodes];
        let mut cluster = TestCluster::new(&statuses);
        for node in cluster.nodes.clone() {
            cluster.change(Body::NodeVerdict { node, verdict: NodeHealth::Up });
        }
        cluster.set_properties(&properties);
        let mut sites = Vec::new();
        for (number, (setup, other_region)) in setups.iter().enumerate() {
            // If the tunnel did not follow its home, the home would move back again and again.
            let tunnels = if setup.single_homed { BTreeSet::new() } else { setup.tunnels.clone() };
            let setup = SiteSetup { tunnels, ..setup.clone() };
            let site = cluster.add_site(number, &setup);
            if let Some(other_region) = other_region {
                let region = Some(slug(if *other_region { "us" } else { "eu" }));
                cluster.change(Body::Tunnels(Box::new(TunnelsChange::Retired(RetiredTunnels::SiteRegionSet { site, region }))));
            }
            sites.push((site, setup));
        }
        prop_assert!(cluster.decide_until_stable(&sites, &statuses), "the leader still makes decisions");
        // A node has more sites than its capacity only if no other node has free capacity for them.
        let homes = |node: &NodeId| cluster.state.placements().values().filter(|p| p.home == *node).count();
        let sites_max = |node: &NodeId| {
            let sites_max = cluster.state.capacity(*node).sites;
            sites_max.map_or(usize::MAX, |sites_max| usize::try_from(sites_max).expect("few"))
        };
        let free_nodes: Vec<NodeId> =
            cluster.nodes.iter().copied().filter(|node| homes(node) < sites_max(node)).collect();
        for (site, setup) in sites.iter().filter(|(_, setup)| !setup.single_homed) {
            let home = cluster.state.placements()[site].home;
            prop_assert!(
                homes(&home) <= sites_max(&home) || free_nodes.is_empty(),
                "{setup:?} stays on a full node"
            );
        }
    }
}

fn setups() -> impl Strategy<Value = SiteSetup> {
    let tunnels = prop::collection::btree_set(0..5_usize, 0..3);
    (any::<bool>(), tunnels, 0..5_usize, prop::option::weighted(0.8, 0..5_usize))
        .prop_map(|(single_homed, tunnels, socket, home)| SiteSetup { single_homed, tunnels, socket, home })
}

fn statuses() -> impl Strategy<Value = Vec<NodeStatus>> {
    let status = (prop::bool::weighted(0.3), prop::bool::weighted(0.3));
    prop::collection::vec(status.prop_map(|(down, drained)| NodeStatus { down, drained }), 1..6)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pangolin_test_support::usually_a_quarter(64)))]
    #[test]
    fn after_some_decisions_every_site_is_on_nodes_in_service(
        statuses in statuses(),
        setups in prop::collection::vec(setups(), 1..150),
    ) {
        let mut cluster = TestCluster::new(&statuses);
        let sites: Vec<(SiteId, SiteSetup)> =
            setups.iter().enumerate().map(|(n, setup)| (cluster.add_site(n, setup), setup.clone())).collect();
        cluster.set_statuses(&statuses);
        let single: BTreeSet<SiteId> =
            sites.iter().filter(|(_, setup)| setup.single_homed).map(|(site, _)| *site).collect();
        let leader = cluster.nodes[0];
        let mut finished = false;
        for round in 0..ROUNDS {
            // All changes are old, and one second passes per round.
            let now = Timestamp(100_000 + round * 1000);
            let commands = decide(&cluster.state, &cluster.observations(&sites, &statuses, now), leader, now);
            if commands.is_empty() {
                finished = true;
                break;
            }
            let mut moved = 0;
            for command in commands {
                prop_assert!(!command.cause.reason.is_empty());
                let Body::SitePlaced { site, home, .. } = &command.body else {
                    cluster.apply(&command);
                    continue;
                };
                let before = cluster.state.placements().get(site).cloned();
                cluster.apply(&command);
                let after = &cluster.state.placements()[site];
                let moves = before.as_ref().is_some_and(|before| before.home != *home);
                moved += usize::from(moves && single.contains(site));
                if let Some(before) = before {
                    prop_assert_eq!(after.epoch.0, before.epoch.0 + 1);
                }
            }
            prop_assert!(moved <= MOVES_MAX, "{} sites moved at a time", moved);
        }
        prop_assert!(finished, "the leader still makes decisions");
        let in_service = |id: &NodeId| cluster.state.nodes()[id].in_service();
        if cluster.nodes.iter().any(in_service) {
            for (site, setup) in &sites {
                let placement = &cluster.state.placements()[site];
                let has_tunnel = |id: &NodeId| {
                    let number = cluster.nodes.iter().position(|node| node == id);
                    let up = number.is_some_and(|number| number == 0 || !statuses[number].down);
                    up && setup.tunnels.iter().any(|at| Some(at % cluster.nodes.len()) == number)
                };
                prop_assert!(in_service(&placement.home) || has_tunnel(&placement.home));
                prop_assert!(placement.standbys.iter().all(|id| in_service(id) && *id != placement.home));
            }
        }
    }
}
