use super::*;
use crate::copies::{Collector, rules::tests::describe};

const KIB: usize = 1024;
const BUDGET: usize = 1024 * KIB;
/// An organisation has room for four copies of this size.
const LARGE: usize = 120 * KIB;

fn name<'a>(route: &'a Arc<Route>, path: &'a str) -> FileName<'a> {
    FileName { route, host: b"app.example", path }
}

/// Begins to collect a body without an announced length.
fn begin(copies: &Arc<Copies>, name: FileName<'_>, target: u64, now: Instant) -> Collector {
    Collector::begin(copies, name, TargetId(target), describe("", r#"etag: "a""#), now).expect("room")
}

/// Stores a copy from target 1. Returns whether there was room.
fn store(copies: &Arc<Copies>, name: FileName<'_>, length: usize) -> bool {
    let description = describe("", &format!(r#"etag: "a" | content-length: {length}"#));
    let Some(mut collector) = Collector::begin(copies, name, TargetId(1), description, Instant::now()) else {
        return false;
    };
    assert!(collector.push(&vec![7; length]));
    collector.finish();
    true
}

fn found(copies: &Copies, name: FileName<'_>, now: Instant) -> Vec<Arc<FileCopy>> {
    match copies.find(name, || now) {
        Found::Copies(all) => all.to_vec(),
        Found::Nothing | Found::Excluded => Vec::new(),
    }
}

fn held(copies: &Copies) -> usize {
    copies.held.load(Relaxed)
}

#[test]
fn a_copy_belongs_to_its_route_host_and_path() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a?b");
    assert!(store(&copies, file, 10));
    let now = Instant::now();
    assert_eq!(found(&copies, file, now)[0].body, [7; 10][..]);
    let successor = Route::for_test("a");
    for other in [name(&successor, "/a?b"), name(&route, "/a"), FileName { host: b"other.example", ..file }] {
        assert!(found(&copies, other, now).is_empty());
    }
    drop(route);
    copies.sweep(now);
    assert_eq!((held(&copies), copies.shares.read().len()), (0, 0));
}

#[test]
fn neither_use_nor_a_further_variant_extends_the_lifetime() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a");
    let start = Instant::now();
    let end = start + LIFETIME;
    let almost = end - Duration::from_secs(1);
    begin(&copies, file, 1, start).finish();
    begin(&copies, file, 2, almost).finish();
    copies.sweep(almost);
    assert_eq!(found(&copies, file, almost).len(), 2);
    assert!(found(&copies, file, end).is_empty());
    copies.sweep(end);
    assert_eq!(held(&copies), 0);
}

#[test]
fn a_file_has_one_copy_for_each_of_a_few_targets() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a");
    let now = Instant::now();
    for target in [1, 2, 1] {
        begin(&copies, file, target, now).finish();
    }
    assert_eq!(found(&copies, file, now).len(), 2);
    for target in 3..100 {
        begin(&copies, file, target, now).finish();
    }
    assert_eq!(found(&copies, file, now).len(), VARIANTS_MAX);
    copies.remove(file);
    assert_eq!(held(&copies), 0);
}

#[test]
fn an_excluded_file_gets_no_copy_for_a_while() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a");
    let now = Instant::now();
    let running = begin(&copies, file, 1, now);
    copies.exclude(file, now);
    running.finish();
    assert!(matches!(copies.find(file, || now), Found::Excluded));
    begin(&copies, file, 1, now + LIFETIME).finish();
    assert_eq!(found(&copies, file, now + LIFETIME).len(), 1);
}

#[test]
fn a_running_download_does_not_undo_a_removal() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a");
    let now = Instant::now();
    let before = begin(&copies, file, 1, now);
    copies.remove(file);
    let after = begin(&copies, file, 2, now);
    before.finish();
    after.finish();
    assert_eq!(Vec::from_iter(found(&copies, file, now).iter().map(|copy| copy.target)), [TargetId(2)]);
}

#[test]
fn the_slow_downloads_of_others_leave_an_organisation_its_copies() {
    let copies = Copies::new(BUDGET);
    let quiet = Route::for_test("quiet");
    assert!(store(&copies, name(&quiet, "/1"), LARGE));
    let mut running = Vec::new();
    for route in [Route::for_test("a"), Route::for_test("b")] {
        running.extend((0..4).filter_map(|_| copies.reserve(route.org.as_ref(), LARGE)));
    }
    assert_eq!((running.len(), found(&copies, name(&quiet, "/1"), Instant::now()).len()), (7, 1));
}

#[test]
fn a_body_counts_while_it_is_collected_and_until_its_last_piece_is_sent() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a");
    let now = Instant::now();
    let mut collector = begin(&copies, file, 1, now);
    assert!(collector.push(&vec![7; LARGE]) && collector.push(b"7"));
    assert!(held(&copies) > 2 * LARGE);
    collector.finish();
    assert!((LARGE..LARGE + 2 * OVERHEAD).contains(&held(&copies)));

    let piece = copies.send(&found(&copies, file, now)[0]).next_piece();
    copies.remove(file);
    copies.sweep(now);
    assert!(held(&copies) > LARGE);
    drop(piece);
    assert_eq!(held(&copies), 0);
}

#[test]
fn large_and_incomplete_bodies_are_not_stored() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let file = name(&route, "/a");
    let now = Instant::now();
    assert!(!store(&copies, file, copies.body_max() + 1));
    let mut large = begin(&copies, file, 1, now);
    assert!(large.push(&vec![7; copies.body_max()]) && !large.push(b"7"));
    drop(large);
    let description = describe("", r#"etag: "a" | content-length: 2"#);
    let mut short = Collector::begin(&copies, file, TargetId(1), description, now).expect("room");
    assert!(short.push(b"7"));
    short.finish();
    assert_eq!(held(&copies), 0);
}

#[test]
fn slow_visitors_block_only_the_share_of_their_organisation() {
    let copies = Copies::new(BUDGET);
    let route = Route::for_test("a");
    let mut sending = Vec::new();
    for path in ["/1", "/2", "/3", "/4"] {
        assert!(store(&copies, name(&route, path), LARGE));
        sending.push(copies.send(&found(&copies, name(&route, path), Instant::now())[0]));
    }
    assert!(!store(&copies, name(&route, "/5"), LARGE));
    assert!(store(&copies, name(&Route::for_test("b"), "/5"), LARGE));
    sending.clear();
    assert!(store(&copies, name(&route, "/5"), LARGE));
}

#[test]
fn a_busy_organisation_leaves_the_others_their_part() {
    let copies = Copies::new(BUDGET);
    let quiet = Route::for_test("quiet");
    let busy = [Route::for_test("a"), Route::for_test("b")];
    for number in 0..50 {
        if number == 10 {
            assert!(store(&copies, name(&quiet, "/1"), LARGE) && store(&copies, name(&quiet, "/2"), LARGE));
        }
        for route in &busy {
            assert!(store(&copies, name(route, &format!("/{number}")), LARGE));
        }
        assert!(held(&copies) <= BUDGET);
        assert!(copies.shares.read().values().all(|share| share.account.held.load(Relaxed) <= BUDGET / 2));
    }
    for path in ["/1", "/2"] {
        assert_eq!(found(&copies, name(&quiet, path), Instant::now()).len(), 1, "{path}");
    }
}
