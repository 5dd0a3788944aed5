//! Decides which certificates the cluster needs, and what the leader does next for each.
//!
//! `needed` derives the sets of names from the published ones, and `direct` replaces a wildcard by single names where
//! there is no delegation. For each set, `next` returns one step: `turns` chooses the issuer, and `first`, `retry` and
//! `budget` say when the order can start. The leader commits the step before it contacts the issuer. `status` explains
//! the same state to people.

mod budget;
mod direct;
mod first;
mod needed;
mod next;
mod retry;
mod status;
mod turns;

pub use budget::order_planned;
pub(crate) use direct::{CoveredNames, published_names};
pub use direct::{
    ProofMethod, TEST_TOKEN, direct_names_change, is_fallback, proof_methods, served_certificate,
    test_answer, uses_certificate,
};
pub use needed::{
    certificate_cause, certificates_due, certificates_unneeded, certificates_wanted, imported_without_domain,
    is_due, order_cause,
};
pub(crate) use next::ends_soon;
pub use next::{Step, Task, account_keys_due, next_wake, renew_at, tasks};
pub use retry::{ASKED_MAX, RETRY_PLAN, retry_at, select};
pub use status::{CertificateStatus, ExplainedStatus, certificate_status, untrusted};
pub(crate) use status::{must_wait, status_of};
pub use turns::{again_at, chosen_issuer, may_give_up};
