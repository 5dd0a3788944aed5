//! The request log and usage: what the edge records, and how it is searched and summed up. Neither is replicated.

mod credentials;
mod request;
mod sign_in;
mod usage;
mod visit;

pub use credentials::{CredentialKind, LoggedCredentials, NamedCredential};
pub use request::{LoggedRequest, MAINTENANCE_REASON, Protocol, RequestFilter, RequestOutcome, StatusRange};
pub use usage::{Counts, Grouping, LATENCY_BOUNDS_MS, Step, UsageFilter, UsageKey, UsageSums};
pub use visit::{Visit, Visitor, Visits};
