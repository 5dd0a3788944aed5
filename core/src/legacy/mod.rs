//! What exists only for clusters of earlier releases. Nodes of different versions compare their states, so results and texts
//! of this code must not change.
//!
//! Other code changes settings with batches, and calls [`command_for`] while an upgrade is not finished. The commands
//! are public only because [`Body`](crate::Body) contains them.

pub(crate) mod apply;
pub mod commands;
mod imports;
pub(crate) mod labels;
pub mod object;
pub(crate) mod restriction;
pub(crate) mod rules;
pub mod tables;
mod translate;

pub use apply::{Catalog, check_record_set};
pub use imports::import_commands;
pub use translate::command_for;
