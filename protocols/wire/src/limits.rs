//! Limits for the memory and the processor time that requests to the API and to the dashboard can use.

use std::{fmt, pin::pin, sync::Arc, time::Duration};

use bytes::{Buf as _, BufMut as _, Bytes};
use http_body_util::BodyExt as _;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::REQUEST_BODY_MAX;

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

/// Bytes of the largest body for each value that it can contain. In memory, a value needs about 100.
const BYTES_PER_VALUE: usize = 8;
/// The same for each JSON object, which needs more than 600.
const BYTES_PER_OBJECT: usize = 40;

/// A request body would need too much memory when it is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the request body has too many values: the limit is {values}, of which {objects} can be JSON objects"
)]
pub struct TooManyValues {
    /// Maximum number of values.
    pub values: usize,
    /// Maximum number of objects among them.
    pub objects: usize,
}

/// Counts the values in a JSON text without storing them. `body_max` is the largest body of the endpoint.
///
/// # Errors
/// There are too many. Other mistakes are left to the parser.
pub fn check_values(json: &[u8], body_max: usize) -> Result<(), TooManyValues> {
    let values = body_max / BYTES_PER_VALUE;
    let objects = body_max / BYTES_PER_OBJECT;
    if json.len() <= objects {
        return Ok(());
    }
    match (&mut Remaining { values, objects }).deserialize(&mut serde_json::Deserializer::from_slice(json)) {
        Err(error) if error.is_data() => Err(TooManyValues { values, objects }),
        _ => Ok(()),
    }
}

/// How many more values and objects a text can contain.
struct Remaining {
    values: usize,
    objects: usize,
}

fn count<E: Error>(remaining: &mut usize) -> Result<(), E> {
    *remaining = remaining.checked_sub(1).ok_or_else(|| E::custom("too many values"))?;
    Ok(())
}

impl<'de> DeserializeSeed<'de> for &mut Remaining {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        count(&mut self.values)?;
        from.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident($($type:ty)?)),*) => {$(
        fn $method<E>(self $(, _: $type)?) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for &mut Remaining {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    scalars!(visit_unit(), visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(&mut *self)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        count(&mut self.objects)?;
        while fields.next_key::<IgnoredAny>()?.is_some() {
            fields.next_value_seed(&mut *self)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_objects_are_counted() {
        // A body of 400 bytes can have 50 values, and 10 objects.
        for (item, count, fits) in [
            ("null", 49, true),
            ("1.5", 50, false),
            (r#"{"a":true}"#, 10, true),
            ("{}", 11, false),
            ("[[-1]]", 16, true),
            ("[[-1]]", 17, false),
            (r#""{},{}""#, 49, true),
            ("invalid", 99, true),
        ] {
            let json = format!("[{}]", vec![item; count].join(","));
            assert_eq!(check_values(json.as_bytes(), 400).is_ok(), fits, "{count} times {item}");
        }
    }
}
