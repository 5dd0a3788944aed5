//! What all programs need from their host: clocks, atomic files, byte streams, tasks, and limits of connections and open files.

pub mod arrivals;
mod atomic_file;
pub mod clock;
pub mod connections;
pub mod descriptors;
pub mod memory;
mod name;
mod optional_file;
pub mod refusals;
pub mod stalls;
pub mod stream;
pub mod task;
pub mod udp_flows;

pub use atomic_file::{AtomicFile, Durability};
pub use name::host_name;
pub use optional_file::read_optional_file;
