//! Turns what people ask for into batches: manifests, blueprints, undo and restore. The judge finds what these open and harm.

pub mod application_warnings;
pub mod blueprint;
pub mod changed_access;
pub mod credential_warnings;
pub mod ended_access;
mod former_rights;
pub mod harms;
pub mod maintenance;
pub mod manifest;
pub mod openings;
pub mod pangolin;
pub mod restriction;
pub mod revert;
pub mod rule_sites;
pub mod trust;
