//! Explains a state to people: `why`, problems, `what-if` and alerts.

pub mod alerts;
pub mod connectors;
pub mod control_host;
pub mod networks;
pub mod problems;
pub mod upgrade;
pub mod why;
