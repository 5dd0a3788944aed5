//! Records sign-ins and refusals in the journal of this node.
//!
//! The first refusal of a client is recorded immediately. Repeated ones are counted, and recorded once a minute.

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash, RandomState},
    net::IpAddr,
    time::{Duration, Instant},
};

use pangolin_edge::Visitor;
use pangolin_wire::{JournalEvent, SignInRecord};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::failures::network_of;

/// Shortest time between two records of the same refusal.
const RECORD_INTERVAL: Duration = Duration::from_secs(60);
/// How often the counts are checked for those that are due.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Most refusals that are counted for each network separately. Further networks are counted together.
const SEPARATE_MAX: usize = 1000;
/// Longest text of a visitor in a record or in the log, in bytes. Every email address fits.
const TEXT_MAX: usize = 300;

/// Returns a text that a visitor can influence as one short line. Invisible characters are escaped, such as `\n`.
pub(crate) fn printable(text: &str) -> String {
    let mut line = String::new();
    for character in text.chars() {
        if line.len() >= TEXT_MAX {
            return line + "...";
        }
        match character {
            '\'' | '"' => line.push(character),
            _ => line.extend(character.escape_debug()),
        }
    }
    line
}

/// Adds sign-ins and refusals to the journal.
pub(crate) struct AccessRecords {
    note: Box<dyn Fn(JournalEvent) + Send + Sync>,
    repeats: Mutex<Repeats>,
}

impl AccessRecords {
    pub(crate) fn new(note: impl Fn(JournalEvent) + Send + Sync + 'static) -> Self {
        Self { note: Box::new(note), repeats: Mutex::default() }
    }

    /// Records that a user has signed in.
    pub(crate) fn signed_in(&self, user: &str, remote: IpAddr, how: &str) {
        let record = SignInRecord { user: printable(user), remote, how: printable(how) };
        (self.note)(JournalEvent::SignedIn(record));
    }

    /// Records a failed sign-in. Those with the same `topic` are counted together, so clients must not be able to invent
    /// topics.
    pub(crate) fn sign_in_refused(&self, topic: impl Hash, user: &str, remote: IpAddr, reason: &str) {
        let record = SignInRecord { user: printable(user), remote, how: printable(reason) };
        self.refusal(topic, remote, JournalEvent::SignInRefused(record));
    }

    /// Records that a visitor has no access to a service.
    pub(crate) fn refused(&self, visitor: &Visitor<'_>, remote: IpAddr, user: Option<&str>, reason: &str) {
        let host = visitor.host.clone();
        let reason = printable(reason);
        let event = JournalEvent::AccessRefused { host, user: user.map(printable), remote, reason };
        self.refusal((visitor.resource, user), remote, event);
    }

    fn refusal(&self, topic: impl Hash, remote: IpAddr, event: JournalEvent) {
        let first = self.repeats.lock().add(Instant::now(), topic, remote, event);
        if let Some(event) = first {
            (self.note)(event);
        }
    }

    /// Records the counts of repeated refusals, until shutdown.
    pub(super) async fn run(&self, shutdown: &CancellationToken) {
        loop {
            let is_last = shutdown.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await.is_none();
            let age = if is_last { Duration::ZERO } else { RECORD_INTERVAL };
            let due = self.repeats.lock().take_due(Instant::now(), age);
            due.into_iter().for_each(&self.note);
            if is_last {
                return;
            }
        }
    }
}

/// Counts the refusals that follow a recorded one.
#[derive(Default)]
struct Repeats {
    /// By the digest of the topic and the network.
    all: HashMap<(u64, Option<IpAddr>), Repeat>,
    digests: RandomState,
}

struct Repeat {
    recorded: Instant,
    /// The latest refusal since then, and their number.
    unrecorded: Option<(JournalEvent, u64)>,
}

impl Repeats {
    /// Counts a refusal. Returns it if it must be recorded now.
    fn add(
        &mut self,
        now: Instant,
        topic: impl Hash,
        remote: IpAddr,
        event: JournalEvent,
    ) -> Option<JournalEvent> {
        let mut key = (self.digests.hash_one(topic), Some(network_of(remote)));
        if self.all.len() >= SEPARATE_MAX && !self.all.contains_key(&key) {
            key.1 = None;
        }
        let Some(repeat) = self.all.get_mut(&key) else {
            self.all.insert(key, Repeat { recorded: now, unrecorded: None });
            return Some(event);
        };
        let count = repeat.unrecorded.as_ref().map_or(0, |(_, count)| *count);
        repeat.unrecorded = Some((event, count + 1));
        None
    }

    /// Returns the records for refusals that were last recorded at least `age` ago.
    fn take_due(&mut self, now: Instant, age: Duration) -> Vec<JournalEvent> {
        let mut due = Vec::new();
        self.all.retain(|_, repeat| {
            if now.saturating_duration_since(repeat.recorded) < age {
                return true;
            }
            let Some((event, count)) = repeat.unrecorded.take() else { return false };
            due.push(with_count(event, count));
            repeat.recorded = now;
            true
        });
        due
    }
}

/// Adds the count to the reason. A new field would make the journal unreadable for earlier versions.
fn with_count(mut event: JournalEvent, count: u64) -> JournalEvent {
    if let JournalEvent::SignInRefused(SignInRecord { how: reason, .. })
    | JournalEvent::AccessRefused { reason, .. } = &mut event
        && count > 1
    {
        reason.push_str(&format!(", the last of {count} such refusals within a minute"));
    }
    event
}

#[cfg(test)]
mod tests {
    use std::net::Ipv6Addr;

    use proptest::prelude::*;

    use super::*;

    fn add(repeats: &mut Repeats, now: Instant, topic: &str, remote: IpAddr) -> bool {
        let record = SignInRecord { user: "ada".to_owned(), remote, how: topic.to_owned() };
        repeats.add(now, topic, remote, JournalEvent::SignInRefused(record)).is_some()
    }

    fn due(repeats: &mut Repeats, now: Instant) -> Vec<String> {
        repeats.take_due(now, RECORD_INTERVAL).iter().filter_map(JournalEvent::why).collect()
    }

    #[test]
    fn refusals_of_a_network_are_recorded_once_a_minute_with_their_number() {
        let mut repeats = Repeats::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let address = |network, subnet| Ipv6Addr::new(0x2001, 0xdb8, network, subnet, 0, 0, 0, 1).into();
        let recorded = (0..=500).filter(|subnet| add(&mut repeats, start, "wrong PIN", address(1, *subnet)));
        assert_eq!(recorded.count(), 1);
        assert!(add(&mut repeats, start, "wrong code", address(1, 0)), "another topic");
        assert!(add(&mut repeats, start, "wrong PIN", address(2, 0)), "another network");
        assert!(due(&mut repeats, at(59)).is_empty());
        let expected = "wrong PIN, the last of 500 such refusals within a minute, from 2001:db8:1:1f4::1";
        assert_eq!(due(&mut repeats, at(60)), [expected]);
        assert!(!add(&mut repeats, at(61), "wrong PIN", address(1, 7)));
        assert_eq!(due(&mut repeats, at(120)), ["wrong PIN, from 2001:db8:1:7::1"]);
        assert!(due(&mut repeats, at(180)).is_empty() && repeats.all.is_empty());
    }

    #[test]
    fn many_networks_cause_a_limited_number_of_records() {
        let mut repeats = Repeats::default();
        let now = Instant::now();
        let recorded = (0..5000_u32).filter(|n| add(&mut repeats, now, "wrong PIN", n.to_be_bytes().into()));
        assert_eq!(recorded.count(), SEPARATE_MAX + 1);
        let due = due(&mut repeats, now + RECORD_INTERVAL);
        assert!(due.len() == 1 && due[0].contains("the last of 3999"), "{due:?}");
    }

    #[test]
    fn invisible_characters_are_escaped() {
        for (text, expected) in [
            ("jörg.o'brien@example.com", "jörg.o'brien@example.com"),
            ("x\u{1b}[31m\n\0\u{7}", r"x\u{1b}[31m\n\0\u{7}"),
            ("\u{9b}\u{202e}\u{2028}", r"\u{9b}\u{202e}\u{2028}"),
            (r"a\n", r"a\\n"),
        ] {
            assert_eq!(printable(text), expected);
        }
    }

    proptest! {
        #[test]
        fn any_text_becomes_one_short_line(text in proptest::collection::vec(any::<char>(), 0..500)) {
            let line = printable(&String::from_iter(text));
            prop_assert!(line.len() < TEXT_MAX + 20 && !line.contains(char::is_control), "{line}");
        }
    }
}
