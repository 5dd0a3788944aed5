//! State and decisions of Pangolin Cluster, without I/O.
//!
//! Every decision of the cluster uses three functions of this crate:
//!
//! - [`decide::decide`] returns the commands that the leader proposes, based on the state and on observations of the
//!   nodes.
//! - [`state::ClusterState::apply`] applies a committed command to the state. The result is the same on every node.
//! - [`plan::plan`] returns what one node has to serve, based on the state.
//!
//! Architecture invariant: this crate has no I/O, no clock, no randomness, and no iteration over hash maps. Commands
//! contain times and random values from the node that proposes them.

pub mod access;
pub mod account;
pub mod agreement;
pub mod codec;
pub mod command;
pub mod decide;
pub mod decision;
pub mod dns;
pub mod error_text;
pub mod fabric;
pub mod feature;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
pub mod health;
pub mod id;
pub mod identity;
pub mod invitation;
pub mod issuance;
pub mod keyring;
mod legacy;
pub mod name;
pub mod node_authority;
pub mod object;
pub mod observation;
pub mod outcome;
pub mod pem;
pub mod plan;
pub mod principal;
pub mod record;
pub mod rollover;
pub mod routing;
#[doc(hidden)]
pub mod samples;
pub mod state;
pub mod tenancy;
pub mod text;
pub mod time;
pub mod toml_error;
pub mod traffic;
pub mod typed;
pub mod why;

pub use self::time::Timestamp;
pub use codec::CodecError;
pub use command::{Actor, Body, CatalogChange, Cause, Command, Fence};
pub use decision::Decision;
pub use feature::FeatureLevel;
pub use id::{
    CertificateId, ClusterId, DomainId, Epoch, NodeId, RequestId, ResourceId, Revision, RoleId, SiteId,
    TargetId, TokenId, UserId,
};
pub use invitation::InvitationText;
pub use name::{DnsName, HostName, NameError, Slug};
pub use observation::{Observations, Report};
pub use outcome::{Object, Outcome, Refusal};
pub use plan::{Plan, plan};
pub use state::ClusterState;
pub use text::{TextError, decode_text};
