//! Ends the sessions that need no command of a person: the idle ones of administrators and viewers, and the expired ones that their
//! identity provider can't confirm. The leader does this, with the activity that all nodes report.

use std::time::Duration;

use pangolin_core::{
    Actor, Body, Cause, ClusterState, Fence, Timestamp,
    model::access::{AccountChange, OidcChange},
    state::rights::Rights,
};
use pangolin_raft::{EffectiveCluster, Proposal};

use super::SessionActivity;
use crate::clock;

/// A session can outlast its limit by this time.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(super) async fn end_idle_sessions(cluster: &EffectiveCluster, activity: &SessionActivity) {
    // A session without a known use might have been used just before all nodes have restarted.
    let started = clock::now();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let status = cluster.status();
        if status.leader != Some(status.node) {
            continue;
        }
        let state = cluster.effective_state();
        let idle =
            idle_sessions(&state, activity, started).into_iter().map(|body| (body, "the session was idle"));
        let expired = expired_sessions(&state, cluster.corrected_clock()).into_iter();
        for (body, reason) in
            idle.chain(expired.map(|body| (body, "the session of an identity provider has expired")))
        {
            let cause = Cause::new(Actor::Leader(status.node), reason);
            if cluster.propose(Proposal { request: None, cause, fence: Fence::None, body }).await.is_err() {
                break;
            }
        }
    }
}

/// Returns the commands that end the idle sessions.
fn idle_sessions(state: &ClusterState, activity: &SessionActivity, started: Timestamp) -> Vec<Body> {
    let Some(limit) = state.cluster_spec().and_then(|spec| spec.idle_limit_seconds) else {
        return Vec::new();
    };
    let now = clock::now();
    let mut bodies = Vec::new();
    for (&(user, id), session) in state.accounts().sessions.iter().filter(|(_, session)| session.until > now)
    {
        let used = activity.get((user, id)).map_or(started, |(last, _)| last.at).max(session.created);
        if now.since(used).as_secs() < u64::from(limit) || Rights::of(state, &Actor::User(user)).is_empty() {
            continue;
        }
        bodies.push(Body::Oidc(Box::new(OidcChange::SessionIdle { user, id })));
    }
    bodies
}

/// Returns the commands that end the [unchecked sessions](ClusterState::unchecked_expired_sessions) at applications.
fn expired_sessions(state: &ClusterState, now: Timestamp) -> Vec<Body> {
    let sessions = state.unchecked_expired_sessions(now).into_iter();
    sessions
        .map(|(user, id)| Body::Account(Box::new(AccountChange::SessionsEnded { user, id: Some(id) })))
        .collect()
}
