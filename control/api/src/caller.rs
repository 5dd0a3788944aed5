//! Origin and authentication of a request.

use std::net::SocketAddr;

/// Origin of a request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// How the caller authenticates.
    pub credentials: Credentials,
    /// Address of the client, if it is known.
    pub remote: Option<SocketAddr>,
}

/// How the caller authenticates.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// With the API key in the `Authorization` header.
    Bearer,
    /// With access to the local socket of the node. Contains the name of the operator, for causes and logs.
    LocalOperator(String),
}
