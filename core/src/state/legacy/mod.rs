//! What exists only for clusters of earlier releases. Nodes of different versions compare their states, so results and texts
//! of this code must not change.
//!
//! Other code changes settings with batches. The commands of 0.2 are only replayed from its logs and backups.

pub(crate) mod apply;
pub(crate) mod labels;
mod object;
mod replay;
pub(crate) mod restriction;
pub(crate) mod tenancy;

pub use apply::Catalog;
