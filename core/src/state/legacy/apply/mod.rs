//! The effects of the commands that change settings at feature levels 1 and 2.

mod access;
mod catalog;
mod dns;
mod issuers;
mod naming;
mod object;
mod restore;
mod routing;
mod traffic;

pub(crate) use catalog::{SITE_FIRST, TUNNEL_PORT_FIRST};
pub use restore::Catalog;
