//! Limits the time that summaries take. The result depends on no clock, so all nodes find the same one.

use crate::access::org_rules::SharedOrgRules;

/// Most steps for the summary of one resource, or for its dead rules. A step is about one comparison of two values.
pub const SUMMARY_WORK_MAX: usize = 200_000;
/// Most steps for all resources of a list together.
const LIST_WORK_MAX: usize = 10 * SUMMARY_WORK_MAX;

/// The steps that are left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Work {
    left: usize,
    /// The summaries of a list parse the rules of each organisation only once.
    pub(super) org_rules: SharedOrgRules,
}

impl Work {
    fn with(left: usize) -> Self {
        Self { left, org_rules: SharedOrgRules::default() }
    }

    /// Returns the limit for one resource.
    #[must_use]
    pub fn for_resource() -> Self {
        Self::with(SUMMARY_WORK_MAX)
    }

    /// Returns the limit that the resources of a list share.
    #[must_use]
    pub fn for_list() -> Self {
        Self::with(LIST_WORK_MAX)
    }

    /// Returns the number of steps that are left.
    #[must_use]
    pub fn left(&self) -> usize {
        self.left
    }

    /// Counts steps. `None`: the limit is reached.
    pub(super) fn spend(&mut self, steps: usize) -> Option<()> {
        let has_enough = steps <= self.left;
        self.left = self.left.saturating_sub(steps);
        has_enough.then_some(())
    }

    /// Runs a task with at most `limit` of the steps that are left.
    pub(super) fn within<T>(&mut self, limit: usize, task: impl FnOnce(&mut Self) -> T) -> T {
        let share = limit.min(self.left);
        let mut part = Self::with(share);
        let result = task(&mut part);
        self.left -= share - part.left;
        result
    }
}
