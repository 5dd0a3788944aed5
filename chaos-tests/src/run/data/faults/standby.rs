//! Faults in which a standby of Postgres seems able to replace the primary, which then fails.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use pangolin_core::model::database::Kind;
use tokio::time::sleep;

use super::{Fault, Injector, POLL_INTERVAL, Part, RECOVERY_TIMEOUT, UnitId, load};
use crate::rng::SeededRng;

/// How long the answer of the other standby is delayed, so that the first answer is the wrong one.
const HEAD_START: Duration = Duration::from_secs(2);
/// Any name is valid for a copy of the locale C.
const LOCALE: &str = "xx_XX.UTF-8";

fn unit(host: usize, part: Part) -> UnitId {
    UnitId { host, kind: Kind::Postgres, part }
}

impl Injector<'_> {
    /// Causes one of these faults, waits for the failover, and repairs both.
    pub(super) async fn fail_with_unfit_standby(&mut self, fault: Fault, rng: &mut SeededRng) -> Result<()> {
        let primary = self.primaries[0].host;
        let standbys: Vec<usize> = (0..self.data.hosts.len()).filter(|host| *host != primary).collect();
        // With equal data, the first standby is chosen.
        let unfit = standbys[0];
        let others = &standbys[1..];
        let mut queries = tokio::task::JoinSet::new();
        match fault {
            Fault::PromoteByHand => self.promote_by_hand(unfit, rng).await?,
            Fault::MissingLocale => {
                others
                    .iter()
                    .chain([&primary])
                    .try_for_each(|host| self.data.hosts[*host].add_locale(LOCALE))?;
                self.run_statement(
                    primary,
                    &format!("CREATE DATABASE local TEMPLATE template0 LOCALE '{LOCALE}'"),
                )
                .await?;
                self.wait_until_excluded(unfit).await?;
            }
            _ => {
                for host in &standbys {
                    let connection = self.data.hosts[*host].postgres().await.map_err(anyhow::Error::msg)?;
                    connection.query("BEGIN; TABLE public.report").await.map_err(anyhow::Error::msg)?;
                    queries.spawn(async move { connection.query("SELECT pg_sleep(600)").await });
                }
                self.run_statement(primary, "TRUNCATE public.report").await?;
                sleep(Duration::from_secs(1)).await;
            }
        }
        // Without another standby, the primary must return.
        let server = unit(primary, Part::Server);
        if others.is_empty() && fault != Fault::LongQuery {
            self.data.supervisor.crash(&[server]);
        } else {
            self.data.supervisor.disable(&[server]);
            self.damage.units.push(server);
        }
        if fault == Fault::PromoteByHand {
            let agents: Vec<UnitId> = others.iter().map(|host| unit(*host, Part::Agent)).collect();
            self.data.supervisor.pause(&agents);
            self.data.supervisor.restore(&[unit(unfit, Part::Agent)]);
            sleep(HEAD_START).await;
            self.data.supervisor.restore(&agents);
        }
        self.wait_for_failover(&[Kind::Postgres], unfit).await?;
        let next = self.data.primary(Kind::Postgres, unfit, false).await?.host;
        ensure!(next != unfit || fault == Fault::LongQuery, "{} was promoted", self.name(unfit));
        if fault == Fault::MissingLocale {
            self.run_statement(next, "DROP DATABASE local").await?;
            self.data.hosts.iter().try_for_each(|host| host.remove_locale(LOCALE))?;
        }
        self.repair()
    }

    async fn promote_by_hand(&self, host: usize, rng: &mut SeededRng) -> Result<()> {
        self.data.supervisor.disable(&[unit(host, Part::Agent)]);
        self.wait_until_excluded(host).await?;
        self.run_statement(host, "SELECT pg_promote()").await?;
        self.run_statement(host, "CREATE TABLE public.by_hand AS SELECT generate_series(1, 50000)").await?;
        // After a restart, only the timeline shows what has happened.
        if rng.random_bool(0.5) {
            self.data.supervisor.crash(&[unit(host, Part::Server)]);
            let until = Instant::now() + RECOVERY_TIMEOUT;
            let is_standby = async || {
                load::ask(Kind::Postgres, &self.data.hosts[host], "SELECT pg_is_in_recovery()").await
            };
            while !is_standby().await.is_ok_and(|values| values == ["t"]) {
                ensure!(Instant::now() < until, "Postgres on {} does not start again", self.name(host));
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn run_statement(&self, host: usize, statement: &str) -> Result<()> {
        let running = async { self.data.hosts[host].postgres().await?.query(statement).await };
        tokio::time::timeout(RECOVERY_TIMEOUT, running).await?.map(drop).map_err(anyhow::Error::msg)
    }

    /// Waits until a failover no longer needs the answer of a standby.
    async fn wait_until_excluded(&self, host: usize) -> Result<()> {
        let until = Instant::now() + RECOVERY_TIMEOUT;
        let name = self.name(host);
        let client = self.data.bed.cluster.nodes[host].client();
        loop {
            let status: pangolin_wire::DatabaseStatus = client.get("/database/postgres").await?;
            if !status.commits_wait_for.contains(&name) && status.primary_is_current {
                // The primary confirms the change with its next reports.
                sleep(HEAD_START).await;
                return Ok(());
            }
            ensure!(Instant::now() < until, "commits still wait for {name}");
            sleep(POLL_INTERVAL).await;
        }
    }
}
