//! The HTML of every page. All text is escaped. Only passkeys and the fragments of addresses need scripts.

pub mod account;
mod layout;
pub mod own_account;
mod style;
pub mod visitor;

pub use layout::error_page;
pub use style::security_policy;
