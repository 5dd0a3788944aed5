//! The pending deadlines of a resource.

use super::{Fact, history::History};
use crate::{
    model::{Key, deadline::Deadline, record::Resource},
    state::ClusterState,
    values::sort,
};

/// Returns the pending deadlines that include a resource or one of its targets, the earliest first.
pub(super) fn of_resource<'a>(state: &'a ClusterState, resource: &Resource) -> Vec<&'a Deadline> {
    let includes = |deadline: &&Deadline| {
        let targets = state.targets_of(resource.id).map(|target| Key::Target(target.id));
        targets.chain([Key::Resource(resource.id)]).any(|key| deadline.object(&key).is_some())
    };
    let mut found: Vec<&Deadline> = state.deadlines().pending.values().filter(includes).collect();
    sort::by_key(&mut found, |deadline| deadline.until);
    found
}

pub(super) fn describe(deadline: &Deadline) -> String {
    format!("temporary change {} is pending until {}", deadline.id, deadline.until)
}

pub(super) fn facts(history: &History<'_>, resource: &Resource) -> Vec<Fact> {
    let pending = of_resource(history.state, resource).into_iter();
    pending.map(|deadline| history.org_fact(describe(deadline), [history.get(deadline.revision)])).collect()
}
