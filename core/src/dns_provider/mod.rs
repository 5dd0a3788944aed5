//! The records that the leader keeps at the operator's DNS provider.

mod records;

pub use records::{ProviderError, ProviderRecords, ProviderSet, RecordUpdate, SetChange};
