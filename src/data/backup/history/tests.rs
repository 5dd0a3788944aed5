//! Tests questions about the past with real files. Each change replaces the only guest of an application, and times are in seconds.

use pangolin_core::{
    Body, NodeId, ResourceId,
    explain::access_report::{ApplicationIdentity, GrantKind, GrantPeriod},
    model::{self, LineageBegun},
    samples,
    values::codec,
};
use pangolin_storage::{
    Entry, LogId,
    backup::{self, Content, Segment},
};
use pangolin_test_states::{command, full::small_cluster};
use serde::Serialize;
use serde_json::json;

use super::*;
use crate::data::backup::{files_in, header_of};

const APPLICATION: ResourceId = ResourceId(4);
const DOMAIN: &str = "@example.com";
const YEAR: u64 = 365 * 86_400;

/// The content of an entry, as the log stores it.
#[derive(Serialize)]
enum Stored<'a> {
    Blank,
    Command(&'a Command),
}

fn time(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1000)
}

/// Returns a period such as `ada 10..20`. It ends with `?` if the change that has begun it is unknown.
fn describe(period: &GrantPeriod) -> String {
    let from = period.from.0 / 1000;
    let until = period.until.map(|until| (until.0 / 1000).to_string()).unwrap_or_default();
    if period.grant.kind == GrantKind::Unknown {
        return format!("unknown {from}..{until}");
    }
    let guest = period.grant.who.as_deref().expect("a guest").trim_end_matches(DOMAIN);
    format!("{guest} {from}..{until}{}", if period.given.is_some() { "" } else { "?" })
}

/// The state and the files of a node.
struct Lab {
    dir: tempfile::TempDir,
    facts: tempfile::TempDir,
    keyring: Arc<Keyring>,
    state: ClusterState,
    /// The entries that are not archived yet.
    segment: Segment,
}

impl Lab {
    /// The first backup has the time 10 and the guest `ada`.
    fn new() -> Self {
        let mut lab = Self {
            dir: tempfile::tempdir().expect("a directory"),
            facts: tempfile::tempdir().expect("a directory"),
            keyring: Arc::new(Keyring::create().expect("a keyring")),
            state: small_cluster(),
            segment: Segment::default(),
        };
        lab.admit("ada", 10);
        lab.lose_log();
        lab.back_up();
        lab
    }

    fn place(&self) -> BackupFolder {
        BackupFolder::new(self.dir.path())
    }

    fn append(&mut self, stored: &Stored<'_>) {
        let index = self.state.revision().index + 1;
        match stored {
            Stored::Blank => self.state.advance(index),
            Stored::Command(command) => {
                self.state.apply(index, command).into_result().expect("accepted");
            }
        }
        let body = codec::encode(stored).expect("encoded").into();
        self.segment.push(&Entry { id: LogId { term: 1, index }, body });
    }

    fn apply(&mut self, body: Body, at: u64) {
        self.append(&Stored::Command(&command(time(at).0, body)));
    }

    fn admit(&mut self, guest: &str, at: u64) {
        let key = model::Key::Resource(APPLICATION);
        let mut settings = self.state.spec(&key).expect("the application").to_json();
        settings["access"] = json!({ "public": false, "guests": [format!("{guest}{DOMAIN}")] });
        self.apply(samples::put(&self.state, key, &settings), at);
    }

    fn write(&self, kind: Kind, content: Content<'_>) {
        let header = header_of(&self.state, kind, NodeId(1)).expect("a header");
        let bytes = backup::seal(&header, content, &self.keyring, None).expect("sealed");
        self.place().write(&header.file_name(), &bytes).expect("written");
    }

    fn archive(&mut self) {
        let segment = std::mem::take(&mut self.segment);
        if !segment.is_empty() {
            let first = self.state.revision().index + 1 - segment.len() as u64;
            self.write(Kind::Log { first }, Content::Log(&segment));
        }
    }

    fn lose_log(&mut self) {
        self.segment = Segment::default();
    }

    fn back_up(&mut self) {
        self.archive();
        let digest = self.state.digest().expect("a digest");
        self.write(Kind::State { digest }, Content::State(&self.state));
    }

    fn history(&mut self) -> History {
        self.archive();
        History {
            place: self.place(),
            files: files_in(&self.place(), None).expect("listed"),
            facts: FactFiles::list(
                self.facts.path().join("access"),
                self.state.cluster().expect("a cluster").id,
            ),
            keyring: self.keyring.clone(),
            latest: Arc::new(self.state.clone()),
            cancel: CancellationToken::new(),
        }
    }

    fn guest_at(&mut self, at: u64) -> Result<String, HistoryError> {
        let state = self.history().state_at(time(at))?;
        let guest = state.access_of(APPLICATION).guests.iter().next().expect("a guest").to_string();
        Ok(guest.trim_end_matches(DOMAIN).to_owned())
    }

    fn assert_guests(&mut self, expected: &[(u64, &str)]) {
        for &(at, guest) in expected {
            assert_eq!(
                self.guest_at(at).unwrap_or_else(|error| panic!("at {at}: {error}")),
                guest,
                "at {at}"
            );
        }
    }

    fn assert_gap(&mut self, at: u64, start: u64, end: u64) {
        let found = self.guest_at(at);
        assert!(
            matches!(found, Err(HistoryError::Gap { from, until }) if from == time(start) && until == time(end)),
            "at {at}: {found:?}"
        );
    }

    /// Returns a report from the log, and checks that stored facts give the same.
    fn report(&mut self, since: u64, until: u64) -> Result<Vec<String>, HistoryError> {
        let replayed = self.report_once(since, until)?;
        self.history().store_facts().expect("stored");
        assert_eq!(self.report_once(since, until).expect("a report"), replayed);
        self.facts = tempfile::tempdir().expect("a directory");
        Ok(replayed)
    }

    fn fact_files(&self) -> Vec<std::path::PathBuf> {
        let entries = std::fs::read_dir(self.facts.path().join("access")).expect("a directory");
        entries.map(|entry| entry.expect("an entry").path()).collect()
    }

    fn delete(&self, is_selected: impl Fn(&Header) -> bool) {
        for (name, _) in
            files_in(&self.place(), None).expect("listed").iter().filter(|(_, it)| is_selected(it))
        {
            std::fs::remove_file(self.dir.path().join(name)).expect("deleted");
        }
    }

    fn report_once(&mut self, since: u64, until: u64) -> Result<Vec<String>, HistoryError> {
        let application = ApplicationIdentity::of(&self.state, &self.state.resources()[&APPLICATION]);
        let recorder = AccessRecorder::new(application, Some(time(since)), time(until), true);
        let (recorder, earliest) = self.history().record(recorder)?;
        assert_eq!(earliest.0, time(10));
        Ok(recorder.finish().iter().map(describe).collect())
    }
}

#[test]
fn a_time_before_the_first_backup_is_refused_with_one_that_is_answered() {
    for has_log in [true, false] {
        let mut lab = Lab::new();
        lab.admit("bob", 20);
        if !has_log {
            lab.lose_log();
        }
        lab.back_up();
        let found = lab.guest_at(9);
        assert!(matches!(found, Err(HistoryError::TooEarly(earliest)) if earliest == time(10)), "{found:?}");
        lab.assert_guests(&[(10, "ada")]);
    }
}

#[test]
fn a_report_marks_the_time_before_the_first_backup_as_unknown() {
    let mut lab = Lab::new();
    lab.admit("bob", 20);
    assert_eq!(lab.report(5, 30).expect("a report"), ["unknown 5..10", "ada 10..20?", "bob 20.."]);
    assert_eq!(lab.report(5, 8).expect("a report"), ["unknown 5.."]);
}

#[test]
fn times_between_backups_are_answered_from_the_log() {
    let mut lab = Lab::new();
    lab.admit("bob", 20);
    lab.archive();
    lab.append(&Stored::Blank);
    lab.admit("cat", 30);
    lab.back_up();
    lab.admit("dan", 40);
    lab.admit("eve", 40);
    lab.assert_guests(&[
        (19, "ada"),
        (20, "bob"),
        (29, "bob"),
        (30, "cat"),
        (39, "cat"),
        (40, "eve"),
        (99, "eve"),
    ]);
    assert_eq!(
        lab.report(10, 99).expect("a report"),
        ["ada 10..20?", "bob 20..30", "cat 30..40", "dan 40..40", "eve 40.."]
    );
    assert_eq!(lab.report(25, 35).expect("a report"), ["bob 20..30", "cat 30.."]);
}

#[test]
fn a_gap_in_the_log_is_refused_and_reported_as_unknown() {
    let mut lab = Lab::new();
    lab.admit("bob", 20);
    lab.archive();
    lab.admit("cat", 30);
    lab.admit("dan", 40);
    lab.lose_log();
    lab.back_up();
    lab.admit("eve", 50);
    lab.assert_guests(&[(15, "ada"), (40, "dan"), (55, "eve")]);
    lab.assert_gap(21, 20, 40);
    lab.assert_gap(39, 20, 40);
    assert_eq!(
        lab.report(10, 60).expect("a report"),
        ["unknown 20..40", "ada 10..20?", "bob 20..20", "dan 40..50?", "eve 50.."]
    );
    assert_eq!(lab.report(25, 35).expect("a report"), ["unknown 20.."]);
}

#[test]
fn the_changes_that_a_new_lineage_has_dropped_stay_in_the_history() {
    let mut lab = Lab::new();
    let restored = lab.state.clone();
    lab.admit("bob", 20);
    lab.admit("cat", 30);
    lab.archive();
    lab.state = restored;
    let from = lab.state.revision();
    // The indexes that a lineage skips are not entries.
    lab.state.advance(from.index + 2 * ENTRIES_MAX);
    let begun = LineageBegun { lineage: from.lineage + 1, node: NodeId(1), spec: None, from };
    lab.apply(Body::LineageBegun(Box::new(begun)), 50);
    lab.lose_log();
    lab.back_up();
    lab.admit("dan", 60);
    lab.assert_guests(&[(25, "bob"), (55, "ada"), (65, "dan")]);
    lab.assert_gap(40, 30, 50);
    assert_eq!(
        lab.report(10, 70).expect("a report"),
        ["unknown 30..50", "ada 10..20?", "ada 50..60?", "bob 20..30", "cat 30..30", "dan 60.."]
    );
}

#[test]
fn changes_with_a_wrong_time_count_from_its_reset() {
    // Only the second time is later than that of the latest state.
    for wrong in [100, YEAR] {
        let mut lab = Lab::new();
        lab.admit("bob", 20);
        lab.admit("cat", wrong);
        lab.back_up();
        lab.apply(Body::TimeReset { to: time(30) }, 30);
        lab.admit("dan", 40);
        lab.admit("eve", 200);
        lab.assert_guests(&[(25, "bob"), (35, "cat"), (45, "dan"), (150, "dan"), (200, "eve")]);
        assert_eq!(
            lab.report(25, 45).expect("a report"),
            ["bob 20..30", "cat 30..40", "dan 40.."],
            "{wrong}"
        );
    }
}

#[test]
fn a_period_with_too_many_entries_is_refused_and_a_shorter_one_is_not() {
    let mut lab = Lab::new();
    lab.state.advance(lab.state.revision().index + ENTRIES_MAX - 1);
    lab.admit("bob", 20);
    lab.lose_log();
    lab.back_up();
    lab.report(10, 40).expect("exactly the limit");
    lab.admit("cat", 30);
    let found = lab.report(10, 40);
    assert!(matches!(found, Err(HistoryError::TooManyEntries)), "{found:?}");
    assert_eq!(lab.report_once(25, 40).expect("a report"), ["bob 20..30?", "cat 30.."]);
}

#[test]
fn a_report_looks_back_a_limited_number_of_entries_for_the_giver() {
    for (entries, expected) in [(EARLIER_ENTRIES, "bob 20.."), (EARLIER_ENTRIES + 1, "bob 20..?")] {
        let mut lab = Lab::new();
        lab.admit("bob", 20);
        for _ in 1..entries {
            lab.append(&Stored::Blank);
        }
        lab.back_up();
        lab.admit("cat", 50);
        assert_eq!(lab.report_once(30, 40).expect("a report"), [expected]);
        lab.history().store_facts().expect("stored");
        assert_eq!(lab.report_once(30, 40).expect("a report"), ["bob 20.."]);
    }
}

#[test]
fn a_replay_stops_when_the_client_has_left() {
    let mut lab = Lab::new();
    lab.admit("bob", 20);
    let history = lab.history();
    history.cancel.cancel();
    assert!(matches!(history.state_at(time(15)), Err(HistoryError::Cancelled)));
}

#[test]
fn stored_facts_replace_the_log_until_they_are_damaged_or_too_old() {
    let mut lab = Lab::new();
    for (guest, at) in [("bob", 20), ("cat", 30), ("dan", 40)] {
        lab.admit(guest, at);
        lab.back_up();
    }
    lab.history().store_facts().expect("stored");
    let expected = ["ada 10..20?", "bob 20..30", "cat 30..40", "dan 40.."];
    let damaged = lab.fact_files().remove(0);
    let mut bytes = std::fs::read(&damaged).expect("read");
    *bytes.last_mut().expect("a byte") ^= 1;
    std::fs::write(&damaged, bytes).expect("written");
    assert_eq!(lab.report_once(10, 50).expect("a report"), expected);
    assert_eq!(lab.fact_files().len(), 2);

    lab.history().store_facts().expect("stored");
    lab.delete(|header| !header.is_state() || header.time == time(20));
    assert_eq!(lab.report_once(10, 50).expect("a report"), expected);

    lab.delete(|header| header.time == time(10));
    lab.history().store_facts().expect("stored");
    assert_eq!(lab.fact_files().len(), 1);
}
