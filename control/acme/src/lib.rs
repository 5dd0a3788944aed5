//! Client for public certificate authorities with ACME (RFC 8555), including renewal information (RFC 9773), profiles
//! (draft-ietf-acme-profiles) and external accounts.
//!
//! | module | purpose |
//! |---|---|
//! | `client` | one method for each request |
//! | `answer` | parses responses |
//! | `jws` | signs requests with the account key (RFC 7515) |
//! | `proof` | answers HTTP-01 and TLS-ALPN-01 |
//! | `transport` | sends one request over HTTPS, with limits |
//!
//! The leader decides when to send requests. It stores the results in the cluster's log (`pangolin_core::decide::certificates`).

mod answer;
mod client;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod jws;
mod proof;
mod transport;

pub use answer::{Authorization, AuthorizationState, Directory, OrderState, RenewalInfo, Submitted};
pub use client::{Account, AcmeClient, External, NewOrder};
pub use error::{AcmeError, ProblemDocument};
pub use jws::AccountKey;
pub use proof::WebProof;
pub use rustls_acme::acme::ChallengeType;
