//! What the cluster stores and sends: settings, records, commands, outcomes and observations. Nothing here needs a state.

pub mod access;
pub mod alerts;
pub mod block_lists;
pub mod capacity;
pub mod certificates;
pub mod check_failure;
pub mod cluster;
mod command;
pub mod crowdsec;
pub mod database;
pub mod deadline;
pub mod decision;
pub mod delegation;
pub mod dns_provider;
pub mod downtime;
pub mod first_page;
pub mod floating;
pub mod legacy;
pub mod observation;
mod outcome;
pub mod problems;
pub mod reach;
pub mod record;
pub mod request_log;
pub mod rules;
mod settings;
pub mod uptime;

pub use self::{command::*, outcome::*, settings::*};
