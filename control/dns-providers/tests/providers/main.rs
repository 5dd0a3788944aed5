//! Tests with stand-ins on loopback that follow the published descriptions of the APIs.
#![allow(clippy::unwrap_used)]

#[macro_use]
mod conformance;

mod cloudflare;
mod desec;
mod hetzner;
mod route53;
mod settings;
mod stand_in;
mod webhook;
