//! Follows one floating address. Three loops run side by side, so that a slow provider never delays the renewal of the address.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use pangolin_core::{
    ClusterState, Timestamp,
    decide::{
        dns_provider::ProviderError,
        floating::{CONFIRM_INTERVAL, FloatingView, HolderView},
    },
    model::floating::{FloatingDriver, FloatingReport},
};
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tracing::warn;

use super::{
    FloatingTask,
    local::{LocalAddress, Obstacle},
    router::{Router, RouterError},
};
use crate::node::clock;

/// Time between two steps on this host.
const TICK: Duration = Duration::from_millis(200);
/// Time after which a host that could not hold the address is checked again.
const LOCAL_RETRY: Duration = Duration::from_secs(2);
/// Time in which a leader must confirm an epoch.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// First and longest pause after a failure at a provider. A locked address is free again within seconds.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// First and longest time between two checks at a provider. A request of the former holder can arrive late. Hetzner allows one
/// request each second for a whole project.
const CHECK_MIN: Duration = Duration::from_secs(3);
const CHECK_MAX: Duration = Duration::from_secs(30);
/// A node that does not hold an address checks this often whether it still could.
const STANDBY_CHECK: Duration = Duration::from_secs(600);
/// During a test, the holder must accept a connection within this time.
const REACH_TIMEOUT: Duration = Duration::from_secs(10);

/// What the loops know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Progress {
    /// Whether this node could direct the address to itself. `None`: it is still checking.
    router: Option<Result<(), String>>,
    /// The last epoch that a leader has confirmed, and the time of the question.
    confirmed: Option<(u64, Timestamp)>,
    /// The epoch in which the provider is known to route the address here.
    routed: Option<u64>,
    failure: Option<String>,
    /// Whether the interface has the address.
    has_address: bool,
    /// The result of connecting to the holder during a test, with the epoch.
    reached: Option<(u64, Result<(), String>)>,
}

/// One address on this node.
pub(super) struct FollowedAddress<'a> {
    task: &'a FloatingTask,
    address: IpAddr,
    is_link: bool,
    progress: watch::Sender<Progress>,
}

impl<'a> FollowedAddress<'a> {
    pub(super) fn new(task: &'a FloatingTask, address: IpAddr, driver: &FloatingDriver) -> Self {
        Self { task, address, is_link: *driver == FloatingDriver::Link, progress: watch::Sender::default() }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&self) {
        tokio::join!(self.follow_on_host(), Box::pin(self.follow_at_provider()), self.test_holders());
    }

    /// Returns the epoch if the state assigns the address to this node.
    fn assigned(&self, state: &ClusterState) -> Option<u64> {
        let known = state.floating_address(self.address)?;
        (known.holder == Some(self.task.ctx.node) && !state.is_floating_paused(known)).then_some(known.epoch)
    }

    fn update(&self, change: impl FnOnce(&mut Progress)) {
        self.progress.send_if_modified(|progress| {
            let before = progress.clone();
            change(progress);
            *progress != before
        });
    }

    async fn follow_on_host(&self) {
        loop {
            let obstacle = match self.open_on_host() {
                Ok(local) => self.keep_on_host(local).await,
                Err(obstacle) => obstacle,
            };
            self.update(|progress| progress.has_address = false);
            let report = FloatingReport { obstacle: Some(obstacle.to_string()), ..FloatingReport::default() };
            if self.task.report(self.address, Some(report), false) {
                warn!(address = %self.address, %obstacle, "this node can't hold a floating address");
            }
            sleep(LOCAL_RETRY).await;
        }
    }

    fn open_on_host(&self) -> Result<LocalAddress, Obstacle> {
        let local = LocalAddress::open(
            self.address,
            self.is_link,
            self.task.config.peer_listen.ip(),
            clock::steady(),
        )?;
        let _on = self.task.traffic.enter();
        self.task.edge.listen_on_floating(self.address)?;
        Ok(local)
    }

    /// Returns when the interface fails.
    async fn keep_on_host(&self, mut local: LocalAddress) -> Obstacle {
        let (mut states, mut changes) = (self.task.ctx.cluster.watch(), self.progress.subscribe());
        loop {
            let (state, now) = (states.borrow_and_update().clone(), clock::steady());
            let progress = changes.borrow_and_update().clone();
            let assigned = self.assigned(&state);
            let known = state.floating_address(self.address);
            let is_paused = known.is_none_or(|known| state.is_floating_paused(known));
            let is_new = !is_paused && known.is_some_and(|known| known.holder.is_none());
            let view = HolderView {
                now,
                is_link: self.is_link,
                assigned,
                confirmed: progress.confirmed,
                is_released: is_paused
                    || is_new
                    || (progress.has_address && assigned.is_none() && self.is_in_effect(&state)),
                ..HolderView::default()
            };
            let step = match local.step(view, is_new) {
                Ok(step) => step,
                Err(obstacle) => return obstacle,
            };
            self.update(|progress| progress.has_address = step.has_address);
            let vacancy = if is_new { local.vacancy(now) } else { Some(Ok(())) };
            let report = vacancy.zip(progress.router).map(|(vacancy, router)| {
                let tested = progress.reached.filter(|(epoch, _)| {
                    known.is_some_and(|known| known.epoch == *epoch && known.tested.is_some())
                });
                FloatingReport {
                    obstacle: vacancy.err().map(|obstacle| obstacle.to_string()).or(router.err()),
                    held: step.holds.filter(|epoch| self.is_link || progress.routed == Some(*epoch)),
                    reached: tested.as_ref().filter(|(_, result)| result.is_ok()).map(|(epoch, _)| *epoch),
                    failure: progress
                        .failure
                        .filter(|_| assigned.is_some())
                        .or(tested.and_then(|(_, result)| result.err())),
                }
            });
            self.task.report(self.address, report, step.has_address);
            // Other changes of the state can be frequent, and must not cause probes.
            let moved = states.wait_for(|state| self.assigned(state) != assigned);
            tokio::select! {
                () = sleep(TICK) => {}
                true = async { moved.await.is_ok() } => {}
                _ = changes.changed() => {}
            }
        }
    }

    fn is_in_effect(&self, state: &ClusterState) -> bool {
        let seen = self.task.ctx.reports.snapshot();
        FloatingView::all(state, &seen, clock::steady())
            .any(|view| view.address == self.address && view.is_in_effect())
    }

    fn driver(&self, state: &ClusterState) -> Option<FloatingDriver> {
        let known = state.floating_address(self.address).filter(|known| !state.is_floating_paused(known))?;
        Some(known.driver.clone())
    }

    async fn follow_at_provider(&self) {
        let mut states = self.task.ctx.cluster.watch();
        loop {
            let driver = self.driver(&states.borrow_and_update());
            let following = async {
                match &driver {
                    Some(driver) => self.follow_with(driver).await,
                    // A paused address causes no request.
                    None => std::future::pending().await,
                }
            };
            let replaced = async { states.wait_for(|state| self.driver(state) != driver).await.is_ok() };
            tokio::select! {
                () = following => {}
                true = replaced => {}
            }
        }
    }

    /// Returns when the router should be opened again.
    async fn follow_with(&self, driver: &FloatingDriver) {
        let mut router = match Router::open(self.task, self.address, driver).await {
            Ok(router) => router,
            Err(error) => {
                // A provider that fails for a moment must not move an address that works.
                let is_routed = self.progress.borrow().routed.is_some();
                match is_routed {
                    true => self.update(|progress| progress.failure = Some(error.to_string())),
                    false => self.update(|progress| progress.router = Some(Err(error.to_string()))),
                }
                return sleep(RETRY_MAX).await;
            }
        };
        self.update(|progress| progress.router = Some(Ok(())));
        let mut states = self.task.ctx.cluster.watch();
        loop {
            let assigned = self.assigned(&states.borrow_and_update());
            self.update(|progress| {
                (progress.routed, progress.failure) =
                    (progress.routed.filter(|epoch| Some(*epoch) == assigned), None)
            });
            let moved = async { states.wait_for(|state| self.assigned(state) != assigned).await.is_ok() };
            tokio::select! {
                () = self.hold(&mut router, assigned) => return,
                true = moved => {}
            }
        }
    }

    /// Keeps an address directed here. Without an epoch, it returns after a while.
    async fn hold(&self, router: &mut Router, epoch: Option<u64>) {
        let Some(epoch) = epoch else { return sleep(STANDBY_CHECK).await };
        let (mut retry, mut check) = (RETRY_MIN, CHECK_MIN);
        loop {
            let pause = match self.direct(router, epoch).await {
                Ok(false) => RETRY_MIN,
                Ok(true) if self.is_link => CONFIRM_INTERVAL,
                Ok(true) => {
                    self.update(|progress| (progress.routed, progress.failure) = (Some(epoch), None));
                    retry = RETRY_MIN;
                    let next = CHECK_MAX.min(check * 2);
                    std::mem::replace(&mut check, next)
                }
                Err(error) => {
                    // The first attempts often find the address locked by the action of the former holder.
                    if retry >= RETRY_MIN * 4 {
                        warn!(address = %self.address, %error, "failed to direct a floating address to this node");
                        self.update(|progress| progress.failure = Some(error.to_string()));
                    }
                    let next = RETRY_MAX.min(retry * 2);
                    match error {
                        RouterError::Provider(ProviderError::RateLimited(Some(wait))) => {
                            wait.max(std::mem::replace(&mut retry, next))
                        }
                        _ => std::mem::replace(&mut retry, next),
                    }
                }
            };
            sleep(pause).await;
        }
    }

    /// Returns whether the address leads here. `false`: no leader has confirmed the epoch, so nothing was sent.
    async fn direct(&self, router: &mut Router, epoch: u64) -> Result<bool, RouterError> {
        if !self.confirm(epoch).await {
            return Ok(false);
        }
        if router.leads_here().await? {
            return Ok(true);
        }
        if matches!(router, Router::Hetzner(_)) {
            self.update(|progress| progress.routed = None);
            // The request above has taken time.
            if !self.confirm(epoch).await {
                return Ok(false);
            }
        }
        drop(self.progress.subscribe().wait_for(|progress| progress.has_address).await);
        router.claim(self.address, self.task.config.name.as_str(), epoch).await.map(|()| true)
    }

    /// Asks the leader whether this node still has the epoch.
    async fn confirm(&self, epoch: u64) -> bool {
        let (cluster, asked_at) = (&self.task.ctx.cluster, clock::steady());
        let is_confirmed = cluster.read_barrier(CONFIRM_TIMEOUT).await.is_ok()
            && clock::steady().since(asked_at) <= 2 * CONFIRM_TIMEOUT
            && self.assigned(&cluster.state()) == Some(epoch);
        if is_confirmed {
            self.update(|progress| progress.confirmed = Some((epoch, asked_at)));
        }
        is_confirmed
    }

    /// While the address is tested at another node, connects to it.
    async fn test_holders(&self) {
        let mut states = self.task.ctx.cluster.watch();
        let mut first_attempt: Option<(u64, Instant)> = None;
        let tested = |state: &ClusterState| {
            let known = state.floating_address(self.address).filter(|known| known.tested.is_some())?;
            known.holder.filter(|holder| *holder != self.task.ctx.node).map(|holder| (holder, known.epoch))
        };
        while let Ok(state) =
            states.wait_for(|state| tested(state).is_some()).await.map(|state| state.clone())
        {
            let is_ready = !self.progress.borrow().has_address && self.is_in_effect(&state);
            if let Some((holder, epoch)) = tested(&state).filter(|_| is_ready) {
                let since = first_attempt
                    .filter(|(known, _)| *known == epoch)
                    .map_or_else(Instant::now, |(_, at)| at);
                first_attempt = Some((epoch, since));
                let port = state.nodes().get(&holder).map_or(443, |node| node.spec.https_port);
                let result = self.connect(SocketAddr::new(self.address, port)).await;
                if result.is_ok() || since.elapsed() >= REACH_TIMEOUT {
                    let result = result.map_err(|error| {
                        format!(
                            "can't connect to port {port} of {} at {}: {error}",
                            self.address,
                            state.node_name(holder)
                        )
                    });
                    self.update(|progress| progress.reached = Some((epoch, result)));
                }
            }
            sleep(TICK).await;
        }
    }

    async fn connect(&self, to: SocketAddr) -> std::io::Result<()> {
        // Behind some routers, nodes can't reach the public addresses of each other.
        if !self.task.config.check_ports {
            return Ok(());
        }
        timeout(CONFIRM_TIMEOUT, TcpStream::connect(to)).await?.map(drop)
    }
}
