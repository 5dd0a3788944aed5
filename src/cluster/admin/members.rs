//! Changes of the membership that an operator requests: a node leaves, a learner becomes a voter, the cluster is disbanded.

use std::time::Duration;

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, MembershipPort};
use pangolin_core::{
    Body, Cause, ClusterState, Fence, NodeId, Object, Refusal, RequestId, Slug, model::record::AdminState,
};
use pangolin_raft::Proposal;
use pangolin_wire::Code;
use tokio::time::Instant;

use super::{
    backend::ApiBackend,
    requests::{AdminRequest, AdminResponse, OPERATION_TIMEOUT, RETRY},
};

/// How long after the cluster was disbanded its last node can leave without another confirmation.
const LAST_LEAVES_WITHIN: Duration = Duration::from_secs(60);

impl MembershipPort for ApiBackend {
    fn leave(
        &self,
        node: Option<NodeId>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(self.remove_node(node.unwrap_or(self.ctx.node), cause, request))
    }

    fn promote(
        &self,
        node: NodeId,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(self.promote_learner(node, cause, request))
    }

    fn disband(
        &self,
        cluster: Slug,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(self.disband_to_this(cluster, cause, request))
    }

    fn transfer_leader(
        &self,
        to: Option<NodeId>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<NodeId, ApiFailure>> {
        Box::pin(self.request_leader_transfer(to, cause, request))
    }

    fn finish_upgrade(&self, cause: Cause) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(self.request_upgrade_end(cause))
    }
}

impl ApiBackend {
    /// Removes a node. Once the log contains the request, this is a task of the leader, and it continues if the client
    /// disconnects or the leader changes. The last node can leave only if the cluster has just been disbanded.
    async fn remove_node(&self, node: NodeId, cause: Cause, request: RequestId) -> Result<(), ApiFailure> {
        let state = self.ctx.cluster.state();
        let is_confirmed = || self.disbanded.lock().is_some_and(|at| at.elapsed() < LAST_LEAVES_WITHIN);
        if node == self.ctx.node && state.nodes().keys().eq([&node]) && is_confirmed() {
            self.left.send_replace(true);
            return Ok(());
        }
        let wanted = state.nodes().get(&node).map(|node| node.admin);
        if wanted.is_some_and(|admin| admin != AdminState::Leaving) && !self.ctx.peers.is_disowned() {
            if state.history().outcome_of(request).is_none() {
                self.check_on_leader(AdminRequest::CheckRemoval(node), node).await?;
            }
            self.propose(request, cause, Body::NodeAdmin { node, admin: AdminState::Leaving }).await?;
        }
        // A removed node does not receive the log entry about it, because the others refuse its connections.
        let is_gone = move |this: &Self, state: &ClusterState| {
            !state.nodes().contains_key(&node) || (node == this.ctx.node && this.ctx.peers.is_disowned())
        };
        self.wait_until(
            &format!("node {node} will leave the cluster"),
            Some(AdminRequest::CheckRemoval(node)),
            is_gone,
        )
        .await?;
        if node == self.ctx.node {
            self.left.send_replace(true);
        }
        Ok(())
    }

    /// Makes a learner a voter.
    async fn promote_learner(
        &self,
        node: NodeId,
        cause: Cause,
        request: RequestId,
    ) -> Result<(), ApiFailure> {
        if self.ctx.cluster.state().history().outcome_of(request).is_none() {
            self.check_on_leader(AdminRequest::CheckPromotion(node), node).await?;
        }
        self.propose(request, cause, Body::NodePromoted(node)).await?;
        let votes = move |this: &Self, _: &ClusterState| this.ctx.cluster.status().voters.contains(&node);
        self.wait_until(
            &format!("node {node} will become a voter"),
            Some(AdminRequest::CheckPromotion(node)),
            votes,
        )
        .await
    }

    /// Removes all other nodes. `name` is the name of the cluster, as confirmation.
    async fn disband_to_this(&self, name: Slug, cause: Cause, request: RequestId) -> Result<(), ApiFailure> {
        let state = self.ctx.cluster.state();
        let cluster = state.cluster().ok_or_else(|| ApiFailure::from(Refusal::NoCluster))?;
        if cluster.name != name {
            return Err(ApiFailure::new(
                Code::Conflict,
                format!("this is the cluster {}, not {name}: nothing was changed", cluster.name),
            ));
        }
        self.propose(request, cause, Body::Disbanded { survivor: self.ctx.node }).await?;
        let alone = |this: &Self, state: &ClusterState| {
            state.nodes().keys().eq([&this.ctx.node])
                && this.ctx.cluster.status().voters.iter().eq([&this.ctx.node])
        };
        self.wait_until("the cluster is being disbanded", None, alone).await?;
        *self.disbanded.lock() = Some(Instant::now());
        Ok(())
    }

    /// Has the leader check whether an operation on `node` is possible.
    async fn check_on_leader(&self, request: AdminRequest, node: NodeId) -> Result<(), ApiFailure> {
        match self.run_on_leader(&request).await? {
            AdminResponse::Fine => Ok(()),
            AdminResponse::NotFound => Err(ApiFailure::not_found(&Object::Node(node))),
            AdminResponse::Refused(reason) => Err(ApiFailure::new(Code::Conflict, reason)),
            _ => Err(ApiFailure::internal("the leader returned an unexpected response")),
        }
    }

    /// Proposes a change, unless the log already contains this request.
    pub(super) async fn propose(
        &self,
        request: RequestId,
        cause: Cause,
        body: Body,
    ) -> Result<(), ApiFailure> {
        let known = self.ctx.cluster.state().history().outcome_of(request);
        let outcome = match known {
            Some((_, outcome)) => outcome,
            None => {
                let proposal = Proposal { request: Some(request), cause, fence: Fence::None, body };
                self.ctx.cluster.propose(proposal).await?.outcome
            }
        };
        outcome.into_result()?;
        Ok(())
    }

    /// Waits until the leader has completed an operation. The operation continues after a timeout, also with another
    /// leader. `request` finds out the reason for a delay.
    async fn wait_until(
        &self,
        what: &str,
        request: Option<AdminRequest>,
        is_done: impl Fn(&Self, &ClusterState) -> bool,
    ) -> Result<(), ApiFailure> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        while !is_done(self, &self.ctx.cluster.state()) {
            if Instant::now() < deadline {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            let reason = match request {
                Some(request) => match self.send_to_leader(&request).await {
                    Ok(AdminResponse::Refused(reason) | AdminResponse::NotYet(reason)) => {
                        format!(": {reason}")
                    }
                    Err(error) => format!(": {error}"),
                    Ok(_) => String::new(),
                },
                None => String::new(),
            };
            let failure =
                ApiFailure::new(Code::NotVisibleYet, format!("{what}, but this is not finished yet{reason}"));
            return Err(failure.hint(
                "The cluster continues automatically. To see the progress, run `pangolinctl status`.",
            ));
        }
        Ok(())
    }
}
