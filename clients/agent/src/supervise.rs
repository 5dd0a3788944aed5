//! Observes the server, and does the steps that `Agent::step` returns.

use std::{sync::Arc, time::Duration};

use anyhow::bail;
use pangolin_core::{
    Timestamp,
    decide::database::{
        Agent,
        agent::{Saved, Step},
        report::{Activity, Server},
    },
    model::database::{Database, Pause},
};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::{files, host::Host};

/// Time between observations, and during a failover.
const INTERVAL: Duration = Duration::from_millis(250);
const SHORT_INTERVAL: Duration = Duration::from_millis(40);
/// Longest delay before a failed copy is tried again. Each attempt is work for the primary.
const RETRY_MAX: Duration = Duration::from_secs(60);
/// systemd kills the agent 3 s after SIGTERM.
const EXIT_DELAY_MAX: Duration = Duration::from_millis(2500);
/// Most characters of an error in a report.
const FAULT_MAX: usize = 600;

/// What differs between Postgres and Valkey. [`Step`] describes the steps.
pub(crate) trait Driver: Send {
    /// Returns the state of the server, and why it does not work. `record` is the stored one, if the host is supervised.
    fn observe(&mut self, record: Option<&Database>)
    -> impl Future<Output = (Server, Option<String>)> + Send;
    /// Returns the newest timeline of the data. Valkey has none, and detects other data itself.
    fn timeline(&self) -> Option<u32> {
        None
    }
    /// Returns when the server accepts no writes.
    fn fence(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
    fn promote(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
    /// Also sets the `replication` of the report.
    fn serve(&mut self, record: &Database) -> impl Future<Output = anyhow::Result<()>> + Send;
    fn hand_over(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
    fn follow(&mut self, record: &Database) -> impl Future<Output = anyhow::Result<()>> + Send;
    /// Returns whether the data is now that of the record's epoch.
    fn rewind(&mut self, record: &Database) -> impl Future<Output = anyhow::Result<bool>> + Send;
    fn copy(&mut self, record: &Database) -> impl Future<Output = anyhow::Result<()>> + Send;
    fn release(&mut self) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// When a copy can be tried again.
#[derive(Default)]
struct Retry {
    /// The epoch, and the number of requested copies.
    of: (u64, u32),
    failures: u32,
    at: Timestamp,
    fault: String,
}

pub(crate) async fn run(host: Arc<Host>, mut driver: impl Driver) {
    let mut retry = Retry::default();
    let mut last_fault = None;
    let mut last_step = Step::Wait;
    loop {
        let stored = host.read(|state| state.agent.saved.supervised().cloned());
        let mut fault = None;
        if let Some((server, reason)) = unless_fenced(&host, driver.observe(stored.as_ref())).await {
            fault = reason;
            let timeline = driver.timeline();
            let is_foreign = host.update(|state| {
                state.agent.observe(server, files::now());
                state.report.timeline = timeline;
                timeline.is_some_and(|timeline| state.agent.observe_timeline(timeline))
            });
            if is_foreign {
                warn!(
                    timeline,
                    "the cluster has not promoted this server; its data will be moved aside, and it gets a new copy"
                );
            }
        }
        let (step, record) = host.read(|state| (state.agent.step(files::now()), state.agent.record.clone()));
        match step {
            _ if std::mem::replace(&mut last_step, step.clone()) == step => {}
            Step::Promote => info!(epoch = record.as_ref().map(|it| it.epoch), "promoting the server"),
            Step::HandOver => info!("stopping the server for a switchover"),
            _ => {}
        }
        let is_serving = matches!(step, Step::Serve | Step::Save(_));
        let continues = matches!(
            step,
            Step::Save(_) | Step::Detach | Step::Fence { .. } | Step::HandOver | Step::Promote
        );
        let can_be_interrupted = !matches!(step, Step::Fence { .. } | Step::Save(_) | Step::Detach);
        let doing = do_step(&host, &mut driver, step, record.as_ref(), &mut retry);
        let done = if can_be_interrupted {
            unless_fenced(&host, doing).await.unwrap_or(Ok(()))
        } else {
            doing.await
        };
        let fault = done.as_ref().err().map(|error| format!("{error:#}")).or(fault);
        let fault = fault.map(|text| text.chars().take(FAULT_MAX).collect::<String>());
        if let Some(fault) = fault.as_ref().filter(|_| fault != last_fault) {
            warn!("{fault}");
        }
        last_fault.clone_from(&fault);
        let is_changing = host.update(|state| {
            state.report.fault = fault;
            state.report.replication.take_if(|_| !is_serving || (continues && done.is_err()));
            state.is_changing()
        });
        if !continues || done.is_err() {
            let pause = if is_changing { SHORT_INTERVAL } else { INTERVAL };
            let _ = timeout(pause, host.has_work.notified()).await;
        }
    }
}

/// Delays the exit of the agent while the leader replaces a primary that has stopped. During a shutdown of the host, the leader
/// would otherwise wait for the end of the lease.
pub(crate) async fn report_stopped_primary(host: &Host) {
    let is_primary = |agent: &Agent| {
        agent.record.as_ref().is_some_and(|record| record.primary == agent.node && record.pause == Pause::No)
    };
    let has_stopped = |agent: &Agent| is_primary(agent) && !matches!(agent.server, Server::Primary { .. });
    if host.read(|state| is_primary(&state.agent)) {
        let replaced = async {
            sleep(INTERVAL + SHORT_INTERVAL).await;
            while host.read(|state| has_stopped(&state.agent)) {
                sleep(SHORT_INTERVAL).await;
            }
        };
        let _ = timeout(EXIT_DELAY_MAX, replaced).await;
    }
}

/// Runs something until all writes must end.
async fn unless_fenced<T>(host: &Host, work: impl Future<Output = T>) -> Option<T> {
    let must_fence = async {
        while host.read(|state| state.agent.reason_to_fence(files::now())).is_none() {
            sleep(SHORT_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = must_fence => None,
        done = work => Some(done),
    }
}

async fn do_step(
    host: &Host,
    driver: &mut impl Driver,
    step: Step,
    record: Option<&Database>,
    retry: &mut Retry,
) -> anyhow::Result<()> {
    let epoch = record.map(|record| record.epoch);
    match (step, record) {
        (Step::Fence { reason, must_stop }, _) => {
            host.update(|state| state.agent.resign(reason));
            if must_stop {
                warn!(epoch, ?reason, "ending all writes; the server continues as a standby");
                driver.fence().await?;
            }
            host.change_lease(|agent| agent.stopped())
        }
        (Step::Detach, _) => {
            info!(epoch, "closing the replication stream");
            host.update(|state| state.agent.detached());
            drop(host.streams.write().await);
            Ok(())
        }
        (Step::Save(new), _) => host.save(|saved| *saved = *new),
        (Step::Release, _) => {
            driver.release().await?;
            host.save(|saved| *saved = Saved { node: saved.node, ..Saved::default() })?;
            info!("the server is no longer supervised");
            host.change_lease(|agent| agent.released())
        }
        (Step::Promote, _) => {
            host.update(|state| state.agent.promoting());
            driver.promote().await
        }
        (Step::HandOver, _) => driver.hand_over().await,
        (Step::Serve, Some(record)) => driver.serve(record).await,
        (Step::Follow, Some(record)) => {
            if host.update(|state| state.agent.attached.replace(record.epoch)).is_none() {
                info!(epoch, primary = record.name(record.primary), "following the primary");
            }
            driver.follow(record).await
        }
        (step @ (Step::Rewind | Step::Copy), Some(record)) => {
            transfer(host, driver, step == Step::Rewind, record, retry).await
        }
        (Step::Wait, _) | (_, None) => Ok(()),
    }
}

/// Rewinds or copies the data.
async fn transfer(
    host: &Host,
    driver: &mut impl Driver,
    is_rewind: bool,
    record: &Database,
    retry: &mut Retry,
) -> anyhow::Result<()> {
    let (node, data, is_ready) = host.read(|state| {
        let primary = state.agent.replication.as_ref().filter(|it| it.epoch == record.epoch);
        // The slot must exist before the copy starts. Valkey has none.
        let is_ready =
            primary.is_some_and(|it| it.slots.is_empty() || it.slots.contains_key(&state.agent.node));
        (state.agent.node, state.agent.saved.data, is_ready)
    });
    let epoch = record.epoch;
    let copies = record.members.get(&node).map_or(0, |member| member.copies);
    if retry.of != (epoch, copies) {
        *retry = Retry { of: (epoch, copies), ..Retry::default() };
    }
    if files::now() < retry.at {
        bail!("{}", retry.fault);
    } else if !is_ready {
        return Ok(());
    }
    let (activity, what) = match is_rewind {
        true => (Activity::Rewinding, "rewind the data"),
        false => (Activity::Copying { done: 0, total: 0 }, "copy the data of the primary"),
    };
    info!(epoch, "starting to {what}");
    let last_fault = (retry.failures > 0).then(|| retry.fault.chars().take(FAULT_MAX).collect());
    host.update(|state| {
        (state.transfer, state.report.activity, state.report.fault) =
            (Some(epoch), Some(activity), last_fault)
    });
    let done = match is_rewind {
        true => driver.rewind(record).await.and_then(|is_rewound| {
            host.save(|saved| {
                (saved.data, saved.rewound_in) = (if is_rewound { Some(epoch) } else { data }, Some(epoch));
                saved.timeline = driver.timeline();
            })
        }),
        false => driver.copy(record).await.and_then(|()| {
            host.save(|saved| {
                (saved.data, saved.copies, saved.rewound_in) = (Some(epoch), copies, None);
                saved.timeline = driver.timeline();
            })
        }),
    };
    host.update(|state| {
        (state.transfer, state.report.activity) = (None, None);
        state.agent.detached();
    });
    drop(host.streams.write().await);
    let Err(error) = done else {
        info!(epoch, "finished: {what}");
        *retry = Retry::default();
        return host.change_lease(|agent| agent.stopped());
    };
    retry.fault = format!("failed to {what}: {error:#}");
    retry.at = files::now() + RETRY_MAX.min(Duration::from_secs(1 << retry.failures.min(8)));
    retry.failures += 1;
    bail!("{}", retry.fault)
}

/// Stores each record on a host without a server, so that the ports work after a restart without the node.
pub(crate) async fn store_records(host: Arc<Host>) {
    loop {
        host.has_work.notified().await;
        let (node, mut record) = host.read(|state| (state.agent.node, state.agent.record.clone()));
        record.take_if(|record| record.has_server(node));
        if let Err(error) = host.save(|saved| *saved = Saved { node, record, ..Saved::default() }) {
            warn!("{error:#}");
        }
    }
}
