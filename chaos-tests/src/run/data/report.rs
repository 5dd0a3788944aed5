//! The result of a run of the profile `data`.

use std::time::Duration;

use clap::ValueEnum as _;
use serde_json::{Value, json};

use super::faults::Fault;
use crate::{
    run::{quantile, say},
    verdict::CheckResult,
};

/// The measurements of one fault.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) fault: Fault,
    /// The fault has missed its moment.
    pub(super) is_missed: bool,
    /// Another host has become the primary of Postgres.
    pub(super) is_failover: bool,
    pub(super) is_valkey_failover: bool,
    /// The longest time without an acknowledged commit.
    pub(super) interruption: Duration,
    pub(super) valkey_interruption: Duration,
    pub(super) rewinds: usize,
    pub(super) copies: usize,
}

/// What a run has measured and detected.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) rounds: Vec<Round>,
    /// Number of acknowledged rows in Postgres.
    pub(super) commits: usize,
    /// Number of requests for the published page.
    pub(super) visits: usize,
    problems: Vec<(CheckResult, String)>,
}

impl Report {
    /// Adds a problem, and prints it.
    pub(super) fn add(&mut self, verdict: CheckResult, text: &str) {
        say(&format!("problem: {text}"));
        self.problems.push((verdict, text.to_owned()));
    }

    pub(super) fn verdict(&self) -> CheckResult {
        self.problems.iter().map(|(verdict, _)| *verdict).max().unwrap_or(CheckResult::True)
    }

    fn sum(&self, value: impl Fn(&Round) -> usize) -> usize {
        self.rounds.iter().map(value).sum()
    }

    pub(super) fn failovers(&self) -> usize {
        self.sum(|round| round.is_failover.into())
    }

    /// Returns the table of all faults and the totals, as Markdown.
    pub(super) fn text(&self) -> String {
        let mut text = format!(
            "| {:<21} | Rounds | Failovers | Median | Maximum | Valkey: failovers | Maximum |\n|{}\n",
            "Fault",
            "---|".repeat(7)
        );
        for fault in Fault::value_variants() {
            let rounds: Vec<&Round> = self.rounds.iter().filter(|round| round.fault == *fault).collect();
            let Some(valkey_max) = rounds.iter().map(|round| round.valkey_interruption).max() else {
                continue;
            };
            let mut times: Vec<u64> = rounds.iter().map(|it| it.interruption.as_millis() as u64).collect();
            times.sort_unstable();
            let [median, max] = [50, 100].map(|share| quantile(&times, share) as f64 / 1000.0);
            text += &format!(
                "| {:<21} | {:>6} | {:>9} | {median:>4.1} s | {max:>5.1} s | {:>17} | {:>5.1} s |\n",
                fault.name(),
                rounds.len(),
                rounds.iter().filter(|round| round.is_failover).count(),
                rounds.iter().filter(|round| round.is_valkey_failover).count(),
                valkey_max.as_secs_f64(),
            );
        }
        text += &format!(
            "\nThe times are the longest gaps between acknowledged writes.\n\
             Postgres: {} failovers, {} acknowledged commits, {} rewinds, {} copies. Visitors: {} requests.\n",
            self.failovers(),
            self.commits,
            self.sum(|round| round.rewinds),
            self.sum(|round| round.copies),
            self.visits,
        );
        for (verdict, problem) in &self.problems {
            text += &format!("\n- {verdict}: {problem}");
        }
        text + &format!("\nverdict: {}\n", self.verdict())
    }

    pub(super) fn json(&self) -> Value {
        let problems: Vec<&String> = self.problems.iter().map(|(_, text)| text).collect();
        let figures = json!({
            "rounds": self.rounds.len(),
            "failovers": self.failovers(),
            "valkeyFailovers": self.sum(|round| round.is_valkey_failover.into()),
            "commits": self.commits,
            "rewinds": self.sum(|round| round.rewinds),
            "copies": self.sum(|round| round.copies),
            "visits": self.visits,
        });
        json!({ "verdict": self.verdict(), "problems": problems, "figures": figures })
    }
}
