//! Sends requests to the first node that accepts a connection, as a browser does with the addresses of a host.

use std::{error::Error, net::SocketAddr, time::Duration};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::{Request, header};
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use crate::{
    cluster::{COMMAND_TIMEOUT, Cluster},
    https::{self, Https},
};

/// Time limit for a connection, after which the next node is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The edges of a cluster.
#[derive(Clone)]
pub(super) struct Upstream {
    pub(super) https: Https,
    pub(super) nodes: Vec<SocketAddr>,
    pub(super) zone: String,
    pub(super) port: u16,
}

impl Upstream {
    pub(super) fn new(cluster: &Cluster, https: &Https) -> Self {
        Self {
            https: https.clone(),
            nodes: cluster.nodes.iter().map(crate::cluster::Node::https).collect(),
            zone: cluster.options.zone.clone(),
            port: cluster.options.ports.https,
        }
    }

    pub(super) fn control_authority(&self) -> String {
        format!("control.{}:{}", self.zone, self.port)
    }

    /// Sends a request to the host that it names, and returns the start of the response.
    pub(super) async fn send<B>(&self, request: Request<B>) -> Result<http::Response<Incoming>>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        let authority = request.headers().get(header::HOST).context("no host")?.to_str()?;
        let host = authority.split(':').next().unwrap_or_default().to_owned();
        for node in &self.nodes {
            let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, self.https.connect(*node, &host)).await else {
                continue;
            };
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
            // The connection ends when the response is read or dropped.
            tokio::spawn(connection);
            return Ok(sender.send_request(request).await?);
        }
        bail!("no node accepts a connection for {host}")
    }

    /// Sends a request, and returns the whole response.
    pub(super) async fn fetch(&self, request: Request<Full<Bytes>>) -> Result<https::Response> {
        timeout(COMMAND_TIMEOUT, async { https::read(self.send(request).await?).await }).await?
    }
}
