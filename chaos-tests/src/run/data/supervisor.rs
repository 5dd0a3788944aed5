//! Starts servers, agents and guards again whenever they exit, as systemd does.

use std::{
    path::PathBuf,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Result;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use pangolin_core::model::database::Kind;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{load::Worker, process::Process, run::say};

/// Pause between two checks of all units.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time from the exit of a unit to its next start.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Time limit for the shutdown of Postgres.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// One of the three programs that a host runs for each database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Server,
    Agent,
    Guard,
}

/// Identifies a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnitId {
    pub(super) host: usize,
    pub(super) kind: Kind,
    pub(super) part: Part,
}

/// Creates the command for each start.
pub(super) type Launcher = Box<dyn Fn() -> Command + Send>;

enum State {
    Disabled,
    Waiting(Instant),
    Checking(Process),
    Running(Process),
}

/// A supervised program with all its processes.
pub(super) struct Unit {
    id: UnitId,
    log: PathBuf,
    check: Option<Launcher>,
    program: Launcher,
    state: State,
}

impl Unit {
    /// Creates a unit. `check` must succeed before each start. No other unit must use `log`.
    pub(super) fn new(id: UnitId, log: PathBuf, check: Option<Launcher>, program: Launcher) -> Self {
        Self { id, log, check, program, state: State::Waiting(Instant::now()) }
    }

    fn process(&mut self) -> Option<&mut Process> {
        match &mut self.state {
            State::Checking(process) | State::Running(process) => Some(process),
            State::Disabled | State::Waiting(_) => None,
        }
    }

    /// Returns the IDs and names of its processes. Those of Postgres leave the process group, but keep the log.
    fn members(&mut self) -> Vec<(Pid, String)> {
        let Some(main) = self.process().map(|process| process.pid().to_string()) else { return Vec::new() };
        let member = |entry: std::fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
            let stat = std::fs::read_to_string(entry.path().join("stat")).ok()?;
            let (name, fields) = stat.split_once(" (")?.1.rsplit_once(") ")?;
            // The state is followed by the parent and the process group (proc_pid_stat(5)).
            let is_member = fields.split(' ').skip(1).take(2).any(|id| id == main)
                || std::fs::read_link(entry.path().join("fd/1")).is_ok_and(|output| output == self.log);
            is_member.then(|| (pid, name.to_owned()))
        };
        std::fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(member).collect()
    }

    fn signal(&mut self, signal: Signal) {
        // A stopped process starts no further children.
        if let Some(process) = self.process().filter(|_| signal != Signal::SIGCONT) {
            process.freeze();
        }
        for (pid, _) in self.members() {
            // An error can only mean that the process has just ended.
            let _ = kill(pid, signal);
        }
    }

    fn advance(&mut self) -> Result<()> {
        let status = self.process().and_then(Process::exit_status);
        let start = |launcher: &Launcher| Process::spawn("a unit", launcher(), &self.log);
        self.state = match (&self.state, status) {
            (State::Waiting(until), _) if Instant::now() >= *until => match &self.check {
                Some(check) => State::Checking(start(check)?),
                None => State::Running(start(&self.program)?),
            },
            (State::Checking(_), Some(status)) if status.success() => State::Running(start(&self.program)?),
            (_, Some(_)) => {
                self.signal(Signal::SIGKILL);
                State::Waiting(Instant::now() + RESTART_DELAY)
            }
            (_, None) => return Ok(()),
        };
        Ok(())
    }
}

/// Supervises units. Dropping it ends all their processes.
pub(super) struct Supervisor {
    units: Arc<Mutex<Vec<Unit>>>,
    /// Starts all processes, because the kernel ends a process with the thread that has started it.
    _thread: Worker,
}

impl Supervisor {
    pub(super) fn start(units: Vec<Unit>) -> Result<Self> {
        let units = Arc::new(Mutex::new(units));
        let shared = Arc::clone(&units);
        let thread = Worker::start("supervisor", None, move |stop| async move {
            while stop.run_until_cancelled(sleep(POLL_INTERVAL)).await.is_some() {
                for unit in shared.lock().iter_mut() {
                    if let Err(error) = unit.advance() {
                        say(&format!("problem: {error:#}"));
                        unit.state = State::Disabled;
                    }
                }
            }
        })?;
        Ok(Self { units, _thread: thread })
    }

    fn each(&self, ids: &[UnitId], action: impl FnMut(&mut Unit)) {
        self.units.lock().iter_mut().filter(|unit| ids.contains(&unit.id)).for_each(action);
    }

    /// Kills only the main processes, as a crash does. The units start again.
    pub(super) fn crash(&self, ids: &[UnitId]) {
        self.each(ids, |unit| {
            if let Some(process) = unit.process() {
                process.signal(Signal::SIGKILL);
            }
        });
    }

    /// Stops all processes of the units with SIGSTOP.
    pub(super) fn pause(&self, ids: &[UnitId]) {
        self.each(ids, |unit| unit.signal(Signal::SIGSTOP));
    }

    /// Kills all processes of the units, and does not start them again.
    pub(super) fn disable(&self, ids: &[UnitId]) {
        self.each(ids, |unit| {
            unit.signal(Signal::SIGKILL);
            unit.state = State::Disabled;
        });
    }

    /// Continues the units if they are paused, and starts them if they are disabled.
    pub(super) fn restore(&self, ids: &[UnitId]) {
        self.each(ids, |unit| match unit.state {
            State::Disabled => unit.state = State::Waiting(Instant::now()),
            _ => unit.signal(Signal::SIGCONT),
        });
    }

    /// Returns whether a unit has a process with this name.
    pub(super) fn runs(&self, id: UnitId, program: &str) -> bool {
        let mut is_found = false;
        self.each(&[id], |unit| is_found = unit.members().iter().any(|(_, name)| name == program));
        is_found
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        for unit in self.units.lock().iter_mut() {
            // After SIGKILL, the shared memory of Postgres would remain.
            if (unit.id.kind, unit.id.part) == (Kind::Postgres, Part::Server) {
                unit.signal(Signal::SIGCONT);
                if let Some(process) = unit.process() {
                    process.signal(Signal::SIGQUIT);
                    process.wait(STOP_TIMEOUT);
                }
            }
            unit.signal(Signal::SIGKILL);
            unit.state = State::Disabled;
        }
    }
}
