//! The REST API, based on warp.
//!
//! The edge calls it for requests to the control host, which need an API key or the login cookie. The node also calls it
//! for requests on its local socket: anyone who can open the socket is an operator. Reads use the state of this node. Writes are
//! proposed to the leader, and get a response when this node has applied them.
//!
//! Path of a request: the route table finds the route. [`Api::call`] reads the body, with a size limit and a timeout.
//! [`call::Call`] authenticates the caller, and waits for the revision that the client requires. [`permission`] checks
//! the declared permission. Then the handler runs, an `async fn(CallTo<E>) -> Reply<E>` for the endpoint `E`.
//! Each change of a handler passes the stages of [`mod@write`]. To add a route, see [`pangolin_wire::endpoints`].
//!
//! Not here: sockets and TLS (the edge, `src/`), the effect of changes (`pangolin-core`), and replication
//! (`pangolin-raft`).

mod backups;
mod block_lists;
mod body;
mod call;
mod call_to;
mod caller;
mod certificates;
mod deadlines;
mod dispatch;
mod effects;
mod events;
mod failure;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod identity;
mod keyring;
mod locations;
mod node_port;
mod openapi;
mod pagination;
mod permission;
mod remedies;
mod response;
mod route_table;
mod routes;
mod served;
mod service;
mod settings;
mod slow_slots;
mod suggestions;
mod tags;
mod traffic;
mod used_ports;
mod view;
mod warning;
mod webhook;
mod write;
mod zones;

pub use backups::{BackupPort, PreparedReversal, TestedBucket, VersionDeletion};
pub use block_lists::BlockListPort;
pub use caller::{Caller, Credentials};
pub use certificates::{CertificatePort, CheckedCertificate, NewDevice};
pub use failure::ApiFailure;
pub use identity::{IdentityPort, ProviderTest};
pub use keyring::KeyringPort;
pub use locations::LocationPort;
pub use node_port::{
    AlertPort, ChangePort, DatabasePort, DnsProviderPort, InstallationPort, LastCheck, MembershipPort,
    NewToken, NodePort, ReportsError, StatusPort, TargetPort, TrafficError, VisitorPort,
};
pub use pangolin_storage::postgres::Postgres;
pub use routes::{
    blocked_methods,
    manifest::planning::{check_manifest_secret, hash_to_store},
};
pub use served::Confirmations;
pub use service::{Api, ResponseBody};
pub use traffic::{
    bans::{AutomaticBan, BanCheck, BanFilter, FoundBans},
    messages::{
        FoundRequests, FoundTunnel, FoundUsage, FoundVisits, TrafficQuery, TrafficReply, VisitFilter,
    },
};
pub use used_ports::PortFindings;
pub use webhook::Webhook;
pub use zones::{DnsPort, NewKey, ZoneRecords};
