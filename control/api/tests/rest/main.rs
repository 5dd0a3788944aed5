//! The REST API over real sockets, on a real one-node cluster.

mod access;
mod alerts;
mod bans;
mod catalog;
mod certificates;
mod cluster;
mod deadlines;
mod domains;
mod edits;
mod fields;
mod harms;
mod identity;
mod key_expiry;
mod levels;
mod limits;
mod manifests;
mod members;
mod networks;
mod oidc;
mod openapi;
mod openings;
mod org_rules;
mod organisations;
mod pangolin;
mod permissions;
mod protocol;
mod resources;
mod rights;
mod routing;
mod settings;
mod sign_out;
mod site_rules;
mod site_status;
mod summaries;
mod traffic;
mod tunnels;
mod visitors;
mod who_gets_in;
mod why;
mod widening;
mod withdrawn;

use pangolin_test_api::{
    automatic_bans, callers, one_node,
    server::{self, Server},
};
