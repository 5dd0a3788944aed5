//! The cluster itself: what its nodes observe, what its leader decides, and its keys.

pub mod agreement;
pub mod control_host;
pub mod decide;
pub mod delegation;
pub mod health;
pub mod invitation;
pub mod keyring;
pub mod new_address;
pub mod node_authority;
pub mod observation;
pub mod rollover;
pub mod tunnels;
