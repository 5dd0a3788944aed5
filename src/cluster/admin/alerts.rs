//! Tests of alert channels and of the heartbeat, and the errors of channels.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::BoxFuture;
use pangolin_api::{AlertPort, ApiFailure};
use pangolin_core::{
    Slug,
    explain::{
        alerts::{Alert, AlertEvent},
        problems::alerts::delivery_error,
    },
    model::{AlertChannelSpec, HeartbeatSpec},
    values::CollectMap,
};
use pangolin_wire::Code;

use super::{backend::ApiBackend, keyring::require_keys};
use crate::{
    node::clock,
    watching::alerts::{
        heartbeat,
        send::{Sender, Timeouts},
    },
};

/// How long a channel can take to respond: less than a client of the API waits.
const TEST_TIMEOUT: Duration = Duration::from_secs(8);

impl AlertPort for ApiBackend {
    /// Only this node sends it, so that an operator can test the firewall of each.
    fn send_test_alert(
        &self,
        name: Slug,
        spec: AlertChannelSpec,
    ) -> BoxFuture<'_, Result<String, ApiFailure>> {
        Box::pin(async move {
            let keys = require_keys(self.keyring.as_ref())?;
            let node = self.ctx.cluster.state().node_name(self.ctx.node).to_string();
            let id = format!("{}.{}-test", clock::now().0, self.ctx.node);
            let alert = Alert { id, event: AlertEvent::Test, problems: Vec::new() };
            let sender = Sender {
                ctx: &self.ctx,
                keys,
                name: &name,
                spec: &spec,
                timeouts: Timeouts::total(TEST_TIMEOUT),
            };
            sender.send(&alert, &mut BTreeSet::new()).await.map_err(|failure| {
                let message = format!("the test alert from node {node} failed: {}", failure.reason);
                ApiFailure::new(Code::Conflict, message).hint(failure.remedy)
            })?;
            // The leader reads this in the report, and sends the waiting alerts immediately.
            self.ctx.findings.alert_tests.send_modify(|tests| {
                tests.insert(name, clock::steady());
            });
            Ok(node)
        })
    }

    fn send_test_heartbeat(&self, spec: HeartbeatSpec) -> BoxFuture<'_, Result<String, ApiFailure>> {
        Box::pin(async move {
            let keys = require_keys(self.keyring.as_ref())?;
            let node = self.ctx.cluster.state().node_name(self.ctx.node).to_string();
            heartbeat::call(keys, &spec).await.map_err(|failure| {
                let message = format!("the heartbeat from node {node} failed: {}", failure.reason);
                ApiFailure::new(Code::Conflict, message).hint(failure.remedy)
            })?;
            Ok(node)
        })
    }

    fn alert_errors(&self) -> BTreeMap<Slug, String> {
        let situation = self.ctx.situation();
        let error = |name: &Slug| Some((name.clone(), delivery_error(&situation, name)?.clone()));
        situation.state.alerts().keys().filter_map(error).collect_map()
    }
}
