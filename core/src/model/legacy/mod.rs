//! The commands with which 0.1 and 0.2 changed settings. Their logs and backups contain them.

mod commands;
mod object;
mod routing;
mod rules;

pub use self::{commands::*, object::*, routing::*};

pub(crate) use rules::check;
