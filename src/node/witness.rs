//! The tasks of a witness, which has no layers.

use tokio::sync::watch;
use tracing::info;

use super::{Core, watchdog::watchdog};
use crate::{
    node::tasks::Tasks,
    serving::reconcile::witness::Witness,
    watching::reports::reporter::{ReportSources, Reporter},
};

/// Starts the tasks that a witness runs instead of the layers.
pub(super) fn start_witness(core: &Core, tasks: &mut Tasks) {
    let shutdown = tasks.shutdown();
    let (reached_tx, reached) = watch::channel(Default::default());
    let witness = Witness { ctx: core.ctx.clone(), reached: reached_tx };
    tasks.spawn("members", witness.run(shutdown.clone()));
    let reporter = Reporter {
        ctx: core.ctx.clone(),
        sources: ReportSources::none(),
        connections: core.backend.connections.clone(),
        started: core.started,
        stopping: core.stopping.clone(),
    };
    tasks.spawn("reports", reporter.run(shutdown.clone()));
    tasks.spawn("watchdog", watchdog(reached, shutdown));
    info!(node = %core.ctx.node, name = %core.config.name, "ready, as a witness");
}
