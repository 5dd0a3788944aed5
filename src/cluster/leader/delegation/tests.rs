//! Tests of the schedule and the reports of the watch.

use super::{query::internal_copy, *};

fn zone() -> HostName {
    "lab.test".parse().expect("a name")
}

#[test]
fn a_failed_query_replaces_an_answer_only_after_ten_minutes() {
    let start = Instant::now();
    let state = ClusterState::default();
    let mut watched = Watched { zones: [(zone(), Schedule::new(start))].into(), ..Watched::default() };
    let failure = || ParentAnswer::Unknown("no answer".to_owned());
    // Seconds since the start, the answer; the stored answer, its time, and the pause before the next query.
    let cases = [
        (0, ParentAnswer::Missing, ParentAnswer::Missing, 0, FAST),
        (100, ParentAnswer::Missing, ParentAnswer::Missing, 0, FAST),
        (699, failure(), ParentAnswer::Missing, 0, FAST),
        (710, failure(), failure(), 710, RELAXED),
        (800, ParentAnswer::Missing, ParentAnswer::Missing, 800, FAST),
        (90_000, ParentAnswer::Missing, ParentAnswer::Missing, 800, SLOW),
    ];
    for (seconds, answer, found, at, pause) in cases {
        let now = start + Duration::from_secs(seconds);
        assert_eq!(watched.start(1, now).len(), 1, "{seconds}");
        assert!(watched.start(1, now).is_empty(), "its query is still open");
        watched.store(
            &state,
            &[(zone(), vec![(zone(), DelegationSeen::new(Timestamp(0), answer))])],
            now,
            Timestamp(seconds * 1000),
        );
        assert_eq!(watched.answers[&zone()], DelegationSeen::new(Timestamp(at * 1000), found), "{seconds}");
        assert_eq!(watched.zones[&zone()].due, Some(now + pause), "{seconds}");
    }
}

#[test]
fn answers_with_the_former_addresses_of_the_wildcard_follow_it() {
    let start = Instant::now();
    let names = ["*", "follows", "foreign"].map(|label| zone().child(label).expect("a name"));
    let schedule = Schedule { names: names.to_vec(), ..Schedule::new(start) };
    let mut watched = Watched { zones: [(zone(), schedule)].into(), ..Watched::default() };
    let answer = |host: u8| ParentAnswer::Addresses([[192, 0, 2, host].into()].into());
    // Seconds since the start, the position of the queried name, its address; the stored addresses of all names.
    let cases = [
        (0, 0, 1, &[1][..]),
        (0, 1, 1, &[1, 1]),
        (0, 2, 9, &[1, 1, 9]),
        (100, 0, 2, &[2, 2, 9]),
        (110, 1, 1, &[2, 2, 9]),
        (200, 1, 1, &[2, 1, 9]),
    ];
    for (seconds, position, host, expected) in cases {
        let found = vec![(names[position].clone(), DelegationSeen::new(Timestamp(0), answer(host)))];
        let now = start + Duration::from_secs(seconds);
        watched.store(&ClusterState::default(), &[(zone(), found)], now, Timestamp(seconds * 1000));
        let stored = names.iter().filter_map(|name| Some(watched.answers.get(name)?.found.clone()));
        assert!(stored.eq(expected.iter().copied().map(answer)), "{seconds}: {:?}", watched.answers);
    }
}

#[test]
fn long_answers_do_not_displace_short_ones_in_a_report() {
    let seen = |found| DelegationSeen::new(Timestamp(0), found);
    let long = |number| {
        let name = format!("a{number}.test").parse().expect("a name");
        (name, seen(ParentAnswer::Unknown("x".repeat(4000))))
    };
    let answers: ParentAnswers = (0..1000).map(long).chain([(zone(), seen(ParentAnswer::Missing))]).collect();
    let reported = reported(&answers);
    assert!(reported.contains_key(&zone()) && reported.len() > 100);
    assert!(codec::encode(&reported).expect("bytes").len() <= REPORTED_MAX + 8);
}

#[test]
fn the_pause_grows_with_the_number_of_zones() {
    assert_eq!([1, 100, 300, 5000].map(|zones| usual_pause(zones).as_secs()), [10, 10, 30, 60]);
}

#[test]
fn names_take_turns() {
    let names: Vec<HostName> = (0..20).map(|n| zone().child(&format!("a{n}")).expect("a name")).collect();
    let now = Instant::now();
    let mut schedule = Schedule { names, ..Schedule::new(now) };
    let turns = [(); 3].map(|()| schedule.next_names());
    assert!(turns.iter().all(|names| names.len() == NAMES_MAX && names[0] == schedule.names[0]));
    assert_eq!(turns.iter().flatten().collect::<BTreeSet<_>>().len(), 20);
}

#[test]
fn a_private_parent_says_nothing_about_public_nodes() {
    let private = IpAddr::from([10, 0, 0, 1]);
    let public = IpAddr::from([192, 0, 2, 1]);
    for (server, node, is_copy) in
        [(private, public, true), (private, private, false), (public, public, false)]
    {
        assert_eq!(internal_copy(&[(server, 53).into()], [node]).is_some(), is_copy, "{server} {node}");
    }
}
