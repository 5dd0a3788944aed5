//! Clients for the HTTP APIs of DNS providers. The leader decides what to write, and when to try again.
//!
//! | module | purpose |
//! |---|---|
//! | `client` | selects the provider, and removes secrets from errors |
//! | `settings` | checks URL and token |
//! | `transport` | sends one request, with limits |
//! | `listing` | stores the result of a read for the next write |
//! | `spelling` | converts names and values |
//! | `sigv4` | signs requests to AWS |
//!
//! Each provider has its own module.

mod client;
mod cloudflare;
mod desec;
mod floating_ip;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod hetzner;
mod listing;
mod route53;
mod settings;
mod sigv4;
mod spelling;
mod transport;
mod webhook;

pub use client::Client;
pub use floating_ip::FloatingIpClient;
pub use settings::{Api, Settings};

type Result<T> = std::result::Result<T, pangolin_core::decide::dns_provider::ProviderError>;
