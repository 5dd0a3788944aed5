//! A bad connection between one node and all other hosts.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::LocalBoxFuture;

use super::fault::{Fault, StartedFault};
use crate::{
    rng::SeededRng,
    testbed::bed::TestBed,
    wire::{Quality, Wire},
};

/// Kind of problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkProblem {
    Delay,
    Loss,
    Reorder,
}

pub(super) fn create(problem: LinkProblem, rng: &mut SeededRng) -> Box<dyn Fault> {
    let ms = |ms: usize| Duration::from_millis(ms as u64);
    let quality = match problem {
        LinkProblem::Delay => {
            let delay = ms(5 + rng.below(146));
            Quality { delay, jitter: delay / 2, ..Quality::default() }
        }
        LinkProblem::Loss => Quality { loss: 0.01 + 0.19 * rng.fraction(), ..Quality::default() },
        LinkProblem::Reorder => {
            Quality { delay: ms(10), jitter: ms(20), overtaking: 0.25, ..Quality::default() }
        }
    };
    Box::new(Link { problem, quality, seed: rng.number(), wire: None })
}

struct Link {
    problem: LinkProblem,
    quality: Quality,
    seed: u64,
    wire: Option<(usize, Wire)>,
}

impl Link {
    fn start(&mut self, bed: &mut TestBed) -> Result<Option<StartedFault>> {
        // A node can have only one bad connection at a time.
        let free: Vec<usize> =
            bed.members().into_iter().filter(|position| !bed.bad_links.contains(position)).collect();
        let Some(victim) = SeededRng::new(self.seed).choose(&free).copied() else { return Ok(None) };
        let wire = bed.virtual_network.wire(victim)?;
        wire.set_quality(self.quality);
        bed.bad_links.insert(victim);
        self.wire = Some((victim, wire));
        let Quality { delay, jitter, loss, overtaking, .. } = self.quality;
        let detail = match self.problem {
            LinkProblem::Delay => format!("delay of {delay:?} to {:?} in each direction", delay + jitter),
            LinkProblem::Loss => format!("{:.1} % loss in each direction", loss * 100.0),
            LinkProblem::Reorder => format!("{:.0} % of the frames out of order", overtaking * 100.0),
        };
        StartedFault::new(vec![victim], format!("connection of {}: {detail}", bed.names(&[victim])))
    }
}

impl Fault for Link {
    fn begin<'a>(
        &'a mut self,
        _: u64,
        bed: &'a mut TestBed,
    ) -> LocalBoxFuture<'a, Result<Option<StartedFault>>> {
        Box::pin(async move { self.start(bed) })
    }

    fn evidence(&mut self, _: &mut TestBed) -> Result<Option<String>> {
        let Some((_, wire)) = &self.wire else { return Ok(None) };
        let passed = wire.passed();
        let (what, count) = match self.problem {
            LinkProblem::Delay => ("are delayed", passed.delayed),
            LinkProblem::Loss => ("are lost", passed.lost),
            LinkProblem::Reorder => ("are out of order", passed.overtook),
        };
        Ok((count > 0 && passed.frames > 0).then(|| format!("frames are forwarded, and some {what}")))
    }

    fn end<'a>(&'a mut self, bed: &'a mut TestBed) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some((victim, wire)) = self.wire.take() else { return Ok(()) };
            drop(wire);
            bed.bad_links.remove(&victim);
            bed.virtual_network.remove_wire(victim)
        })
    }
}
