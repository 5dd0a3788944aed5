//! Holds the copies of all organisations within one budget of memory.
//!
//! The budget counts [`Reservation`]s, not entries. A body has one from its first byte until its last reference is dropped, so it also
//! counts while it is collected, and while a slow visitor receives it after its eviction.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{BuildHasher as _, Hash, Hasher},
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use pangolin_core::{Slug, TargetId};
use pangolin_host::memory;
use parking_lot::RwLock;
use quick_cache::{Equivalent, Weighter, unsync::Cache};

use super::{CopyBody, rules::Description};
use crate::snapshot::Route;

/// How long a copy is used. A tag of time and size can stay the same in a deployment that changes the file.
const LIFETIME: Duration = Duration::from_mins(10);
/// By default, copies can use one of this many parts of the host's memory.
const MEMORY_PARTS: u64 = 16;
/// But at most this many bytes, which hold the files of hundreds of applications.
const DEFAULT_BUDGET_MAX: u64 = 512 * 1024 * 1024;
/// One organisation can use one of this many parts of the budget. Its slow visitors can't block the rest.
const ORG_PARTS: usize = 2;
/// Largest body of a copy, in bytes. That is enough for the scripts of large applications.
const BODY_MAX: usize = 8 * 1024 * 1024;
/// Most copies of one file, for different targets and variants.
const VARIANTS_MAX: usize = 32;
/// Bytes that each copy counts in addition to its content. This also limits the number of entries that a sweep visits.
const OVERHEAD: usize = 4096;

/// Returns the budget for a node that has none in its configuration, in bytes.
pub(crate) fn default_budget() -> usize {
    usize::try_from((memory::total() / MEMORY_PARTS).min(DEFAULT_BUDGET_MAX)).unwrap_or(usize::MAX)
}

/// What the copies of static files use and save.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyCounters {
    /// Bytes of the budget that are in use.
    pub held_bytes: u64,
    /// Responses whose body was a copy.
    pub responses: u64,
    /// The bytes of these bodies that were sent.
    pub sent_bytes: u64,
}

/// Identifies a file, as a request names it.
///
/// The route stands for the resource, its targets, its header rules and its rewritten paths: each change of these creates a new one.
#[derive(Clone, Copy)]
pub(super) struct FileName<'a> {
    pub(super) route: &'a Arc<Route>,
    pub(super) host: &'a [u8],
    /// With the query.
    pub(super) path: &'a str,
}

/// A [`FileName`] that can be stored.
pub(super) struct FileKey {
    /// While this exists, no other route gets the same address.
    route: Weak<Route>,
    host: Box<[u8]>,
    path: Box<str>,
}

/// What is compared and hashed of both.
#[derive(PartialEq, Eq, Hash)]
struct KeyParts<'a> {
    route: *const Route,
    host: &'a [u8],
    path: &'a str,
}

impl FileName<'_> {
    fn parts(&self) -> KeyParts<'_> {
        KeyParts { route: Arc::as_ptr(self.route), host: self.host, path: self.path }
    }

    pub(super) fn to_key(self) -> FileKey {
        FileKey { route: Arc::downgrade(self.route), host: self.host.into(), path: self.path.into() }
    }

    /// Returns the bytes that an entry with this name needs without any content.
    pub(super) fn size(&self) -> usize {
        OVERHEAD + self.host.len() + self.path.len()
    }
}

impl FileKey {
    fn parts(&self) -> KeyParts<'_> {
        KeyParts { route: self.route.as_ptr(), host: &self.host, path: &self.path }
    }
}

impl PartialEq for FileKey {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}

impl Eq for FileKey {}

impl Hash for FileKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.parts().hash(state);
    }
}

impl Equivalent<FileKey> for KeyParts<'_> {
    fn equivalent(&self, key: &FileKey) -> bool {
        *self == key.parts()
    }
}

/// One variant of a file, from one target.
pub(super) struct FileCopy {
    pub(super) target: TargetId,
    pub(super) description: Description,
    /// It owns the reservation.
    pub(super) body: Bytes,
    /// The bytes of this reservation.
    pub(super) weight: usize,
}

/// What the store knows about a file.
pub(super) enum Found {
    Nothing,
    Copies(Arc<[Arc<FileCopy>]>),
    /// The responses of its target to conditions are useless. With a copy, each request might be sent twice.
    Excluded,
}

struct Entry {
    content: Content,
    /// [`LIFETIME`] after the response of its oldest copy.
    expires: Instant,
}

enum Content {
    /// The newest is first.
    Copies(Arc<[Arc<FileCopy>]>),
    Excluded(Reservation),
}

struct ByReservation;

impl Weighter<FileKey, Entry> for ByReservation {
    fn weight(&self, _: &FileKey, entry: &Entry) -> u64 {
        match &entry.content {
            Content::Copies(copies) => copies.iter().map(|copy| copy.weight as u64).sum(),
            Content::Excluded(reservation) => reservation.bytes as u64,
        }
    }
}

/// The files of one organisation.
struct Share {
    files: Cache<FileKey, Entry, ByReservation>,
    /// The tickets of the files that are being collected, by the hash of their key.
    tickets: HashMap<u64, Weak<()>>,
    account: Arc<Account>,
}

/// The permission to store a body that is being collected. It ends if its file is removed meanwhile, because a slow visitor would
/// otherwise bring back the bytes that a hard reload has dropped.
pub(super) struct Ticket(Arc<()>);

impl Share {
    fn ticket_key(&self, parts: &KeyParts<'_>) -> u64 {
        self.tickets.hasher().hash_one(parts)
    }

    fn knows(&self, parts: &KeyParts<'_>) -> bool {
        self.files.contains_key(parts) || self.tickets.contains_key(&self.ticket_key(parts))
    }

    /// Removes entries of at least this weight, preferably those that were not used.
    fn evict(&mut self, bytes: usize) {
        let capacity = self.files.capacity();
        self.files.set_capacity(self.files.weight().saturating_sub(bytes as u64));
        self.files.set_capacity(capacity);
    }
}

/// The bytes that one organisation has reserved. They only grow while the shares are locked.
struct Account {
    org: Option<Slug>,
    held: AtomicUsize,
    /// Those of all organisations.
    total: Arc<AtomicUsize>,
}

/// A part of the budget. Dropping it returns the bytes.
pub(super) struct Reservation {
    account: Arc<Account>,
    bytes: usize,
}

impl Reservation {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn release(&mut self, bytes: usize) {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        self.account.held.fetch_sub(bytes, Relaxed);
        self.account.total.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

/// The copies of an edge.
pub(crate) struct Copies {
    /// In bytes.
    budget: usize,
    shares: RwLock<BTreeMap<Option<Slug>, Share>>,
    held: Arc<AtomicUsize>,
    responses: AtomicU64,
    sent_bytes: Arc<AtomicU64>,
}

impl Copies {
    pub(crate) fn new(budget: usize) -> Arc<Self> {
        Arc::new(Self {
            budget,
            shares: RwLock::default(),
            held: Arc::default(),
            responses: AtomicU64::new(0),
            sent_bytes: Arc::default(),
        })
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.budget > 0
    }

    fn org_budget(&self) -> usize {
        self.budget / ORG_PARTS
    }

    /// Returns the size of the largest body. With a small budget, one body must not displace all others.
    pub(super) fn body_max(&self) -> usize {
        BODY_MAX.min(self.org_budget() / 2)
    }

    /// Calls `now` only if there is an entry.
    pub(super) fn find(&self, name: FileName<'_>, now: impl FnOnce() -> Instant) -> Found {
        if self.held.load(Relaxed) == 0 {
            return Found::Nothing;
        }
        let shares = self.shares.read();
        let entry = shares.get(&name.route.org).and_then(|share| share.files.get(&name.parts()));
        match entry.filter(|entry| now() < entry.expires).map(|entry| &entry.content) {
            None => Found::Nothing,
            Some(Content::Copies(copies)) => Found::Copies(Arc::clone(copies)),
            Some(Content::Excluded(_)) => Found::Excluded,
        }
    }

    /// Returns the body for a response, and counts it.
    pub(super) fn send(&self, copy: &FileCopy) -> CopyBody {
        self.responses.fetch_add(1, Relaxed);
        CopyBody::new(copy, Arc::clone(&self.sent_bytes))
    }

    /// Forgets a file, with all its variants and targets.
    pub(super) fn remove(&self, name: FileName<'_>) {
        let org = &name.route.org;
        // Each write of a visitor calls this, and must not block the readers.
        let is_known = self.held.load(Relaxed) > 0
            && self.shares.read().get(org).is_some_and(|share| share.knows(&name.parts()));
        if is_known && let Some(share) = self.shares.write().get_mut(org) {
            share.files.remove(&name.parts());
            share.tickets.remove(&share.ticket_key(&name.parts()));
        }
    }

    /// Drops the copies of a file, and creates no new ones for the [`LIFETIME`].
    pub(super) fn exclude(&self, name: FileName<'_>, now: Instant) {
        self.remove(name);
        let Some(reservation) = self.reserve(name.route.org.as_ref(), name.size()) else { return };
        if let Some(share) = self.shares.write().get_mut(&name.route.org) {
            let entry = Entry { content: Content::Excluded(reservation), expires: now + LIFETIME };
            share.files.insert(name.to_key(), entry);
        }
    }

    /// Returns the ticket for a file. Its organisation must have a reservation.
    pub(super) fn ticket(&self, name: FileName<'_>) -> Option<Ticket> {
        let mut shares = self.shares.write();
        let share = shares.get_mut(&name.route.org)?;
        let current = share.tickets.entry(share.ticket_key(&name.parts())).or_default();
        let ticket = current.upgrade().unwrap_or_default();
        *current = Arc::downgrade(&ticket);
        Some(Ticket(ticket))
    }

    /// Adds a copy whose response has begun at `received`. It replaces one for the same target and variant.
    pub(super) fn insert(&self, key: FileKey, ticket: &Ticket, copy: FileCopy, received: Instant) {
        let Some(route) = key.route.upgrade() else { return };
        let mut shares = self.shares.write();
        let Some(share) = shares.get_mut(&route.org) else { return };
        if share.tickets.get(&share.ticket_key(&key.parts())).map(Weak::as_ptr)
            != Some(Arc::as_ptr(&ticket.0))
        {
            return;
        }
        let copy = Arc::new(copy);
        let mut copies = vec![Arc::clone(&copy)];
        let mut expires = received + LIFETIME;
        if let Some(entry) = share.files.peek(&key).filter(|entry| received < entry.expires) {
            let Content::Copies(former) = &entry.content else { return };
            let is_other = |other: &&Arc<FileCopy>| {
                other.target != copy.target || !other.description.is_same_variant(&copy.description)
            };
            copies.extend(former.iter().filter(is_other).take(VARIANTS_MAX - 1).cloned());
            if copies.len() > 1 {
                expires = expires.min(entry.expires);
            }
        }
        share.files.insert(key, Entry { content: Content::Copies(copies.into()), expires });
    }

    /// Reserves bytes for an organisation. None if responses in progress hold the memory.
    pub(super) fn reserve(&self, org: Option<&Slug>, bytes: usize) -> Option<Reservation> {
        let new_share = || Share {
            files: Cache::with_weighter(self.org_budget() as u64, ByReservation),
            tickets: HashMap::new(),
            account: Arc::new(Account {
                org: org.cloned(),
                held: AtomicUsize::new(0),
                total: Arc::clone(&self.held),
            }),
        };
        let account = Arc::clone(&self.shares.write().entry(org.cloned()).or_insert_with(new_share).account);
        let mut reservation = Reservation { account, bytes: 0 };
        self.extend(&mut reservation, bytes).then_some(reservation)
    }

    /// Adds bytes to a reservation, and returns whether that was possible. If the whole budget is used, the organisation that
    /// holds most loses copies, so each one can get an equal part.
    pub(super) fn extend(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        let account = &reservation.account;
        let mut shares = self.shares.write();
        loop {
            let own_excess = (account.held.load(Relaxed) + bytes).saturating_sub(self.org_budget());
            let total_excess = (self.held.load(Relaxed) + bytes).saturating_sub(self.budget);
            let (share, excess) = if own_excess > 0 {
                (shares.get_mut(&account.org), own_excess)
            } else if total_excess > 0 {
                let held = |share: &&mut Share| share.account.held.load(Relaxed);
                let largest = shares.values_mut().filter(|share| !share.files.is_empty()).max_by_key(held);
                (largest.filter(|share| held(share) >= account.held.load(Relaxed)), total_excess)
            } else {
                break;
            };
            let Some(share) = share.filter(|share| !share.files.is_empty()) else { return false };
            share.evict(excess);
        }
        account.held.fetch_add(bytes, Relaxed);
        self.held.fetch_add(bytes, Relaxed);
        reservation.bytes += bytes;
        true
    }

    /// Frees the entries that have expired, and those whose route was changed or removed.
    pub(crate) fn sweep(&self, now: Instant) {
        self.shares.write().retain(|_, share| {
            share.files.retain(|key, entry| now < entry.expires && key.route.strong_count() > 0);
            share.tickets.retain(|_, ticket| ticket.strong_count() > 0);
            // Each reservation has a reference.
            Arc::strong_count(&share.account) > 1
        });
    }

    pub(crate) fn counters(&self) -> CopyCounters {
        CopyCounters {
            held_bytes: self.held.load(Relaxed) as u64,
            responses: self.responses.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests;
