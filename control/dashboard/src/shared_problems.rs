//! Lets pages of users with equal rights share the list of problems. Every page needs it, and it depends on all resources.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pangolin_core::{
    Revision, Slug,
    state::{recent::Recent, rights::Right},
};
use pangolin_wire::{Failure, ProblemList, endpoints::GetProblems};
use tokio::sync::Mutex;

use super::{api::ApiCall, context::PageContext, live::NodeStates};

/// How long a large cluster uses a list again, unless the state changes.
const LIFETIME: Duration = Duration::from_secs(1);
/// The same while a node is lost, because the list then changes with each report.
const LIFETIME_IN_FAILURE: Duration = Duration::from_millis(250);

/// Recent lists by revision, nodes, and the rights for the cluster and for organisations.
pub(super) type SharedProblems =
    Recent<(Revision, NodeStates, Option<Right>, BTreeMap<Slug, Right>), Mutex<Option<Arc<ProblemList>>>>;

/// Returns the response to `GET /problems`. `revision` is the one at which the user had the rights in `ctx`.
pub(super) async fn get(ctx: &PageContext, revision: Option<Revision>) -> Result<Arc<ProblemList>, Failure> {
    let dashboard = &ctx.dashboard;
    let is_current = |revision: &Revision| dashboard.cluster.state().revision() == *revision;
    if let Some(revision) = revision.filter(|_| dashboard.cluster.state().is_large()) {
        let nodes = NodeStates::of(dashboard);
        let lifetime = if nodes.has_failure() { LIFETIME_IN_FAILURE } else { LIFETIME };
        let key = (revision, nodes, ctx.caller.cluster, ctx.caller.orgs.clone());
        let slot = dashboard.problems.slot(key, pangolin_host::clock::now(), lifetime);
        let mut known = slot.lock().await;
        if is_current(&revision) {
            if let Some(list) = &*known {
                return Ok(list.clone());
            }
            let reply = ctx.call(ApiCall::to(&GetProblems, &Default::default())).await?;
            let list: Arc<ProblemList> = Arc::new(reply.data()?);
            // At another revision, the user might have more rights than those in the key.
            *known = (reply.revision() == Some(revision)).then(|| list.clone());
            return Ok(list);
        }
    }
    ctx.get(GetProblems).await.map(Arc::new)
}
