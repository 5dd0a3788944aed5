//! Counts the connections to one target, those of requests apart from those of sessions.
//!
//! The limit for requests keeps a target that does not respond from using up the memory of the edge. A connection that the target
//! serves is a *session* instead, however long it lasts: a WebSocket, a response that has begun, or an upload that waits for its client.
//! Only a WebSocket is known as one in advance, and can be refused at the limit for sessions. Other sessions beyond it count as requests.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use pangolin_host::refusals::{Limit, LimitRefusal};
use parking_lot::Mutex;

use crate::config::Limits;

/// The limits of each target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TargetLimits {
    pub(super) requests: usize,
    sessions: usize,
}

impl TargetLimits {
    pub(crate) fn of(limits: &Limits) -> Self {
        Self { requests: limits.requests_per_target, sessions: limits.sessions_per_target }
    }
}

impl Default for TargetLimits {
    fn default() -> Self {
        Self::of(&Limits::default())
    }
}

/// What a connection is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Usage {
    /// It waits for the target, or is idle.
    Request,
    /// It waits for the client to send more of its request.
    Upload,
    /// Its response has begun, or it was opened for a WebSocket.
    Session,
}

/// The numbers of connections to one target.
#[derive(Default)]
pub(super) struct Places {
    open: AtomicUsize,
    sessions: AtomicUsize,
}

impl Places {
    /// Checks that there is room for another connection.
    pub(super) fn check(&self, limits: TargetLimits, is_session: bool) -> Result<(), LimitRefusal> {
        let sessions = self.sessions.load(Relaxed).min(limits.sessions);
        if is_session && sessions == limits.sessions {
            return Err(LimitRefusal::at(Limit::SessionsPerTarget).value(limits.sessions));
        }
        if !is_session && self.open.load(Relaxed).saturating_sub(sessions) >= limits.requests {
            return Err(LimitRefusal::at(Limit::RequestsPerTarget).value(limits.requests));
        }
        Ok(())
    }

    pub(super) fn add(self: &Arc<Self>, usage: Usage) -> Place {
        self.open.fetch_add(1, Relaxed);
        let place = Place { places: Arc::clone(self), usage: Mutex::new(Usage::Request) };
        place.set(usage);
        place
    }
}

/// One connection. It is counted until this is dropped.
pub(crate) struct Place {
    places: Arc<Places>,
    usage: Mutex<Usage>,
}

impl Place {
    pub(super) fn set(&self, usage: Usage) {
        self.change(&mut self.usage.lock(), usage);
    }

    /// Records which side a request waits for. This has no effect on a [`Usage::Session`].
    pub(super) fn note_waiting(&self, waits_for_client: bool) {
        let mut current = self.usage.lock();
        if *current != Usage::Session {
            self.change(&mut current, if waits_for_client { Usage::Upload } else { Usage::Request });
        }
    }

    fn change(&self, current: &mut Usage, usage: Usage) {
        let was_request = std::mem::replace(current, usage) == Usage::Request;
        if was_request && usage != Usage::Request {
            self.places.sessions.fetch_add(1, Relaxed);
        } else if !was_request && usage == Usage::Request {
            self.places.sessions.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.set(Usage::Request);
        self.places.open.fetch_sub(1, Relaxed);
    }
}

#[test]
fn sessions_count_as_requests_only_beyond_their_own_limit() {
    use Usage::{Request, Session, Upload};
    let limits = TargetLimits { requests: 2, sessions: 3 };
    // (connections, room for a request, room for a WebSocket)
    for (usages, for_request, for_session) in [
        (&[Request, Request][..], false, true),
        (&[Session, Upload, Request], true, true),
        (&[Session, Session, Upload, Request], true, false),
        (&[Session, Session, Session, Session, Request], false, false),
    ] {
        let places = Arc::<Places>::default();
        let open: Vec<Place> = usages.iter().map(|usage| places.add(*usage)).collect();
        let has_room = [false, true].map(|is_session| places.check(limits, is_session).is_ok());
        assert_eq!(has_room, [for_request, for_session], "{usages:?}");
        drop(open);
        assert_eq!((places.open.load(Relaxed), places.sessions.load(Relaxed)), (0, 0));
    }
}
