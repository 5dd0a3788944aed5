//! What the tasks of an agent share.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pangolin_core::{
    NodeId, Timestamp,
    decide::database::{Agent, Report, agent::Saved},
    model::{
        database::{Contact, Phase},
        record::Digest,
    },
};
use pangolin_peer::pinned::PinnedTls;
use tokio::sync::{Notify, RwLock, watch};

use crate::{
    config::Config,
    files::{self, LeaseFile},
    processes::Process,
};

/// How long after a change of the record the next step of a failover is expected.
const CHANGE_TIME: Duration = Duration::from_secs(15);

/// An agent.
pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) key: Digest,
    pub(crate) tls: PinnedTls,
    state: Mutex<State>,
    pub(crate) routes: watch::Sender<Routes>,
    /// Each replication stream of the server holds this for reading.
    pub(crate) streams: RwLock<()>,
    /// Notified if the leader should get a report now.
    pub(crate) has_news: Notify,
    /// Notified if the record or the lease has changed.
    pub(crate) has_work: Notify,
}

/// What changes.
pub(crate) struct State {
    pub(crate) agent: Agent,
    /// The next report, except for the parts that come from `agent`.
    pub(crate) report: Report,
    /// The agents that have reported to the leader recently.
    pub(crate) agents: BTreeMap<NodeId, Contact>,
    /// When the leader last replied.
    pub(crate) replied: Timestamp,
    /// When the record last changed.
    changed: Timestamp,
    /// The epoch whose data is being copied.
    pub(crate) transfer: Option<u64>,
    /// Whether the server asks clients on 127.0.0.1 for a password.
    pub(crate) needs_password: bool,
    /// Whether the standby is only a few seconds behind.
    pub(crate) is_current: bool,
    /// The process of Valkey.
    pub(crate) process: Option<Process>,
}

/// What open and waiting connections depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Routes {
    /// The epoch whose primary accepts connections.
    pub(crate) epoch: Option<u64>,
    /// This host is that primary.
    pub(crate) serves: bool,
    /// The server can receive the stream of that epoch.
    pub(crate) follows: bool,
    /// The data of that epoch is being copied.
    pub(crate) copies: bool,
    pub(crate) members: BTreeSet<NodeId>,
}

impl State {
    /// Returns whether a failover is in progress, so that the tasks should not wait long.
    pub(crate) fn is_changing(&self) -> bool {
        let since = files::now().since(self.changed);
        self.agent.record.as_ref().is_some_and(|record| match record.phase {
            Phase::Serving => since < Duration::from_secs(1),
            _ => since < CHANGE_TIME,
        })
    }

    fn routes(&self) -> Routes {
        let Some(record) = &self.agent.record else { return Routes::default() };
        let epoch = record.is_serving().then_some(record.epoch);
        Routes {
            epoch,
            serves: self.agent.serves(files::now()).is_some(),
            follows: epoch.is_some() && self.agent.attached == epoch,
            copies: epoch.is_some() && self.transfer == epoch,
            members: record.members.keys().copied().collect(),
        }
    }
}

impl Host {
    pub(crate) fn open(config: Config) -> anyhow::Result<Self> {
        let key = files::key(&config)?;
        let lease = files::read_lease(&config)?;
        let now = files::now();
        let state = State {
            agent: Agent::new(files::read_saved(&config)?, lease.map(|file| file.lease), now),
            report: Report { client_ports: (config.primary_port, config.standby_port), ..Report::default() },
            agents: BTreeMap::new(),
            replied: now,
            changed: now,
            transfer: None,
            needs_password: false,
            is_current: false,
            process: lease.and_then(|file| file.process),
        };
        Ok(Self {
            config,
            key: key.spki_digest(),
            tls: PinnedTls::new(&key)?,
            routes: watch::Sender::new(state.routes()),
            state: Mutex::new(state),
            streams: RwLock::new(()),
            has_news: Notify::new(),
            has_work: Notify::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A panic ends the program anyway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.lock())
    }

    /// Changes the state, and wakes the tasks that this affects.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let now = files::now();
        let news = |state: &State| {
            (state.agent.claims(now), state.report.replication.as_ref().map(|it| it.confirmed))
        };
        let work =
            |state: &State| (state.agent.record.as_ref().map(|it| it.version), state.agent.lease.is_some());
        let old_news = news(&state);
        let old_work = work(&state);
        let result = change(&mut state);
        if news(&state) != old_news {
            self.has_news.notify_one();
        }
        if work(&state) != old_work {
            state.changed = now;
            self.has_work.notify_one();
        }
        let routes = state.routes();
        self.routes.send_if_modified(|old| std::mem::replace(old, routes.clone()) != routes);
        result
    }

    /// Changes the agent. If its lease changes, the guard gets it first. If that fails, nothing changes.
    pub(crate) fn change_lease(&self, change: impl FnOnce(&mut Agent)) -> anyhow::Result<()> {
        self.update(|state| {
            let mut agent = state.agent.clone();
            change(&mut agent);
            if agent.lease != state.agent.lease {
                files::write_lease(
                    &self.config,
                    agent.lease.map(|lease| LeaseFile { lease, process: state.process }),
                )?;
            }
            state.agent = agent;
            Ok(())
        })
    }

    /// Changes what is on the disk.
    pub(crate) fn save(&self, change: impl FnOnce(&mut Saved)) -> anyhow::Result<()> {
        let mut saved = self.read(|state| state.agent.saved.clone());
        change(&mut saved);
        tokio::task::block_in_place(|| files::write_saved(&self.config, &saved))?;
        self.update(|state| state.agent.saved = saved);
        Ok(())
    }
}
