//! Stores the host of each connector, so that operators can also recognise those that are offline.

use std::time::Duration;

use pangolin_core::{
    Actor, Body, Cause, Fence,
    model::{
        cluster::tunnels::{ConnectorHost, TunnelsChange},
        record::TunnelKey,
    },
};
use pangolin_raft::Proposal;
use pangolin_tunnel::control::SignedInConnector;

use crate::node::NodeContext;

/// Time between attempts, while the cluster has no quorum.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the state has the host and the key, or refuses them.
pub(super) async fn store(
    ctx: NodeContext,
    connector: SignedInConnector,
    host: ConnectorHost,
    tunnel_key: TunnelKey,
) {
    let SignedInConnector { site, secret } = connector;
    loop {
        let state = ctx.cluster.state();
        let known = state.connectivity().connector_record(site, secret);
        if known.is_some_and(|known| known.host == host && known.tunnel_key == tunnel_key) {
            return;
        }

        drop(state);
        let change = TunnelsChange::ConnectorReported { site, secret, host: host.clone(), tunnel_key };
        let proposal = Proposal {
            request: None,
            cause: Cause::new(Actor::Connector(site), "it signed in"),
            fence: Fence::None,
            body: Body::Tunnels(Box::new(change)),
        };
        match ctx.cluster.propose(proposal).await {
            Ok(_) => return,
            Err(error) => tracing::debug!(%site, %error, "failed to store the host of a connector"),
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
