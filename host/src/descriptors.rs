//! The limit of open files, and a reserve below it that connections of visitors can't use.
//!
//! The kernel always assigns the lowest free descriptor. So if each socket for a visitor is closed when its number is too high,
//! the highest numbers stay free for the log, for other nodes and for operators. Nothing has to be counted.

use std::{
    io,
    os::fd::AsRawFd,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::refusals::{Limit, LimitRefusal};

/// The soft limit is not raised above this, the default of `fs.nr_open`.
const LIMIT_MAX: u64 = 1 << 20;
/// The reserve is one of this many parts of the limit, but at most [`RESERVE_MAX`].
const RESERVE_PARTS: u64 = 4;
const RESERVE_MAX: u64 = 512;

static LIMIT: AtomicU64 = AtomicU64::new(LIMIT_MAX);

/// Raises the soft limit of this process to the hard one. Call it at the start of a service: the usual soft limit is 1,024.
pub fn raise_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(LIMIT_MAX).min(LIMIT_MAX);
    if current.is_some_and(|current| current < wanted) {
        // If a filter of system calls refuses this, the limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum });
    }
    LIMIT.store(getrlimit(Resource::Nofile).current.unwrap_or(LIMIT_MAX), Relaxed);
}

/// Returns the limit that [`raise_limit`] has found.
pub fn limit() -> u64 {
    LIMIT.load(Relaxed)
}

/// Returns the number of descriptors below the reserve.
pub fn usable() -> u64 {
    let limit = limit();
    limit - (limit / RESERVE_PARTS).min(RESERVE_MAX)
}

/// Checks a new socket for the traffic of a visitor.
///
/// # Errors
/// It belongs to the reserve, and the caller must close it.
pub fn admit(socket: &impl AsRawFd) -> io::Result<()> {
    if u64::from(socket.as_raw_fd().unsigned_abs()) < usable() {
        return Ok(());
    }
    refusal().record();
    Err(io::Error::other(format!("the limit of {} open files is reached", limit())))
}

/// Returns a refusal at this limit.
pub fn refusal() -> LimitRefusal {
    LimitRefusal::at(Limit::OpenFiles).value(limit())
}
