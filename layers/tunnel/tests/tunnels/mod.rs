//! End-to-end tests of tunnels.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test fails by panicking and prints what it skips"
)]

mod ends;
mod hostile;
mod in_process;
mod interface;
