//! What all programs need from their host: clocks, atomic files and limits of connections.

mod atomic_file;
pub mod clock;
pub mod connections;

pub use atomic_file::{AtomicFile, Durability};
