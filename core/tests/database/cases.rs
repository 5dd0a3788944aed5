//! Tables of cases for the pure functions.

use pangolin_core::{
    NodeId, Timestamp,
    decide::database::{
        Report, Reports, Tracker,
        agent::last_common_position,
        check::check,
        choice::{Detached, eligible, obstacle, promotable},
        fitness::unfit,
        forecast::forecast,
        operation::{Context, Operation, operate},
        overview::DatabaseStatus,
        report::{Claims, Facts, Replication, Request, Server},
    },
    model::{
        database::{Contact, Database, Durability, EpochStart, Kind, Pause, Phase, describe},
        record::Digest,
    },
};

use super::leader::hosts;

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);
const DETACHING: Phase = Phase::Detaching { to: None, is_forced: false };

type Change<T> = fn(&mut T);
/// Each answer has a node, the epoch of its data, and its position.
type Answers = &'static [(u64, u64, u64)];

/// Returns the reports of three new installations, of which the first has data.
fn installed() -> Reports {
    let report = |node| {
        let facts = Facts { version: "15.1".to_owned(), size: 2000, free: 9000, ..Facts::default() };
        let facts = Facts { contents: (node == N1).then(|| "a shop".to_owned()), ..facts };
        let facts = Facts { needs: ["the locale de_DE.utf8".to_owned()].into(), ..facts };
        Report { server: Some(Server::Primary { can_commit: true }), facts: Some(facts), ..Report::default() }
    };
    [N1, N2, N3].map(|node| (node, report(node))).into()
}

/// Returns the reports of the primary n1 and two standbys that follow it.
fn following() -> Reports {
    let mut reports = installed();
    for (node, report) in &mut reports {
        report.claims = Claims { data: Some(1), ..Claims::default() };
        if *node == N1 {
            report.replication =
                Some(Replication { streams: [(N2, 100), (N3, 200)].into(), ..Replication::default() });
        } else {
            report.server = Some(Server::Standby { position: Some(100), is_streaming: true });
        }
    }
    reports
}

fn run(
    record: Option<&Database>,
    operation: &Operation,
    reports: &Reports,
) -> Result<Option<Database>, String> {
    let hosts = &hosts(3);
    let contact = |node: NodeId| {
        let host = &hosts[&node];
        (
            node,
            Contact { name: host.name.clone(), address: (host.address, 7421).into(), key: Digest([0; 32]) },
        )
    };
    let contacts = &reports.keys().copied().map(contact).collect();
    let context =
        Context { kind: Kind::Postgres, hosts, reports, contacts, lease_s: 10, clock: Timestamp(1) };
    operate(record, operation, &context).map_err(|error| error.to_string())
}

fn adopt(primary: Option<NodeId>) -> Operation {
    Operation::Adopt { primary, replace: [].into(), account: None }
}

/// Returns version 1 of a record with the primary n1, and the candidates n2 and n3.
pub(crate) fn record() -> Database {
    let adopted = run(None, &adopt(None), &installed()).expect("adopted").expect("a record");
    Database { synchronous: [N2, N3].into(), candidates: [N2, N3].into(), ..adopted }
}

fn changed(change: Change<Database>) -> Database {
    let mut record = record();
    change(&mut record);
    record
}

/// Adds an epoch that starts at a position in the data of `parent`.
fn add_epoch(record: &mut Database, parent: u64, position: u64, has_served: bool) {
    record.epoch += 1;
    record.candidates.clear();
    let start = EpochStart { epoch: record.epoch, parent, position, has_served, ..record.history[0].clone() };
    record.history.push(start);
}

#[test]
fn check_names_what_prevents_adoption() {
    fn n2(reports: &mut Reports) -> &mut Report {
        reports.get_mut(&N2).expect("a report")
    }
    fn facts(reports: &mut Reports) -> &mut Facts {
        n2(reports).facts.as_mut().expect("facts")
    }
    let cases: [(Change<Reports>, Option<NodeId>, &str); 13] = [
        (|_| {}, None, ""),
        (
            |it| facts(it).offers = Some([].into()),
            None,
            "n2 lacks the locale de_DE.utf8, which the databases of n1 use",
        ),
        (|it| facts(it).offers = Some(["the locale de_DE.utf8".to_owned()].into()), None, ""),
        (
            |it| it.values_mut().for_each(|it| it.facts.as_mut().expect("facts").offers = Some([].into())),
            None,
            "",
        ),
        (|it| it.retain(|node, _| *node != N3), None, ""),
        (
            |it| it.retain(|node, _| *node == N1),
            None,
            "failover needs Postgres and its agent on at least two nodes",
        ),
        (|it| facts(it).contents = Some("a wiki".to_owned()), None, "n1 and n2 each have data"),
        (|it| facts(it).contents = Some("a wiki".to_owned()), Some(N1), ""),
        (|it| facts(it).version = "16.0".to_owned(), None, "n2 has Postgres 16.0, but n1 has 15.1"),
        (|it| facts(it).free = 999, None, "n2 has 999 B free, but the copy needs 2.0 kB"),
        (|it| n2(it).server = Some(Server::Stopped), None, "Postgres on n2 does not respond"),
        (|it| n2(it).reached = [(N3, false)].into(), None, "the agent on n2 can't reach the agent on n3"),
        (|it| *it = following(), Some(N2), "n2 has no writable Postgres"),
    ];
    for (change, primary, expected) in cases {
        let mut reports = installed();
        change(&mut reports);
        let checked = check(Kind::Postgres, &hosts(3), &reports, primary);
        let blocking: Vec<_> =
            checked.findings.iter().filter(|it| it.is_blocking).map(|it| &*it.text).collect();
        assert_eq!(blocking.join("; "), expected);
        assert!(!expected.is_empty() || checked.primary == Some(N1), "{checked:?}");
    }
}

#[test]
fn operations_change_the_record_or_say_why_not() {
    let switchover = |to, epoch| Operation::Switchover { to, epoch };
    let failover = |accept_data_loss| Operation::Failover { to: N2, accept_data_loss };
    let serving = Some(record());
    let paused = Some(changed(|it| it.pause = Pause::Yes));
    let alone = Some(changed(|it| it.candidates.clear()));
    let detaching = Some(changed(|it| it.phase = DETACHING));
    let cases: [(&Option<Database>, Operation, Result<&str, &str>); 20] = [
        (&None, adopt(None), Ok("Postgres is adopted, with the primary n1")),
        (&None, Operation::Pause, Err("the cluster does not supervise Postgres")),
        (&None, Operation::Release(None), Ok("")),
        (&serving, adopt(None), Ok("")),
        (&serving, adopt(Some(N2)), Err("Postgres is already adopted")),
        (&serving, switchover(None, None), Ok("Postgres: a switchover from n1 to n3 starts")),
        (&serving, switchover(Some(N1), None), Ok("")),
        (&serving, switchover(Some(N2), Some(0)), Ok("")),
        (&paused, switchover(None, None), Err("failovers are paused")),
        (&alone, switchover(None, None), Err("no standby has caught up")),
        (&serving, failover(false), Ok("Postgres: n1 is no longer the primary")),
        (
            &alone,
            failover(false),
            Err("this failover can lose data. The data of n2 is complete at least until position 0/64."),
        ),
        (&alone, failover(true), Ok("Postgres: n1 is no longer the primary")),
        (&serving, Operation::Pause, Ok("Postgres: failovers are paused")),
        (&detaching, Operation::Pause, Err("the primary of Postgres is changing")),
        (&serving, Operation::Rebuild(N1), Err("n1 is the primary")),
        (&serving, Operation::Rebuild(N2), Ok("Postgres: n2 gets a new copy")),
        (&serving, Operation::Release(Some(N3)), Ok("Postgres: n3 is no longer a standby")),
        (&serving, Operation::Release(None), Ok("Postgres is released")),
        (&serving, Operation::SetDurability(Durability::Require), Ok("Postgres: commits require a standby")),
    ];
    for (before, operation, expected) in cases {
        match (run(before.as_ref(), &operation, &following()), expected) {
            (Ok(after), Ok(text)) => {
                assert_eq!(describe(Kind::Postgres, before.as_ref(), after.as_ref()).join("; "), text);
                assert_eq!(after == *before, text.is_empty(), "{operation:?}");
            }
            (Err(error), Err(start)) => assert!(error.starts_with(start), "{operation:?}: {error}"),
            (result, _) => panic!("{operation:?}: {result:?}"),
        }
    }
    let refused = run(None, &adopt(Some(N2)), &installed());
    assert_eq!(refused, Err("n1 has a shop: confirm that this data is moved aside".to_owned()));
}

#[test]
fn only_nodes_with_the_newest_data_are_eligible() {
    use Kind::{Postgres, Valkey};
    let two = record();
    let none = changed(|it| it.candidates.clear());
    let one = changed(|it| it.candidates = [N2].into());
    let released = changed(|it| it.members.retain(|node, _| *node == N1));
    let promoting = changed(|it| add_epoch(it, 1, 500, false));
    let served = changed(|it| add_epoch(it, 1, 500, true));
    let cases: [(Kind, &Database, Answers, &[u64]); 20] = [
        (Postgres, &two, &[(2, 1, 500), (3, 1, 600)], &[3]),
        (Postgres, &two, &[(3, 1, 600)], &[]),
        (Postgres, &two, &[(1, 1, 700), (2, 1, 600), (3, 1, 600)], &[2, 3, 1]),
        (Postgres, &two, &[(1, 1, 500), (2, 1, 600)], &[]),
        (Postgres, &one, &[(2, 1, 500), (3, 1, 600)], &[3, 2]),
        (Postgres, &one, &[(3, 1, 600)], &[]),
        (Postgres, &none, &[(2, 1, 500), (3, 1, 600)], &[]),
        (Postgres, &none, &[(1, 1, 700), (2, 1, 700)], &[1]),
        (Postgres, &promoting, &[(1, 2, 600), (2, 1, 500), (3, 1, 400)], &[2, 1]),
        (Postgres, &served, &[(2, 1, 500)], &[]),
        (Valkey, &two, &[(3, 1, 600)], &[3]),
        (Valkey, &two, &[(1, 1, 614), (2, 1, 600), (3, 1, 599)], &[1, 2]),
        (Valkey, &two, &[(1, 1, 0), (2, 1, 0)], &[]),
        (Valkey, &two, &[(1, 1, 0), (2, 1, 0), (3, 1, 600)], &[3]),
        (Valkey, &two, &[(1, 1, 1), (2, 1, 1), (3, 1, 1)], &[1, 2, 3]),
        (Valkey, &released, &[(1, 1, 0)], &[1]),
        (Valkey, &served, &[(1, 2, 0), (2, 1, 400)], &[2]),
        (Valkey, &promoting, &[(1, 2, 0), (2, 1, 400)], &[2]),
        (Valkey, &promoting, &[(1, 2, 0), (2, 1, 0)], &[]),
        (Valkey, &promoting, &[(1, 1, 0), (2, 1, 0), (3, 1, 0)], &[2, 3, 1]),
    ];
    for (kind, record, answers, expected) in cases {
        let detached: Vec<_> = answers
            .iter()
            .map(|&(node, data, position)| Detached { node: NodeId(node), data, position })
            .collect();
        let nodes: Vec<u64> = eligible(kind, record, &detached).iter().map(|it| it.node.0).collect();
        assert_eq!(nodes, expected, "{kind}: {answers:?}");
    }
}

#[test]
fn the_choice_the_status_and_the_forecast_agree_about_an_unfit_standby() {
    fn report(reports: &mut Reports, node: NodeId) -> &mut Report {
        reports.get_mut(&node).expect("a report")
    }
    /// The database `shop` is closed on these nodes, and open on the others.
    fn close(reports: &mut Reports, nodes: &[NodeId]) {
        for (node, report) in reports {
            let closed = nodes.contains(node).then(|| ("shop".to_owned(), "no locale".to_owned()));
            report.closed = Some(closed.into_iter().collect());
        }
    }
    const CLOSED: &str = "the database shop does not open there: no locale";
    let cases: [(Change<Reports>, &str); 10] = [
        (|_| {}, ""),
        (|it| report(it, N2).claims.data = None, "it has no copy of the primary's data"),
        (|it| report(it, N2).timeline = Some(2), ""),
        (|it| report(it, N2).timeline = Some(3), "its data has another timeline than that of the primary"),
        (|it| close(it, &[N2]), CLOSED),
        (|it| close(it, &[N1, N2]), ""),
        (
            |it| {
                close(it, &[N2]);
                it.remove(&N1);
            },
            CLOSED,
        ),
        // The other agents have an earlier version.
        (|it| report(it, N2).closed = Some([("shop".to_owned(), String::new())].into()), ""),
        (|it| report(it, N2).replayed = Some(900_000_000), ""),
        (|it| report(it, N2).replayed = Some(0), "it still has to replay 1.0 GB"),
    ];
    for (change, expected) in cases {
        let mut reports = following();
        let position = 1_000_000_000;
        let primary = report(&mut reports, N1).replication.as_mut().expect("a primary");
        (primary.epoch, primary.timeline) = (1, Some(2));
        for node in [N2, N3] {
            let report = report(&mut reports, node);
            report.server = Some(Server::Standby { position: Some(position), is_streaming: true });
            report.claims.detached = Some((1, position));
        }
        change(&mut reports);
        let serving = record();
        let is_fit = expected.is_empty();
        assert_eq!(unfit(&serving, &reports, N2).map(|it| it.to_string()).unwrap_or_default(), expected);
        let status = DatabaseStatus::new(Kind::Postgres, &serving, &hosts(3), Ok(&reports));
        assert_eq!(status.members[1].can_be_promoted, is_fit, "{expected}");
        let switchover = run(Some(&serving), &Operation::Switchover { to: Some(N2), epoch: None }, &reports);
        assert_eq!(switchover.is_ok(), is_fit && reports.contains_key(&N1), "{expected}");
        let ending = changed(|it| it.phase = DETACHING);
        assert_eq!(
            promotable(Kind::Postgres, &ending, &reports).iter().any(|it| it.node == N2),
            is_fit,
            "{expected}"
        );
        let forecast = forecast(Kind::Postgres, &serving, Some(&reports), |node| node != N1, true).summary;
        assert_eq!(
            forecast.contains("fails over to n2"),
            is_fit || expected.contains("replay"),
            "{forecast}"
        );
        report(&mut reports, N3).claims.detached = Some((1, position - 1));
        let obstacle = obstacle(Kind::Postgres, &ending, &reports);
        assert!(obstacle.is_none() == is_fit, "{expected}: {obstacle:?}");
    }
}

#[test]
fn after_a_recovery_an_agent_keeps_its_server_with_a_new_node() {
    for former in [N1, N3] {
        let new = NodeId(1_000_000);
        let key = Digest([9; 32]);
        let now = Timestamp(1);
        let hosts = [(new, hosts(1)[&N1].clone())].into();
        let mut record = record().after_recovery();
        record.members.get_mut(&former).expect("a member").contact.key = key;
        let mut tracker = Tracker::new(Kind::Postgres, now);
        assert_eq!(tracker.decide(&record, &hosts, now, now), None, "the agent might report later");
        let report = following().remove(&N2).expect("a report");
        let request = Request { kind: Kind::Postgres, key, port: 7421, is_forwarded: false, report };
        tracker.exchange(Some(&record), &hosts, new, request.clone(), now).expect_err("no record without it");
        let (record, _) = tracker.decide(&record, &hosts, now, now).expect("a decision");
        assert!(record.has_server(new) && !record.members.contains_key(&former));
        assert_eq!(record.primary == new, former == N1);
        let reply = tracker.exchange(Some(&record), &hosts, new, request, now).expect("a reply");
        assert!(!reply.has_lease && tracker.decide(&record, &hosts, now, now).is_none());
    }
}

#[test]
fn the_common_position_follows_the_ancestors() {
    let mut record = record();
    for (parent, position) in [(1, 500), (1, 700), (3, 900)] {
        add_epoch(&mut record, parent, position, true);
    }
    for (data, expected) in [(4, Some(u64::MAX)), (3, Some(900)), (2, None), (1, Some(700)), (5, None)] {
        assert_eq!(last_common_position(&record, data), expected, "{data}");
    }
    record.history[2].is_forced = true;
    assert_eq!([3, 1].map(|data| last_common_position(&record, data)), [Some(900), None]);
    record.history.drain(..3);
    assert_eq!([3, 1].map(|data| last_common_position(&record, data)), [Some(900), None]);
}

#[test]
fn decisions_are_described() {
    let cases: [(Change<Database>, Change<Database>, &str); 7] = [
        (
            |_| {},
            |it| (it.epoch, it.primary, it.phase) = (2, N2, Phase::Promoting),
            "n2 is chosen as the primary (epoch 2)",
        ),
        (|it| it.phase = Phase::Promoting, |_| {}, "n1 accepts writes (epoch 1)"),
        (|_| {}, |it| it.candidates.clear(), "no standby can be promoted"),
        (|it| it.candidates.clear(), |_| {}, "n2 and n3 can be promoted"),
        (|it| it.members.retain(|node, _| *node != N3), |_| {}, "n3 gets a standby"),
        (|it| it.pause = Pause::Ending(1), |_| {}, "failovers are resumed"),
        (|it| it.durability = Durability::Require, |_| {}, "commits can continue alone"),
    ];
    for (before, after, text) in cases {
        let texts = describe(Kind::Valkey, Some(&changed(before)), Some(&changed(after)));
        assert_eq!(texts, [format!("Valkey: {text}")]);
    }
}
