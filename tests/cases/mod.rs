//! Everyday use by visitors, operators and connectors. Each of these cases failed once.

pub(crate) mod access;
pub(crate) mod accounts;
mod attempts;
mod connectors;
mod destinations;
mod devices;
mod edge;
mod edits;
mod events;
mod files;
mod history;
mod hosts;
mod invitations;
mod machines;
mod mail;
mod names;
pub(crate) mod networks;
mod people;
mod preview;
mod problems;
mod provider_sessions;
mod providers;
mod publish;
mod publish_services;
mod requests;
mod reverts;
mod rights;
mod routing;
mod served;
mod status;
pub(crate) mod tenants;
mod used_ports;
mod widening;
mod withdrawals;
#[cfg(debug_assertions)]
mod work;
mod zones;
