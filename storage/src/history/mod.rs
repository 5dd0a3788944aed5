//! The history of a node without a database. All calls block.
//!
//! Requests and visits are in [`HourFiles`], because sled can't keep a size. Usage and outages are small, and in [`Periods`].

mod files;
mod legacy;
mod periods;
mod retention;
mod runs;
mod span;

use std::{
    cell::RefCell,
    io::{self, Read as _},
};

pub use files::{HourFiles, Logged, Search, kept_from};
use pangolin_core::values::codec;
pub use periods::{Periods, Table};
pub use retention::RetentionClock;
pub use runs::Runs;
use serde::{Serialize, de::DeserializeOwned};
pub use span::TimeSpan;
use zstd::zstd_safe::{DCtx, ResetDirective, get_error_name};

/// Most bytes of a value before compression.
const VALUE_MAX: usize = 16 << 20;
/// The fastest usual level of zstd.
const LEVEL: i32 = 1;

thread_local! {
    /// A new context takes longer than a small block.
    static CONTEXT: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

fn pack<T: Serialize + ?Sized>(value: &T) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(&codec::encode(value).map_err(io::Error::other)?, LEVEL)
}

fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let mut plain = Vec::new();
    CONTEXT.with_borrow_mut(|context| {
        context.reset(ResetDirective::SessionOnly).map_err(|code| io::Error::other(get_error_name(code)))?;
        zstd::Decoder::with_context(bytes, context).take(VALUE_MAX as u64).read_to_end(&mut plain)
    })?;
    codec::decode(&plain, VALUE_MAX).map_err(io::Error::other)
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    type Block = Vec<pangolin_core::model::request_log::LoggedRequest>;
    let packed = zstd::bulk::compress(bytes, LEVEL).unwrap_or_default();
    let blocks = files::blocks(bytes).unwrap_or_default();
    for block in blocks.into_iter().chain([bytes, &packed]) {
        drop(unpack::<Block>(block));
        drop(legacy::unpack_requests(block));
    }
}

#[cfg(test)]
mod tests;
