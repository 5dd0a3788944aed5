//! The health and the tests of targets, and the services on the host of this node.

use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, LastCheck, StatusPort as _, TargetPort};
use pangolin_core::{
    ClusterState, NodeId, ResourceId, SiteId, TargetId,
    explain::problems::refusal_id,
    model::{
        first_page::FirstPage,
        problems::{ClusterProblem, ProblemKind},
        record::Target,
    },
};
use pangolin_host::task;
use pangolin_wire::{CertificateTest, TargetCondition, TargetState};
use tokio::time::timeout;

use super::{backend::ApiBackend, requests::RETRY, status::PROBLEMS_TIMEOUT};
use crate::watching::targets::probes::Tried;

impl TargetPort for ApiBackend {
    fn target_state(&self, state: &ClusterState, target: &Target) -> Option<TargetState> {
        let check = self.ctx.target_checks.of_target(state, target);
        let checked_at = check.and_then(|check| check.at).map(Into::into);
        let slow_ms = check.and_then(|check| check.slow_ms());
        let own = TargetState {
            checked_at,
            slow_ms,
            ..self.targets.state(state, target, self.ctx.reports.check_failure(target.id))?
        };
        // Another node might have got the visitor.
        let is_unaware = matches!(own.standing, TargetCondition::Unknown | TargetCondition::Healthy);
        if is_unaware && let Some(reason) = self.ctx.reports.failure_of(target.id) {
            return Some(TargetState {
                standing: TargetCondition::Unhealthy,
                reason,
                last_error: None,
                checked_at: None,
                slow_ms: None,
            });
        }
        Some(own)
    }

    fn last_check(&self, state: &ClusterState, resource: ResourceId) -> LastCheck {
        self.ctx.target_checks.of_resource(state, resource)
    }

    fn request_check(&self, resource: ResourceId) {
        self.ctx.target_checks.request(&self.ctx.cluster.state(), resource);
    }

    fn try_targets(&self, resource: ResourceId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(probes) = self.probes.get() else { return true };
            let Tried { have_ended, fails } = probes.try_targets(resource).await;
            // The answer must not say "works" because the report of this node is late.
            let arrival = async {
                let affects = |problem: &ClusterProblem| {
                    matches!(problem.kind, ProblemKind::Application | ProblemKind::Site)
                        && (problem.fails.contains(&resource) || problem.degrades.contains(&resource))
                };
                while fails && !self.problems().await.0.problems.iter().any(affects) {
                    tokio::time::sleep(RETRY).await;
                }
            };
            timeout(PROBLEMS_TIMEOUT, arrival).await.is_ok() && have_ended
        })
    }

    fn test_first_page(&self, resource: ResourceId) -> BoxFuture<'_, Option<FirstPage>> {
        Box::pin(async move {
            let was_refused = |target| self.ctx.findings.refused_pages.borrow().contains_key(&target);
            let had_refusal =
                self.ctx.cluster.state().targets_of(resource).any(|target| was_refused(target.id));
            let page = self.first_pages.get()?.test(resource).await?;
            // The next command must not see the problems from before the report of this node.
            let id = refusal_id(resource);
            let is_refused = page.refuses_proxy();
            let arrival = async {
                while self.problems().await.0.problems.iter().any(|problem| problem.id == id) != is_refused {
                    tokio::time::sleep(RETRY).await;
                }
            };
            if had_refusal || is_refused {
                let _ = timeout(PROBLEMS_TIMEOUT, arrival).await;
            }
            Some(page)
        })
    }

    fn test_certificate(&self, target: TargetId) -> BoxFuture<'_, CertificateTest> {
        Box::pin(async move {
            match self.certificate_tests.get() {
                Some(tests) => tests.test(target).await,
                None => CertificateTest {
                    certificate: None,
                    problem: Some("this node serves no visitors".to_owned()),
                },
            }
        })
    }

    fn publish_service(
        &self,
        site: SiteId,
        address: SocketAddr,
    ) -> BoxFuture<'_, Result<NodeId, ApiFailure>> {
        Box::pin(async move {
            let services = self.services.clone();
            let state = self.ctx.cluster.state();
            let allowed = task::spawn_blocking(move || services.allow(&state, site, address)).await;
            allowed.map_err(|error| ApiFailure::internal(error.to_string()))??;
            Ok(self.ctx.node)
        })
    }
}
