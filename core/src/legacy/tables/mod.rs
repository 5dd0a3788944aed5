//! The tables of formats 1 and 2, as storage for the settings that these formats have. Newer settings are stored by name, so
//! nothing is ever added here.

mod read;
mod write;

pub(crate) use write::Allocator;
