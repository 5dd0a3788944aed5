//! What a node measures and reports: health, problems, alerts, metrics, traffic and its journal.

pub mod alerts;
pub mod health;
pub mod journal;
pub mod metrics;
pub mod problems;
pub mod reports;
pub mod traffic;
pub mod uptime;
