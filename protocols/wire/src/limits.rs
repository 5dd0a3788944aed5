//! Limits for the memory and the processor time that requests to the API and to the dashboard can use.

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes};
use http_body_util::BodyExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::REQUEST_BODY_MAX;
pub use crate::census::{TooManyValues, check_values};

/// How long a request waits for a slot. This is enough for many small manifests.
const SLOT_TIMEOUT: Duration = Duration::from_secs(3);
/// If a body is refused, up to this many bytes are read before the response.
const DISCARDED_MAX: usize = 8 * 1024 * 1024;

/// All slots are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node is busy with other manifests or large requests, so nothing was changed")]
pub struct Busy;

/// Limits how many requests do something expensive at the same time. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Slots(Arc<Semaphore>);

impl Slots {
    /// Returns this many free slots.
    #[must_use]
    pub fn new(count: usize) -> Self {
        Self(Arc::new(Semaphore::new(count)))
    }

    /// Returns a slot, which is free again when it is dropped. Requests get them in their order.
    ///
    /// # Errors
    /// None has become free in time.
    pub async fn acquire(&self) -> Result<OwnedSemaphorePermit, Busy> {
        let slot = tokio::time::timeout(SLOT_TIMEOUT, self.0.clone().acquire_owned()).await;
        slot.ok().and_then(Result::ok).ok_or(Busy)
    }
}

/// Why a body was not received.
#[derive(Debug)]
pub enum BodyError<E> {
    /// It is larger than the limit.
    TooLarge,
    /// It is large, and there is no slot for it.
    Busy(Busy),
    /// The connection has failed.
    Broken(E),
}

struct BodyWithSlot {
    bytes: Vec<u8>,
    slot: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for BodyWithSlot {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads a whole body. One that is larger than [`REQUEST_BODY_MAX`] uses a slot until its last clone is dropped.
///
/// # Errors
/// See [`BodyError`]. After a refusal, reading continues for a while, because a client that is still sending when the connection is
/// closed never receives the response.
pub async fn receive<B: http_body::Body>(
    body: B,
    limit: usize,
    slots: &Slots,
) -> Result<Bytes, BodyError<B::Error>> {
    let mut body = pin!(body);
    let mut kept = BodyWithSlot { bytes: Vec::new(), slot: None };
    let mut length = 0;
    let mut busy = None;
    while length <= limit.max(DISCARDED_MAX) {
        let Some(frame) = body.frame().await.transpose().map_err(BodyError::Broken)? else { break };
        let Ok(data) = frame.into_data() else { continue };
        length += data.remaining();
        if length > limit || busy.is_some() {
            continue;
        }
        if length > REQUEST_BODY_MAX && kept.slot.is_none() {
            let slot = slots.acquire().await;
            busy = slot.as_ref().err().copied();
            kept.slot = slot.ok();
        }
        kept.bytes.put(data);
    }
    match busy {
        _ if length > limit => Err(BodyError::TooLarge),
        Some(busy) => Err(BodyError::Busy(busy)),
        None => Ok(Bytes::from_owner(kept)),
    }
}
