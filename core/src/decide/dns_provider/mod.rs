//! The records that the leader keeps at the operator's DNS provider.
//!
//! `Connection::intend` decides which values the cluster wants there, and `Connection::compare` returns the write that
//! follows from the provider's records. The leader commits the values before it sends them, and deletes no others.

mod compare;
mod listing;
mod proofs;
mod records;
mod schedule;
mod wanted;

pub use compare::{Comparison, Foreign};
pub use records::{ProviderError, ProviderRecords, ProviderSet, RecordUpdate, SetChange};
pub use schedule::Schedule;
