//! Selects targets for connections to open ports.

use std::{net::IpAddr, sync::Arc, time::Instant};

use pangolin_host::connections::client_network;
use tokio::time::sleep;

use crate::{
    balance::{Selector, hash_address},
    context::EdgeContext,
    pool::TargetPool,
    request_log::Trace,
    retry::{PathFailure, RetryAction, RetryState},
    snapshot::Route,
};

/// Selects targets for one client until a connection succeeds.
pub(super) struct TargetSearch<'a> {
    context: &'a EdgeContext,
    route: &'a Route,
    selector: Selector,
    retries: RetryState,
    trace: &'a Trace,
}

impl<'a> TargetSearch<'a> {
    pub(super) fn new(context: &'a EdgeContext, route: &'a Route, client: IpAddr, trace: &'a Trace) -> Self {
        // There are no cookies here, so the client's address is the key.
        let selector = route.selector(|| hash_address(client_network(client)));
        Self { context, route, selector, retries: RetryState::default(), trace }
    }

    /// Returns the next target to try, with its index.
    pub(super) fn next(&self) -> Option<(usize, &'a Arc<TargetPool>)> {
        let Some(index) = self.route.choose(&self.retries.failed_targets, self.selector) else {
            self.trace.failed("the port has no enabled target");
            return None;
        };
        self.trace.set_target(&self.route.targets[index].target);
        Some((index, &self.route.targets[index]))
    }

    pub(super) fn exclude(&self) -> &[pangolin_core::NodeId] {
        &self.retries.exclude
    }

    /// Returns whether there is more than one target.
    pub(super) fn has_alternatives(&self) -> bool {
        self.route.targets.len() > 1
    }

    /// The same as [`Self::wait_for_retry`], but it also waits while the line of the site is interrupted. That is not for
    /// datagrams, which their sender repeats.
    pub(super) async fn wait_for_retry_or_site(
        &mut self,
        index: usize,
        error: &crate::dial::DialError,
    ) -> bool {
        let dialer = self.context.connector.dialer();
        self.wait_for_retry(index, error).await
            || (!error.by_target()
                && Box::pin(self.retries.wait_for_site(dialer, &self.route.targets, &|| false)).await)
    }

    /// Records a failure and waits before the next attempt. Returns false if there is nothing left to try.
    pub(super) async fn wait_for_retry(&mut self, index: usize, error: &crate::dial::DialError) -> bool {
        let pool = &self.route.targets[index];
        tracing::debug!(target_id = %pool.target.id, resource = %self.route.resource, %error, "no connection");
        self.trace.failed(&error.reason);
        let now = Instant::now();
        let next = match error.via {
            Some(_) if error.by_target() => {
                pool.note_failure(None, &error.reason);
                self.retries.target_failed(now, index)
            }
            Some(via) => {
                let failure = PathFailure { target: index, via, reused: false };
                self.retries.path_failed(now, failure, self.context.connector.own_node())
            }
            None => self.retries.no_path(now, index, self.route.targets.len(), pool.record_outage()),
        };
        match next {
            RetryAction::GiveUp => return false,
            RetryAction::Immediately => {}
            RetryAction::After(pause) => sleep(pause).await,
        }
        true
    }
}
