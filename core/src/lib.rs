//! State and decisions of Pangolin Cluster, without I/O.
//!
//! Every decision of the cluster uses three functions of this crate:
//!
//! - [`cluster::decide::decide`] returns the commands that the leader proposes, based on the state and on observations of the
//!   nodes.
//! - [`state::ClusterState::apply`] applies a committed command to the state. The result is the same on every node.
//! - [`plan::plan`] returns what one node has to serve, based on the state.
//!
//! Architecture invariant: this crate has no I/O, no clock, no randomness, and no iteration over hash maps. Commands
//! contain times and random values from the node that proposes them.

pub mod access;
pub mod alerts;
pub mod blueprint;
pub mod certificates;
pub mod cluster;
pub mod codec;
pub mod command;
pub mod database;
pub mod dns_provider;
pub mod error_text;
pub mod feature;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod id;
pub mod legacy;
pub mod lists;
pub mod manifest;
pub mod model;
pub mod moment;
pub mod name;
mod narrow;
pub mod openings;
pub mod outcome;
pub mod pangolin;
pub mod plan;
pub mod problems;
pub mod recent;
pub mod record;
pub mod restriction;
pub mod revert;
#[doc(hidden)]
pub mod samples;
pub mod state;
pub mod text;
pub mod time;
pub mod toml_error;
pub mod traffic;
pub mod typed;
pub mod why;

pub use self::time::Timestamp;
pub use cluster::{
    invitation::InvitationText,
    observation::{Observations, Report},
};
pub use codec::CodecError;
pub use command::{Actor, Body, Cause, Command, Fence};
pub use feature::FeatureLevel;
pub use id::{
    CertificateId, ClusterId, DomainId, Epoch, NodeId, RequestId, ResourceId, Revision, RoleId, SiteId,
    TargetId, TokenId, UserId,
};
pub use name::{DnsName, HostName, NameError, Slug};
pub use outcome::{Object, Outcome, Refusal};
pub use plan::{Plan, plan};
pub use state::ClusterState;
pub use text::{TextError, decode_text};
pub use why::decision::Decision;
