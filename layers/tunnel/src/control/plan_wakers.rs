//! Wakes the control sockets after a change of the plan. When thousands of sites reconnect, the plan changes many times a
//! second, and waking every socket each time would leave no CPU time for the tunnels.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pangolin_core::{SiteId, plan::TunnelPlan};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

/// After all sockets were woken, this is not repeated for this time per site, and at most for [`REST_MAX`].
const REST_PER_SITE: Duration = Duration::from_millis(2);
const REST_MAX: Duration = Duration::from_secs(1);

/// One channel for each site with a control socket.
#[derive(Default)]
pub(super) struct PlanWakers(Mutex<BTreeMap<SiteId, watch::Sender<()>>>);

impl PlanWakers {
    /// Returns the channel for a socket of this site. It closes when there will be no more plans.
    pub(super) fn subscribe(&self, site: SiteId) -> watch::Receiver<()> {
        self.0.lock().entry(site).or_default().subscribe()
    }

    /// Wakes the sockets of changed sites immediately. The others follow, because they also depend on the nodes, and check
    /// their credentials.
    pub(super) async fn follow(&self, mut plan: watch::Receiver<Arc<TunnelPlan>>) {
        let mut former = Arc::new(TunnelPlan::default());
        let (mut is_pending, mut rest_end) = (false, Instant::now());
        loop {
            tokio::select! {
                biased;
                () = sleep_until(rest_end), if is_pending => {
                    (is_pending, rest_end) = (false, Instant::now() + self.wake_all());
                }
                changed = plan.changed() => {
                    if changed.is_err() {
                        return self.0.lock().clear();
                    }
                    let current = Arc::clone(&plan.borrow_and_update());
                    self.wake_changed(&former, &current);
                    (is_pending, former) = (true, current);
                }
            }
        }
    }

    fn wake_changed(&self, before: &TunnelPlan, after: &TunnelPlan) {
        let wakers = self.0.lock();
        let sites = before.sites.changes(&after.sites).filter_map(|change| change.after.or(change.before));
        sites.filter_map(|site| wakers.get(&site.site)).for_each(|waker| waker.send_replace(()));
    }

    /// Returns the time until this can be repeated. Removes the sites without a socket.
    fn wake_all(&self) -> Duration {
        let mut wakers = self.0.lock();
        wakers.retain(|_, waker| waker.send(()).is_ok());
        REST_PER_SITE.saturating_mul(u32::try_from(wakers.len()).unwrap_or(u32::MAX)).min(REST_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use pangolin_core::{Epoch, plan::SiteTunnel};
    use tokio::time::sleep;

    use super::*;

    /// Returns a plan with site 0.
    fn plan(config_version: u64) -> Arc<TunnelPlan> {
        let site = SiteTunnel {
            site: SiteId(0),
            address: Ipv4Addr::new(100, 89, 4, 17),
            key: None,
            multi_homed: false,
            offers: Vec::new(),
            epoch: Epoch(1),
            config_version,
            targets: Vec::new(),
        };
        Arc::new(TunnelPlan { sites: [(site.site, site)].into(), ..TunnelPlan::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_site_is_woken_each_time_and_the_others_once_a_second() {
        let (wakers, plans) = (Arc::new(PlanWakers::default()), watch::Sender::new(plan(0)));
        let mut sockets: Vec<_> = (0..1000).map(|site| wakers.subscribe(SiteId(site))).collect();
        let changes = plans.subscribe();
        let task = tokio::spawn(async move { wakers.follow(changes).await });
        for (version, wait_ms, expected) in [
            (Some(1), 10, 1000),
            (Some(2), 10, 1),
            (Some(2), 10, 0),
            (Some(3), 10, 1),
            (None, 1000, 1000),
            (None, 5000, 0),
        ] {
            if let Some(version) = version {
                plans.send_replace(plan(version));
            }
            sleep(Duration::from_millis(wait_ms)).await;
            let woken =
                sockets.iter_mut().map(|socket| usize::from(socket.borrow_and_update().has_changed()));
            assert_eq!(woken.sum::<usize>(), expected, "{version:?} {wait_ms}");
        }
        drop(plans);
        task.await.unwrap();
        assert!(sockets[0].changed().await.is_err());
    }
}
