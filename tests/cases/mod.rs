//! Everyday use by visitors, operators and connectors. Each of these cases failed once.

pub(crate) mod access;
pub(crate) mod accounts;
mod attempts;
mod connectors;
mod destinations;
mod edge;
mod edits;
mod events;
mod files;
mod hosts;
mod invitations;
mod machines;
mod mail;
mod names;
mod networks;
mod people;
mod provider_sessions;
mod providers;
mod publish;
mod reverts;
mod rights;
mod routing;
mod status;
mod tenants;
mod widening;
mod withdrawals;
mod zones;
