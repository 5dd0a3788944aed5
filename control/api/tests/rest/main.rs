//! The REST API over real sockets, on a real one-node cluster.

mod access;
mod alerts;
mod callers;
mod catalog;
mod certificates;
mod cluster;
mod domains;
mod edits;
mod fields;
mod identity;
mod levels;
mod manifests;
mod no_backups;
mod no_dns;
mod no_keyring;
mod one_node;
mod openapi;
mod pangolin;
mod permissions;
mod protocol;
mod resources;
mod rights;
mod routing;
mod server;
mod settings;
mod site_status;
mod summaries;
mod traffic;
mod tunnels;
mod unchecked_certificates;
mod unchecked_identity;
mod visitors;
mod why;
mod widening;

use server::Server;
