//! What the pools of one site share. An event of a site changes this value, and does not have to find each pool.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use pangolin_core::{SiteId, TargetId};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{TargetLimits, hold::RequestHold};
use crate::{counters::Counters, dial::Via};

/// The targets with connections, failures or recent visitors. Their pools add them, and the sweep removes them.
pub(crate) type ActiveTargets = Arc<Mutex<BTreeSet<(SiteId, TargetId)>>>;

/// The state that is the same for all targets of a site.
pub(crate) struct SiteState {
    pub(super) counters: Arc<Counters>,
    pub(super) limits: TargetLimits,
    pub(super) active: ActiveTargets,
    pub(crate) hold: Arc<RequestHold>,
    /// Whether any node has a live tunnel to the site.
    reachable: AtomicBool,
    /// The path that was lost last. Active dials and probes then start again, because they might use it.
    pub(super) lost: watch::Sender<Via>,
}

impl SiteState {
    pub(crate) fn new(counters: Arc<Counters>, limits: TargetLimits, active: ActiveTargets) -> Self {
        Self {
            counters,
            limits,
            active,
            hold: Arc::default(),
            reachable: AtomicBool::new(true),
            lost: watch::Sender::new(Via::Local),
        }
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.reachable.load(Relaxed)
    }

    pub(crate) fn set_reachable(&self, reachable: bool) {
        self.reachable.store(reachable, Relaxed);
    }

    /// Notifies the dials, probes and UDP flows of the site that a path is lost.
    pub(crate) fn announce_lost(&self, via: Via) {
        self.lost.send_replace(via);
    }
}
