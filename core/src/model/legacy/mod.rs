//! The commands that are only replayed, and the [`texts`] in which releases keep facts. Their logs and
//! backups contain them.

pub mod check_texts;
mod commands;
mod numbering;
mod object;
mod retired;
mod routing;
mod rules;
pub mod texts;

pub use self::{commands::*, object::*, retired::*, routing::*};

pub(crate) use rules::check;
