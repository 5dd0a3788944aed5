//! A visitor who writes and reads one path. Each request starts after the previous one has ended, and none is repeated.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::{Method, Request, request};
use tokio::time::{sleep, timeout};

use super::{
    Destination,
    application::{WRITE_HEADER, decode_value, encode_value},
    connection::{Connection, Protocol},
};
use crate::{
    history::{EventKind, StoreEvent},
    rng::SeededRng,
    testbed::recorder::Recorder,
};

/// Average pause before each request.
const PAUSE: Duration = Duration::from_millis(500);
/// Time limit for a new connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Share of the requests that are a GET.
const READ_SHARE: f64 = 0.2;
/// Share of the writes that are a DELETE.
const DELETE_SHARE: f64 = 0.25;
/// Share of the values that need more than one packet.
const LARGE_SHARE: f64 = 0.1;
/// Lengths of values in bytes. A node can keep the first large one for another attempt, and the second exceeds its buffers.
const SMALL: usize = 64;
const LARGE: [usize; 2] = [16 * 1024, 512 * 1024];

pub(super) struct Writer {
    pub(super) destination: Destination,
    pub(super) path: String,
    pub(super) protocol: Protocol,
    /// Average time after which it gives up a request.
    pub(super) patience: Duration,
    pub(super) first_node: usize,
    pub(super) rng: SeededRng,
    pub(super) recorder: Recorder,
    /// Number of its confirmed writes.
    pub(super) confirmations: Arc<AtomicUsize>,
}

impl Writer {
    /// Sends requests until the runtime ends. After a failure, it closes the connection, and opens one to a random node.
    pub(super) async fn run(mut self) {
        let mut position = self.first_node;
        loop {
            let node = self.destination.nodes[position];
            let open = Box::pin(Connection::open(&self.destination, node, self.protocol));
            match timeout(CONNECT_TIMEOUT, open).await {
                Ok(Ok(mut connection)) => while self.request(&mut connection).await.is_ok() {},
                Ok(Err(_)) | Err(_) => sleep(PAUSE).await,
            }
            position = self.rng.below(self.destination.nodes.len());
        }
    }

    async fn request(&mut self, connection: &mut Connection) -> Result<()> {
        sleep(self.rng.around(PAUSE)).await;
        if self.rng.random_bool(READ_SHARE) {
            self.read(connection).await
        } else {
            self.write(connection).await
        }
    }

    async fn read(&mut self, connection: &mut Connection) -> Result<()> {
        let body = self.send(connection, Request::builder(), Bytes::new()).await?;
        let value = (!body.is_empty()).then(|| decode_value(&body));
        self.record(StoreEvent::Read { path: self.path.clone(), value });
        Ok(())
    }

    async fn write(&mut self, connection: &mut Connection) -> Result<()> {
        let write = self.recorder.next_id();
        let deletes = self.rng.random_bool(DELETE_SHARE);
        let (method, body) = if deletes {
            (Method::DELETE, Bytes::new())
        } else {
            (Method::PUT, encode_value(write, self.choose_length()))
        };
        let via = format!("{connection}, {} bytes", body.len());
        self.record(StoreEvent::Sent { write, path: self.path.clone(), deletes, via });
        let head = Request::builder().method(method).header(WRITE_HEADER, write);
        if let Err(error) = self.send(connection, head, body).await {
            self.record(StoreEvent::GivenUp { write, reason: format!("{error:#}") });
            return Err(error);
        }
        self.record(StoreEvent::Confirmed { write });
        self.confirmations.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn choose_length(&mut self) -> usize {
        if self.rng.random_bool(LARGE_SHARE) { LARGE[self.rng.below(LARGE.len())] } else { SMALL }
    }

    async fn send(
        &mut self,
        connection: &mut Connection,
        head: request::Builder,
        body: Bytes,
    ) -> Result<Bytes> {
        let limit = self.rng.around(self.patience);
        let response = timeout(limit, connection.send(head, &self.path, body)).await;
        response.ok().context("the writer has left")?
    }

    fn record(&self, event: StoreEvent) {
        self.recorder.push(EventKind::Store(event));
    }
}
