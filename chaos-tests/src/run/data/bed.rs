//! A test bed whose hosts also run supervised databases.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use pangolin_core::model::{database::Kind, record::NodeRole};
use serde::Deserialize;
use tokio::time::{sleep, timeout};

use super::{
    host::{DatabaseHost, Installation},
    load::{self, SharedResults},
    supervisor::{Part, Supervisor},
};
use crate::{cluster::COMMAND_TIMEOUT, load::Worker, process::Process, testbed::bed::TestBed};

/// Number of nodes, including a witness.
pub(super) const NODES: usize = 3;
/// Time limit for the return of all standbys, and for each step of the creation.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);
/// How long everything must work before the next fault.
const STEADY: Duration = Duration::from_millis(1500);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(300);
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of rows that exist before `adopt`.
const FIRST_ROWS: u64 = 1000;

/// The part of a database's status that the test needs.
#[derive(Clone, Debug, Deserialize)]
struct Status {
    epoch: u64,
    primary: String,
    phase: String,
    members: Vec<Member>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    role: String,
    streaming: Option<bool>,
    can_be_promoted: Option<bool>,
}

/// The primary of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Primary {
    pub(super) host: usize,
    pub(super) epoch: u64,
}

/// The test bed. The fields are dropped in their order, so that the disks are removed last.
pub(super) struct DataBed {
    pub(super) workers: Vec<Worker>,
    pub(super) supervisor: Supervisor,
    pub(super) results: SharedResults,
    pub(super) hosts: Vec<DatabaseHost>,
    /// Directory of the logs of servers, agents and commands.
    pub(super) logs: PathBuf,
    pub(super) bed: TestBed,
}

impl DataBed {
    /// Starts servers and agents next to each member of `bed`.
    pub(super) fn create(mut bed: TestBed, mut installation: Installation) -> Result<Self> {
        let logs = bed.cluster.dir().canonicalize()?.join("logs");
        std::fs::create_dir(&logs)?;
        installation.install_agent(bed.cluster.dir())?;
        let mut hosts = Vec::new();
        for position in bed.members() {
            hosts.push(DatabaseHost::create(&mut bed, position, installation.clone(), &logs)?);
        }
        let units = hosts.iter().flat_map(|host| host.unit_ids().into_iter().map(|id| host.unit(id)));
        let supervisor = Supervisor::start(units.collect())?;
        Ok(Self { workers: Vec::new(), supervisor, results: SharedResults::default(), hosts, logs, bed })
    }

    /// Adds a witness if there are two hosts, writes data to n1, adopts both databases, and starts the load.
    pub(super) async fn adopt(&mut self) -> Result<()> {
        if self.hosts.len() < NODES {
            self.bed.cluster.join_as(NODES - 1, NodeRole::Witness).await?;
        }
        let until = Instant::now() + RECOVERY_TIMEOUT;
        for log in self.hosts.iter().flat_map(|host| Kind::ALL.map(|kind| host.log(kind, Part::Server))) {
            // Both servers log this, with a capital or a small R.
            while !std::fs::read_to_string(&log).is_ok_and(|text| text.contains("eady to accept connections"))
            {
                ensure!(Instant::now() < until, "a server does not start: see {}", log.display());
                sleep(POLL_INTERVAL).await;
            }
        }
        self.hosts[0].create_tables(FIRST_ROWS)?;
        load::ask(Kind::Valkey, &self.hosts[0], "SADD numbers 1").await?;
        for (kind, last) in [(Kind::Postgres, FIRST_ROWS), (Kind::Valkey, 1)] {
            let now = Instant::now();
            self.results.lock().of(kind).acknowledged.extend((1..=last).map(|number| (now, number)));
        }
        self.results.lock().last_number = FIRST_ROWS;
        let password = self.bed.cluster.dir().join("valkey-password");
        std::fs::write(&password, &self.hosts[0].installation.password)?;
        let adopt = async |kind: Kind| {
            // The second check has the reports of all agents.
            for _ in 0..2 {
                sleep(Duration::from_secs(1)).await;
                while let Err(error) = self.command(kind, &["check", "--primary", "n1"]).await {
                    ensure!(Instant::now() < until, "{error:#}");
                    sleep(Duration::from_secs(1)).await;
                }
            }
            let mut arguments = vec!["adopt", "--primary", "n1", "--yes"];
            if kind == Kind::Valkey {
                arguments.extend(["--password-file", password.to_str().context("the path is not UTF-8")?]);
            }
            self.command(kind, &arguments).await
        };
        tokio::try_join!(adopt(Kind::Postgres), adopt(Kind::Valkey))?;
        self.workers = load::start(&self.bed, &self.hosts, &self.results)?;
        Ok(())
    }

    /// Starts `pangolinctl` on n1.
    pub(super) fn start_command(&self, kind: Kind, args: &[&str]) -> Result<Process> {
        let mut command = self.bed.cluster.pangolinctl(0);
        command.arg(kind.command()).args(args);
        Process::spawn("pangolinctl", command, &self.logs.join(format!("pangolinctl-{}.log", kind.command())))
    }

    /// Runs `pangolinctl` on n1.
    pub(super) async fn command(&self, kind: Kind, args: &[&str]) -> Result<()> {
        let mut process = self.start_command(kind, args)?;
        let until = Instant::now() + COMMAND_TIMEOUT;
        while process.exit_status().is_none() && Instant::now() < until {
            sleep(POLL_INTERVAL / 6).await;
        }
        let has_succeeded = process.exit_status().is_some_and(|status| status.success());
        ensure!(
            has_succeeded,
            "pangolinctl {} {} failed\n{}",
            kind.command(),
            args.join(" "),
            process.tail()
        );
        Ok(())
    }

    /// Returns the primary if it serves, according to a node. With `is_complete`, all standbys must be promotable.
    pub(super) async fn primary(&self, kind: Kind, node: usize, is_complete: bool) -> Result<Primary> {
        let client = self.bed.cluster.nodes[node].client();
        let path = format!("/database/{}", kind.command());
        let json: serde_json::Value = timeout(STATUS_TIMEOUT, client.get(&path))
            .await
            .with_context(|| format!("GET {path} gets no response"))??;
        let status = Status::deserialize(&json).with_context(|| format!("unexpected status {json}"))?;
        let is_ready = |member: &&Member| {
            member.role == "standby" && member.streaming == Some(true) && member.can_be_promoted == Some(true)
        };
        let has_standbys = status.members.iter().filter(is_ready).count() + 1 == self.hosts.len();
        ensure!(
            status.phase == "serving" && (has_standbys || !is_complete),
            "the status of {kind} is {json}"
        );
        let host = self.hosts.iter().position(|host| host.name == status.primary);
        Ok(Primary { host: host.context("the primary is unknown")?, epoch: status.epoch })
    }

    /// Fails unless a write was acknowledged after `since`.
    pub(super) fn ensure_written(&self, kind: Kind, since: Instant) -> Result<()> {
        let mut results = self.results.lock();
        let writes = results.of(kind);
        let is_written = writes.acknowledged.last().is_some_and(|(at, _)| *at > since);
        ensure!(is_written, "{kind} acknowledges no write; the last error: {}", writes.last_error);
        Ok(())
    }

    /// Waits until everything has worked for a moment. Returns the primaries in the order of [`Kind::ALL`].
    pub(super) async fn settle(&mut self) -> Result<[Primary; 2]> {
        let until = Instant::now() + RECOVERY_TIMEOUT;
        let mut steady = None;
        loop {
            if let Some((node, status)) = self.bed.take_ended().first() {
                bail!("the node {} has ended ({status})", self.bed.names(&[*node]));
            }
            match (self.try_settled().await, steady) {
                (Ok(now), Some((before, since))) if now == before => {
                    if Instant::now() >= since + STEADY {
                        return Ok(now);
                    }
                }
                (Ok(now), _) => steady = Some((now, Instant::now())),
                (Err(_), _) if Instant::now() < until => steady = None,
                (Err(error), _) => return Err(error.context(format!("no recovery in {RECOVERY_TIMEOUT:?}"))),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn try_settled(&self) -> Result<[Primary; 2]> {
        let recently = Instant::now() - Duration::from_secs(1);
        let mut primaries = [Primary::default(); 2];
        for (kind, primary) in Kind::ALL.into_iter().zip(&mut primaries) {
            *primary = self.primary(kind, 0, true).await?;
            self.ensure_written(kind, recently)?;
        }
        let status = self.bed.status().await?;
        let is_complete = status.quorum.voters == NODES && status.nodes.iter().all(|it| it.lag.is_some());
        ensure!(is_complete, "not all nodes vote and follow the leader");
        self.bed.site_settled(Duration::ZERO).await?;
        for host in &self.hosts {
            let results = self.results.lock();
            let visit = results.visits.iter().rfind(|visit| visit.node == host.position);
            let is_served = visit.is_some_and(|visit| visit.problem.is_none());
            ensure!(is_served, "{} does not serve the page: {visit:?}", host.name);
        }
        Ok(primaries)
    }
}
