//! Identities of nodes, and mTLS connections between them.
//!
//! - [`keys`]: keys, certificates, the authority of the cluster, and the keyring that encrypts secrets;
//! - [`BoundPeers`], [`Peers`], [`PeersTask`]: the listener, connections, and probes;
//! - [`join`]: connections of hosts that are not members yet.
//!
//! Each node keeps two connections to every other node of its [plan](pangolin_core::plan::PeerPlan): the *control*
//! lane (requests and probes, framed by this crate) and the *bulk* lane (byte streams, multiplexed by yamux), so that
//! a snapshot or a relayed download never delays a heartbeat. A node opens both lanes itself. On the lanes that others
//! have opened, it only responds.
//!
//! Not here: the content of requests, and the membership.

mod bulk;
mod connection_limit;
mod control;
mod copies;
mod error;
mod frame;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod hello;
pub mod join;
pub mod keys;
mod link;
mod listener;
mod new_members;
mod peers;
pub mod pinned;
mod refusal;
mod service;
mod shared;
mod socket;
mod tls;
mod validity;

pub use bulk::PeerStream;
pub use error::PeerError;
pub use frame::MESSAGE_MAX;
pub use futures_util::future::BoxFuture;
pub use link::{PROBE_INTERVAL, SUSPECT_AFTER};
pub use new_members::{Admission, NewMemberCheck};
pub use peers::{BoundPeers, Peers, PeersTask};
pub use refusal::{Refusal, RefusalCode};
pub use service::{Handler, Service};
