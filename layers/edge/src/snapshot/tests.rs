//! Snapshots and pools for plans with a few routes.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use pangolin_core::{
    SiteId, TargetId,
    access::PlannedAccess,
    model::{access::AccessSettings, observation::TargetHealth, record::Method},
    plan::{PlannedPort, Route as PlannedRoute, RouteTarget},
};
use proptest::{collection::vec, option, prelude::*, sample::select, test_runner::RngSeed};

use super::*;

fn plan(hosts: &[(&str, u16)]) -> EdgePlan {
    let route = |n: u64, port| PlannedRoute {
        resource: ResourceId(n),
        targets: vec![RouteTarget {
            id: TargetId(n),
            site: SiteId(1),
            method: Method::Http,
            address: Ipv4Addr::LOCALHOST,
            port,
            service: "t:80".into(),
            host: "t".into(),
            verification: None,
        }],
        ..PlannedRoute::default()
    };
    let routes = hosts
        .iter()
        .zip(1..)
        .map(|((host, port), n)| (host.parse().expect("a host"), route(n, *port)))
        .collect();
    EdgePlan { routes, ..EdgePlan::default() }
}

#[test]
fn exact_routes_are_preferred_to_wildcards() {
    let plan = plan(&[("x.a.example", 1), ("*.a.example", 2)]);
    let mut pools = Pools::default();
    pools.update(&plan, &Arc::default());
    let snapshot = Snapshot::build(
        Revision::default(),
        &plan,
        &pools,
        &PortStates::new(),
        Certificates::default(),
        &Snapshot::default(),
    );
    let resource = |host: &str| snapshot.route(host).map(|route| route.resource.0);
    assert_eq!(resource("x.a.example"), Some(1));
    assert_eq!(resource("y.a.example"), Some(2));
    assert_eq!(resource("a.example"), None);
    assert_eq!(resource("z.y.a.example"), None);
}

#[test]
fn a_wildcard_tls_port_never_gets_the_control_host() {
    let control_host = Some("control.a.example".parse().expect("a host"));
    let port = PlannedPort {
        admits_networks: false,
        host: "*.a.example".parse().expect("a host"),
        kind: PortKind::Tls,
        rules: PortRules::usual(PortKind::Tls),
        route: PlannedRoute::default(),
    };
    let plan = EdgePlan { control_host, ports: vec![port], ..EdgePlan::default() };
    let snapshot = Snapshot::build(
        Revision::default(),
        &plan,
        &Pools::default(),
        &PortStates::new(),
        Certificates::default(),
        &Snapshot::default(),
    );
    assert!(snapshot.tls("mail.a.example").is_some());
    assert!(snapshot.tls("control.a.example").is_none());
}

#[test]
fn unchanged_targets_keep_their_pools() {
    let mut pools = Pools::default();
    pools.update(&plan(&[("a.example", 1), ("b.example", 2)]), &Arc::default());
    let before: Vec<_> = pools.all().cloned().collect();
    pools.update(&plan(&[("a.example", 1), ("b.example", 3)]), &Arc::default());
    let after: Vec<_> = pools.all().cloned().collect();
    assert!(Arc::ptr_eq(&before[0], &after[0]));
    assert!(!Arc::ptr_eq(&before[1], &after[1]));
}

/// Returns the snapshot that follows `former`.
fn apply(plan: &EdgePlan, pools: &mut Pools, former: &Snapshot) -> Snapshot {
    pools.update(plan, &Arc::default());
    Snapshot::build(Revision::default(), plan, pools, &PortStates::new(), Certificates::default(), former)
}

#[test]
fn unchanged_routes_are_shared_with_the_previous_snapshot() {
    let mut pools = Pools::default();
    let before = apply(&plan(&[("a.example", 1), ("b.example", 2)]), &mut pools, &Snapshot::default());
    let after = apply(&plan(&[("a.example", 1), ("b.example", 3)]), &mut pools, &before);
    let is_shared = |host| Arc::ptr_eq(before.route(host).unwrap(), after.route(host).unwrap());
    assert_eq!((is_shared("a.example"), is_shared("b.example")), (true, false));
}

#[test]
fn only_pools_with_problems_or_recent_visitors_are_active() {
    let mut pools = Pools::default();
    pools.update(&plan(&[("a.example", 1), ("b.example", 2), ("c.example", 3)]), &Arc::default());
    let ids =
        |pools: Vec<Arc<TargetPool>>| -> Vec<u64> { pools.iter().map(|pool| pool.target.id.0).collect() };
    assert!(pools.active().is_empty());
    pools.get(TargetId(1)).unwrap().note_served();
    pools.get(TargetId(3)).unwrap().note_problem(None, "no path");
    pools.deactivate_idle(Instant::now());
    assert_eq!(ids(pools.active_at(SiteId(1))), [1, 3]);
    assert!(pools.active_at(SiteId(2)).is_empty());

    let later = Instant::now() + Duration::from_secs(60);
    pools.deactivate_idle(later);
    assert_eq!(ids(pools.active()), [3]);
    pools.get(TargetId(1)).unwrap().note_served();
    assert_eq!(ids(pools.active()), [1, 3]);

    // An earlier visitor can contradict a health check.
    pools.deactivate_idle(later);
    pools.set_health([1, 2].map(|id| (TargetId(id), TargetHealth::Unhealthy)).into());
    pools.deactivate_idle(later);
    assert_eq!(ids(pools.active()), [1, 3]);
    pools.update(&plan(&[("a.example", 1)]), &Arc::default());
    assert_eq!(ids(pools.active()), [1]);
}

#[test]
fn a_probe_learns_of_a_lost_path_although_its_pool_is_not_active() {
    let mut pools = Pools::default();
    pools.update(&plan(&[("a.example", 1), ("b.example", 2)]), &Arc::default());
    let lost = pools.get(TargetId(2)).unwrap().lost();
    pools.drop_local_path(SiteId(2));
    assert!(!lost.has_changed().unwrap());
    pools.drop_local_path(SiteId(1));
    assert!(lost.has_changed().unwrap());
    assert!(pools.active().is_empty());
}

#[test]
fn the_hold_of_a_site_applies_to_new_and_changed_targets() {
    let mut pools = Pools::default();
    pools.hold_requests(&[SiteId(1)].into());
    pools.update(&plan(&[("a.example", 1)]), &Arc::default());
    pools.update(&plan(&[("a.example", 3), ("b.example", 2)]), &Arc::default());
    assert!(pools.all().all(|pool| pool.is_held()));
    pools.hold_requests(&BTreeSet::new());
    assert!(!pools.all().any(|pool| pool.is_held()));
}

const HOSTS: &[&str] = &["a.example", "*.a.example", "x.a.example", "b.example"];

/// Returns a plan with a route for each resource that has a host. Of two resources with the same host, the later one gets it.
fn plan_of(resources: &[Option<(&str, u16, bool)>]) -> EdgePlan {
    let all: Vec<(String, u16)> = resources
        .iter()
        .zip(0..)
        .map(|(resource, n)| (format!("r{n}.test"), resource.map_or(0, |(_, port, _)| port)))
        .collect();
    let all = plan(&all.iter().map(|(host, port)| (host.as_str(), *port)).collect::<Vec<_>>());
    let routes = all.routes.values().zip(resources).filter_map(|(route, resource)| {
        let (host, _, is_protected) = (*resource)?;
        let access = is_protected.then(|| PlannedAccess {
            settings: Arc::new(AccessSettings::default()),
            keys: Arc::default(),
            sign_in: None,
            guests: Arc::default(),
            vpn: Default::default(),
            admits_networks: false,
            is_before_eighth: false,
            rule_limits: Vec::new(),
            org_rules: None,
            cluster_requests_per_minute: None,
            devices: Default::default(),
        });
        Some((host.parse().expect("a host"), PlannedRoute { access, ..route.clone() }))
    });
    EdgePlan { routes: routes.collect(), ..EdgePlan::default() }
}

#[test]
fn routes_with_equal_access_settings_share_them() {
    let plan = plan_of(&[Some(("a.example", 1, true)), Some(("b.example", 2, true))]);
    let snapshot = apply(&plan, &mut Pools::default(), &Snapshot::default());
    let control = |host| snapshot.route(host).unwrap().access.as_ref().unwrap();
    assert!(Arc::ptr_eq(control("a.example"), control("b.example")));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn an_updated_snapshot_equals_a_new_one(
        edits in vec((0..5usize, option::of((select(HOSTS), 1..3u16, any::<bool>()))), 1..30),
    ) {
        let mut resources = [None; 5];
        let mut pools = Pools::default();
        let mut snapshot = Snapshot::default();
        for (position, resource) in edits {
            resources[position] = resource;
            let plan = plan_of(&resources);
            let mut new_pools = Pools::default();
            snapshot = apply(&plan, &mut pools, &snapshot);
            let new = apply(&plan, &mut new_pools, &Snapshot::default());
            for host in ["a.example", "x.a.example", "y.a.example", "b.example"] {
                prop_assert_eq!(format!("{:?}", snapshot.route(host)), format!("{:?}", new.route(host)));
                for pool in snapshot.route(host).iter().flat_map(|route| route.targets.iter()) {
                    prop_assert!(pools.get(pool.target.id).is_some_and(|current| Arc::ptr_eq(current, pool)));
                }
            }
            prop_assert!(pools.all().map(|pool| &pool.target).eq(new_pools.all().map(|pool| &pool.target)));
        }
    }
}
