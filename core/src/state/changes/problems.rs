//! Problems that have started or ended.

use super::{Changes, Difference, differences};
use crate::model::decision::ChangeKind;

impl Changes<'_> {
    pub(super) fn problems(&mut self) {
        let before = self.before;
        let after = self.after;
        for Difference { old, new, .. } in differences(&before.problems.open, &after.problems.open) {
            let Some(problem) = new.or(old).map(|record| &record.problem) else { continue };
            let summary = problem.summary.clone();
            let cause = problem.cause.clone();
            let what = match new {
                Some(_) => ChangeKind::ProblemStarted { summary, cause },
                None => ChangeKind::ProblemEnded { summary },
            };
            self.push(problem.subject.clone(), what);
        }
    }
}
