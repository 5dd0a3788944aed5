//! Every HTML page: the [`gate`] on the hosts of services, and the [`dashboard`] and the pages for [`accounts`] on the
//! control host.

pub mod accounts;
mod cookies;
pub mod dashboard;
mod form;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod gate;
pub mod health;
mod keys;
pub mod mail;
pub mod providers;
pub mod seal;
pub mod templates;

use pangolin_host::clock;

/// How long a change can take to show on this node.
const APPLY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);
