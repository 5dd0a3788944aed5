//! Outages over time: crash loops, maintenance, and the loss of all nodes.

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    explain::problems::downtime::ClusterDowntimes,
    model::{
        check_failure::{CheckFailure, CheckFault},
        downtime::Downtime,
        observation::LastSuccess::{Earlier, Recent},
        uptime::{Condition, Recorder, Recording, timelines, up_and_down},
    },
};

use super::*;

type Fault = fn(&mut Lab);

/// A leader that looks for problems once a second, and records them and the uptime.
struct Leader {
    lab: Lab,
    healthy: BTreeMap<NodeId, Report>,
    tracker: Tracker,
    recorder: Recorder,
    recordings: BTreeMap<Timestamp, Recording>,
    second: u64,
    awaits_probe: bool,
    /// The second and the beginning of each event.
    events: Vec<String>,
}

impl Leader {
    fn new() -> Self {
        let mut lab = Lab::new();
        facts::upgrade(&mut lab.state, feature::SIXTH);
        let mut leader = Self {
            healthy: lab.reports.clone(),
            lab,
            tracker: Tracker::default(),
            recorder: Recorder::default(),
            recordings: BTreeMap::new(),
            second: 0,
            awaits_probe: false,
            events: Vec::new(),
        };
        leader.run(10, works);
        leader
    }

    /// Returns the last list of problems.
    fn run(&mut self, seconds: u64, fault: Fault) -> Vec<ClusterProblem> {
        let mut found = Vec::new();
        for _ in 0..seconds {
            self.lab.reports = self.healthy.clone();
            fault(&mut self.lab);
            let time = NOW + Duration::from_secs(self.second);
            let mut situation = Situation { now: time, clock: time, ..self.lab.situation() };
            self.lab
                .reports
                .iter()
                .for_each(|(node, report)| situation.seen.insert(*node, time, report.clone()));
            found = problems(&situation);
            let recordings: Vec<_> = self.recordings.values().collect();
            self.tracker.follow(&situation, &mut found, &recordings, |_| self.awaits_probe);
            let failure = found.iter().find(|problem| problem.fails.contains(&RESOURCE));
            let condition = failure.map_or(Condition::Up, |problem| Condition::Down(problem.kind));
            let recording = self.recorder.observe(time, &[(RESOURCE, condition, time)]);
            self.recordings.insert(recording.start, recording.clone());
            if let Some(change) =
                self.tracker.due(&found, self.lab.state.problems(), Now { steady: time, clock: time })
            {
                self.lab.apply(Body::Retired(RetiredBody::Problems(Box::new(change))));
                let text = self.lab.state.decisions().all().last().expect("a decision").text();
                self.events.push(format!("{} {}", self.second, text.split(':').next().unwrap_or_default()));
            }
            self.second += 1;
        }
        found
    }
}

fn set_maintenance(lab: &mut Lab, maintenance: &serde_json::Value) {
    let key = Key::Resource(RESOURCE);
    let mut batch = Batch::default();
    let spec = lab.state.spec(&key).expect("a resource").merged(&json!({ "maintenance": maintenance }));
    batch.put(&lab.state, key, &spec.expect("valid"));
    lab.apply(Body::Batch(Box::new(batch)));
}

fn works(_: &mut Lab) {}

fn refuses(lab: &mut Lab) {
    lab.fail_target(1, TARGET, "connection refused");
}

#[test]
fn a_crash_loop_is_one_problem_also_for_the_next_leader() {
    let faults: [(Fault, &str); 2] = [
        (Lab::close_tunnels, "site acme/home keeps going offline"),
        (refuses, "hello.demo.test keeps failing"),
    ];
    for (fault, warning) in faults {
        let mut leader = Leader::new();
        for round in 0..10 {
            leader.run(5, fault);
            let between = leader.run(20, works);
            let listed: Vec<_> =
                between.iter().map(|problem| (&*problem.summary, problem.fails.len())).collect();
            assert_eq!(listed, if round < 2 { vec![] } else { vec![(warning, 0)] }, "{round}");
            if round == 5 {
                leader.tracker = Tracker::default();
            }
        }
        assert_eq!(leader.run(600, works), []);
        assert_eq!(leader.events, ["63 problem", "840 resolved"]);
        let record = &leader.lab.state.problems().ended[0];
        let times = (record.problem.since, record.ended.map(|(_, at)| at));
        assert_eq!(times, (Some(NOW + Duration::from_secs(10)), Some(NOW + Duration::from_secs(240))));
    }
}

#[test]
fn the_time_without_a_leader_does_not_count_towards_the_start_of_a_problem() {
    // How long the tunnels need after the election, and the events.
    for (seconds, expected) in [(5, &[][..]), (20, &["37 problem", "55 resolved"])] {
        let mut leader = Leader::new();
        leader.lab.has_leader = false;
        leader.run(20, Lab::close_tunnels);
        leader.lab.has_leader = true;
        leader.run(seconds, Lab::close_tunnels);
        leader.run(20, works);
        assert_eq!(leader.events, expected);
    }
}

#[test]
fn a_firewall_is_suspected_only_if_the_control_socket_has_outlived_the_tunnels() {
    for (seconds, cause) in [
        (10, "no tunnel to its connector works"),
        (70, "its connector reaches the cluster, but no tunnel works"),
    ] {
        let mut lab = Lab::new();
        for report in lab.reports.values_mut() {
            report.clock = NOW;
            report
                .tunnels
                .insert(SITE, Reachability { alive: false, since: NOW - Duration::from_secs(seconds) });
        }
        lab.report(2).sockets.insert(SITE);
        let problem = lab.problems().remove(0);
        assert_eq!(problem.cause, cause);
        assert_eq!(problem.remedy.contains("block UDP"), seconds == 70);
    }
}

#[test]
fn only_a_recovery_ends_a_problem_during_maintenance() {
    for fault in [refuses, Lab::close_tunnels] {
        let mut leader = Leader::new();
        leader.run(20, fault);
        set_maintenance(&mut leader.lab, &json!({ "enabled": true }));
        assert_eq!(leader.run(60, fault), []);
        set_maintenance(&mut leader.lab, &json!({ "enabled": false }));
        leader.run(20, fault);
        assert_eq!(leader.events, ["18 problem"]);
        set_maintenance(&mut leader.lab, &json!({ "enabled": true }));
        leader.run(20, works);
        assert_eq!(leader.events.len(), 2, "{:?}", leader.events);
    }
}

#[test]
fn a_problem_stays_open_while_the_next_leader_waits_for_its_probe() {
    let mut leader = Leader::new();
    leader.run(20, refuses);
    leader.tracker = Tracker::default();
    leader.run(2, works);
    leader.awaits_probe = true;
    leader.run(20, works);
    leader.awaits_probe = false;
    leader.run(20, refuses);
    assert_eq!(leader.events, ["18 problem"]);
}

#[test]
fn a_blocked_port_is_not_resolved_by_a_restart_of_its_node() {
    fn blocked(lab: &mut Lab) {
        lab.check_port([Some("timeout"); 2]);
    }
    let mut leader = Leader::new();
    leader.run(20, blocked);
    leader.run(15, |lab| lab.report(3).started = NOW);
    leader.run(20, blocked);
    assert_eq!(leader.events, ["18 problem"]);
    leader.run(10, |lab| lab.check_port([None; 2]));
    assert_eq!(leader.events.len(), 2, "{:?}", leader.events);
}

#[test]
fn a_problem_stays_open_until_its_health_check_has_a_result_again() {
    fn report(lab: &mut Lab, health: TargetHealth) {
        let checked = *lab.state.targets().keys().next_back().expect("a target");
        lab.report(1).targets.insert(checked, health);
    }
    let mut leader = Leader::new();
    let check = HealthCheck { path: Some("/up".into()), interval: 3, timeout: 1, unhealthy_threshold: 2 };
    leader.lab.add_target(Method::Http, Some(check));
    leader.run(20, |lab| report(lab, TargetHealth::Unhealthy));
    leader.run(30, Lab::close_tunnels);
    leader.run(60, works);
    leader.run(20, |lab| report(lab, TargetHealth::Healthy));
    assert_eq!(leader.events, ["18 problem", "38 problem", "65 resolved", "134 resolved"]);
}

#[test]
fn a_failing_health_check_is_a_warning_while_visitors_are_served() {
    let mut lab = Lab::new();
    let check = HealthCheck { path: Some("/up".into()), interval: 3, timeout: 1, unhealthy_threshold: 2 };
    let target = lab.add_target(Method::Http, Some(check));
    lab.fail_target(1, TARGET, "connection refused");
    lab.report(1).targets.insert(target, TargetHealth::Unhealthy);
    assert_eq!(lab.problems()[0].fails, [RESOURCE]);
    for (last, status, fails) in [(Earlier, 503, true), (Earlier, 404, false), (Recent, 503, false)] {
        lab.report(2).serving_unhealthy.insert(target, last);
        lab.report(1)
            .check_failures
            .insert(target, CheckFailure::new(CheckFault::Status, "refused").with_status(status));
        assert_eq!(lab.problems()[0].fails == [RESOURCE], fails, "{last:?} {status}");
    }
    lab.report(2).serving_unhealthy.clear();
    for (status, fails) in [(404, true), (401, false)] {
        let failure = CheckFailure::new(CheckFault::Status, "refused").with_status(status);
        lab.report(1).check_failures.insert(target, failure);
        assert_eq!(lab.problems()[0].fails == [RESOURCE], fails, "{status} without visitors");
    }
    lab.report(1).failing_targets.clear();
    assert_eq!(lab.problems()[0].summary, "hello.demo.test responds, but does not pass its health check");
}

/// Each node reports these times: start and end in seconds before now, and whether it was shut down.
fn report_downtimes(lab: &mut Lab, times: &[(u64, u64, bool)]) {
    let ago = |seconds| NOW - Duration::from_secs(seconds);
    let downtime = |&(from, until, is_planned): &(u64, u64, bool)| Downtime {
        from: ago(from),
        until: ago(until),
        is_planned,
    };
    lab.reports.values_mut().for_each(|report| report.downtimes = times.iter().map(downtime).collect());
}

/// Records the problem of the times without nodes, and returns it as a text.
fn record_downtimes(lab: &mut Lab) -> Option<String> {
    let situation = lab.situation();
    let change = ClusterDowntimes::of(&situation)?.change(&situation)?;
    lab.apply(Body::AdvisedProblems(Box::new(change.into())));
    assert!(lab.state.problems().open.is_empty());
    lab.state.problems().ended.back().map(|record| format!("{}: {}", record.problem.severity, record.problem))
}

#[test]
fn the_loss_of_all_nodes_is_recorded_once() {
    type Times = &'static [(u64, u64, bool)];
    let cases: [(Times, Option<&str>); 4] = [
        (
            &[(80, 5, false)],
            Some(
                "critical: the cluster was down for 1 min 15 s: no node was running. The last one had crashed",
            ),
        ),
        (&[(80, 5, true)], Some("warning: the cluster was down for 1 min 15 s: all nodes were stopped")),
        (&[(8, 5, true)], None),
        (
            &[(80, 75, false), (40, 35, false)],
            Some("critical: the cluster was down 2 times, for 10 s in total"),
        ),
    ];
    for (times, expected) in cases {
        let mut lab = Lab::new();
        report_downtimes(&mut lab, times);
        facts::upgrade(&mut lab.state, feature::FLOOR);
        let text = record_downtimes(&mut lab);
        assert_eq!(text.is_some(), expected.is_some(), "{text:?}");
        assert!(text.as_ref().zip(expected).is_none_or(|(text, start)| text.starts_with(start)), "{text:?}");
        assert_eq!(record_downtimes(&mut lab), None);
    }
}

#[test]
fn only_a_cluster_without_a_heartbeat_gets_the_advice_to_set_one() {
    for (has_heartbeat, is_planned) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut lab = Lab::new();
        facts::upgrade(&mut lab.state, feature::SIXTH);
        if has_heartbeat {
            let mut batch = Batch::default();
            let spec = json!({ "server": "https://monitor.test", "webhook": facts::sealed() });
            facts::full::put(&mut batch, &lab.state, &Key::Heartbeat, &spec);
            facts::full::commit(&mut lab.state, batch).expect("accepted");
        }
        report_downtimes(&mut lab, &[(80, 5, is_planned)]);
        let text = record_downtimes(&mut lab).expect("a problem");
        assert_eq!(text.contains("heartbeat set"), !has_heartbeat, "{text}");
        assert!(text.ends_with('.'), "{text}");
    }
}

#[test]
fn a_node_that_was_running_or_might_have_been_prevents_an_outage() {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::SIXTH);
    report_downtimes(&mut lab, &[(80, 5, false)]);
    let seconds_down = |lab: &Lab| {
        let situation = lab.situation();
        ClusterDowntimes::of(&situation).map(|found| {
            let recordings = found.recordings(&situation, |_, _| false);
            let spans = timelines(recordings.iter(), lab.state.resources().values());
            up_and_down(&spans[&RESOURCE], Timestamp(0), NOW).1.as_secs()
        })
    };
    assert_eq!(seconds_down(&lab), Some(75));
    let start = (NOW - Duration::from_secs(100)).to_string();
    set_maintenance(&mut lab, &json!({ "start": start, "end": (NOW - Duration::from_secs(50)).to_string() }));
    assert_eq!(seconds_down(&lab), Some(45), "a maintenance has ended meanwhile");
    lab.report(3).downtimes.clear();
    assert_eq!(seconds_down(&lab), None);
    (1..=2).for_each(|n| lab.cut(n, 3, 60));
    assert_eq!(seconds_down(&lab), Some(0));
    assert!(record_downtimes(&mut lab).is_some_and(|text| text.contains("n3, which might have served")));
    report_downtimes(&mut lab, &[(80, 5, false), (3, 1, false)]);
    assert_eq!(record_downtimes(&mut lab), None, "a crash loop is collected");
}
