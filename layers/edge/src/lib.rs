//! The edge: accepts connections from visitors, terminates TLS, and proxies requests to targets.
//!
//! `src/` binds an [`EdgeConfig`] early ([`BoundEdge::bind`]). It starts the edge with a [`Dialer`] (connects to
//! targets through a local tunnel or a relay), a [`LocalService`] (serves the control host) and a [`Gate`] (verifies
//! visitors). Then it runs the [`EdgeTask`], and applies each new plan with [`Edge::apply`].
//!
//! Each request passes the stages that `stages/mod.rs` lists. The host selects the route, load balancing selects the target, and
//! the pool of the target provides a connection. If a connection fails before the response begins, the request is retried
//! through another path or target if that is safe.
//!
//! The edge also opens TCP and UDP ports, and forwards TLS connections by server name without decrypting them.
//!
//! The edge only knows its plan and the dialer, but not tunnels, relays, the leader or the log.

mod abandoned;
mod accept;
mod access;
mod admission;
mod backlog;
mod balance;
mod bans;
mod body;
mod certificates;
mod client_address;
mod client_connection;
mod compression;
mod config;
mod connection;
mod connection_auth;
mod context;
mod cookies;
mod copies;
mod counters;
mod course;
mod dial;
mod early_response;
mod edge;
mod error;
mod fetch;
mod floating;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod gate;
mod headers;
mod health_record;
mod hello;
mod http1;
mod http2;
mod http2_input;
mod http2_server;
mod http2_window;
mod http3;
mod languages;
mod listen;
mod local_service;
mod log_rate;
mod logo;
mod loose_query;
pub mod network;
mod old_tls;
mod outgoing;
mod page;
mod plain;
mod pool;
mod ports;
mod probe;
mod progress;
mod proofs;
mod proxy;
mod recent;
mod request;
mod request_body;
mod request_log;
mod resolver;
mod response_head;
mod retry;
mod robots;
mod routing;
mod service;
mod shared_caches;
mod signal;
mod site_wait;
mod snapshot;
mod stages;
mod sticky;
mod target_activity;
mod target_pools;
mod tickets;
pub mod traefik;
mod transport;
mod upgrade;
mod upstream;
mod upstream_connection;
mod upstream_tls;
pub mod vpn;
mod windows;
mod write_batch;

pub use access::{
    cluster_rate::{ClusterRates, RateUse},
    personal_token::PersonalToken,
};
pub use balance::TargetCondition;
pub use bans::{Bans, CONNECTOR_PATHS, Entrance, SeenScanner, Sighting};
pub use body::EdgeBody;
pub use certificates::OpenKey;
pub use config::{EdgeConfig, Limits};
pub use cookies::cookie_values;
pub use copies::CopyCounters;
pub use counters::EdgeCounters;
pub use dial::{
    BoxedDatagrams, BoxedIo, Cause, Datagrams, DialError, Dialed, Dialer, SiteLine, TargetError, Via,
};
pub use edge::{BoundEdge, Edge, EdgeTask, LocalAddresses, TargetState};
pub use error::{EdgeError, EdgeProblem, KeyPairError};
pub use fetch::{FetchRequest, PageFetcher, Sender};
pub use gate::{
    BasicEntry, ClientPlace, Gate, GateVersion, OWN_PATHS, PasswordCheck, PlaceQuery, SIGN_IN_PATH,
    SessionGuard, SessionState, SignedInUser, UserVisit, Visit, Visitor,
};
pub use languages::{LANGUAGE_COOKIE, wanted_languages};
pub use local_service::{LocalService, UntrustedProxy};
pub use logo::logo_path;
pub use page::{Page, PageApplication, PageAudience, PageInfo, PageKind, PageReader, RenderPage};
pub use pangolin_host::connections::client_network;
pub use pool::{SLOW_AFTER, TargetProblem};
pub use ports::owner::PortOwner;
pub use probe::{ProbeHistory, ProbeRequest, ProbeResult};
pub use proofs::Proof;
pub use recent::RecentMap;
pub use request_body::{BodyError, RequestBody};
pub use request_log::{FinishedRequest, RequestQueue};
pub use site_wait::INTERRUPTION_MAX;
pub use target_activity::TargetActivity;
pub use upgrade::bulk_connection;
