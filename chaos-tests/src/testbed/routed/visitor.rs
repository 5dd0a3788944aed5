//! A visitor who keeps one connection open and uses it continuously, as browsers, sync clients and CDNs do.

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::{Request, header::HOST};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::{
    host::Network,
    https::{Https, read},
    load::Worker,
};

/// Time between a response and the next request.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
struct Progress {
    responses: usize,
    error: Option<String>,
}

/// The visitor. Dropping it closes the connection.
#[derive(Debug)]
pub struct LastingVisitor {
    progress: Arc<Mutex<Progress>>,
    _worker: Worker,
}

impl LastingVisitor {
    pub(super) fn start(from: &Network, https: Https, at: SocketAddr, host: String) -> Result<Self> {
        let progress = Arc::<Mutex<Progress>>::default();
        let shared = Arc::clone(&progress);
        let worker = Worker::start("lasting visitor", Some(from), move |stop| async move {
            if let Some(Err(error)) = stop.run_until_cancelled(visit(&https, at, &host, &shared)).await {
                shared.lock().error = Some(format!("the connection to {at} has ended: {error:#}"));
            }
        })?;
        Ok(Self { progress, _worker: worker })
    }

    /// Returns the number of successful responses so far.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn responses(&self) -> Result<usize> {
        let progress = self.progress.lock();
        if let Some(error) = &progress.error {
            bail!("{error}");
        }
        Ok(progress.responses)
    }
}

async fn visit(https: &Https, at: SocketAddr, host: &str, progress: &Mutex<Progress>) -> Result<Infallible> {
    let stream = TokioIo::new(https.connect(at, host).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    // An error of the connection also ends the next request.
    tokio::task::spawn_local(connection);
    loop {
        sender.ready().await.context("waiting for the connection")?;
        let request = Request::get("/").header(HOST, host).body(Empty::<Bytes>::new())?;
        let response = read(sender.send_request(request).await.context("sending a request")?).await?;
        progress.lock().responses += usize::from(response.status.is_success());
        sleep(PAUSE).await;
    }
}
