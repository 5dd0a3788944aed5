//! Operations of operators, through the API or the local socket: status, membership, keys, certificates, zones.
//!
//! The API reaches all of this through `backend`, whether a request comes from the control host or from `socket`. An
//! operation that only the leader or another node can do is sent there as one of the `requests`, whose handler calls
//! the same function on that node.

mod alerts;
pub mod backend;
mod certificates;
mod changes;
mod databases;
pub mod dns_providers;
pub(crate) mod dns_trials;
mod installation;
mod keyring;
mod leadership;
mod members;
pub mod new_members;
pub mod requests;
pub mod services;
mod sign_in_services;
pub mod socket;
mod status;
mod targets;
mod upgrade;
mod used_ports;
mod visitors;
pub mod zones;
