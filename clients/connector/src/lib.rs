//! The connector: connects a private network to a Pangolin cluster.
//!
//! Its parts run independently and share only the desired state and the health of the targets:
//! - `control` keeps a control socket to one of the nodes and receives the desired state ([`desired`]).
//! - `tunnels` keeps WireGuard tunnels to several nodes ([`choice`]) and forwards their connections to the targets.
//! - `networks` decides about the flows to networks, and carries them.
//! - [`over_tls`] sends WireGuard datagrams over TLS if the network blocks UDP.
//! - `stream_links` opens the connections in which TCP flows need no packets.
//! - [`checks`] runs the health checks.
//! - [`blueprints`] reads the resources to publish from a file and from Docker.
//! - [`distances`] decides when to report latencies to the nodes.
//! - `stop` delays a shutdown until the open requests have ended.
//!
//! If no node responds on the control channel, tunnels, targets and health checks continue. The control protocol and
//! the tunnels themselves are in `pangolin-tunnel`.

mod access;
mod attempts;
pub mod blueprints;
mod checks;
pub mod choice;
mod closing;
mod control;
pub mod delay;
pub mod desired;
pub mod dial;
pub mod distances;
mod docker;
pub mod doctor;
pub mod endpoint;
mod flow_limit;
mod forward;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod inquiries;
pub mod key;
mod learned;
mod line;
mod networks;
pub mod options;
pub mod over_tls;
pub mod provision;
pub mod proxy;
pub mod service;
mod sign_in;
pub mod status;
mod stop;
mod stream_links;
mod tls_link;
mod tunnels;
mod udp_endpoints;

use std::sync::Arc;

use pangolin_host::{clock::now, task};
use pangolin_tunnel::{TunnelError, checks::Healths};
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
};
use tokio_util::task::TaskTracker;

pub use crate::stop::Shutdown;
use crate::{
    access::Access, control::Control, desired::DesiredState, distances::Distances, networks::NetworkPolicy,
    options::Options, status::Status, stop::Stop, tunnels::Tunnels,
};

/// The connector can't continue.
#[derive(Debug, thiserror::Error)]
pub enum ConnectorError {
    /// The tunnels failed.
    #[error("the tunnels: {0}")]
    Tunnels(#[from] TunnelError),
    /// A part stopped without a request.
    #[error("the {0} part stopped unexpectedly; restart the connector")]
    Ended(&'static str),
}

/// Runs until shutdown. Then it finishes the open requests, reports the shutdown to the cluster and closes the tunnels.
///
/// # Errors
/// [`ConnectorError`] if a part fails. The service manager should then restart the program.
pub async fn run(options: Options, shutdown: Shutdown) -> Result<(), ConnectorError> {
    let access = Arc::new(Access::new(&options));
    let (desired, desired_receiver) = watch::channel(DesiredState::default());
    let (healths, healths_receiver) = watch::channel(Healths::new());
    let (distances, distances_receiver) = watch::channel(Distances::new());
    let (key, keys) = watch::channel(options.key);
    // Stays locked until the connector stops.
    let key_file = options.key_file;
    let started = now();
    let tunnel_lost = Arc::new(Notify::new());
    let status = watch::Sender::new(Status {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started,
        allowed_networks: options.allowed_networks.clone(),
        ..Status::default()
    });
    let blueprint = watch::Sender::new(None);
    let containers = watch::Sender::new(None);
    let requests = watch::Sender::new(0);
    let applied = watch::Sender::new(0);
    let flow_tasks = TaskTracker::new();
    let planned_stop = Stop { requested: shutdown.graceful.clone(), ..Stop::default() };
    if options.plain {
        // A Newt does not wait.
        planned_stop.permitted.cancel();
    }
    let control = Control {
        access: Arc::clone(&access),
        key: keys,
        new_key: key.clone(),
        multi_homed: options.tunnels > 1,
        plain: options.plain,
        version: 0,
        desired,
        healths: healths_receiver,
        distances: distances_receiver,
        blueprint: blueprint.subscribe(),
        containers: containers.subscribe(),
        list_containers: options.blueprints.list_containers.clone(),
        allowed_networks: options.allowed_networks.clone(),
        status: status.clone(),
        tunnel_lost: Arc::clone(&tunnel_lost),
        requests: requests.clone(),
        applied: applied.subscribe(),
        silent_socket: None,
        stop: planned_stop.clone(),
    };
    let tunnels = Tunnels {
        desired: desired_receiver.clone(),
        key,
        key_was_used: key_file.as_ref().is_some_and(|file| file.was_used) && !options.plain,
        mtu: options.mtu,
        backend: options.backend,
        max_tunnels: options.tunnels,
        plain: options.plain,
        health_file: options.health_file,
        networks: Arc::new(NetworkPolicy::new(options.allowed_networks)),
        access,
        distances,
        tunnel_lost,
        requests: requests.subscribe(),
        applied,
        flow_tasks: flow_tasks.clone(),
        status: status.clone(),
    };
    let all = shutdown.immediate.child_token();
    let mut parts: JoinSet<(&str, Result<(), TunnelError>)> = JoinSet::new();
    let stop = all.clone();
    parts.spawn(task::boxed(async move {
        control.run(stop).await;
        ("control", Ok(()))
    }));
    let stop = all.clone();
    parts.spawn(task::boxed(async move { ("tunnels", tunnels.run(stop).await) }));
    let stop = all.clone();
    parts.spawn(task::boxed(async move {
        stop.run_until_cancelled(checks::run(desired_receiver, healths, options.tls)).await;
        ("checks", Ok(()))
    }));
    let stop = all.clone();
    let reading = Box::pin(blueprints::run(options.blueprints, blueprint, containers, status.clone()));
    parts.spawn(task::boxed(async move {
        stop.run_until_cancelled(reading).await;
        ("blueprints", Ok(()))
    }));
    let stop = all.clone();
    let states = status.subscribe();
    let immediate = shutdown.immediate.clone();
    parts.spawn(task::boxed(async move {
        stop.run_until_cancelled(async {
            planned_stop.requested.cancelled().await;
            planned_stop.wait_for_requests(states, &flow_tasks).await;
            immediate.cancel();
        })
        .await;
        ("stop", Ok(()))
    }));
    if let Some(path) = options.status_file {
        let stop = all.clone();
        let status = status.subscribe();
        parts.spawn(task::boxed(async move {
            stop.run_until_cancelled(status::keep(path, status)).await;
            ("status", Ok(()))
        }));
    }
    let mut result = Ok(());
    while let Some(ended) = parts.join_next().await {
        if result.is_ok() {
            result = match ended {
                Ok((_, Err(error))) => Err(error.into()),
                Ok((part, Ok(()))) if !shutdown.immediate.is_cancelled() => Err(ConnectorError::Ended(part)),
                Ok((_, Ok(()))) => Ok(()),
                Err(_) => Err(ConnectorError::Ended("panicked")),
            };
        }
        all.cancel();
    }
    drop(key_file);
    result
}
