//! A date that is a year ahead. One node starts with it, and must return without an operator. Or all nodes have it, and the
//! cluster must report its time until an operator resets it.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures_util::future::LocalBoxFuture;
use pangolin_wire::ProblemList;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::fault::{Fault, STEP_TIMEOUT, StartedFault};
use crate::{rng::SeededRng, testbed::bed::TestBed};

/// Error of the clock, in seconds. Nodes renew their certificates at this date.
const YEAR: i64 = 365 * 86_400;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn create(on_all: bool, rng: &mut SeededRng) -> Box<dyn Fault> {
    Box::new(DateAhead { on_all, seed: rng.number(), victims: Vec::new(), before: 0 })
}

struct DateAhead {
    on_all: bool,
    seed: u64,
    victims: Vec<usize>,
    /// Wrong readings of the first victim's clock before the fault.
    before: u64,
}

impl DateAhead {
    fn start(&mut self, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        self.victims = bed.running();
        if !self.on_all {
            self.victims = SeededRng::new(self.seed).choose(&self.victims).copied().into_iter().collect();
        }
        let Some(first) = self.victims.first().copied() else { return Ok(None) };
        self.before = bed.controls[first].fault_counts()?.clocks_shifted;
        if !self.on_all {
            bed.kill(first)?;
        }
        for victim in &self.victims {
            bed.controls[*victim].shift_clock(YEAR)?;
        }
        if !self.on_all {
            bed.start(first)?;
        }
        StartedFault::new(
            self.victims.clone(),
            format!("the date of {} is a year ahead", bed.names(&self.victims)),
        )
    }

    async fn correct(&mut self, bed: &mut TestBed) -> Result<()> {
        for victim in std::mem::take(&mut self.victims) {
            bed.controls[victim].shift_clock(0)?;
        }
        if self.on_all {
            wait_for_time_problem(bed, true).await?;
            let client = bed.cluster.any_node()?.client();
            let until = Instant::now() + STEP_TIMEOUT;
            // The nodes need some reports until they know that all clocks are right.
            while let Err(error) = client.post::<_, Value>("/cluster/time/reset", &json!({})).await {
                ensure!(Instant::now() < until, "can't reset the time: {error}");
                sleep(POLL_INTERVAL).await;
            }
        }
        bed.wait_until_healthy(STEP_TIMEOUT).await?;
        wait_for_time_problem(bed, false).await
    }
}

/// Waits until the problem of the cluster's time exists, or does not exist.
async fn wait_for_time_problem(bed: &TestBed, exists: bool) -> Result<()> {
    let client = bed.cluster.any_node()?.client();
    let until = Instant::now() + STEP_TIMEOUT;
    loop {
        let list = client.get::<ProblemList>("/problems").await;
        let is_listed = |list: &ProblemList| list.problems.iter().any(|it| it.remedy.contains("time reset"));
        if list.as_ref().is_ok_and(|list| is_listed(list) == exists) {
            return Ok(());
        }
        ensure!(
            Instant::now() < until,
            "the problem of the cluster's time must exist: {exists}; found {list:?}"
        );
        sleep(POLL_INTERVAL).await;
    }
}

impl Fault for DateAhead {
    fn begin<'a>(
        &'a mut self,
        _: u64,
        bed: &'a mut TestBed,
    ) -> LocalBoxFuture<'a, Result<Option<StartedFault>>> {
        Box::pin(async move { self.start(bed) })
    }

    fn evidence(&mut self, bed: &mut TestBed) -> Result<Option<String>> {
        let Some(first) = self.victims.first() else { return Ok(None) };
        let shifted = bed.controls[*first].fault_counts()?.clocks_shifted;
        Ok((shifted > self.before).then(|| "the node has read the clock".to_owned()))
    }

    fn end<'a>(&'a mut self, bed: &'a mut TestBed) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(self.correct(bed))
    }
}
