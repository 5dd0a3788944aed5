//! The status, the problems and the forecast of a supervised database.

use pangolin_core::{
    decide::database::{
        Report, Reports,
        forecast::{DatabaseEffect, forecast},
        hosts,
        overview::DatabaseStatus,
        report::{Activity, Claims, Replication, Server},
    },
    model::{
        database::{Contact, Database, DatabaseChange, Durability, EpochStart, Kind, Member, Pause, Phase},
        problems::ProblemKind,
        record::Digest,
    },
};

use super::{Body, Lab, NOW, NodeId, Situation, Timestamp, facts, feature, problems};

/// Returns a record with the first node as the primary, and the reports of working agents.
fn healthy(lab: &Lab) -> (Database, Reports) {
    let primary = lab.nodes[0];
    let standbys = || lab.nodes[1..].iter().copied();
    let member = |(node, host): (NodeId, pangolin_core::decide::database::Host)| {
        let contact = Contact { name: host.name, address: (host.address, 7421).into(), key: Digest([7; 32]) };
        (node, Member { contact, has_server: true, copies: 0 })
    };
    let start = EpochStart {
        epoch: 1,
        primary: "n1".parse().expect("a name"),
        parent: 0,
        position: 0,
        at: Timestamp(1),
        end: None,
        cause: "it was adopted".to_owned(),
        is_forced: false,
        has_served: true,
    };
    let record = Database {
        adopted: Timestamp(1),
        version: 1,
        identity: String::new(),
        epoch: 1,
        primary,
        phase: Phase::Serving,
        lease_s: 10,
        pause: Pause::No,
        durability: Durability::Prefer,
        members: hosts(&lab.state).into_iter().map(member).collect(),
        synchronous: standbys().collect(),
        synchronous_since: 1,
        candidates: standbys().collect(),
        history: vec![start],
        account: None,
    };
    let report = |server| Report {
        claims: Claims { data: Some(1), stored: 1, ..Claims::default() },
        server: Some(server),
        ..Report::default()
    };
    let standby = Server::Standby { position: Some(1000), is_streaming: true };
    let mut reports: Reports = standbys().map(|node| (node, report(standby))).collect();
    let streams = || standbys().map(|node| (node, 1000)).collect();
    let replication = Some(Replication {
        epoch: 1,
        position: 3000,
        streams: streams(),
        slots: streams(),
        ..Replication::default()
    });
    reports.insert(primary, Report { replication, ..report(Server::Primary { can_commit: true }) });
    (record, reports)
}

#[test]
fn the_status_shows_each_member_also_without_reports() {
    let lab = Lab::new();
    let (record, reports) = healthy(&lab);
    let hosts = hosts(&lab.state);
    let status = DatabaseStatus::new(Kind::Postgres, &record, &hosts, Ok(&reports));
    assert_eq!(status.summary, "The primary of Postgres is n1 (epoch 1). Commits wait for n2 or n3.");
    let standby = &status.members[1];
    assert_eq!((standby.state.as_str(), standby.lag_bytes), ("streaming", Some(2000)));
    assert_eq!(standby.slot_text().as_deref(), Some("keeps 2.0 kB"));
    assert!(standby.can_be_promoted && standby.can_take_over && !status.members[0].can_take_over);

    let status = DatabaseStatus::new(Kind::Postgres, &record, &hosts, Err("no leader"));
    assert!(status.summary.starts_with("The last known primary of Postgres is n1"), "{}", status.summary);
    assert!(status.members.iter().all(|member| member.state == "unknown" && !member.can_take_over));
}

#[test]
fn a_stopped_standby_cannot_be_promoted() {
    let lab = Lab::new();
    let (record, mut reports) = healthy(&lab);
    reports.entry(lab.nodes[1]).or_default().server = Some(Server::Stopped);
    let status = DatabaseStatus::new(Kind::Postgres, &record, &hosts(&lab.state), Ok(&reports));
    assert!(!status.members[1].can_be_promoted && status.members[2].can_be_promoted);
}

#[test]
fn each_fault_of_a_database_is_a_problem() {
    type Change = fn(&mut Database, &mut Reports, NodeId);
    fn replication<'a>(record: &Database, reports: &'a mut Reports) -> &'a mut Replication {
        reports.get_mut(&record.primary).and_then(|it| it.replication.as_mut()).expect("a primary")
    }
    let cases: [(Change, &[&str]); 15] = [
        (
            |record, reports, _| {
                record.pause = Pause::Yes;
                reports.remove(&record.primary);
            },
            &[
                "failovers of Postgres are paused",
                "nobody can write to Postgres",
                "the agent for Postgres on n1 does not report",
            ],
        ),
        (|_, _, _| {}, &[]),
        (
            |record, reports, n2| {
                reports.entry(record.primary).or_default().closed = Some([].into());
                reports.entry(n2).or_default().closed = Some([("shop".into(), "no locale".into())].into());
            },
            &["the standby of Postgres on n2 can't be promoted"],
        ),
        (|record, _, _| record.pause = Pause::Yes, &["failovers of Postgres are paused"]),
        (|record, _, _| record.candidates.clear(), &["no standby of Postgres can be promoted"]),
        (|_, reports, n2| drop(reports.remove(&n2)), &["the agent for Postgres on n2 does not report"]),
        (
            |record, reports, n2| replication(record, reports).streams.retain(|node, _| *node != n2),
            &["the standby of Postgres on n2 does not follow the primary"],
        ),
        (
            |record, reports, n2| replication(record, reports).lost_slots.extend([n2]),
            &["the replication slot of n2 is lost"],
        ),
        (
            |record, reports, _| replication(record, reports).position = 1 << 30,
            &["the standby of Postgres on n2 is far behind", "the standby of Postgres on n3 is far behind"],
        ),
        (
            |record, reports, n2| {
                replication(record, reports).streams.remove(&n2);
                reports.entry(n2).or_default().activity = Some(Activity::Copying { done: 1, total: 2 });
            },
            &[],
        ),
        (
            |record, reports, _| {
                record.durability = Durability::Require;
                replication(record, reports).streams.clear();
            },
            &[
                "all commits of Postgres are blocked",
                "the standby of Postgres on n2 does not follow the primary",
                "the standby of Postgres on n3 does not follow the primary",
            ],
        ),
        (|record, _, _| record.durability = Durability::Require, &[]),
        // Without a primary, the remedy for the standbys is not `rebuild`.
        (
            |record, reports, _| drop(reports.remove(&record.primary)),
            &["the agent for Postgres on n1 does not report"],
        ),
        // Directly after a switchover.
        (
            |record, reports, _| {
                record.candidates.clear();
                record.history[0].at = NOW;
                replication(record, reports).streams.clear();
            },
            &[],
        ),
        (
            |record, _, _| record.phase = Phase::Detaching { to: None, is_forced: false },
            &["Postgres has no primary"],
        ),
    ];
    for (change, expected) in cases {
        let mut lab = Lab::new();
        let (mut record, mut reports) = healthy(&lab);
        facts::upgrade(&mut lab.state, feature::THIRD);
        change(&mut record, &mut reports, lab.nodes[1]);
        lab.apply(Body::Database(Box::new(DatabaseChange {
            kind: Kind::Postgres,
            before: None,
            after: Some(record),
        })));
        lab.agents.insert(Kind::Postgres, reports);
        let found = lab.problems().into_iter().filter(|problem| problem.kind == ProblemKind::Database);
        let mut summaries: Vec<String> = found.map(|problem| problem.summary).collect();
        summaries.sort();
        assert_eq!(summaries, expected);
    }
}

#[test]
fn without_a_majority_nobody_can_write_unless_failovers_are_paused() {
    for (pause, expected) in
        [(Pause::No, "nobody can write to Postgres"), (Pause::Yes, "failovers of Postgres are paused")]
    {
        let mut lab = Lab::new();
        let record = Database { pause, ..healthy(&lab).0 };
        facts::upgrade(&mut lab.state, feature::THIRD);
        let change = DatabaseChange { kind: Kind::Postgres, before: None, after: Some(record.clone()) };
        lab.apply(Body::Database(Box::new(change)));
        // The former leader has no recent reports.
        lab.agents.insert(Kind::Postgres, Reports::new());
        let situation = Situation { has_leader: false, seen: Default::default(), ..lab.situation() };
        let status = DatabaseStatus::seen_in(&situation, Kind::Postgres, &record, Ok(&Reports::new()));
        assert_eq!(
            status.summary.starts_with("Nobody can write to Postgres: this node reaches no majority"),
            pause == Pause::No
        );
        let found = problems(&situation).into_iter().filter(|problem| problem.kind == ProblemKind::Database);
        assert_eq!(found.map(|problem| problem.summary).collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn a_loss_causes_a_failover_only_if_it_is_safe() {
    let lab = Lab::new();
    let (record, _) = healthy(&lab);
    for (kind, lost, has_quorum, expected) in [
        (Kind::Postgres, &[1][..], true, DatabaseEffect::Stays),
        (Kind::Postgres, &[0][..], true, DatabaseEffect::FailsOver),
        (Kind::Postgres, &[0, 1][..], true, DatabaseEffect::ReadOnly),
        (Kind::Valkey, &[0, 1][..], true, DatabaseEffect::FailsOver),
        (Kind::Postgres, &[1, 2][..], false, DatabaseEffect::ReadOnly),
    ] {
        let runs = |node: NodeId| lost.iter().all(|index: &usize| lab.nodes[*index] != node);
        assert_eq!(forecast(kind, &record, None, runs, has_quorum).effect, expected, "{kind} {lost:?}");
    }
}
