//! What the API needs from the node for alerts and the heartbeat.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use pangolin_core::{
    Slug,
    model::{AlertChannelSpec, HeartbeatSpec},
};

use crate::failure::ApiFailure;

/// Tests alert channels and the heartbeat, and reports their errors.
pub trait AlertPort {
    /// Sends a test alert to a channel. Returns the name of this node.
    fn send_test_alert(
        &self,
        name: Slug,
        channel: AlertChannelSpec,
    ) -> BoxFuture<'_, Result<String, ApiFailure>>;

    /// Calls the URL of the heartbeat. Returns the name of this node.
    fn send_test_heartbeat(&self, heartbeat: HeartbeatSpec) -> BoxFuture<'_, Result<String, ApiFailure>>;

    /// The error of each alert channel that fails.
    fn alert_errors(&self) -> BTreeMap<Slug, String>;
}
