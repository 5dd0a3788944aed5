//! Starts, connects and stops all parts of a node.
//!
//! [`run`] binds all ports first, so that a used port is reported before the node starts to work. `cluster_parts` then starts
//! Raft and everything that a witness has, too. When the state contains this node, `layer_parts` starts DNS, tunnels and the
//! edge. Each part runs as a task in [`Tasks`]. A signal, a failed task or the removal from the cluster ends the node: it hands
//! over its floating addresses and connectors, and then stops Raft and the tasks.

pub mod clock;
mod cluster_parts;
pub mod config;
pub mod context;
mod copies;
mod host_addresses;
pub mod keys;
mod layer_parts;
pub mod logging;
mod old_lineage;
pub(crate) mod pace;
mod registration;
mod removal;
pub mod seal;
mod settings;
mod signals;
mod startup;
pub mod state_dir;
pub mod tasks;
pub mod timing;
mod watchdog;
mod witness;

use std::{
    error::Error,
    sync::{Arc, OnceLock},
};

use cluster_parts::start_core;
use copies::refused_as_copy;
use host_addresses::AddressChanged;
use layer_parts::start_layers;
use pangolin_api::Api;
use pangolin_core::{model::record::NodeRole, values::error_text::error_text};
use pangolin_dashboard::ManualFiles;
use pangolin_edge::BoundEdge;
use pangolin_raft::RaftError;
use pangolin_tunnel::{NetworkDropped, control::ControlService};
use pangolin_wire::JournalEvent;
use settings::{check_free, edge_config};
use startup::wait_for_state;
use tokio::{runtime::Handle, sync::watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use watchdog::notify_ready;
use witness::start_witness;

pub use self::{
    context::{NodeContext, VisitorContext},
    signals::StopSignals,
};
use crate::{
    cluster::{
        admin::{backend::ApiBackend, socket::LocalSocket},
        membership::is_interrupted,
    },
    node::{
        config::Config,
        keys::Keys,
        state_dir::{StateDir, StateDirError},
        tasks::Tasks,
    },
    serving::{floating, traefik::TraefikFile},
    watching::metrics::{BoundMetrics, LayerSources, Sources},
};

/// The parts of a node that take part in the cluster. The layers, which carry traffic, start after them.
struct Core {
    config: Config,
    ctx: NodeContext,
    /// None on a witness.
    keyring: Option<Keys>,
    backend: ApiBackend,
    left: watch::Receiver<bool>,
    /// When the node was started, a time of the steady clock.
    started: pangolin_core::Timestamp,
    /// For metrics. Set when the layers start.
    layers: Arc<OnceLock<LayerSources>>,
    /// Cancelled when the node is about to stop.
    stopping: CancellationToken,
}

/// Runs a node until a signal stops it, it leaves the cluster, or a part of it fails.
///
/// Tasks that carry traffic run on `traffic`, all others on the current runtime, which must run on the main thread.
///
/// # Errors
/// A part of the node failed. The message says what to do.
pub async fn run(
    config: Config,
    manual: ManualFiles,
    traffic: Handle,
    mut signals: StopSignals,
) -> anyhow::Result<()> {
    let mut tasks = Tasks::new(traffic.clone());

    let state_dir = StateDir::new(&config.state_dir);
    if is_interrupted(&config.state_dir) {
        return Err(StateDirError::Recovering(config.state_dir).into());
    }
    let member = state_dir.load()?;
    state_dir.check_fork()?;
    state_dir.check_copy()?;
    let Listeners { metrics, socket, edge } = Listeners::bind(&config, member.role, &traffic).await?;
    // Reading a long log can take a while. A signal during this time stops the node immediately.
    let core = tokio::select! {
        core = start_core(config, member, &mut tasks) => core?,
        _ = signals.next() => return Ok(()),
    };
    let backend = Arc::new(core.backend.clone());
    let api = Api::new(core.ctx.cluster.clone(), backend.clone());
    let sources =
        Sources { ctx: core.ctx.clone(), started: core.started, layers: core.layers.clone(), backend };
    tasks.spawn_traffic("metrics", metrics.run(sources, tasks.shutdown()));
    tasks.spawn_front("local socket", socket.run(api.clone(), tasks.closing()));

    let mut left = core.left.clone();
    let mut control = None;
    let outcome = tokio::select! {
        outcome = serve(&core, api, manual, edge, &mut tasks, &mut control) => outcome,
        error = core.ctx.cluster.failed() => Err(error.into()),
        error = refused_as_copy(&core) => Err(error.into()),
        changed = host_addresses::follow(&core) => Err(changed.into()),
        _ = left.wait_for(|left| *left) => {
            info!("this node has left the cluster");
            Ok(())
        }
        name = signals.next() => {
            info!("received {name}, shutting down");
            Ok(())
        }
    };
    let outcome = outcome.map_err(|error| final_error(error, &core, &state_dir, &mut tasks));
    stop(&core, &outcome, control, tasks).await;
    if *left.borrow() {
        retire(&core.config, &state_dir)?;
    }
    if outcome.as_ref().is_err_and(must_start_again)
        && let Some(name) = signals.hand_over().await?
    {
        info!("received {name}, not starting again");
        return Ok(());
    }
    outcome
}

/// Returns the version that this node reports to the cluster. In development builds, tests of upgrades can set another one.
pub(crate) fn reported_version() -> String {
    let other = if cfg!(debug_assertions) { std::env::var("PANGOLIN_TEST_VERSION").ok() } else { None };
    other.unwrap_or_else(|| crate::VERSION.to_owned())
}

/// The ports and the socket that a node binds before it reads its log.
struct Listeners {
    metrics: BoundMetrics,
    socket: LocalSocket,
    /// None on a witness.
    edge: Option<BoundEdge>,
}

impl Listeners {
    async fn bind(config: &Config, role: NodeRole, traffic: &Handle) -> anyhow::Result<Self> {
        let metrics = BoundMetrics::bind(&config.metrics).await?;
        let on_traffic = traffic.enter();
        let socket = LocalSocket::bind(config.socket(), &config.name)?;
        let edge = match role {
            NodeRole::Data => Some(BoundEdge::bind(edge_config(config))?),
            NodeRole::Witness => None,
        };
        drop(on_traffic);
        if edge.is_some() {
            check_free(config)?;
        }
        Ok(Self { metrics, socket, edge })
    }
}

/// Starts the layers, and waits until a part fails. Sets `control`, which the caller must close even if it cancels this.
async fn serve(
    core: &Core,
    api: Api,
    manual: ManualFiles,
    edge: Option<BoundEdge>,
    tasks: &mut Tasks,
    control: &mut Option<Arc<ControlService>>,
) -> anyhow::Result<()> {
    let first = tokio::select! {
        first = wait_for_state(core) => first?,
        ended = tasks.first_end() => return Err(ended.into()),
    };
    // A copy must not open tunnels or serve visitors.
    core.ctx.peers.wait_for_acceptance().await;
    match edge.zip(core.keyring.clone()) {
        Some((edge, keyring)) => {
            *control = Some(Box::pin(start_layers(core, keyring, &first, api, manual, edge, tasks)).await?);
        }
        None => start_witness(core, tasks),
    }
    notify_ready();
    tokio::select! {
        ended = tasks.first_end() => Err(ended.into()),
        Some(dropped) = needs_other_backend(core) => Err(dropped.into()),
    }
}

/// Returns the error with which the node exits. The exit status follows from its type, and says whether the node can start again.
fn final_error(error: anyhow::Error, core: &Core, state_dir: &StateDir, tasks: &mut Tasks) -> anyhow::Error {
    if let Some(diverged) = find_divergence(&error, tasks) {
        return diverged.into();
    }
    match error.downcast_ref() {
        Some(RaftError::Forked(fork)) => {
            state_dir.note_fork(core.ctx.node, fork, &core.ctx.cluster.state()).into()
        }
        _ => error,
    }
}

/// Returns [`StateDirError::Diverged`] if it is a cause of `error`, or of a task whose end the node has not handled yet. Other
/// errors of the state directory in a task don't prevent a new start.
fn find_divergence(error: &anyhow::Error, tasks: &mut Tasks) -> Option<StateDirError> {
    fn among_causes(error: &(dyn Error + 'static)) -> Option<StateDirError> {
        if let Some(StateDirError::Diverged { dir, node, found }) = error.downcast_ref() {
            return Some(StateDirError::Diverged { dir: dir.clone(), node: *node, found: found.clone() });
        }
        among_causes(error.source()?)
    }
    among_causes(&**error).or_else(|| tasks.find_ended(|ended| among_causes(ended)))
}

/// Hands over the work of this node, and ends its tasks.
async fn stop(core: &Core, outcome: &anyhow::Result<()>, control: Option<Arc<ControlService>>, tasks: Tasks) {
    let reason = match outcome {
        Err(error) => error_text(&**error),
        Ok(()) if *core.left.borrow() => "it has left the cluster".to_owned(),
        Ok(()) => "shutdown requested".to_owned(),
    };
    let starts_again = outcome.as_ref().is_err_and(must_start_again);
    if starts_again {
        info!(%reason, "shutting down for a restart");
    }
    if outcome.is_ok() || starts_again {
        logging::begin_normal_stop();
        core.ctx.findings.is_shut_down.send_replace(true);
    }
    core.stopping.cancel();
    core.backend.journal.note(JournalEvent::NodeStopped { reason });
    if !starts_again {
        // This fails without a service manager.
        let _ = sd_notify::notify(&[sd_notify::NotifyState::Stopping]);
    }
    if let Some(control) = control {
        floating::hand_over(&core.ctx).await;
        control.close().await;
    }
    core.ctx.cluster.shutdown().await;
    tasks.end().await;
}

/// Puts the state of a node that has left the cluster aside.
fn retire(config: &Config, state_dir: &StateDir) -> anyhow::Result<()> {
    if let Some(traefik) = &config.traefik
        && let Err(reason) = TraefikFile::new(&traefik.directory, &config.name).remove()
    {
        warn!(%reason, "failed to delete the file for Traefik, which contains private keys");
    }
    // It can have been deleted or moved while the node was running.
    if !state_dir.path().exists() {
        return Ok(());
    }
    let aside = state_dir.retire()?;
    info!(aside = %aside.display(), "the state of the node that left has been put aside");
    Ok(())
}

/// Returns whether the node has ended because its host has changed, and works again after a new start.
#[must_use]
pub fn must_start_again(error: &anyhow::Error) -> bool {
    error.is::<AddressChanged>() || error.is::<NetworkDropped>()
}

/// Waits until the backend of the tunnels no longer works. Returns `None` on a witness.
async fn needs_other_backend(core: &Core) -> Option<NetworkDropped> {
    Some(core.layers.get()?.tunnel.needs_other_backend().await)
}

#[cfg(test)]
mod tests {
    use pangolin_core::NodeId;

    use super::*;

    fn diverged() -> StateDirError {
        StateDirError::Diverged { dir: "state".into(), node: NodeId(2), found: "it differs".to_owned() }
    }

    #[tokio::test]
    async fn only_a_divergence_replaces_the_error_of_a_task() {
        for (cause, is_found) in [(diverged(), true), (StateDirError::Empty("state".into()), false)] {
            let mut tasks = Tasks::new(Handle::current());
            let expected = is_found.then(|| cause.to_string());
            tasks.spawn("agreement", async { Err(cause) });
            let error = tasks.first_end().await.into();
            assert_eq!(find_divergence(&error, &mut tasks).map(|found| found.to_string()), expected);
        }
    }

    #[tokio::test]
    async fn a_divergence_is_found_if_another_error_ends_the_node() {
        let mut tasks = Tasks::new(Handle::current());
        let (ending, ended) = tokio::sync::oneshot::channel();
        tasks.spawn("agreement", async {
            ending.send(()).expect("a receiver");
            Err(diverged())
        });
        ended.await.expect("a sender");
        assert!(find_divergence(&anyhow::anyhow!("no address"), &mut tasks).is_some());
    }
}
