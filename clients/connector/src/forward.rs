//! Forwards flows from the tunnels to their targets.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use pangolin_host::{
    descriptors, memory,
    stream::{ByteStream as _, CarryLimits, End, KernelStream, carry},
};
use pangolin_tunnel::{
    TunnelDatagrams, TunnelStream,
    connect::{self, TargetDatagrams},
    network::NETWORK_PORT,
    reached,
    reason::{REASON_PORT, Reasons, describe},
    site::{FlowKind, SiteFlow, SiteTunnels},
};
use tokio::{sync::Semaphore, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    desired::{DesiredState, Target},
    dial::resolve,
    flow_limit::FlowLimit,
    networks::{self, NetworkPolicy},
};

/// Timeout for connecting to a target.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A target that accepts a connection after this time has probably lost the first attempt.
const LATE_CONNECTION: Duration = Duration::from_millis(500);
/// Timeout for a node that requests the reason of a failed connection.
const REASON_TIMEOUT: Duration = Duration::from_secs(2);
/// Most flows to networks that receive a refusal at the limit, at the same time. Others are reset.
const REFUSALS_MAX: usize = 64;

/// The open flows.
pub(crate) struct Flows {
    tasks: TaskTracker,
    tunnels: SiteTunnels,
    limit: Arc<FlowLimit>,
    stop: CancellationToken,
    /// Its children for the flows from each tunnel address.
    stop_by_node: Mutex<BTreeMap<IpAddr, CancellationToken>>,
    reasons: Arc<Reasons>,
    networks: Arc<NetworkPolicy>,
    refusals: Arc<Semaphore>,
}

impl Flows {
    /// Creates an empty set. `stop` closes all flows, and `tasks` gets the task of each.
    pub(crate) fn new(
        tunnels: SiteTunnels,
        networks: Arc<NetworkPolicy>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        let limit = FlowLimit::new(descriptors::usable(), tunnels.backend());
        let refusals = Arc::new(Semaphore::new(REFUSALS_MAX));
        Self {
            tasks,
            tunnels,
            limit,
            stop,
            stop_by_node: Mutex::default(),
            reasons: Arc::default(),
            networks,
            refusals,
        }
    }

    fn stop_by_node(&self) -> MutexGuard<'_, BTreeMap<IpAddr, CancellationToken>> {
        self.stop_by_node.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Resets the open flows from the node with this tunnel address.
    pub(crate) fn reset_from(&self, node: Ipv4Addr) {
        if let Some(stop) = self.stop_by_node().remove(&node.into()) {
            stop.cancel();
        }
    }

    /// Returns free memory to the system after many flows have ended.
    pub(crate) fn release_memory(&self) {
        if self.limit.has_passed_peak() {
            tokio::task::spawn_blocking(memory::release_free_pages);
        }
    }

    /// Records why a flow is refused at the limit, for the nodes and in the log.
    fn report_shortage(&self, port: u16) {
        self.tunnels.report_shortage(self.limit.shortage());
        let reason = self.limit.to_string();
        if self.limit.is_warning_due() {
            tracing::warn!(port, open_files = descriptors::limit(), "refusing connections: {reason}");
        }
        self.reasons.keep(port, reason);
    }

    /// Forwards a flow to the target of its port. The flow continues even if the target is removed later.
    pub(crate) fn forward(&self, flow: SiteFlow, desired: &DesiredState) {
        let SiteFlow { from, port, kind, needs_report } = flow;
        let reasons = Arc::clone(&self.reasons);
        let stop = self.stop_by_node().entry(from.ip()).or_insert_with(|| self.stop.child_token()).clone();
        let kind = match kind {
            FlowKind::Tcp(mut stream) if port == REASON_PORT => {
                self.tasks.spawn(async move {
                    let _ = timeout(REASON_TIMEOUT, reasons.answer(&mut stream)).await;
                });
                return;
            }
            FlowKind::Tcp(stream) if port == NETWORK_PORT => return self.forward_to_network(stream, stop),
            kind => kind,
        };
        let targets = match kind {
            FlowKind::Tcp(_) => &desired.tcp,
            FlowKind::Udp(_) => &desired.udp,
        };
        let target = targets.get(&port).cloned();
        let permit = target.as_ref().and_then(|_| self.limit.admit(port));
        let (target, permit) = match (target, permit) {
            (Some(target), Some(permit)) => (target, permit),
            (target, _) => {
                match target {
                    Some(_) => self.report_shortage(port),
                    None => tracing::warn!(%from, port, "refused a flow to a target that was just removed"),
                }
                if let FlowKind::Tcp(stream) = kind {
                    stream.reset();
                }
                return;
            }
        };
        self.tasks.spawn(async move {
            let _permit = permit;
            let forwarded = match kind {
                FlowKind::Tcp(stream) => {
                    Box::pin(forward_stream(stream, port, needs_report, &target, &reasons, &stop)).await
                }
                FlowKind::Udp(flow) => {
                    let forwarded = stop.run_until_cancelled(Box::pin(forward_datagrams(&flow, &target)));
                    forwarded.await.unwrap_or(Ok(()))
                }
            };
            if let Err(error) = forwarded {
                tracing::debug!(%from, port, host = target.host, %error, "flow ended");
            }
        });
    }

    /// Forwards a flow that starts with its destination.
    fn forward_to_network(&self, stream: TunnelStream, stop: CancellationToken) {
        let Some(permit) = self.limit.admit(NETWORK_PORT) else { return self.refuse_network_flow(stream) };
        let policy = Arc::clone(&self.networks);
        self.tasks.spawn(async move {
            let _permit = permit;
            stop.run_until_cancelled(Box::pin(networks::serve(stream, &policy))).await;
        });
    }

    /// Refuses a flow to a network at the limit. The nodes report no shortage, because the targets can still have flows.
    fn refuse_network_flow(&self, stream: TunnelStream) {
        let share = self.limit.network_share();
        let reason = format!("the connector has too many connections: it allows at most {share} to networks");
        if self.limit.is_warning_due() {
            tracing::warn!(open_files = descriptors::limit(), "refusing connections: {reason}");
        }
        let Ok(permit) = Arc::clone(&self.refusals).try_acquire_owned() else { return stream.reset() };
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let _permit = permit;
            stop.run_until_cancelled(networks::refuse_at_limit(stream, reason)).await;
        });
    }

    /// Waits until all flows have ended.
    pub(crate) async fn end(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

async fn forward_stream(
    mut stream: TunnelStream,
    port: u16,
    needs_report: bool,
    target: &Target,
    reasons: &Reasons,
    stop: &CancellationToken,
) -> io::Result<()> {
    let began = Instant::now();
    let connecting = async { connect::tcp(resolve(&target.host, target.port).await?, CONNECT_TIMEOUT).await };
    let connecting = timeout(CONNECT_TIMEOUT, connecting);
    let connected = stop.run_until_cancelled(connecting).await.unwrap_or_else(|| Ok(Err(stopped())));
    let mut connection = match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok(connection) => KernelStream::new(connection),
        Err(error) => {
            reasons.keep(port, describe(&target.host, target.port, &error));
            // The node detects the failure immediately and can try another target.
            stream.reset();
            return Err(error);
        }
    };
    reasons.forget(port);
    // The target would execute a request that its visitor has given up meanwhile.
    if began.elapsed() > LATE_CONNECTION
        && let Err(error) = stream.undelivered()
        && error.kind() == io::ErrorKind::ConnectionReset
    {
        return Err(error);
    }
    if needs_report {
        reached::report(&mut stream).await?;
    }
    let carried = stop.run_until_cancelled(carry(&mut stream, &mut connection, CarryLimits::default())).await;
    match carried.ok_or_else(stopped)?.end {
        End::Complete => Ok(()),
        end => Err(io::Error::other(end)),
    }
}

fn stopped() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionAborted, "the tunnels are closing")
}

async fn forward_datagrams(flow: &TunnelDatagrams, target: &Target) -> io::Result<()> {
    let session = TargetDatagrams::open(resolve(&target.host, target.port).await?)?;
    let mut has_warned = false;
    loop {
        tokio::select! {
            datagram = flow.next() => match datagram {
                // If the target does not accept a datagram, it is lost, as on any network.
                Ok(datagram) => drop(session.send(&datagram).await),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => return Ok(()),
                Err(error) => return Err(error),
            },
            datagram = session.next() => {
                if let Err(error) = flow.send(&datagram?).await
                    && error.kind() == io::ErrorKind::InvalidInput
                    && !std::mem::replace(&mut has_warned, true)
                {
                    tracing::warn!(host = target.host, port = target.port, %error, "dropped a response of a target");
                }
            }
        }
    }
}
