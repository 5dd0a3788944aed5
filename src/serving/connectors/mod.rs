//! Connectors: their requests to this node, moves of their tunnels, and their saved addresses.

mod blueprints;
pub mod control;
pub mod endpoints;
mod hosts;
mod imported;
pub mod moves;
pub(crate) mod notes;
