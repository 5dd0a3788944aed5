//! The history keeps its limits, and survives damage.

use std::{
    cell::Cell,
    collections::BTreeSet,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use pangolin_core::{
    ResourceId, Timestamp,
    model::request_log::{LoggedCredentials, LoggedRequest, Protocol, RequestOutcome, Visit, Visitor},
    values::EdgeRequestId,
};
use sha2::{Digest as _, Sha256};

use super::*;

const HOUR: u64 = 3_600_000;
const START: u64 = 500_000 * HOUR;

/// Returns bytes that can't be compressed.
fn noise(seed: u64, length: u64) -> Vec<u8> {
    (0..length / 32).flat_map(|part| Sha256::digest(format!("{seed}.{part}"))).collect()
}

fn request(millis: u64) -> LoggedRequest {
    let resource = Some(ResourceId(millis / HOUR));
    let entry = LoggedRequest::new(EdgeRequestId([7; 16]), resource, Protocol::Http, [192, 0, 2, 1].into());
    LoggedRequest { at: Timestamp(START + millis), path: hex::encode(noise(millis, 128)).into(), ..entry }
}

fn size(dir: &Path) -> u64 {
    let of = |path: &Path| {
        if path.is_dir() { size(path) } else { fs::metadata(path).map_or(0, |file| file.len()) }
    };
    fs::read_dir(dir).expect("a directory").map(|file| of(&file.expect("a file").path())).sum()
}

fn all() -> Search<'static> {
    Search {
        resources: None,
        since: Timestamp(0),
        until: Timestamp(u64::MAX),
        deadline: Instant::now() + Duration::from_secs(3600),
    }
}

/// Returns the times that a search reads, and where it has stopped.
fn read(files: &HourFiles<LoggedRequest>, search: Search<'_>) -> (Vec<u64>, Option<Timestamp>) {
    let mut times = Vec::new();
    let stop = files.search(search, &mut |block| {
        times.extend(block.iter().map(|entry| entry.at.0 - START));
        Timestamp(0)
    });
    times.sort_unstable();
    (times, stop.expect("readable"))
}

#[test]
fn three_times_the_limit_leaves_the_newest_requests_within_it() {
    const LIMIT: u64 = 3 << 20;
    let dir = tempfile::tempdir().expect("a directory");
    let files = HourFiles::open(dir.path().into());
    for batch in 0..75 {
        files.append((batch * 1000..(batch + 1) * 1000).map(request).collect(), LIMIT).expect("written");
        assert!(size(dir.path()) <= LIMIT);
    }
    let (times, _) = read(&HourFiles::open(dir.path().into()), all());
    assert!((10_000..25_000).contains(&times.len()), "{}", times.len());
    assert!(times.iter().copied().eq(times[0]..75_000));
    assert_eq!(files.oldest(), Some(Timestamp(START + times[0])));
    files.prune(Timestamp(START), 0).expect("deleted");
    assert_eq!(size(dir.path()), 0);
}

#[test]
fn a_truncated_file_loses_only_its_end() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = HourFiles::open(dir.path().into());
    let path = dir.path().join(format!("{START}-0.v2"));
    let ends = [0, 1, 2]
        .map(|at| files.append(vec![request(at)], u64::MAX).map(|()| size(dir.path())).expect("written"));
    let whole = fs::read(&path).expect("a file");
    HourFiles::open(dir.path().into()).append(vec![request(9)], u64::MAX).expect("written after a restart");
    for length in 0..=whole.len() {
        fs::write(&path, &whole[..length]).expect("written");
        let kept = (0..).zip(ends).filter(|(_, end)| *end <= length as u64).map(|(at, _)| at);
        assert_eq!(read(&HourFiles::open(dir.path().into()), all()).0, kept.chain([9]).collect::<Vec<_>>());
    }
}

#[test]
fn damage_is_an_error_but_not_a_torn_end_or_a_file_of_a_later_version() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = HourFiles::open(dir.path().into());
    let path = dir.path().join(format!("{START}-0.v2"));
    files.append(vec![request(0)], u64::MAX).expect("written");
    let first = fs::read(&path).expect("a file").len();
    files.append(vec![request(1)], u64::MAX).expect("written");
    let whole = fs::read(&path).expect("a file");
    fs::write(dir.path().join(format!("{}-0.v3", START + 1)), "another format").expect("written");
    let files = HourFiles::open(dir.path().into());
    for zeros in first..whole.len() - 8 {
        fs::write(&path, [&whole[..zeros], &[0; 4096]].concat()).expect("written");
        assert_eq!(read(&files, all()).0, [0], "zeros from byte {zeros}");
    }
    let mut damaged = whole;
    damaged[first - 1] ^= 1;
    let other = pack("no requests").expect("packed");
    let length = u32::try_from(other.len()).expect("short");
    let other = [&length.to_le_bytes()[..], &crc32fast::hash(&other).to_le_bytes(), &other].concat();
    for (bytes, expected) in [(damaged, "the block at byte 0 is damaged"), (other, "cannot decode")] {
        fs::write(&path, bytes).expect("written");
        let error = files.search(all(), &mut |_| Timestamp(0)).expect_err(expected).to_string();
        assert!(error.contains(&format!("{}: {expected}", path.display())), "{error}");
    }
    fs::remove_file(&path).expect("deleted");
    assert!(read(&files, all()).0.is_empty());
}

#[test]
fn an_unreadable_period_is_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let periods = Periods::open(dir.path().into()).expect("opened");
    periods.put(Table::Hours, Timestamp(START), &7_u8).expect("written");
    let error = periods.get::<String>(Table::Hours, Timestamp(START)).expect_err("another type");
    assert!(matches!(error, crate::StorageError::History { path, .. } if path == dir.path()));
}

#[test]
fn searches_skip_files_and_continue_after_their_deadline() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = HourFiles::open(dir.path().into());
    files.append((0..200).map(|hour| request(hour * HOUR)).collect(), u64::MAX).expect("written");
    assert_eq!(files.oldest(), Some(Timestamp(START)), "the date of new entries deletes nothing");
    files.prune(Timestamp(START + 199 * HOUR), u64::MAX).expect("deleted");
    assert_eq!(files.oldest(), Some(Timestamp(START + (199 - 7 * 24) * HOUR)));
    assert_eq!(read(&files, Search { resources: Some(&[ResourceId(50)].into()), ..all() }).0, [50 * HOUR]);
    let mut found = BTreeSet::new();
    let mut next = Some(all().until);
    let mut pages = 0;
    while let Some(until) = next {
        let (times, stop) = read(&files, Search { until, deadline: Instant::now(), ..all() });
        found.extend(times);
        (next, pages) = (stop, pages + 1);
    }
    assert_eq!((found.len(), pages), (169, 169));
}

thread_local! {
    /// Number of [`Counted`] entries that this thread has decoded.
    static DECODED: Cell<u64> = const { Cell::new(0) };
}

/// An entry that consists of its time.
#[derive(Serialize)]
struct Counted(u64);

impl<'de> serde::Deserialize<'de> for Counted {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        DECODED.set(DECODED.get() + 1);
        u64::deserialize(from).map(Self)
    }
}

impl Logged for Counted {
    fn at(&self) -> Timestamp {
        Timestamp(START + self.0)
    }

    fn resource(&self) -> ResourceId {
        ResourceId(1)
    }
}

/// Returns the newest `limit` times before `end`, the newest first.
fn page(files: &HourFiles<Counted>, end: u64, limit: usize) -> Vec<u64> {
    let mut times: Vec<u64> = Vec::new();
    let search = Search { until: Timestamp(START + end), ..all() };
    let mut add = |block: Vec<Counted>| {
        times.extend(block.iter().map(|entry| entry.0).filter(|time| *time < end));
        times.sort_unstable_by(|first, second| second.cmp(first));
        times.truncate(limit);
        times.get(limit - 1).map_or(Timestamp(0), |last| Timestamp(START + last))
    };
    files.search(search, &mut add).expect("readable");
    times
}

#[test]
fn pages_decode_only_their_own_blocks() {
    const COUNT: u64 = 100_000;
    let dir = tempfile::tempdir().expect("a directory");
    HourFiles::open(dir.path().into()).append((0..COUNT).map(Counted).collect(), u64::MAX).expect("written");
    let files = HourFiles::open(dir.path().into());
    let mut found: Vec<u64> = Vec::new();
    for _ in 0..COUNT / 1000 {
        found.extend(page(&files, found.last().copied().unwrap_or(COUNT), 1000));
    }
    assert!(found.into_iter().eq((0..COUNT).rev()));
    assert!(DECODED.get() < 5 * COUNT, "{} entries were decoded", DECODED.get());
}

#[test]
fn a_search_finds_the_blocks_that_were_added_since_the_last_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = HourFiles::open(dir.path().into());
    let append = |times: &[u64]| {
        files.append(times.iter().copied().map(Counted).collect(), u64::MAX).expect("written");
    };
    append(&[0]);
    append(&[50, 60]);
    assert_eq!(page(&files, 100, 2), [60, 50]);
    // The second block is late, so it is older than the one before it.
    append(&[70]);
    append(&[40, 55]);
    assert_eq!(page(&files, 100, 2), [70, 60]);
    assert_eq!(page(&files, 60, 2), [55, 50]);
    assert_eq!(page(&files, 50, 3), [40, 0]);
}

#[test]
fn periods_keep_their_age_and_size_across_restarts() {
    let dir = tempfile::tempdir().expect("a directory");
    let periods = Periods::open(dir.path().into()).expect("opened");
    let start = Timestamp(START);
    periods
        .put(Table::Minutes, start, &1_u8)
        .and_then(|()| periods.put(Table::Hours, start, &2_u8))
        .expect("written");
    let value = hex::encode(noise(1, 16 << 10));
    for hour in 0..800 {
        let at = Timestamp(START + hour * HOUR);
        periods.put(Table::Uptime, at, &value).expect("written");
        if hour % 8 == 7 {
            periods.flush(at).expect("synced");
        }
    }
    drop(periods);
    assert!(size(dir.path()) < 20 << 20, "{}", size(dir.path()));
    let periods = Periods::open(dir.path().into()).expect("opened");
    let times = periods.times(Table::Uptime);
    assert!((200..=256).contains(&times.len()) && times.last() == Some(&Timestamp(START + 799 * HOUR)));
    assert_eq!(periods.get(Table::Uptime, times[0]).expect("readable"), Some(value));
    assert_eq!(
        [Table::Minutes, Table::Hours].map(|table| periods.get::<u8>(table, start).expect("readable")),
        [None, Some(2)]
    );
}

#[test]
fn replaced_values_free_their_space() {
    let dir = tempfile::tempdir().expect("a directory");
    let at = Timestamp(START);
    let values = [100 << 10, 70 << 10].map(|length| hex::encode(noise(length, length)));
    for _ in 0..3 {
        let periods = Periods::open(dir.path().into()).expect("opened");
        for value in values.iter().cycle().take(100) {
            periods.put(Table::Hours, at, value).and_then(|()| periods.flush(at)).expect("written");
        }
        assert_eq!(periods.get::<String>(Table::Hours, at).expect("readable").as_ref(), Some(&values[1]));
    }
    assert!(size(dir.path()) < 12 << 20, "{}", size(dir.path()));
}

#[test]
fn the_encoding_of_requests_and_visits_is_fixed() {
    let credentials = Some(LoggedCredentials { has_pin: true, ..LoggedCredentials::default() });
    let entry =
        LoggedRequest { path: "/".into(), target: Some(Default::default()), credentials, ..request(0) };
    let expected = "0107070707070707070707070707070707fd00505c18a30100000001000000c0000201000000012f00030000000000000100\
                    0000010000010000000000000000000000000000000001000200c000020100c0000201fd00505c18a3010000fd00505c18a301000001";
    assert_eq!(hex::encode(codec::encode(&(&entry, Visit::of(&entry))).expect("encoded")), expected);
}

#[test]
fn requests_in_files_of_0_7_are_read_beside_new_ones() {
    let dir = tempfile::tempdir().expect("a directory");
    let none = None::<u8>;
    // bincode encodes a struct like the tuple of its fields.
    let client = std::net::IpAddr::from([192, 0, 2, 1]);
    let origin =
        (EdgeRequestId([7; 16]), Timestamp(START), 2_u64, Some(ResourceId(3)), Protocol::Http, client);
    let texts = (none, "GET", "pay.example.com", "/salaries");
    let result = (Some(200_u16), RequestOutcome::Answered, none, none, 900_u64, Some(800_u64), 0_u64, 17_u64);
    let credentials = LoggedCredentials { has_token: true, ..LoggedCredentials::default() };
    let block = pack(&vec![(origin, texts, result, (none, none, Some(credentials), Some("tokenid")))])
        .expect("packed");
    let length = u32::try_from(block.len()).expect("short");
    let file = [&length.to_le_bytes()[..], &crc32fast::hash(&block).to_le_bytes(), &block].concat();
    fs::write(dir.path().join(format!("{START}.v1")), file).expect("written");

    let files = HourFiles::open(dir.path().into());
    files.append(vec![LoggedRequest { position: 9, ..request(5) }], u64::MAX).expect("written");
    let mut found = Vec::new();
    let mut add = |block: Vec<LoggedRequest>| {
        found.extend(block);
        Timestamp(0)
    };
    files.search(all(), &mut add).expect("readable");
    let [new, former] = &found[..] else { panic!("{found:?}") };
    assert_eq!((new.position, &*former.path, former.bytes_out), (9, "/salaries", 17));
    assert_eq!(former.visitor(), Visitor::Key("tokenid".into()));
    files.prune(Timestamp(START), 0).expect("deleted");
    assert_eq!(size(dir.path()), 0);
}
