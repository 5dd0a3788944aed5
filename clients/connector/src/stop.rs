//! Decides when a connector that must stop can close its tunnels.
//!
//! The connector sees only bytes, so it can't tell a request from an idle connection or a WebSocket. It announces its stop on
//! the control socket, and works as before until the node reports that no node has an open request.

use pangolin_tunnel::control::STOP_TIMEOUT;
use tokio::{sync::watch, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::status::Status;

/// The two ways to stop a connector. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    /// Stops it after its open requests, or after [`STOP_TIMEOUT`].
    pub graceful: CancellationToken,
    /// Stops it now, and resets all connections.
    pub immediate: CancellationToken,
}

/// What the control socket and [`Stop::wait_for_requests`] share. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stop {
    /// Cancelled when the stop must be announced.
    pub(crate) requested: CancellationToken,
    /// Cancelled when the nodes have no open request, or can't report that.
    pub(crate) permitted: CancellationToken,
}

impl Stop {
    /// Waits until the nodes permit the stop, or until waiting is useless. `flows` contains the tasks of the open flows.
    pub(crate) async fn wait_for_requests(&self, status: watch::Receiver<Status>, flows: &TaskTracker) {
        // It still accepts tasks, but `wait` now returns whenever there is none.
        flows.close();
        let finished = async {
            tokio::select! {
                () = self.permitted.cancelled() => {}
                () = wait_until_unused(status, flows) => {}
            }
        };
        if timeout(STOP_TIMEOUT, finished).await.is_err() {
            tracing::warn!(limit = ?STOP_TIMEOUT, "requests are still open at the time limit, resetting them");
        }
    }
}

/// Waits until this connector can't have a request to finish. With a control socket, it still waits for the response, so that
/// the nodes hold back new requests.
async fn wait_until_unused(mut status: watch::Receiver<Status>, flows: &TaskTracker) {
    loop {
        let current = status.borrow_and_update().clone();
        let has_socket = current.control.server.is_some();
        let is_cut_off = !has_socket && !current.tunnels.iter().any(|tunnel| tunnel.alive);
        if current.address.is_none() || current.refused.is_some() || is_cut_off {
            return;
        }
        tokio::select! {
            Ok(()) = status.changed() => {}
            () = flows.wait(), if !has_socket => return,
            else => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pangolin_core::Timestamp;
    use tokio::time::Instant;

    use super::*;
    use crate::status::{ControlStatus, TunnelStatus};

    fn status(has_socket: bool, alive: bool) -> Status {
        let tunnel = TunnelStatus {
            node: "n1".to_owned(),
            endpoint: String::new(),
            control: String::new(),
            over_tls: false,
            stream_connections: 0,
            closing: false,
            alive,
            since: Timestamp(0),
        };
        Status {
            address: Some([100, 89, 1, 0].into()),
            control: ControlStatus {
                server: has_socket.then(|| "n1".to_owned()),
                ..ControlStatus::default()
            },
            tunnels: vec![tunnel],
            ..Status::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connector_waits_only_while_it_might_have_requests() {
        let spare = Status { refused: Some("another connector".to_owned()), ..status(true, false) };
        for (what, status, has_flows, expected) in [
            ("the node does not permit the stop", status(true, true), true, STOP_TIMEOUT),
            ("its control socket is reconnecting", status(false, true), true, STOP_TIMEOUT),
            ("the same, and nothing is open", status(false, true), false, Duration::ZERO),
            ("no node is reachable", status(false, false), true, Duration::ZERO),
            ("a spare", spare, false, Duration::ZERO),
            ("its site is disabled", Status { address: None, ..status(true, true) }, true, Duration::ZERO),
        ] {
            let status = watch::Sender::new(status);
            let flows = TaskTracker::new();
            let _flow = has_flows.then(|| flows.token());
            let start = Instant::now();
            Stop::default().wait_for_requests(status.subscribe(), &flows).await;
            assert_eq!(start.elapsed(), expected, "{what}");
        }
    }
}
