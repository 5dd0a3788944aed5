//! `pangolind`, the program of a node. It connects the parts, which are crates of their own. `node.rs` starts them.

pub mod admin;
pub mod alerts;
pub mod backup;
pub mod bus;
pub mod clock;
pub mod config;
pub mod connectors;
pub mod context;
mod control_host;
pub mod databases;
mod dns_provider;
pub mod durable;
pub mod export;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod health;
pub mod history;
pub mod keys;
pub mod leader;
pub mod logging;
pub mod membership;
pub mod metrics;
pub mod node;
pub(crate) mod pace;
pub mod problems;
pub mod reconcile;
pub mod relay;
pub mod reports;
pub mod seal;
pub mod state_dir;
pub mod tasks;
pub mod traefik;
pub mod traffic;

/// Version of the program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
