//! What exists only for clusters of earlier releases. Nodes of different versions compare their states, so results and texts
//! of this code must not change.

pub mod object;
pub(crate) mod rules;
pub(crate) mod tables;
