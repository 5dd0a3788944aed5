//! The pools of all targets. They outlive snapshots, so that a new revision closes no connections.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
};

use pangolin_core::{
    HostName, SiteId, TargetId,
    model::observation::TargetHealth,
    plan::{EdgePlan, Route, RouteTarget, SharedMap},
};
use parking_lot::Mutex;

use crate::{
    counters::Counters,
    pool::{TargetLimits, TargetPool},
};

/// The targets that have had a connection or a problem. Their pools add them.
pub(crate) type UsedTargets = Arc<Mutex<BTreeSet<TargetId>>>;

struct PlannedPool {
    pool: Arc<TargetPool>,
    /// The site of the target. Searches by site do not have to read the pool.
    site: SiteId,
    /// Number of routes with the target. It can belong to several ports.
    routes: usize,
}

/// The pools of the targets in the last plan.
#[derive(Default)]
pub(crate) struct Pools {
    by_id: BTreeMap<TargetId, PlannedPool>,
    used: UsedTargets,
    limits: TargetLimits,
    /// The routes of the last plan, and the targets of its ports.
    routes: SharedMap<HostName, Route>,
    port_targets: Vec<TargetId>,
    /// The last reported health, also for targets that are added later.
    health: BTreeMap<TargetId, TargetHealth>,
    unreachable: BTreeSet<SiteId>,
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
                planned.remove().pool.close();
            }
        }
    }

    /// Counts another route with this target. Creates its pool if the target is new or has changed.
    fn add(&mut self, target: &RouteTarget, counters: &Arc<Counters>) {
        let known = self.by_id.get(&target.id);
        let pool = match known.map(|known| &known.pool) {
            Some(pool) if pool.target == *target => Arc::clone(pool),
            changed => {
                let mut new = TargetPool::new(
                    target.clone(),
                    Arc::clone(counters),
                    Arc::clone(&self.used),
                    self.limits,
                );
                if let Some(former) = changed {
                    new.follow(former);
                }

                new.set_health(self.health.get(&target.id).copied().unwrap_or_default());
                new.set_reachable(!self.unreachable.contains(&target.site));
                if self.held.contains(&target.site) {
                    new.hold_requests();
                } else {
                    new.release_requests();
                }
                if let Some(pool) = changed {
                    pool.close();
                }
                Arc::new(new)
            }
        };
        let routes = known.map_or(0, |known| known.routes) + 1;
        self.by_id.insert(target.id, PlannedPool { pool, site: target.site, routes });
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
        let changed: BTreeSet<SiteId> = self.unreachable.symmetric_difference(&sites).copied().collect();
        for planned in self.by_id.values().filter(|planned| changed.contains(&planned.site)) {
            planned.pool.set_reachable(!sites.contains(&planned.site));
        }
        self.unreachable = sites;
    }

    /// See [`crate::Edge::hold_requests`].
    pub(crate) fn hold_requests(&mut self, sites: &BTreeSet<SiteId>) -> BTreeSet<SiteId> {
        let mut busy = BTreeSet::new();
        for PlannedPool { pool, site, .. } in self.by_id.values() {
            if sites.contains(site) {
                busy.extend(pool.hold_requests().then_some(*site));
            } else if self.held.contains(site) {
                pool.release_requests();
            }
        }
        self.held.clone_from(sites);
        busy
    }

    pub(crate) fn get(&self, target: TargetId) -> Option<&Arc<TargetPool>> {
        self.by_id.get(&target).map(|planned| &planned.pool)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<TargetPool>> {
        self.by_id.values().map(|planned| &planned.pool)
    }

    /// Returns the pools that a lost path can affect: those of one site, or with `None` those of all sites.
    pub(crate) fn dialed(&self, site: Option<SiteId>) -> Vec<Arc<TargetPool>> {
        let wanted = self.by_id.values().filter(|planned| site.is_none_or(|site| site == planned.site));
        wanted.map(|planned| &planned.pool).filter(|pool| pool.was_dialed()).cloned().collect()
    }

    /// Returns the pools that can have connections or problems: those of one site, or with `None` those of all sites.
    pub(crate) fn used(&self, site: Option<SiteId>) -> Vec<Arc<TargetPool>> {
        let mut pools = Vec::new();
        self.used.lock().retain(|id| {
            let planned = self.by_id.get(id);
            let wanted = planned.filter(|planned| site.is_none_or(|site| site == planned.site));
            pools.extend(wanted.map(|planned| Arc::clone(&planned.pool)));
            planned.is_some()
        });
        pools
    }
}
