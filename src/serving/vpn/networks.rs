//! Responds to the flows of devices to networks, when the connector has reached the destination or has refused.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use pangolin_edge::{
    BoxedIo,
    network::{FlowFailure, NetworkFlow},
};
use pangolin_host::{
    connections::{ConnectionLimiter, Permit},
    refusals::{Limit, LimitRefusal},
    stream::ByteStream as _,
};
use pangolin_tunnel::gateway::{DeviceDatagrams, FlowKind, admit_with_reserve};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use super::flows::pass_datagrams;

/// Most flows of each protocol that wait for a connector, and most of one device. A port scan of hosts that don't exist holds each for seconds.
const ATTEMPTS_MAX: usize = 4096;
const DEVICE_ATTEMPTS_MAX: usize = 64;
/// How long a flow above these limits waits for its turn. Devices repeat their first segment only after a second.
const TURN_TIMEOUT: Duration = Duration::from_millis(800);
/// How often it checks the limits.
const TURN_CHECK: Duration = Duration::from_millis(20);
/// How long the refusal of a UDP flow also applies to its next datagrams, which then cause no entries in the request log.
const REFUSAL_TIME: Duration = Duration::from_secs(5);
/// The same after a temporary failure, which drops them. Most clients repeat a datagram after a second.
const DROP_TIME: Duration = Duration::from_millis(500);

/// Limits the flows that wait for a connector.
pub(super) struct AttemptLimiter {
    attempts: Arc<ConnectionLimiter>,
}

impl AttemptLimiter {
    pub(super) fn new() -> Self {
        Self { attempts: ConnectionLimiter::new(ATTEMPTS_MAX, DEVICE_ATTEMPTS_MAX) }
    }

    /// Returns `None` if the device stays at its limit.
    pub(super) async fn begin(&self, device: Ipv4Addr) -> Option<Permit> {
        let deadline = Instant::now() + TURN_TIMEOUT;
        loop {
            let permit = admit_with_reserve(&self.attempts, device, ATTEMPTS_MAX, DEVICE_ATTEMPTS_MAX);
            if permit.is_some() {
                return permit;
            }
            if Instant::now() >= deadline {
                LimitRefusal::at(Limit::NetworkAttempts).client(device).record();
                return None;
            }
            sleep(TURN_CHECK).await;
        }
    }
}

/// Serves a flow until it ends, refuses it, or drops it. `attempt` counts it until the connector has responded.
pub(super) async fn serve(admitted: Result<NetworkFlow, FlowFailure>, kind: FlowKind, attempt: Permit) {
    match kind {
        FlowKind::Tcp(connection) => match connect(admitted).await {
            Ok((flow, far)) => {
                drop(attempt);
                let Some((near, _permit)) = connection.accept() else { return far.reset() };
                flow.carry(Box::new(near), far).await;
            }
            Err(FlowFailure::Refused) => FlowKind::Tcp(connection).refuse(),
            // The device repeats its first segment, which starts a new flow.
            Err(FlowFailure::Temporary) => {}
        },
        FlowKind::Udp(datagrams) => match carry_datagrams(admitted, &datagrams, attempt).await {
            Ok(()) => {}
            Err(FlowFailure::Refused) => {
                let _ = timeout(REFUSAL_TIME, refuse_datagrams(&datagrams)).await;
            }
            Err(FlowFailure::Temporary) => sleep(DROP_TIME).await,
        },
    }
}

async fn connect(admitted: Result<NetworkFlow, FlowFailure>) -> Result<(NetworkFlow, BoxedIo), FlowFailure> {
    let flow = admitted?;
    let far = flow.connect().await?;
    Ok((flow, far))
}

/// Carries a UDP flow until it ends. Its first datagrams wait in its queue until the connector has responded.
async fn carry_datagrams(
    admitted: Result<NetworkFlow, FlowFailure>,
    datagrams: &DeviceDatagrams,
    attempt: Permit,
) -> Result<(), FlowFailure> {
    let flow = admitted?;
    let session = flow.connect_datagrams().await?;
    drop(attempt);
    let (sender, received) = mpsc::channel(1);
    let send = |datagram: &[u8]| datagrams.send(datagram);
    let is_refused = tokio::select! {
        biased;
        has_failed = flow.carry_datagrams(session, received, &send) => has_failed,
        () = pass_datagrams(datagrams, &sender) => false,
    };
    if is_refused {
        // The datagrams that were forwarded are no longer in the queue.
        datagrams.refuse();
        return Err(FlowFailure::Refused);
    }
    Ok(())
}

async fn refuse_datagrams(datagrams: &DeviceDatagrams) {
    while datagrams.next().await.is_ok() {
        datagrams.refuse();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_port_scan_delays_only_its_own_device() {
        let limiter = AttemptLimiter::new();
        let scanner = Ipv4Addr::new(100, 88, 192, 2);
        let mut held = Vec::new();
        while let Some(attempt) = limiter.begin(scanner).await {
            held.push(attempt);
        }
        assert_eq!(held.len(), DEVICE_ATTEMPTS_MAX);
        assert!(limiter.begin(Ipv4Addr::new(100, 88, 192, 3)).await.is_some());
        tokio::spawn(async move {
            sleep(TURN_TIMEOUT / 2).await;
            drop(held);
        });
        assert!(limiter.begin(scanner).await.is_some());
    }
}
