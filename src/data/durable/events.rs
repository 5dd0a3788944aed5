//! Converts decisions to rows of the table `event`.
//!
//! The state keeps only recent decisions, and only a part of a very large one. Replaying the log finds the others.

use pangolin_core::{ClusterState, Decision, Revision, explain::why::Actors, model::decision::Change};
use pangolin_raft::{RaftError, offline};
use pangolin_storage::{Entry, postgres::EventRow};
use pangolin_wire::EventSubject;

/// Whether a state contains all changes after a revision.
pub(super) fn are_complete(state: &ClusterState, since: Revision) -> bool {
    let decisions = state.decisions();
    decisions.forgotten() <= since && decisions.since(since).iter().all(|decision| !decision.is_shortened())
}

/// Returns the rows for the changes after `since`. `before` is the state at that revision and the log from there, if both are
/// available. Blocks the thread.
pub(super) fn rows(
    since: Revision,
    before: Option<(&ClusterState, &[Entry])>,
    after: &ClusterState,
) -> Result<Vec<String>, RaftError> {
    let decisions = after.decisions().since(since);
    let mut rows = Vec::new();
    if decisions.is_empty() {
        return Ok(rows);
    }
    let actors = Actors::of(after);
    let mut add = |decision: &Decision, states: Option<(&ClusterState, &ClusterState)>| {
        let all =
            states.filter(|_| decision.is_shortened()).map(|(old, new)| old.all_changes_of(decision, new));
        let (changes, more) = all.as_deref().map_or((&decision.changes[..], decision.more), |all| (all, 0));
        add_rows(decision, changes, more, &actors.text(&decision.cause), &mut rows);
    };
    match (before.filter(|_| !are_complete(after, since)), &decisions[..]) {
        (Some((before, [_])), [only]) => add(only, Some((before, after))),
        (Some((before, log)), _) => {
            let mut state = before.clone();
            for entry in log {
                let old = state.clone();
                offline::replay(&mut state, entry)?;
                if let Some(decision) = state.decisions().since(old.revision()).first() {
                    add(decision, Some((&old, &state)));
                }
            }
        }
        (None, _) => {
            decisions.iter().for_each(|decision| add(decision, None));
            let up_to = after.decisions().forgotten();
            if up_to > since {
                let at =
                    decisions.iter().find(|next| next.revision > up_to).map_or(after.time(), |next| next.at);
                rows.push(EventRow::Gap { after: since, up_to, at }.encode());
            }
        }
    }
    Ok(rows)
}

fn add_rows(decision: &Decision, changes: &[Change], more: u32, author: &str, rows: &mut Vec<String>) {
    for (number, change) in changes.iter().enumerate() {
        let (kind, id) = EventSubject::kind_and_id(&change.subject.object);
        let object = (kind, id.as_deref().unwrap_or(kind));
        let unlisted = if number + 1 == changes.len() { more } else { 0 };
        rows.push(EventRow::Change { decision, number, change, object, author, unlisted }.encode());
    }
}
