//! Outgoing HTTP requests, verification of TLS servers, and backoff.
//!
//! Use [`HttpsClient`] to send a request to a URL. If you open the connection yourself, use [`send`] or
//! [`send_for_head`]. Each request has its own connection: only the edge has a pool.

mod backoff;
mod binding;
mod exchange;
pub mod fields;
mod https;
pub mod media_type;
pub mod outside;
mod plain;
mod retry_after;
pub mod tls;

pub use backoff::Backoff;
pub use binding::{BoundConnection, BufferedConnection, ChannelBinding};
pub use exchange::{BoxConnection, Connection, ExchangeError, send, send_for_head};
pub use https::{ConnectedRequest, HttpsClient, HttpsError};
pub use plain::{connect_plain, send_plain, send_plain_with_max};
pub use retry_after::retry_after;
