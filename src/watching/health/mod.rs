//! The health of targets: the checks that this node makes itself, and the state that the API shows.

pub mod checks;
pub mod targets;
