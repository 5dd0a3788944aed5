//! The HTML of the pages for visitors and accounts. All text is escaped. Only passkeys need a script.

pub mod account;
pub mod applications;
mod edge;
mod layout;
pub mod memberships;
pub mod oidc;
pub mod own_account;
mod parts;
pub mod pictures;
pub mod setup;
mod style;
pub mod visitor;
pub mod vpn;
pub(crate) mod vpn_networks;

pub use edge::error_page;
pub(crate) use layout::add_operator;
pub(crate) use parts::minute;
pub use parts::{Hidden, Way};
pub use style::security_policy;
