//! Explains a state to people: `why`, problems, `what-if`, alerts, and who had access.

pub mod access_report;
pub mod alerts;
pub mod connectors;
pub mod control_host;
pub mod networks;
pub mod problems;
pub mod upgrade;
pub mod why;
