//! What the parent of a zone says about it, and what that means for the cluster.

mod compare;
mod direct;
mod records;
mod zones;

pub use compare::{Comparison, DelegationState, Delegations, Validation};
pub(crate) use direct::WAITING_MAX;
pub(crate) use records::address_record;
pub use records::{ADDRESS_TTL, address_records, node_records, own_addresses};
