//! The server side: handles requests and responds to probes.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use pangolin_core::NodeId;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};

use super::{Status, Urgent, read_frames, write_frames};
use crate::{
    frame::{Kind, MESSAGE_MAX, Message},
    service::Service,
    shared::Shared,
};

/// Most requests of one node that are handled at the same time.
const CONCURRENT_MAX: usize = 256;

/// Longest time without a message. The other side sends several probes a second.
const IDLE: Duration = Duration::from_secs(5);

/// Timeout of a handler. Longer than any client waits.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest error text of a handler. Some contain structured errors.
const REASON_MAX: usize = 64 * 1024;

struct Done {
    message: Message,
    _permit: Option<OwnedSemaphorePermit>,
}

/// Handles requests and probes of `from` until the connection fails. Returns the reason.
pub(crate) async fn serve(
    shared: &Arc<Shared>,
    from: NodeId,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin,
) -> String {
    let (reader, writer) = tokio::io::split(stream);
    let urgent = Urgent::default();
    let slots = Arc::new(Semaphore::new(CONCURRENT_MAX));
    // There is always room for the response of a handler. The rest is for "busy" responses.
    let (done, mut queue) = mpsc::channel(2 * CONCURRENT_MAX);
    let read = read_frames(reader, IDLE, |message| match message.kind {
        Kind::Ping => {
            urgent.set(Kind::Pong, message.id);
            Ok(())
        }
        Kind::Request => begin(shared, from, message, &slots, &done),
        Kind::Response | Kind::Pong => Err("the other node sent a response without a request".to_owned()),
    });
    let write = write_frames(writer, &mut queue, &urgent, |Done { message, .. }| Some(message));
    tokio::select! {
        biased;
        reason = read => reason,
        reason = write => reason,
    }
}

fn begin(
    shared: &Arc<Shared>,
    from: NodeId,
    request: Message,
    slots: &Arc<Semaphore>,
    done: &mpsc::Sender<Done>,
) -> Result<(), String> {
    let id = request.id;
    let Ok(permit) = slots.clone().try_acquire_owned() else {
        let body = Bytes::from_static(b"limit of 256 concurrent requests from this node reached; try again");
        let message = Message { kind: Kind::Response, tag: Status::NotTaken as u8, id, body };
        // A client that sends requests without reading the responses is disconnected.
        return done
            .try_send(Done { message, _permit: None })
            .map_err(|_| "the other node sends requests without reading the responses".to_owned());
    };
    let done = done.clone();
    let worker = shared.clone();
    shared.spawn(async move {
        let (status, body) = answer(&worker, from, request.tag, request.body).await;
        let message = Message { kind: Kind::Response, tag: status as u8, id, body };
        // Fails if the connection has ended.
        let _ = done.send(Done { message, _permit: Some(permit) }).await;
    });
    Ok(())
}

/// Calls the handler of the service.
pub(crate) async fn answer(shared: &Shared, from: NodeId, service: u8, body: Bytes) -> (Status, Bytes) {
    let Some(service) = Service::from_number(service) else {
        return (Status::NotTaken, Bytes::from_static(crate::error::UNSUPPORTED.as_bytes()));
    };
    if let Err(reason) = shared.check_service(from, service) {
        return (Status::NotTaken, Bytes::from(reason));
    }
    let Some(handler) = shared.handler(service) else {
        let reason = format!("the service {service:?} is not ready on this node");
        return (Status::NotTaken, Bytes::from(reason));
    };
    // A panic of a handler must not leave the client without a response.
    let answer = AssertUnwindSafe(timeout(HANDLER_TIMEOUT, handler.request(from, body))).catch_unwind();
    let Ok(answer) = answer.await else {
        tracing::error!(?service, "the handler of a service panicked: this is a bug, please report it");
        return (Status::Refused, Bytes::from_static(b"it failed unexpectedly; the outcome is not known"));
    };
    match answer {
        Ok(Ok(body)) if body.len() > MESSAGE_MAX => {
            tracing::warn!(?service, size = body.len(), "a response is too large to send");
            (
                Status::Refused,
                Bytes::from_static(b"the response is too large; request less data, or a stream"),
            )
        }
        Ok(Ok(body)) => (Status::Done, body),
        Ok(Err(refusal)) => (Status::Refused, refusal.encode(REASON_MAX)),
        Err(_) => {
            (Status::Refused, Bytes::from_static(b"it took longer than a minute; the outcome is not known"))
        }
    }
}
