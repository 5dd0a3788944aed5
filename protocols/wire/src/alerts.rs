//! Alert channels.

use std::fmt;

use pangolin_core::{
    Slug,
    model::{AlertFormat, problems::Severity},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::shape::response;

/// Request body of `PUT /alert-channel`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetAlertChannel {
    /// Name of the channel.
    pub channel_id: Slug,
    /// The form of the alerts.
    pub format: AlertFormat,
    /// The lowest severity that causes an alert. The default is `warning`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
    /// Mail addresses, for the format `mail`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// URL of the webhook, for the other formats. It is never shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Bearer token for the webhook. It is never shown again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Certificates to trust for the webhook in addition to the system's, PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roots: Option<String>,
}

impl fmt::Debug for SetAlertChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetAlertChannel").field("channel_id", &self.channel_id).finish_non_exhaustive()
    }
}

response! {
    /// Response to `GET /alert-channels`.
    AlertChannelList {
        /// The channels, sorted by name.
        alert_channels: Vec<AlertChannel>,
    }

    /// A destination for alerts.
    AlertChannel {
        /// Its name.
        channel_id: Slug,
        /// `mail`, `json`, `ntfy`, `slack`, `discord`, `telegram`, `gotify` or `teams`. Later versions can have more.
        format: String,
        /// The lowest severity that causes an alert.
        severity: Severity,
        /// Mail addresses.
        recipients: Vec<String>,
        /// Scheme, host and port of the webhook.
        server: Option<String>,
        /// The number of starts and ends of problems that it has not got yet.
        waiting: u64,
        /// Why the last attempt to deliver an alert has failed.
        error: Option<String>,
    }
}
