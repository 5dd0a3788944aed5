//! Tables of events, and whether the tunnel is alive after them.

use super::*;

#[test]
fn a_slow_line_can_lose_probes_for_longer_until_it_is_fast_again() {
    let start = Instant::now();
    let at = |ms| start + Duration::from_millis(ms);
    let mut liveness = Liveness::new();
    liveness.add(1, Timestamp(0));
    liveness.record_probe(1, start, Timestamp(0));
    liveness.record_reported_round_trip(1, Some(Duration::from_secs(3)), start);
    assert!(liveness.is_receiving(1, at(7000)) && !liveness.is_receiving(1, at(7001)));
    liveness.record_reported_round_trip(1, None, start);
    assert!(!liveness.is_receiving(1, at(1001)));
}

#[test]
fn a_peer_that_reports_no_round_trip_is_measured_after_a_timeout_and_while_it_is_slow() {
    let start = Instant::now();
    let mut liveness = Liveness::new();
    liveness.add(1, Timestamp(0));
    let mut measured = Vec::new();
    for second in 0..40 {
        let now = start + Duration::from_secs(second);
        liveness.record_probe(1, now, Timestamp(0));
        liveness.record_reported_round_trip(1, None, now);
        if second == 3 {
            liveness.record_timeout(1);
        }
        if !liveness.peers_to_measure(now, 1).is_empty() {
            let round_trip = Duration::from_millis(if second < 20 { 3000 } else { 20 });
            liveness.record_round_trip(1, round_trip, now);
            measured.push((second, liveness.round_trip(1).as_secs()));
        }
    }
    assert_eq!(measured, [(3, 3), (14, 3), (25, 0)]);
}

#[test]
fn only_busy_streams_keep_a_tunnel_without_probes_alive_for_long() {
    for (sent_per_reading, expected_ms) in [(20, 5000), (1500, 5000), (5000, 30_000)] {
        let start = Instant::now();
        let mut liveness = Liveness::new();
        liveness.add(1, Timestamp(0));
        liveness.record_probe(1, start, Timestamp(0));
        let alive = (1..1000).take_while(|step| {
            let now = start + Duration::from_millis(250 * step);
            let bytes = ReceivedBytes {
                in_packets: 0,
                in_streams: 18 * step,
                sent_in_streams: sent_per_reading * step,
            };
            liveness.record_data_between_probes(1, bytes, now);
            liveness.tick(now, Timestamp(0));
            liveness.is_alive(1)
        });
        assert_eq!(alive.count() * 250, expected_ms);
    }
}

/// An event of one tunnel, with its time in milliseconds.
#[derive(Clone, Copy)]
enum Step {
    Probe(u64),
    Leave(u64),
    Count(u64, u64),
    Between(u64, u64),
    Fail,
    Ask(u64),
    Test(u64, bool),
    Respond(u64),
    Tick(u64),
    /// A probe that asks for a pause.
    Idle(u64),
    Wake(u64),
    /// Whether the peer must be woken again.
    Late(u64, bool),
}
use Step::{Ask, Between, Count, Fail, Idle, Late, Leave, Probe, Respond, Test, Tick, Wake};

fn after(steps: &[Step]) -> bool {
    let start = Instant::now();
    let at = |ms| (start + Duration::from_millis(ms), Timestamp(ms));
    let mut liveness = Liveness::new();
    liveness.add(1, Timestamp(0));
    for step in steps {
        match *step {
            Probe(ms) => {
                liveness.record_probe(1, at(ms).0, at(ms).1);
            }
            Idle(ms) => {
                liveness.record_probe(1, at(ms).0, at(ms).1);
                liveness.negotiate_pause(1, Activity::Idle, at(ms).0);
            }
            Wake(ms) => liveness.wake(1, at(ms).0),
            Late(ms, due) => assert_eq!(liveness.peers_to_wake(at(ms).0) == [1], due, "at {ms}"),
            Leave(ms) => {
                liveness.record_move(1, at(ms).0, at(ms).1);
            }
            Count(ms, bytes) => liveness.record_data(1, bytes, at(ms).0),
            Between(ms, bytes) => {
                liveness.record_data_between_probes(
                    1,
                    ReceivedBytes { in_packets: bytes, in_streams: 0, sent_in_streams: 0 },
                    at(ms).0,
                );
            }
            Fail => liveness.record_failed_test(1),
            Ask(ms) => assert_eq!(liveness.silent_peers(at(ms).0), [1]),
            Test(ms, due) => assert_eq!(liveness.peers_to_test(at(ms).0, 1) == [1], due, "at {ms}"),
            Respond(ms) => liveness.record_response(1, at(ms).0),
            Tick(ms) => {
                liveness.tick(at(ms).0, at(ms).1);
            }
        }
    }
    liveness.is_alive(1)
}

#[test]
fn tunnels_are_alive_for_a_limited_time_after_probes_or_data() {
    let cases: &[(&str, &[Step], bool)] = &[
        ("nothing received", &[Tick(100)], false),
        ("a probe", &[Probe(10)], true),
        ("at the end of the lifetime", &[Probe(10), Tick(1010)], true),
        ("after the lifetime", &[Probe(10), Tick(1011)], false),
        ("another probe later", &[Probe(10), Tick(1500), Probe(1600)], true),
        ("one lost probe", &[Probe(10), Probe(260), Probe(760), Tick(1761)], false),
        ("slow probes", &[Probe(0), Probe(900), Probe(1800), Probe(2700), Tick(4400)], true),
        (
            "no more probes after slow ones",
            &[Probe(0), Probe(900), Probe(1800), Probe(2700), Tick(5701)],
            false,
        ),
        ("data does not replace missing probes", &[Probe(10), Count(1500, 9), Tick(1600)], false),
        ("data without probes", &[Count(10, 9), Tick(20)], true),
        ("no more data without probes", &[Count(10, 9), Count(15_000, 9), Tick(20_011)], false),
        ("more data without probes", &[Count(10, 9), Count(15_000, 10), Tick(30_000)], true),
        ("a counter of 0", &[Count(10, 0), Tick(20)], false),
        ("moved to another node", &[Count(10, 9), Tick(20), Leave(30)], false),
        (
            "moved, with data in transit",
            &[Count(10, 9), Tick(20), Leave(30), Count(1000, 10), Tick(1001)],
            false,
        ),
        (
            "reported as moved, but still sends data",
            &[Count(10, 9), Tick(20), Leave(30), Count(5000, 10), Tick(5001)],
            true,
        ),
        ("a peer with probes can't be reported as moved", &[Probe(10), Leave(20), Tick(30)], true),
    ];
    for (name, steps, alive) in cases {
        assert_eq!(after(steps), *alive, "{name}");
    }
}

#[test]
fn a_pause_delays_the_expiry_until_a_flow_ends_it() {
    let cases: &[(&str, &[Step], bool)] = &[
        ("a pause and a lifetime", &[Idle(0), Late(2999, false), Tick(3500)], true),
        ("no probe after the pause", &[Idle(0), Tick(3501)], false),
        ("pauses are not slow probes", &[Idle(0), Idle(2750), Idle(5500), Probe(8250), Tick(9251)], false),
        ("a flow", &[Idle(0), Wake(1000), Late(1374, false), Late(1375, true), Tick(1875)], true),
        ("no probe after a flow", &[Idle(0), Wake(1000), Tick(1876)], false),
        (
            "a dead tunnel is woken while its site might pause",
            &[Idle(0), Wake(1000), Tick(1876), Late(3374, true), Late(3375, false)],
            false,
        ),
        ("a probe after a flow", &[Idle(0), Wake(1000), Probe(1100), Tick(2100)], true),
        ("more flows add no time", &[Idle(0), Wake(1000), Wake(1800), Tick(1876)], false),
        ("a flow after the pause adds no time", &[Idle(0), Wake(3400), Tick(3501)], false),
        ("a flow without a pause", &[Probe(0), Wake(10), Late(900, false), Tick(1000)], true),
        ("a probe ends the pause", &[Idle(0), Probe(250), Tick(1251)], false),
        ("no pause while connections fail", &[Probe(0), Fail, Idle(250), Tick(1251)], false),
    ];
    for (what, steps, alive) in cases {
        assert_eq!(after(steps), *alive, "{what}");
    }
}

#[test]
fn a_pause_needs_a_request_and_no_open_flow() {
    let now = Instant::now();
    let mut liveness = Liveness::new();
    liveness.add(1, Timestamp(0));
    assert!(liveness.flow_guard(1).is_none());
    liveness.record_probe(1, now, Timestamp(0));
    assert_eq!(liveness.negotiate_pause(1, Activity::Unknown, now), Activity::Unknown);
    let flow = liveness.flow_guard(1);
    assert_eq!(liveness.negotiate_pause(1, Activity::Idle, now), Activity::InUse);
    assert_eq!(liveness.pace(1), Pace::Frequent);
    drop(flow);
    assert_eq!(liveness.negotiate_pause(1, Activity::Idle, now), Activity::Idle);
    assert_eq!(liveness.pace(1), Pace::Paused);
}

#[test]
fn data_extends_the_life_of_a_tunnel_with_probes() {
    let busy = |until: u64| {
        let readings = (500..until).step_by(200).flat_map(|ms| [Between(ms, ms * 32), Tick(ms)]);
        Vec::from_iter([Probe(0)].into_iter().chain(readings))
    };
    let cases = [
        ("probes are lost", busy(4000), true),
        ("all probes are lost", busy(5400), false),
        ("the data ends", [busy(2000), vec![Tick(2701)]].concat(), false),
        ("no data", vec![Probe(0), Between(500, 64), Between(900, 64), Tick(1001)], false),
        ("only handshakes", vec![Probe(0), Between(500, 64), Between(900, 212), Tick(1001)], false),
        ("data before the probe", vec![Between(0, 32), Probe(10), Between(900, 64), Tick(1011)], false),
        (
            "data after the end",
            vec![Probe(0), Tick(1001), Between(1100, 32), Between(1200, 64), Tick(1200)],
            false,
        ),
    ];
    for (what, steps, alive) in cases {
        assert_eq!(after(&steps), alive, "{what}");
    }
}

#[test]
fn a_tunnel_is_dead_while_connections_through_it_fail() {
    let blocked = [Probe(0), Fail, Fail, Fail, Fail, Tick(10)];
    let with = |more: &[Step]| after(&[&blocked, more].concat());
    assert!(after(&[Probe(0), Fail, Fail, Fail, Tick(10)]));
    assert!(!with(&[Probe(250), Tick(260)]));
    assert!(with(&[Respond(100), Probe(250)]));
    assert!(with(&[Tick(1500), Probe(2000)]), "a new tunnel is tested again");
}

#[test]
fn a_responding_peer_is_dead_soon_after_it_stops() {
    // The tunnel is never silent before it fails.
    let busy = [
        Count(0, 1),
        Tick(0),
        Test(200, true),
        Respond(210),
        Count(1300, 2),
        Test(1300, false),
        Test(3300, false),
        Ask(3300),
        Test(4300, true),
        Ask(4300),
        Test(4500, false),
    ];
    let never = [Count(0, 1), Tick(0), Test(200, true), Ask(2000), Count(2100, 2), Test(2100, true)];
    let with = |steps: &[Step], more: &[Step]| after(&[steps, more].concat());
    assert!(with(&busy, &[Tick(6300)]));
    assert!(!with(&busy, &[Tick(6301)]));
    assert!(!with(&busy, &[Tick(6301), Tick(7000), Test(7000, false)]), "it stays dead");
    assert!(with(&busy, &[Respond(4600), Tick(9600)]), "it only responds to connection tests");
    assert!(with(&never, &[Tick(22_100)]), "it sends data, but does not respond");
    let returns = [Tick(6301), Count(9000, 3), Tick(9000), Test(9200, true), Tick(29_000)];
    assert!(with(&busy, &returns), "it is tested again after it was dead");
    let mut liveness = Liveness::new();
    let start = Instant::now();
    liveness.add(1, Timestamp(0));
    liveness.record_probe(1, start, Timestamp(0));
    assert!(
        liveness.silent_peers(start + Duration::from_secs(9)).is_empty(),
        "a peer with probes gets no requests"
    );
}

#[test]
fn each_change_is_reported_once_with_its_time() {
    let start = Instant::now();
    let mut liveness = Liveness::new();
    liveness.add(7, Timestamp(1));
    assert!(liveness.record_probe(7, start, Timestamp(2)));
    assert!(!liveness.record_probe(7, start, Timestamp(3)));
    assert!(!liveness.tick(start, Timestamp(4)));
    assert_eq!(liveness.seen()[&7], Reachability { alive: true, since: Timestamp(2) });
    assert!(liveness.tick(start + Duration::from_secs(2), Timestamp(5)));
    assert_eq!(liveness.seen()[&7], Reachability { alive: false, since: Timestamp(5) });
}

#[test]
fn a_crowded_node_pauses_unused_tunnels_without_a_request() {
    let now = Instant::now();
    let mut liveness = Liveness::new();
    (0..UNCROWDED_MAX).for_each(|id| liveness.add(id, Timestamp(0)));
    liveness.record_probe(1, now, Timestamp(0));
    assert_eq!(liveness.negotiate_pause(1, Activity::Unused, now), Activity::Unknown);
    liveness.add(UNCROWDED_MAX, Timestamp(0));
    let flow = liveness.flow_guard(1);
    assert_eq!(liveness.negotiate_pause(1, Activity::Unused, now), Activity::InUse);
    drop(flow);
    assert_eq!(
        liveness.negotiate_pause(1, Activity::Unknown, now),
        Activity::Unknown,
        "the site does not accept it"
    );
    assert_eq!(liveness.negotiate_pause(1, Activity::Unused, now), Activity::Idle);

    let late = now + IDLE_PAUSE + CROWDED_DELAY;
    liveness.tick(late, Timestamp(0));
    assert!(liveness.is_alive(1));
    liveness.wake(1, now);
    liveness.tick(now + PROBE_LIFETIME, Timestamp(0));
    assert!(!liveness.is_alive(1), "a visitor waits no longer than at another node");
}

#[test]
fn the_next_expiry_is_that_of_the_oldest_probe() {
    let start = Instant::now();
    let lifetime = PROBE_LIFETIME + Duration::from_millis(1);
    let wall = Timestamp(0);
    let mut liveness = Liveness::new();
    assert_eq!(liveness.next_expiry(start), start + lifetime, "a tunnel that becomes alive now");
    for (id, ms) in [(1, 100), (2, 200)] {
        liveness.add(id, wall);
        liveness.record_probe(id, start + Duration::from_millis(ms), wall);
    }
    let end = start + Duration::from_millis(100) + lifetime;
    assert_eq!(liveness.next_expiry(start + Duration::from_millis(300)), end);
    assert!(liveness.tick(end, wall), "the first tunnel is dead");
    assert_eq!(liveness.next_expiry(end), start + Duration::from_millis(200) + lifetime);
}
