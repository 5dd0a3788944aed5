//! Connectors: their requests to this node, moves of their tunnels, and their saved addresses.
//!
//! The tunnel layer speaks the protocol, and asks `control` about credentials and registrations, which become commands.
//! The node with the control socket of a connector also acts for it: `moves` sends it to another node before the leader
//! has decided anything, `blueprints` publishes what it declares, and `stops` lets it finish its requests before it exits.

pub mod addresses;
mod blueprints;
pub mod control;
pub mod endpoints;
mod hosts;
mod imported;
pub mod moves;
pub(crate) mod notes;
pub mod site_networks;
pub mod stops;
pub mod writer;
