//! Tests with stand-ins on loopback that follow the published descriptions of the APIs.
#![allow(clippy::unwrap_used)]

#[macro_use]
mod conformance;

mod cloudflare;
mod desec;
mod hetzner;
mod lab;
mod limits;
mod permission;
mod resolution;
mod route53;
mod settings;
mod signature;
mod stand_in;
mod trial;
mod webhook;

use pangolin_test_dns::engine;
use pangolin_test_states as facts;
