//! Rounds of one fault, the recovery and the checks.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, ensure};
use pangolin_core::model::database::Kind;
use tokio::time::sleep;

use super::{
    bed::{DataBed, POLL_INTERVAL, Primary, RECOVERY_TIMEOUT},
    checks::{self, Timelines},
    faults::{Fault, Injector},
    load::{self, TIMELINE},
    report::{Report, Round},
};
use crate::{rng::SeededRng, run::say, slowdown::Slowdown, verdict::CheckResult};

/// Valkey must keep the writes that are at least this much older than a fault.
const REPLICATION_TIME: Duration = Duration::from_secs(1);
/// Longest time without a page at a working node while other nodes fail.
const PAGE_GAP_MAX: Duration = Duration::from_secs(5);
/// How often a fault is tried if it misses its moment. The first primary gets a copy instead of a rewind.
const ATTEMPTS: usize = 3;

/// The state between rounds.
pub(super) struct Rounds<'a> {
    data: &'a mut DataBed,
    report: &'a mut Report,
    primaries: [Primary; 2],
    timelines: Timelines,
    /// The numbers that Valkey had at the last check, and must keep.
    kept: Vec<u64>,
    slowdown: Slowdown,
}

impl<'a> Rounds<'a> {
    /// Waits until all standbys follow their primaries.
    pub(super) async fn start(data: &'a mut DataBed, report: &'a mut Report) -> Result<Self> {
        let primaries = data.settle().await?;
        for host in &data.hosts {
            host.delete_old_data()?;
        }
        let timelines = Timelines::default();
        let slowdown = Slowdown::watch();
        Ok(Self { data, report, primaries, timelines, kept: vec![1], slowdown })
    }

    /// Runs each fault once, and continues until Postgres has had this number of failovers.
    pub(super) async fn run(&mut self, faults: &[Fault], failovers: usize, seed: u64) -> Result<()> {
        let mut rng = SeededRng::new(seed);
        let mut order = faults.to_vec();
        rng.shuffle(&mut order);
        for fault in &order {
            for _ in 0..ATTEMPTS {
                self.round(*fault, &mut rng).await.with_context(|| fault.name())?;
                if self.report.rounds.last().is_some_and(|round| !round.is_missed) {
                    break;
                }
            }
        }
        while self.report.failovers() < failovers {
            let before = self.report.failovers();
            rng.shuffle(&mut order);
            for fault in &order {
                let is_chosen = rng.random_bool(0.3) || fault.causes_failover();
                if is_chosen && self.report.failovers() < failovers {
                    self.round(*fault, &mut rng).await.with_context(|| fault.name())?;
                }
            }
            ensure!(self.report.failovers() > before, "the faults have not changed the primary");
        }
        self.check_standbys().await
    }

    async fn round(&mut self, fault: Fault, rng: &mut SeededRng) -> Result<()> {
        let began = Instant::now();
        let before = self.primaries;
        let damage = Box::pin(Injector::new(self.data, before).run(fault, rng)).await?;
        self.primaries = self.data.settle().await?;
        let ended = Instant::now();
        let [interruption, valkey_interruption] = Kind::ALL.map(|kind| {
            let mut results = self.data.results.lock();
            checks::longest_gap(results.of(kind).acknowledged.iter().map(|(at, _)| *at), began, ended)
        });
        let mut round = Round {
            fault,
            is_missed: damage.is_missed,
            is_failover: before[0].host != self.primaries[0].host,
            is_valkey_failover: before[1].host != self.primaries[1].host,
            interruption,
            valkey_interruption,
            rewinds: 0,
            copies: 0,
        };
        for host in &self.data.hosts {
            let (rewinds, copies) = host.delete_old_data()?;
            (round.rewinds, round.copies) = (round.rewinds + rewinds, round.copies + copies);
        }
        self.report.rounds.push(round);
        let [old, new] = [before[0].host, self.primaries[0].host].map(|host| &self.data.hosts[host].name);
        say(&format!(
            "round {}, {}: Postgres {old} to {new} (epoch {}), {interruption:.1?} without commits, complete after {:.1?}",
            self.report.rounds.len(),
            fault.name(),
            self.primaries[0].epoch,
            ended - began,
        ));
        let slowdown = self.slowdown.between(began, ended);
        if let Some(limit) = fault.interruption_max() {
            self.check_time(fault, "no commit was acknowledged", (interruption, limit), slowdown);
        }
        self.check_visits(fault, &damage.nodes, (began, ended), slowdown);
        if fault == Fault::RestartNode && before != self.primaries {
            self.report.add(CheckResult::False, "restart-node: the restart of a node caused a failover");
        }
        for kind in Kind::ALL {
            let writes = std::mem::take(&mut self.data.results.lock().of(kind).direct);
            ensure!(!writes.is_empty(), "no probe could write to {kind}");
            if !fault.allows_two_primaries() {
                checks::one_primary(&writes).map_err(|text| anyhow!("{kind} had two primaries: {text}"))?;
            }
        }
        self.check_postgres().await?;
        self.check_valkey(fault).await
    }

    /// Reports a time above its limit. The result is unknown if a busy host explains it.
    fn check_time(&mut self, fault: Fault, what: &str, (time, limit): (Duration, Duration), slowdown: f64) {
        if time > limit {
            let verdict =
                if time > limit.mul_f64(slowdown) { CheckResult::False } else { CheckResult::Unknown };
            let text = format!(
                "{}: {what} for {time:.1?}; the limit is {limit:?}, and this host was {slowdown:.1} times slower than an idle one",
                fault.name()
            );
            self.report.add(verdict, &text);
        }
    }

    fn check_visits(
        &mut self,
        fault: Fault,
        lost: &[usize],
        (began, ended): (Instant, Instant),
        slowdown: f64,
    ) {
        let visits = std::mem::take(&mut self.data.results.lock().visits);
        self.report.visits += visits.len();
        for node in (0..self.data.hosts.len()).filter(|node| !lost.contains(node)) {
            let name = self.data.bed.names(&[node]);
            let own = || visits.iter().filter(|visit| visit.node == node && visit.sent >= began);
            let pages = own().filter(|visit| visit.problem.is_none()).map(|visit| visit.sent);
            let gap = checks::longest_gap(pages, began, ended);
            self.check_time(fault, &format!("{name} served no page"), (gap, PAGE_GAP_MAX), slowdown);
            // The loss of a node can fail a request with or without databases.
            if let Some(problem) = own().find_map(|visit| visit.problem.as_ref()).filter(|_| lost.is_empty())
            {
                let text = format!("{}: {name} failed the request of a visitor: {problem}", fault.name());
                self.report.add(CheckResult::False, &text);
            }
        }
    }

    /// Returns the numbers that a server has.
    async fn stored(&self, kind: Kind, host: usize) -> Result<Vec<u64>> {
        let request = match kind {
            Kind::Postgres => "SELECT n FROM public.numbers",
            Kind::Valkey => "SMEMBERS numbers",
        };
        let values = load::ask(kind, &self.data.hosts[host], request).await;
        values.with_context(|| format!("reading from {kind}"))?.iter().map(|it| Ok(it.parse()?)).collect()
    }

    async fn check_rows(&mut self, host: usize) -> Result<()> {
        let acknowledged: Vec<u64> =
            self.data.results.lock().of(Kind::Postgres).acknowledged.iter().map(|(_, it)| *it).collect();
        self.report.commits = acknowledged.len();
        checks::stored_once(&acknowledged, self.stored(Kind::Postgres, host).await?)
            .map_err(|text| anyhow!("Postgres on {}: {text}", self.data.hosts[host].name))
    }

    async fn check_postgres(&mut self) -> Result<()> {
        let primary = self.primaries[0].host;
        self.check_rows(primary).await?;
        // The first timeline has no file.
        let query = format!(
            "SELECT t, pg_read_file('pg_wal/' || t || '.history', 0, 1000000, true) FROM {TIMELINE} t"
        );
        let values = load::ask(Kind::Postgres, &self.data.hosts[primary], &query).await?;
        let (timeline, history) = values.first().zip(values.get(1)).context("Postgres has no timeline")?;
        self.timelines.add(u32::from_str_radix(timeline, 16)?, history).map_err(|text| anyhow!(text))
    }

    async fn check_valkey(&mut self, fault: Fault) -> Result<()> {
        let required = std::mem::take(&mut self.kept);
        let old: BTreeSet<u64> = {
            let mut results = self.data.results.lock();
            let all = results.of(Kind::Valkey).acknowledged.iter();
            all.filter(|(at, _)| at.elapsed() > REPLICATION_TIME).map(|(_, number)| *number).collect()
        };
        let stored = self.stored(Kind::Valkey, self.primaries[1].host).await?;
        self.kept = stored.iter().copied().filter(|number| old.contains(number)).collect();
        // Valkey has its data only in memory.
        if fault == Fault::RestartAll {
            return Ok(());
        }
        checks::stored_once(&required, stored).map_err(|text| anyhow!("Valkey: {text}"))
    }

    /// Ends the load, and checks that every server of Postgres gets all rows.
    async fn check_standbys(&mut self) -> Result<()> {
        self.data.workers.clear();
        let until = Instant::now() + RECOVERY_TIMEOUT;
        for host in 0..self.data.hosts.len() {
            while let Err(error) = self.check_rows(host).await {
                ensure!(Instant::now() < until, "{error:#}");
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
