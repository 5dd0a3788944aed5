//! Every HTML page: the [`gate`] on the hosts of services, and the pages for [`accounts`] on the control host.

pub mod accounts;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod gate;
mod keys;
pub mod mail;
pub mod seal;
pub mod templates;

mod clock {
    pub(crate) use pangolin_peer::{steady_now as steady, wall_now as now};
}
