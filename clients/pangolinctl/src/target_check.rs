//! The options for the health check of a target.

use std::str::FromStr;

use clap::Args;
use pangolin_core::values::url_host;
use pangolin_wire::{HealthCheck, Target, UpdateHealthCheck};
use serde_json::Value;

use crate::failure::Failure;

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Check health with an HTTP request for this path
    #[arg(long, value_name = "PATH", conflicts_with = "health_tcp")]
    health_path: Option<String>,
    /// Check health by opening a TCP connection
    #[arg(long)]
    health_tcp: bool,
    /// Seconds between health checks [default: 30]
    #[arg(long, value_name = "SECONDS")]
    health_interval: Option<u32>,
    /// Timeout of a health check in seconds; nodes wait 10 seconds at most [default: 5]
    #[arg(long, value_name = "SECONDS")]
    health_timeout: Option<u32>,
    /// Consecutive failed checks until the target is unhealthy [default: 3]
    #[arg(long, value_name = "NUMBER")]
    health_threshold: Option<u32>,
    /// Check this host instead of the target's. An empty value resets this option and the next four
    #[arg(long, value_name = "HOST", value_parser = or_null::<String>)]
    health_host: Option<Value>,
    /// Check this port instead of the target's
    #[arg(long, value_name = "PORT", value_parser = or_null::<u16>)]
    health_port: Option<Value>,
    /// Whether the check uses TLS [default: as the target]
    #[arg(long, value_name = "true|false", value_parser = or_null::<bool>)]
    health_tls: Option<Value>,
    /// Send this method, such as HEAD [default: GET]
    #[arg(long, value_name = "METHOD", value_parser = or_null::<String>)]
    health_method: Option<Value>,
    /// Accept only this status [default: 200 to 299]
    #[arg(long, value_name = "STATUS", value_parser = or_null::<u16>)]
    health_status: Option<Value>,
}

fn or_null<T: FromStr + Into<Value>>(text: &str) -> Result<Value, T::Err> {
    (!text.is_empty()).then(|| text.parse::<T>()).transpose().map(Value::from)
}

/// Describes the check of a target.
pub(crate) fn describe(target: &Target) -> String {
    let (Some(check), own) = (&target.health_check, &target.health_request) else { return "-".to_owned() };
    let (host, port) = (url_host(own.host.as_ref().unwrap_or(&target.ip)), own.port.unwrap_or(target.port));
    let parts = [
        own.method.clone(),
        Some(check.path.as_deref().unwrap_or("tcp").to_owned()),
        own.is_elsewhere().then(|| format!("at {host}:{port}")),
        own.tls.map(|tls| if tls { "with TLS" } else { "without TLS" }.to_owned()),
        own.status.map(|status| format!("for {status}")),
    ];
    format!("{} every {} s", Vec::from_iter(parts.into_iter().flatten()).join(" "), check.interval)
}

impl Check {
    /// The changes of the setting `healthRequest`.
    pub(crate) fn request(&self) -> Option<Value> {
        let options = [
            ("host", &self.health_host),
            ("port", &self.health_port),
            ("tls", &self.health_tls),
            ("method", &self.health_method),
            ("status", &self.health_status),
        ];
        let given: Vec<_> =
            options.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))).collect();
        (!given.is_empty()).then(|| Value::from_iter(given))
    }

    /// The check of a new target.
    pub(crate) fn create(&self) -> Result<Option<HealthCheck>, Failure> {
        if self.health_path.is_none() && !self.health_tcp {
            let given = [
                ("--health-interval", self.health_interval),
                ("--health-timeout", self.health_timeout),
                ("--health-threshold", self.health_threshold),
            ];
            return match given.iter().find(|(_, value)| value.is_some()) {
                Some((option, _)) => {
                    Err(Failure::usage(format!("{option} needs --health-path or --health-tcp")))
                }
                None => Ok(None),
            };
        }
        let usual = HealthCheck::of(self.health_path.clone());
        Ok(Some(HealthCheck {
            interval: self.health_interval.unwrap_or(usual.interval),
            timeout: self.health_timeout.unwrap_or(usual.timeout),
            unhealthy_threshold: self.health_threshold.unwrap_or(usual.unhealthy_threshold),
            path: usual.path,
        }))
    }

    /// The changes of a target's check.
    pub(crate) fn update(&self) -> Option<UpdateHealthCheck> {
        let update = UpdateHealthCheck {
            path: self.health_path.clone().map(Some).or(self.health_tcp.then_some(None)),
            interval: self.health_interval,
            timeout: self.health_timeout,
            unhealthy_threshold: self.health_threshold,
        };
        (update != UpdateHealthCheck::default()).then_some(update)
    }
}
