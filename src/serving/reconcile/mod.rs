//! Follows the state: applies its plan to DNS, tunnels and the edge of this node, and keeps its keyring up to date.
//!
//! This does not wait for a leader, an election or a commit, so traffic continues without them.

pub mod keyring;
pub mod layers;
mod proofs;
pub mod regions;
pub mod witness;
