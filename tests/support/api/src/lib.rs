//! The API of a real one-node cluster, for the tests of the API and of `pangolinctl`.
//!
//! [`server::Server`] starts it on sockets, and [`callers`] sends requests to it in this process. [`one_node`] runs Raft, and
//! replaces the rest of the node with the test doubles in the other modules.

pub mod automatic_bans;
pub mod backups;
pub mod callers;
mod no_dns;
mod no_keyring;
pub mod one_node;
pub mod server;
mod unchecked_certificates;
mod unchecked_identity;
