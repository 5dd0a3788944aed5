//! Tests with real node processes, from the view of operators, visitors and connectors.
//!
//! Build the programs first: `cargo build --workspace --bins --tests` (`scripts/test.sh` does this). `sets.toml` says which of
//! these tests run without `--all`.

mod alerts;
mod architecture;
mod backups;
mod bad_input;
mod bans;
mod blueprints;
mod bucket;
mod capacity;
mod cases;
mod changed_targets;
mod comparison;
mod connection_limits;
mod connector_restarts;
mod copies;
mod datagrams;
mod deadlines;
mod dns;
mod dns_providers;
mod floating;
mod hosts;
mod http3;
mod idle;
mod import;
mod isolation;
mod issuance;
mod keyring;
mod limits;
mod locations;
mod manifests;
mod members;
mod metrics;
mod mixed_versions;
mod neighbours;
mod newt;
mod oidc;
mod outside;
mod packages;
mod reach;
mod recovery;
mod refusals;
mod relay;
mod releases;
mod rollback;
mod secrecy;
mod sentences;
mod services;
mod state_directory;
mod streams;
mod three_nodes;
mod traefik;
mod traffic;
mod units;
mod upgrade;
mod vpn;
mod webdav;
mod wrong_date;

use pangolin_test_dns::{engine, mmdb};
