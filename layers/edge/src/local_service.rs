//! Interface that the node implements for the edge: the service on the control host.

use std::net::SocketAddr;

use futures_util::future::BoxFuture;

use crate::{body::EdgeBody, request_body::RequestBody};

/// The service on the control host, in the same process: API, dashboard and control channel of connectors.
pub trait LocalService: Send + Sync + 'static {
    /// Responds to a request. The edge has removed forwarding fields of the client, and set `Host` (in all HTTP
    /// versions) and `X-Request-Id`. Upgrades use `hyper::upgrade::on`.
    fn call(
        &self,
        request: http::Request<RequestBody>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, http::Response<EdgeBody>>;
}
