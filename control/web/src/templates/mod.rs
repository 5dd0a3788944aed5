//! The HTML of the pages for visitors and accounts. All text is escaped and translated. Only passkeys and the choice of a language
//! need a script.

pub mod account;
pub mod applications;
mod edge;
mod layout;
#[cfg(test)]
pub(crate) mod made_up;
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
pub(crate) use layout::{add_languages, add_operator};
pub use parts::{Hidden, KnownApplication, ShownApplication, Way};
pub(crate) use parts::{device, minute};
pub use style::security_policy;
