//! The records that the leader keeps at the operator's DNS provider.
//!
//! `Connection::intend` decides which values the cluster wants there, and `Connection::compare` returns the write that
//! follows from the provider's records. The leader commits the values before it sends them, and deletes no others.
//!
//! Some providers change one set at a time, and resolvers see each state in between. So `order` sorts the changes and divides them
//! into steps, and `gaps` lists the few cases in which no order keeps an address for every name. `trial` judges what a provider
//! did with a scratch name.

mod compare;
mod gaps;
mod listing;
mod order;
mod proofs;
mod records;
mod schedule;
mod trial;
mod wanted;

pub use compare::{Comparison, Foreign};
pub use gaps::Gap;
pub use order::WriteStep;
pub use records::{ProviderError, ProviderRecords, ProviderSet, RecordUpdate, SetChange};
pub use schedule::Schedule;
pub use trial::{SCRATCH_LABEL, Trial, TrialResult};
