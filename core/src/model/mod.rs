//! Settings of each kind of object.

pub mod dns;
pub mod routing;
mod schemas;
pub mod traffic;
