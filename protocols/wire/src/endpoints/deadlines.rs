//! Temporary changes.

use super::{declaration::endpoints, parameter::query};
use crate::{DeadlineInfo, DeadlineList, MoveDeadline};

query! {
    /// Selects temporary changes.
    #[derive(Default)]
    DeadlineQuery {
        /// Also list the latest changes that were reverted or kept.
        "ended" ended: Option<bool>,
    }
}

endpoints! {
    /// List the temporary changes that you can read.
    GetDeadlines = GET "/deadlines" { permission: AnyKey, query: DeadlineQuery, response: 200 DeadlineList }
    /// Make a temporary change permanent.
    /// This is refused after its deadline. If the change gives access, a session needs a recent sign-in.
    PostDeadlineKeep(id: u64) = POST "/deadline/{deadlineId}/keep" { permission: AnyKey, response: 200 DeadlineInfo }
    /// Revert a temporary change now.
    /// If the revert gives access, a session needs a recent sign-in.
    PostDeadlineRevert(id: u64) = POST "/deadline/{deadlineId}/revert"
        { permission: AnyKey, response: 200 DeadlineInfo }
    /// Move the deadline of a temporary change.
    /// This is refused after its deadline. If access then lasts longer or starts earlier, a session needs a recent sign-in.
    PostDeadline(id: u64) = POST "/deadline/{deadlineId}"
        { permission: AnyKey, body: MoveDeadline, response: 200 DeadlineInfo }
}
