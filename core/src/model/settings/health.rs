//! Settings of a health check.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    InvalidSetting,
    invalid::{Checked, in_field, in_range},
    routing::PATH_MAX,
};
use crate::{
    model::record::HealthCheck,
    values::{cut, typed::target_address},
};

/// Where a health check differs from a `GET` at the target itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct HealthRequest {
    /// The health check connects to this host. Null: that of the target.
    #[schemars(title = "Host to check", extend("x-option" = "health-host"))]
    pub host: Option<String>,
    /// The health check connects to this port. Null: that of the target.
    #[schemars(title = "Port to check", range(min = 1), extend("x-option" = "health-port"))]
    pub port: Option<u16>,
    /// Whether the health check uses TLS. Null: as the target does.
    #[schemars(title = "Check with TLS", extend("x-option" = "health-tls"))]
    pub tls: Option<bool>,
    /// The health check sends this method, such as `HEAD`. Null: `GET`.
    #[schemars(title = "Method to check with", extend("x-option" = "health-method"))]
    pub method: Option<String>,
    /// The only status of a healthy target. Null: any from 200 to 299.
    #[schemars(range(min = 200, max = 599))]
    #[schemars(title = "Status of a healthy service", extend("x-option" = "health-status"))]
    pub status: Option<u16>,
}

impl HealthRequest {
    /// The methods that a check can use.
    pub const METHODS: [&str; 7] = ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE"];

    /// Returns whether the check connects to another address than visitors do.
    #[must_use]
    pub fn is_elsewhere(&self) -> bool {
        self.host.is_some() || self.port.is_some()
    }

    /// Returns whether any field is set.
    #[must_use]
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Removes the settings that no longer apply after another change. New ones that don't apply are errors.
    pub(super) fn prepare(&mut self, check: Option<&HealthCheck>, before: Option<&Self>) -> Checked {
        fn remove<T: PartialEq>(
            field: &str,
            value: &mut Option<T>,
            old: &Option<T>,
            needed: &str,
        ) -> Checked {
            match value.take() {
                new @ Some(_) if new != *old => {
                    Err(InvalidSetting::new(field, format!("{field} needs {needed}: set it as well")))
                }
                _ => Ok(()),
            }
        }
        let old = before.cloned().unwrap_or_default();
        if check.is_none() {
            remove("host", &mut self.host, &old.host, "a health check")?;
            remove("port", &mut self.port, &old.port, "a health check")?;
        }
        if check.is_none_or(|check| check.path.is_none()) {
            remove("tls", &mut self.tls, &old.tls, "a path to check")?;
            remove("method", &mut self.method, &old.method, "a path to check")?;
            remove("status", &mut self.status, &old.status, "a path to check")?;
        }
        self.host = self.host.as_deref().map(target_address).transpose().map_err(in_field("host"))?;
        self.method = self.method.as_deref().map(|method| method.trim().to_uppercase());
        if let Some(method) = self.method.as_deref().filter(|method| !Self::METHODS.contains(method)) {
            let reason = format!("invalid method {:?}: use {}", cut(method, 20), Self::METHODS.join(", "));
            return Err(InvalidSetting::new("method", reason));
        }
        in_range("port", "port of the health check", self.port.unwrap_or(1), 1..=u16::MAX)?;
        in_range("status", "status of the health check", self.status.unwrap_or(200), 200..=599)
    }
}

pub(super) fn check_health(check: &HealthCheck) -> Checked {
    let is_valid = |path: &str| {
        path.starts_with('/')
            && path.len() <= PATH_MAX
            && !path.contains(|c: char| c.is_control() || c == ' ')
    };
    if let Some(path) = check.path.as_deref().filter(|path| !is_valid(path)) {
        let reason = format!(
            "invalid path {:?} to check: begin it with /, and use at most {PATH_MAX} bytes without spaces",
            cut(path, 100)
        );
        return Err(InvalidSetting::new("path", reason));
    }
    in_range("interval", "interval of the health check", check.interval, 1..=86_400)?;
    in_range("timeout", "timeout of the health check", check.timeout, 1..=86_400)?;
    in_range("unhealthyThreshold", "threshold of the health check", check.unhealthy_threshold, 1..=100)
}
