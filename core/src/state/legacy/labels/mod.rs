//! Changes of settings with the English labels that the history of feature levels 1 and 2 contains.

mod catalog;
mod routing;
mod tenancy;
mod traffic;

pub(crate) use catalog::autopilot_edits;
