//! Problems of a small cluster: which ones the reports show, and when the leader records them.

mod actions;
mod addresses;
mod api_keys;
mod crowdsec;
mod databases;
mod deadlines;
mod headline;
mod health_checks;
mod heartbeat;
mod levels;
mod networks;
mod oidc;
mod outages;
mod path;
mod reach;
pub(crate) mod readers;
mod spares;
mod state_directory;
mod versions;

use std::{collections::BTreeMap, time::Duration};

use pangolin_core::{
    Body, ClusterState, NodeId, Observations, Outcome, Report, ResourceId, Revision, SiteId, TargetId,
    Timestamp,
    explain::problems::{
        Situation, problems,
        summary::{ApplicationState, Doubts, Effects, Overview, sentence},
        tracker::{Now, Tracker},
        what_if::{Dependencies, Loss},
    },
    model::{
        Batch, Key,
        delegation::{DelegationSeen, ParentAnswer},
        legacy::{CatalogChange, RetiredBody},
        observation::{
            BackupStep, DiskWarning, LastRequest, LocationDatabases, Reachability, SignInService,
            TargetFailure, TargetHealth,
        },
        problems::{ClusterProblem, ENDED_MAX, OPEN_MAX, ProblemKind, ProblemsChange},
        record::{HealthCheck, Method, TunnelKey},
    },
    values::feature,
};
use serde_json::json;

use crate::facts::{self, admitted, applied, beginning, command, spec, token};

const NOW: Timestamp = Timestamp(1_000_000);
const SITE: SiteId = SiteId(2);
const RESOURCE: ResourceId = ResourceId(4);
const TARGET: TargetId = TargetId(5);

/// Three healthy nodes, each with a tunnel to the site of `hello.demo.test`.
struct Lab {
    state: ClusterState,
    nodes: Vec<NodeId>,
    reports: BTreeMap<NodeId, Report>,
    clocks: [i64; 3],
    has_leader: bool,
    state_size: usize,
    agents: BTreeMap<pangolin_core::model::database::Kind, pangolin_core::decide::database::Reports>,
}

impl Lab {
    fn new() -> Self {
        let mut lab = Self {
            state: applied(&beginning()),
            nodes: Vec::new(),
            reports: BTreeMap::new(),
            clocks: [0; 3],
            has_leader: true,
            state_size: 0,
            agents: BTreeMap::new(),
        };
        lab.apply(Body::TokenCreated(Box::new(token(3, Timestamp(u64::MAX)))));
        lab.apply(admitted(3, spec("n3", 3)));
        let tunnel_key = TunnelKey([9; 32]);
        let version = "1".to_owned();
        lab.apply(Body::ConnectorRegistered { site: SITE, tunnel_key, version, multi_homed: true });
        lab.nodes = lab.state.nodes().keys().copied().collect();
        let alive = Reachability { alive: true, since: Timestamp(0) };
        for node in &lab.nodes {
            let peers =
                lab.nodes.iter().filter(|other| *other != node).map(|other| (*other, alive)).collect();
            let report = Report {
                at: NOW,
                peers,
                tunnels: [(SITE, alive)].into(),
                serving: Some(true),
                ..Report::default()
            };
            lab.reports.insert(*node, report);
        }
        lab
    }

    fn apply(&mut self, body: Body) {
        let outcome = self.state.apply(self.state.revision().index + 1, &command(self.state.time().0, body));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }

    /// Moves the time of the state this many seconds ahead of the clocks.
    fn move_time(&mut self, seconds: u64) {
        self.state = self.state.at(NOW + Duration::from_secs(seconds));
    }

    fn report(&mut self, n: usize) -> &mut Report {
        self.reports.get_mut(&self.nodes[n - 1]).expect("a report")
    }

    /// Node `from` has not reached node `to` for this many seconds.
    fn cut(&mut self, from: usize, to: usize, seconds: u64) {
        let to = self.nodes[to - 1];
        let since = NOW - Duration::from_secs(seconds);
        self.report(from).peers.insert(to, Reachability { alive: false, since });
    }

    fn fail_target(&mut self, n: usize, target: TargetId, reason: &str) {
        let failure = TargetFailure { since: Timestamp(7), reason: reason.to_owned(), fault: None };
        self.report(n).failing_targets.insert(target, failure);
    }

    fn add_target(&mut self, method: Method, health_check: Option<HealthCheck>) -> TargetId {
        let resource = RESOURCE;
        let host = "10.0.0.6".to_owned();
        let change = CatalogChange::TargetCreated {
            id: None,
            resource,
            site: SITE,
            method,
            host,
            port: 81,
            health_check,
        };
        self.apply(Body::Retired(RetiredBody::Catalog(Box::new(change))));
        *self.state.targets().keys().next_back().expect("a target")
    }

    /// The other nodes have these results for port 443 of `n3`.
    fn check_port(&mut self, errors: [Option<&str>; 2]) {
        let n3 = self.nodes[2];
        self.apply(Body::NodeVerdict { node: n3, verdict: pangolin_core::model::record::NodeHealth::Up });
        let address = "192.0.2.3:443".parse().expect("an address");
        self.report(3).public_ports.insert(address, "https".to_owned());
        for (n, error) in (1..).zip(errors) {
            self.report(n).port_checks.insert(n3, [(address, error.map(str::to_owned))].into());
        }
    }

    fn close_tunnels(&mut self) {
        self.reports.values_mut().for_each(|report| report.tunnels.clear());
    }

    fn problems(&self) -> Vec<ClusterProblem> {
        let found = problems(&self.situation());
        readers::assert_no_nodes(&self.state, &found);
        found
    }

    fn situation(&self) -> Situation {
        let mut seen = Observations::default();
        self.reports.iter().for_each(|(node, report)| seen.insert(*node, NOW, report.clone()));
        Situation {
            agents: self.agents.clone(),
            state: self.state.clone(),
            seen,
            now: NOW,
            clock: NOW,
            node: self.nodes[0],
            voters: self.nodes.iter().copied().collect(),
            has_leader: self.has_leader,
            state_size: self.state_size,
            clocks: self.nodes.iter().copied().zip(self.clocks).collect(),
        }
    }
}

/// Name, fault, the beginning of each problem, and the state of the application.
type Case = (&'static str, fn(&mut Lab), &'static [&'static str], ApplicationState);

fn check(cases: &[Case]) {
    for (name, fault, expected, application) in cases {
        let mut lab = Lab::new();
        fault(&mut lab);
        let found = lab.problems();
        let texts: Vec<String> =
            found.iter().map(|problem| format!("{}: {problem}", problem.severity)).collect();
        assert_eq!(texts.len(), expected.len(), "{name}: {texts:#?}");
        assert!(
            texts.iter().zip(*expected).all(|(text, start)| text.starts_with(start)),
            "{name}: {texts:#?}"
        );
        assert_eq!(Effects::of(&found).on(&lab.state.resources()[&RESOURCE]).0, *application, "{name}");
    }
}

#[test]
fn faults_of_nodes_are_found() {
    use ApplicationState::{Degraded, Works};
    check(&[
        ("healthy", |_| {}, &[], Works),
        (
            "a killed node, whose last report is still current",
            |lab| (1..=2).for_each(|n| lab.cut(n, 3, 1)),
            &["warning: node n3 does not respond: no node reaches it at 192.0.2.3:7420"],
            Works,
        ),
        ("a short interruption", |lab| lab.cut(1, 3, 1), &[], Works),
        (
            "one link",
            |lab| lab.cut(1, 3, 60),
            &["warning: n1 cannot reach n3 at 192.0.2.3:7420 (TCP)"],
            Works,
        ),
        (
            "no quorum",
            |lab| {
                (2..=3).for_each(|n| lab.cut(1, n, 60));
                lab.has_leader = false;
            },
            &[
                "critical: n1 is cut off from n2 and n3, and accepts no changes: only 1 of 3 voters respond, and 2 are \
                 necessary. The others are down, or work without n1. Run `pangolinctl status` on one of them.",
                "warning: node n2 does not respond: n1 does not reach it at 192.0.2.2:7420 (TCP). Change nothing yet",
                "warning: node n3 does not respond",
            ],
            Works,
        ),
        (
            "no quorum after a shutdown",
            |lab| {
                (2..=3).for_each(|n| lab.cut(1, n, 60));
                lab.report(3).is_shut_down = true;
                lab.has_leader = false;
            },
            &[
                "critical: the cluster has no leader, and accepts no changes: only 1 of 3 voters respond, and 2 are \
                 necessary. Start or reconnect n2 and n3.",
                "warning: node n2 does not respond",
                "warning: node n3 was shut down",
            ],
            Works,
        ),
        (
            "a node that has lost entries",
            |lab| lab.report(3).has_lost_entries = true,
            &["warning: node n3 has lost changes, and neither votes nor serves"],
            Works,
        ),
        (
            "the same without a leader",
            |lab| {
                lab.cut(1, 2, 60);
                lab.cut(3, 2, 60);
                (lab.report(3).has_lost_entries, lab.has_leader) = (true, false);
            },
            &[
                "critical: the cluster has no leader, and accepts no changes: only 1 of 3 voters can vote: the log of n3 is \
                 incomplete, or has another history. Start the nodes that are down. If that is not enough, stop the node \
                 with the newest state, and run `pangolinctl recover --force-new-cluster` there.",
                "warning: node n2 does not respond",
                "warning: node n3 has lost changes",
            ],
            Works,
        ),
        (
            "another history, of which both sides accuse each other",
            |lab| {
                lab.report(1).forked_nodes = [lab.nodes[2]].into();
                lab.report(3).forked_nodes = [lab.nodes[0], lab.nodes[1]].into();
            },
            &["warning: node n3 has another history"],
            Works,
        ),
        ("one node can't reach a port", |lab| lab.check_port([Some("timeout"), None]), &[], Works),
        (
            "a blocked port",
            |lab| lab.check_port([Some("timeout"); 2]),
            &[
                "critical: port 443/tcp (https) of n3 is blocked: n1 and n2 cannot connect to 192.0.2.3:443: timeout",
            ],
            Degraded,
        ),
        ("clocks that are close", |lab| lab.clocks = [0, 300, -1500], &[], Works),
        (
            "a fast clock",
            |lab| lab.clocks = [0, 20, 600_000],
            &["warning: the clock of n3 is 10 minutes ahead"],
            Works,
        ),
        (
            "a slow clock",
            |lab| lab.clocks = [-3000, 20, 0],
            &["warning: the clock of n1 is 3 seconds behind"],
            Works,
        ),
        ("the cluster's time is a little ahead", |lab| lab.move_time(9), &[], Works),
        (
            "the cluster's time is ahead",
            |lab| lab.move_time(600),
            &["warning: the cluster's time is 10 minutes ahead of the clocks of the nodes"],
            Works,
        ),
        (
            "the cluster's time is far ahead, and so is one clock",
            |lab| {
                lab.move_time(365 * 86_400);
                lab.clocks[2] = 365 * 86_400_000;
            },
            &["critical: the cluster's time is 365 days ahead", "warning: the clock of n3 is 365 days ahead"],
            Works,
        ),
        (
            "one clock is behind the cluster's time",
            |lab| {
                lab.move_time(0);
                lab.clocks[0] = -600_000;
            },
            &["warning: the clock of n1 is 10 minutes behind:"],
            Works,
        ),
        (
            "a node without a leader is far behind the cluster's time",
            |lab| {
                lab.move_time(3 * 86_400);
                lab.has_leader = false;
            },
            &[
                "critical: the cluster has no leader",
                "warning: the clock of n1 is 3 days behind the cluster's time",
            ],
            Works,
        ),
        (
            "little space",
            |lab| lab.report(2).disk = Some(DiskWarning::Low(48)),
            &["warning: n2 has only 48 MiB"],
            Works,
        ),
        (
            "no space",
            |lab| lab.report(2).disk = Some(DiskWarning::Full),
            &["critical: n2 accepts no changes"],
            Works,
        ),
        (
            "a firewall that drops more than probes",
            |lab| lab.report(2).dropped_connections = Some("wg7".to_owned()),
            &[
                "warning: the firewall of n2 drops the responses of sites: no connection through their tunnels to it works",
            ],
            Works,
        ),
        (
            "no descriptors",
            |lab| lab.report(2).reached_file_limit = Some(256),
            &[
                "critical: n2 refuses connections: it has reached its limit of 256 open files. Raise the hard limit",
            ],
            Works,
        ),
        (
            "a limit of a node, and one of a later version",
            |lab| {
                let reached = |name: &str| pangolin_core::model::capacity::ReachedLimit {
                    name: name.to_owned(),
                    scope: pangolin_core::model::capacity::LimitScope::Node,
                    value: Some(1024),
                    client: Some([192, 0, 2, 7].into()),
                };
                lab.report(2).reached_limits = vec![reached("connections_per_address"), reached("later")];
            },
            &[
                "warning: n2 refuses connections: it has reached its limit of 1024 connections in use from one address; the last \
               refused client is 192.0.2.7. If that address is a proxy",
            ],
            Works,
        ),
        (
            "a firewall in the tunnel",
            |lab| lab.report(2).dropped_probes = Some("wg7".to_owned()),
            &[
                "warning: the firewall of n2 drops the probes of sites: their tunnels to it don't work. You must accept UDP \
               port 7421 on the interface wg7",
            ],
            Works,
        ),
        (
            "copies of backups",
            |lab| lab.report(2).backup_errors = [(BackupStep::Copy, "403".to_owned())].into(),
            &["warning: n2 can't copy its backups: 403"],
            Works,
        ),
        (
            "mail that has failed last",
            |lab| mail(lab, 4),
            &["warning: a mail was not sent: 451 later"],
            Works,
        ),
        ("mail that another node has sent since", |lab| mail(lab, 6), &[], Works),
    ]);
}

#[test]
fn a_node_that_stays_behind_is_a_problem_and_no_reserve() {
    /// The revisions of the cluster and of n3 in each second; none: n3 is down.
    type Progress = fn(u64) -> (u64, Option<u64>);
    let cases: [(&str, Progress, bool); 5] = [
        ("idle", |_| (7, Some(7)), false),
        ("always a little behind", |second| (100 * second + 50, Some(100 * second)), false),
        ("stuck", |second| (7 + second.min(1), Some(7)), true),
        ("too slow", |second| (100 * second + 100, Some(second)), true),
        ("just returned", |second| (9, (!(2..18).contains(&second)).then_some(7)), false),
    ];
    for (name, progress, is_behind) in cases {
        let lab = Lab::new();
        let mut situation = Situation { seen: Observations::default(), ..lab.situation() };
        for second in 0..=20 {
            let (newest, own) = progress(second);
            for (node, index) in lab.nodes.iter().zip([Some(newest), Some(newest), own]) {
                let Some(index) = index else { continue };
                let report = Report { applied: Revision { lineage: 1, index }, ..lab.reports[node].clone() };
                situation.seen.insert(*node, NOW - Duration::from_secs(20 - second), report);
            }
        }
        let summaries: Vec<String> =
            problems(&situation).into_iter().map(|problem| problem.summary).collect();
        let expected = is_behind.then_some("node n3 responds, but has an outdated state");
        assert_eq!(summaries, Vec::from_iter(expected), "{name}");
        let forecast = Dependencies::of(&situation).forecast(&Loss::Node(lab.nodes[1]));
        assert_eq!(forecast.changes_stop.is_some(), is_behind, "{name}");
    }
}

#[test]
fn a_node_that_the_leader_does_not_reach_is_no_reserve() {
    for (from, seconds, is_current) in [(1, 60, false), (1, 1, true), (2, 60, true)] {
        let mut lab = Lab::new();
        lab.apply(Body::LeaderStarted { term: 99, node: lab.nodes[0] });
        lab.cut(from, 3, seconds);
        lab.reports.remove(&lab.nodes[2]);
        assert_eq!(lab.situation().is_current(lab.nodes[2]), is_current, "n{from} for {seconds} s");
    }
}

/// A mail has failed at time 5, and another node has sent one at `sent`.
fn mail(lab: &mut Lab, sent: u64) {
    for (n, at, error) in [(2, 5, Some("451 later".to_owned())), (3, sent, None)] {
        lab.report(n).sign_in_services.insert(SignInService::Mail, LastRequest { at: Timestamp(at), error });
    }
}

#[test]
fn faults_of_sites_and_applications_are_found() {
    use ApplicationState::{Degraded, Fails, Works};
    check(&[
        (
            "a stopped application",
            |lab| lab.fail_target(2, TARGET, "connection refused by 127.0.0.1:8080"),
            &[
                "critical: hello.demo.test fails: connection refused by 127.0.0.1:8080. Start the application at \
               http://127.0.0.1:8080 in site acme/home.",
            ],
            Fails,
        ),
        (
            "https to a plain port",
            |lab| lab.fail_target(2, TARGET, "the target does not use TLS: try the method http"),
            &[
                "critical: hello.demo.test fails: the target does not use TLS: try the method http (http://127.0.0.1:8080). \
               Run `pangolinctl target update 5 --method http`.",
            ],
            Fails,
        ),
        (
            "the only name server in the parent zone is lost",
            |lab| {
                let servers =
                    [(facts::host("n3.demo.test"), ["192.0.2.3".parse().expect("an address")].into())];
                let seen = DelegationSeen::new(NOW, ParentAnswer::Servers(servers.into()));
                lab.report(1).delegations.insert(facts::host("demo.test"), seen);
                (1..=2).for_each(|n| lab.cut(n, 3, 1));
            },
            &[
                "critical: resolvers don't find demo.test: your DNS provider points only to nodes that don't respond: n3. Start n3.",
                "warning: node n3",
            ],
            Fails,
        ),
        (
            "one of two targets",
            |lab| {
                lab.add_target(Method::Http, None);
                lab.fail_target(1, TARGET, "the target answered 503");
            },
            &[
                "warning: hello.demo.test has lost 1 of 2 targets: the target answered 503 (http://127.0.0.1:8080)",
            ],
            Degraded,
        ),
        (
            "the only target of a protocol",
            |lab| {
                let target = lab.add_target(Method::Tcp, None);
                lab.fail_target(1, target, "refused");
            },
            &["critical: hello.demo.test fails on its TCP ports"],
            Fails,
        ),
        (
            "the web server beside a working port",
            |lab| {
                lab.add_target(Method::Tcp, None);
                lab.fail_target(1, TARGET, "refused");
            },
            &["critical: hello.demo.test fails for all web requests: refused"],
            Fails,
        ),
        (
            "a health check",
            |lab| {
                let check =
                    HealthCheck { path: Some("/up".into()), interval: 3, timeout: 1, unhealthy_threshold: 2 };
                let target = lab.add_target(Method::Http, Some(check));
                lab.report(3).targets.insert(target, TargetHealth::Unhealthy);
            },
            &[
                "warning: hello.demo.test has lost 1 of 2 targets: the health check of http://10.0.0.6:81/up fails",
            ],
            Degraded,
        ),
        (
            "an offline site explains its targets",
            |lab| {
                lab.close_tunnels();
                lab.fail_target(1, TARGET, "no connection");
            },
            &["critical: site acme/home is offline: its connector is not connected to any node"],
            Fails,
        ),
        (
            "blocked tunnels",
            |lab| {
                lab.close_tunnels();
                lab.report(2).sockets.insert(SITE);
            },
            &["critical: site acme/home is offline: its connector reaches the cluster, but no tunnel works"],
            Fails,
        ),
        (
            "a node whose report is late might have the tunnel",
            |lab| {
                lab.close_tunnels();
                let late = lab.nodes[2];
                lab.reports.remove(&late);
            },
            &[],
            Works,
        ),
        (
            "no target",
            |lab| {
                lab.apply(Body::Retired(RetiredBody::Catalog(Box::new(CatalogChange::TargetRemoved(TARGET)))))
            },
            &["warning: hello.demo.test has no target: none was added"],
            Fails,
        ),
    ]);
}

#[test]
fn only_a_resource_that_an_operator_has_paused_has_no_problems() {
    let start = Timestamp(NOW.0 - 1).to_string();
    let end = Timestamp(NOW.0 + 1).to_string();
    for (maintenance, count) in [
        (json!({ "enabled": true }), 0),
        (json!({ "start": start, "end": end }), 0),
        (json!({ "enabled": true, "end": start }), 1),
        (json!({ "start": end }), 1),
        (json!({ "automatic": true }), 1),
    ] {
        let mut lab = Lab::new();
        let key = Key::Resource(RESOURCE);
        let mut batch = Batch::default();
        facts::upgrade(&mut lab.state, feature::THIRD);
        let spec = lab.state.spec(&key).expect("a resource").merged(&json!({ "maintenance": maintenance }));
        batch.put(&lab.state, key, &spec.expect("valid"));
        lab.apply(Body::Batch(Box::new(batch)));
        lab.fail_target(1, TARGET, "connection refused");
        assert_eq!(lab.problems().len(), count, "{maintenance}");
        lab.close_tunnels();
        assert_eq!(lab.problems().len(), count, "{maintenance}");
    }
}

#[test]
fn the_summary_is_one_sentence() {
    use ApplicationState::{Disabled, Fails, Maintenance, Works};
    assert_eq!(
        sentence(&[], &[Maintenance], Doubts::default(), None),
        "All is well: 1 application in maintenance."
    );
    assert_eq!(
        sentence(&[], &[Works, Maintenance], Doubts::default(), None),
        "All is well: 1 application works, 1 in maintenance."
    );
    let mut lab = Lab::new();
    lab.close_tunnels();
    lab.report(1).disk = Some(DiskWarning::Low(1));
    let found = lab.problems();
    let found: Vec<&ClusterProblem> = found.iter().collect();
    for (unchecked, is_blocked, expected) in [
        (1, false, "All is well, as far as checked: 1 application works, 1 not checked."),
        (2, false, "All is well, as far as checked: 2 applications not checked."),
        (0, true, "The cluster has a problem: 2 applications might be unreachable."),
    ] {
        assert_eq!(
            sentence(&[], &[Works, Works], Doubts { unchecked, is_blocked, ..Doubts::default() }, None),
            expected
        );
    }
    assert_eq!(sentence(&[], &[], Doubts::default(), None), "All is well: no application is published.");
    assert_eq!(
        sentence(
            &[],
            &[Works, Disabled],
            Doubts::default(),
            Some(&Overview { nodes: "3 nodes".to_owned(), ..Overview::default() })
        ),
        "All is well: 1 application works; 3 nodes."
    );
    assert_eq!(
        sentence(&found[1..], &[Works, Works], Doubts::default(), None),
        "1 warning: 2 applications work."
    );
    assert_eq!(
        sentence(&found, &[Works, Fails], Doubts::default(), None),
        "1 critical problem and 1 warning: 1 of 2 applications fails."
    );
}

/// Runs the leader once a second. The site is offline during these ranges of seconds. Returns the events with their times.
fn events(offline: &[std::ops::Range<u64>], new_leader_at: u64, seconds: u64) -> Vec<(u64, String)> {
    let mut lab = Lab::new();
    let mut tracker = Tracker::default();
    let mut events = Vec::new();
    facts::upgrade(&mut lab.state, feature::THIRD);
    let healthy = lab.reports.clone();
    for second in 0..seconds {
        lab.reports = healthy.clone();
        let outage = offline.iter().find(|range| range.contains(&second));
        if outage.is_some() {
            lab.close_tunnels();
        }
        if second == new_leader_at {
            tracker = Tracker::default();
        }
        let time = |second| NOW + Duration::from_secs(second);
        let mut found = lab.problems();
        let now = Now { steady: time(second), clock: time(second) };
        tracker.observe(&mut found, lab.state.problems(), now);
        assert_eq!(
            found.first().and_then(|problem| problem.since),
            outage.map(|range| time(range.start)),
            "{second}"
        );
        if let Some(change) = tracker.due(&found, lab.state.problems(), now) {
            lab.apply(Body::Retired(RetiredBody::Problems(Box::new(change))));
            let text = lab.state.decisions().all().last().expect("a decision").text();
            events.push((second, text.split(':').next().unwrap_or_default().to_owned()));
        }
    }
    events
}

#[test]
#[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
fn lasting_problems_are_events_and_flapping_ones_are_not_repeated() {
    let expected = |times: &[u64]| -> Vec<(u64, String)> {
        times.iter().copied().zip(["problem", "resolved"].into_iter().cycle().map(str::to_owned)).collect()
    };
    assert_eq!(events(&[10..17], 0, 40), expected(&[]), "a restart");
    assert_eq!(events(&[10..30], 0, 60), expected(&[18, 35]));
    assert_eq!(events(&[10..30], 25, 60), expected(&[18, 35]), "a new leader knows the start");
    let flapping: Vec<_> = (0..10).map(|round| round * 30..round * 30 + 15).collect();
    assert_eq!(events(&flapping, 0, 1000), expected(&[8, 20, 38, 50, 68, 885]));
}

#[test]
fn an_application_is_recorded_each_time_that_it_fails_completely() {
    let mut lab = Lab::new();
    let mut tracker = Tracker::default();
    let mut events = Vec::new();
    facts::upgrade(&mut lab.state, feature::THIRD);
    let both = [TARGET, lab.add_target(Method::Http, None)];
    let healthy = lab.reports.clone();
    // Each phase has 20 seconds: the number of failing targets, and whether the site is offline.
    let phases = [(2, false), (1, false), (2, false), (2, true), (0, false)];
    for (second, (failing, is_offline)) in (0..).zip(phases.into_iter().flat_map(|phase| [phase; 20])) {
        lab.reports = healthy.clone();
        both[..failing].iter().for_each(|target| lab.fail_target(1, *target, "refused"));
        if is_offline {
            lab.close_tunnels();
        }
        let time = NOW + Duration::from_secs(second);
        let mut found = lab.problems();
        let now = Now { steady: time, clock: time };
        tracker.observe(&mut found, lab.state.problems(), now);
        if let Some(change) = tracker.due(&found, lab.state.problems(), now) {
            lab.apply(Body::Retired(RetiredBody::Problems(Box::new(change))));
            let text = lab.state.decisions().all().last().expect("a decision").text();
            events.push(format!("{second} {}", text.split(" (").next().unwrap_or_default()));
        }
    }
    let expected = [
        "8 problem: hello.demo.test fails",
        "34 resolved: hello.demo.test fails",
        "35 problem: hello.demo.test has lost 1 of 2 targets",
        "48 problem: hello.demo.test fails",
        "68 problem: site acme/home is offline",
        "85 resolved: site acme/home is offline",
        "94 resolved: hello.demo.test fails",
    ];
    assert_eq!(events, expected);
}

#[test]
fn the_recorded_problems_are_limited() {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::THIRD);
    lab.close_tunnels();
    let sample = ClusterProblem { cause: "ä".repeat(10_000), ..lab.problems().remove(0) };
    let ids = || (0..OPEN_MAX + 5).map(|n| n.to_string());
    for _ in 0..2 {
        let started = ids().map(|id| ClusterProblem { id, ..sample.shortened() }).collect();
        lab.apply(Body::Retired(RetiredBody::Problems(Box::new(ProblemsChange {
            started,
            ended: Vec::new(),
        }))));
        assert_eq!(lab.state.problems().open.len(), OPEN_MAX);
        let ended = ids().map(|id| (id, lab.state.time())).collect();
        lab.apply(Body::Retired(RetiredBody::Problems(Box::new(ProblemsChange {
            started: Vec::new(),
            ended,
        }))));
    }
    assert_eq!((lab.state.problems().open.len(), lab.state.problems().ended.len()), (0, ENDED_MAX));
    let bytes = lab.state.encode().expect("bytes");
    assert!(bytes.len() < 2_000_000, "{}", bytes.len());
    assert_eq!(ClusterState::decode(&bytes).expect("a state"), lab.state);
}

#[test]
fn a_resource_with_middlewares_fails_if_no_node_has_a_working_traefik() {
    let mut lab = Lab::new();
    let key = Key::Resource(RESOURCE);
    let mut batch = Batch::default();
    facts::upgrade(&mut lab.state, feature::THIRD);
    let spec = lab.state.spec(&key).expect("a resource").merged(&json!({ "middlewares": ["crowdsec@file"] }));
    batch.put(&lab.state, key, &spec.expect("valid"));
    lab.apply(Body::Batch(Box::new(batch)));
    for (traefik, fails) in [(Ok(()), false), (Err("connection refused".to_owned()), true)] {
        lab.reports.values_mut().next().expect("a report").traefik = Some(traefik);
        assert_eq!(lab.problems().iter().any(|problem| problem.fails.contains(&RESOURCE)), fails);
    }
}

#[test]
fn a_nearly_full_state_names_the_largest_organisation() {
    use ApplicationState::Works;
    check(&[
        ("room", |lab| lab.state_size = 79 << 20, &[], Works),
        (
            "nearly full",
            |lab| lab.state_size = 80 << 20,
            &[
                "warning: the state of the cluster is almost full: it uses 80 of 96 MiB, and the largest organisation is acme.",
            ],
            Works,
        ),
        ("full", |lab| lab.state_size = 96 << 20, &["critical: the state of the cluster is full"], Works),
    ]);
}

/// Returns a cluster with these rules, in which only the first node can have a database with countries.
fn with_rules(level: feature::FeatureLevel, rules: &[&str], has_countries: Option<bool>) -> Lab {
    let mut lab = Lab::new();
    let key = Key::Resource(RESOURCE);
    let mut batch = Batch::default();
    facts::upgrade(&mut lab.state, level);
    let spec = lab.state.spec(&key).expect("a resource").merged(&json!({ "access": { "rules": rules } }));
    batch.put(&lab.state, key, &spec.expect("valid"));
    lab.apply(Body::Batch(Box::new(batch)));
    lab.reports.values_mut().for_each(|report| report.locations = Some(LocationDatabases::default()));
    lab.report(1).locations =
        has_countries.map(|has_countries| LocationDatabases { has_countries, ..Default::default() });
    lab
}

#[test]
fn a_rule_that_no_node_can_evaluate_is_a_problem_if_it_refuses_visitors() {
    let cases: [(&[&str], _, _); 11] = [
        (&["10 deny country not DE"], Some(false), Some(10)),
        (&["10 deny country not DE"], Some(true), None),
        (&["10 deny country not DE"], None, None),
        (&["10 allow net 192.0.2.0/24", "20 deny ASN 64496 and path /a"], Some(true), Some(20)),
        (&["10 pass country DE", "20 off", "30 deny"], Some(false), Some(10)),
        (&["10 allow country DE", "20 deny path /a"], Some(false), None),
        (&["10 allow country DE", "20 pass"], Some(false), None),
        (&["10 pass", "20 deny country FR"], Some(false), None),
        (&["10 deny", "20 deny country FR"], Some(false), None),
        (&["10 off country FR"], Some(false), None),
        (&["10 deny path /country"], Some(false), None),
    ];
    for (rules, has_countries, expected) in cases {
        let mut found = with_rules(feature::NEWEST, rules, has_countries).problems();
        found.retain(|problem| !problem.id.ends_with("/dead"));
        assert_eq!(found.len(), usize::from(expected.is_some()), "{rules:?}: {found:?}");
        for (problem, number) in found.iter().zip(expected) {
            assert_eq!(problem.summary, "hello.demo.test refuses visitors from the internet");
            assert!(
                problem.cause.contains(&format!("the rule `{number} ")) && problem.fails == [RESOURCE],
                "{problem}"
            );
        }
    }
}

#[test]
fn a_cluster_with_a_leader_is_not_recovered_because_of_another_history() {
    let mut lab = Lab::new();
    lab.report(1).forked_nodes = [lab.nodes[2]].into();
    // The reports don't show yet that the second voter has returned.
    lab.cut(1, 2, 60);
    lab.cut(3, 2, 60);
    for (has_leader, command) in [(true, "node replace n3"), (false, "recover --force-new-cluster")] {
        lab.has_leader = has_leader;
        let all = problems(&lab.situation());
        let found = all.iter().find(|problem| problem.summary == "node n3 has another history");
        assert!(found.is_some_and(|problem| problem.remedy.contains(command)), "{all:?}");
    }
}
