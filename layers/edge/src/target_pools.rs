//! The pools of all targets. They outlive snapshots, so that a new revision closes no connections.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Instant,
};

use pangolin_core::{
    HostName, NodeId, SiteId, TargetId,
    model::observation::TargetHealth,
    plan::{EdgePlan, Route, RouteTarget, SharedMap},
};

use crate::{
    counters::Counters,
    dial::Via,
    pool::{ActiveTargets, SiteState, TargetLimits, TargetPool},
};

struct PlannedPool {
    pool: Arc<TargetPool>,
    /// Number of routes with the target. It can belong to several ports.
    routes: usize,
}

struct PlannedSite {
    state: Arc<SiteState>,
    /// Number of its targets with a pool.
    targets: usize,
}

/// The pools of the targets in the last plan.
#[derive(Default)]
pub(crate) struct Pools {
    by_id: BTreeMap<TargetId, PlannedPool>,
    sites: BTreeMap<SiteId, PlannedSite>,
    active: ActiveTargets,
    limits: TargetLimits,
    /// The routes of the last plan, and the targets of its ports.
    routes: SharedMap<HostName, Route>,
    port_targets: Vec<TargetId>,
    /// The last reported health, also for targets that are added later.
    health: BTreeMap<TargetId, TargetHealth>,
    unreachable: Arc<BTreeSet<SiteId>>,
    /// The sites whose connectors stop.
    held: BTreeSet<SiteId>,
}

impl Pools {
    pub(crate) fn new(limits: TargetLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Keeps the pools of unchanged targets, creates new ones, and closes those of removed or changed targets. Active
    /// requests can finish.
    pub(crate) fn update(&mut self, plan: &EdgePlan, counters: &Arc<Counters>) {
        let former = std::mem::replace(&mut self.routes, plan.routes.clone());
        let mut released = std::mem::take(&mut self.port_targets);
        for change in former.changes(&plan.routes) {
            released.extend(change.before.into_iter().flat_map(Route::all_targets).map(|target| target.id));
            for target in change.after.into_iter().flat_map(Route::all_targets) {
                self.add(target, counters);
            }
        }
        for target in plan.ports.iter().chain(&plan.private_ports).flat_map(|port| port.route.all_targets()) {
            self.add(target, counters);
            self.port_targets.push(target.id);
        }
        // This is last, so that a target that moves to another route keeps its pool.
        for id in released {
            let Entry::Occupied(mut planned) = self.by_id.entry(id) else { continue };
            planned.get_mut().routes -= 1;
            if planned.get().routes == 0 {
                let removed = planned.remove();
                self.close(&removed.pool);
            }
        }
    }

    /// Counts another route with this target. Creates its pool if the target is new or has changed.
    fn add(&mut self, target: &RouteTarget, counters: &Arc<Counters>) {
        if let Some(known) = self.by_id.get_mut(&target.id).filter(|known| known.pool.target == *target) {
            known.routes += 1;
            return;
        }
        let mut pool = TargetPool::new(target.clone(), self.add_to_site(target.site, counters));
        let mut routes = 1;
        if let Some(former) = self.by_id.remove(&target.id) {
            pool.follow(&former.pool);
            routes += former.routes;
            self.close(&former.pool);
        }
        pool.set_health(self.health.get(&target.id).copied().unwrap_or_default());
        self.by_id.insert(target.id, PlannedPool { pool: Arc::new(pool), routes });
    }

    /// Counts another target of a site, and returns the state of the site.
    fn add_to_site(&mut self, id: SiteId, counters: &Arc<Counters>) -> Arc<SiteState> {
        let site = self.sites.entry(id).or_insert_with(|| {
            let state = SiteState::new(Arc::clone(counters), self.limits, Arc::clone(&self.active));
            state.set_reachable(!self.unreachable.contains(&id));
            if self.held.contains(&id) {
                state.hold.begin();
            }
            PlannedSite { state: Arc::new(state), targets: 0 }
        });
        site.targets += 1;
        Arc::clone(&site.state)
    }

    /// Closes a pool that is no longer planned. Forgets its site if that has no other target.
    fn close(&mut self, pool: &TargetPool) {
        pool.close();
        if let Entry::Occupied(mut site) = self.sites.entry(pool.target.site) {
            site.get_mut().targets -= 1;
            if site.get().targets == 0 {
                site.remove();
            }
        }
    }

    fn site(&self, id: SiteId) -> Option<&SiteState> {
        self.sites.get(&id).map(|site| &*site.state)
    }

    /// Sets the health of all targets. Targets that are not in the map are unknown.
    pub(crate) fn set_health(&mut self, health: BTreeMap<TargetId, TargetHealth>) {
        let former = std::mem::replace(&mut self.health, health);
        let changed =
            former.keys().chain(self.health.keys()).filter(|id| former.get(*id) != self.health.get(*id));
        for pool in changed.filter_map(|id| self.get(*id)) {
            pool.set_health(self.health.get(&pool.target.id).copied().unwrap_or_default());
        }
    }

    /// Sets the sites to which no node has a live tunnel.
    pub(crate) fn set_unreachable(&mut self, sites: BTreeSet<SiteId>) {
        for id in self.unreachable.symmetric_difference(&sites) {
            if let Some(site) = self.site(*id) {
                site.set_reachable(!sites.contains(id));
            }
        }
        self.unreachable = Arc::new(sites);
    }

    pub(crate) fn unreachable(&self) -> Arc<BTreeSet<SiteId>> {
        Arc::clone(&self.unreachable)
    }

    /// See [`crate::Edge::hold_requests`].
    pub(crate) fn hold_requests(&mut self, sites: &BTreeSet<SiteId>) -> BTreeSet<SiteId> {
        for id in self.held.difference(sites) {
            if let Some(site) = self.site(*id) {
                site.hold.end(&self.active_at(*id));
            }
        }
        self.held.clone_from(sites);
        sites.iter().copied().filter(|id| self.site(*id).is_some_and(|site| site.hold.begin())).collect()
    }

    /// See [`crate::Edge::forget_local`].
    pub(crate) fn drop_local_path(&self, id: SiteId) {
        let Some(site) = self.site(id) else { return };
        site.announce_lost(Via::Local);
        for pool in self.active_at(id) {
            pool.drop_path(Via::Local);
        }
    }

    /// See [`crate::Edge::forget_via`].
    pub(crate) fn drop_relay(&self, node: NodeId) {
        for site in self.sites.values() {
            site.state.announce_lost(Via::Relay(node));
        }
        for pool in self.active() {
            pool.drop_path(Via::Relay(node));
        }
    }

    pub(crate) fn get(&self, target: TargetId) -> Option<&Arc<TargetPool>> {
        self.by_id.get(&target).map(|planned| &planned.pool)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<TargetPool>> {
        self.by_id.values().map(|planned| &planned.pool)
    }

    /// Returns the pool of an active target, unless it was removed or has moved to another site.
    fn find(&self, &(site, target): &(SiteId, TargetId)) -> Option<&Arc<TargetPool>> {
        self.get(target).filter(|pool| pool.target.site == site)
    }

    /// Returns the pools that can have connections, failures or recent visitors.
    pub(crate) fn active(&self) -> Vec<Arc<TargetPool>> {
        self.active.lock().iter().filter_map(|key| self.find(key)).cloned().collect()
    }

    /// The same for one site.
    pub(crate) fn active_at(&self, site: SiteId) -> Vec<Arc<TargetPool>> {
        let keys = (site, TargetId(0))..=(site, TargetId(u64::MAX));
        self.active.lock().range(keys).filter_map(|key| self.find(key)).cloned().collect()
    }

    /// Removes the pools from the active ones that have become idle.
    pub(crate) fn deactivate_idle(&self, now: Instant) {
        self.active.lock().retain(|key| self.find(key).is_some_and(|pool| pool.stays_active(now)));
    }
}
