//! Which alerts a channel gets, and when a node reports a missing leader.

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    Body, ClusterState, NodeId, Object, ResourceId, SiteId, Timestamp,
    edit::revert::restore,
    explain::{
        alerts::{Alert, Due, OutageWatch},
        problems::tracker::Now,
    },
    model::{
        ALERT_CHANNELS_MAX, Batch, Key,
        alerts::AlertsChange,
        decision::{Removal, Subject},
        problems::{ClusterProblem, ProblemKind, ProblemsChange},
        record::AdminState,
    },
};
use serde_json::json;

use crate::facts::{
    command,
    full::{commit, put, small_cluster},
    sealed, slug,
};

/// Returns the problem for a text such as `site:a`. With `!` at the end, it is critical.
fn problem(text: &str) -> ClusterProblem {
    let (kind, key) = text.trim_end_matches('!').split_once(':').expect("an ID");
    let kind = *ProblemKind::ALL.iter().find(|known| known.as_str() == kind).expect("a kind");
    ClusterProblem::warning(kind, key, Subject::cluster(), Default::default())
        .critical_if(text.ends_with('!'))
}

fn describe(alert: &Alert) -> String {
    let ids: Vec<&str> = alert.problems.iter().map(|one| one.problem.id.as_str()).collect();
    format!("{} {}", alert.event, ids.join(" "))
}

struct Lab(ClusterState);

impl Lab {
    fn apply(&mut self, body: Body) {
        let index = self.0.revision().index + 1;
        let at = self.0.time().0 + 1;
        self.0.apply(index, &command(at, body)).into_result().expect("accepted");
    }

    fn advance(&mut self, change: AlertsChange) {
        self.apply(Body::Alerts(Box::new(change)));
    }

    fn add(&mut self, name: &str, severity: &str) -> bool {
        let url = format!("https://{}.test", self.0.revision().index);
        let spec = json!({ "format": "json", "severity": severity, "server": url, "webhook": sealed() });
        let mut batch = Batch::default();
        put(&mut batch, &self.0, &Key::AlertChannel(slug(name)), &spec);
        commit(&mut self.0, batch).is_ok()
    }

    fn set_enabled(&mut self, key: &Key, is_enabled: bool) {
        let spec = self.0.spec(key).expect("an object").merged(&json!({ "enabled": is_enabled }));
        let mut batch = Batch::default();
        put(&mut batch, &self.0, key, &spec.expect("valid").to_json());
        commit(&mut self.0, batch).expect("accepted");
    }

    fn start_problem_of(&mut self, object: &Object) {
        let subject = Subject { object: object.clone(), name: String::new(), org: None };
        let started = vec![ClusterProblem { subject, summary: "it fails".to_owned(), ..problem("site:a") }];
        self.apply(Body::Retired(RetiredBody::Problems(Box::new(ProblemsChange {
            started,
            ended: Vec::new(),
        }))));
    }

    /// Returns the removal in the last alert.
    fn last_removal(&mut self) -> Option<Removal> {
        self.deliver().last().expect("an alert").problems[0].removal
    }

    /// Does what the leader does, until the channel `ops` has all its alerts.
    fn deliver(&mut self) -> Vec<Alert> {
        let mut sent = Vec::new();
        while let Some(due) = self.0.alerts_due(&slug("ops")) {
            match due {
                Due::Plan(change) => self.advance(change),
                Due::Send(alerts, change) => {
                    sent.extend(alerts);
                    self.advance(change);
                }
            }
        }
        sent
    }

    /// Runs steps: `+ID` starts a problem, `-ID` ends it, a severity sets the channel, and `send` delivers its alerts.
    fn run(&mut self, steps: &str) -> Vec<Alert> {
        let mut sent = Vec::new();
        for step in steps.split(' ') {
            let mut change = ProblemsChange::default();
            match step.split_at(1) {
                ("+", text) => change.started.push(problem(text)),
                ("-", id) => change.ended.push((id.to_owned(), self.0.time())),
                _ if step == "send" => sent.extend(self.deliver()),
                _ => assert!(self.add("ops", step)),
            }
            self.apply(Body::Retired(RetiredBody::Problems(Box::new(change))));
        }
        sent
    }
}

#[test]
fn a_channel_gets_each_start_and_end_once_and_in_order() {
    for (steps, expected) in [
        ("warning +site:a send send -site:a send", "started site:a, resolved site:a"),
        // Equal problems are grouped.
        ("warning +site:a +node:1 +site:b send", "started site:a site:b, started node:1"),
        // The first problem provides the title, so it is the most severe one.
        (
            "warning +site:a +site:b! +site:c! send -site:a -site:b send",
            "started site:b site:c site:a, resolved site:b site:a",
        ),
        // A new channel gets the open problems, but no history.
        ("+site:a +site:b -site:a warning send -site:b send", "started site:b, resolved site:b"),
        ("+site:a warning -site:a send", "started site:a, resolved site:a"),
        // After an outage of the channel, the last alert about a problem is still the true one.
        (
            "warning +site:a -site:a +site:a +site:b -site:b send",
            "started site:a site:b, resolved site:a site:b, started site:a",
        ),
        ("critical +site:a +node:1! send -site:a -node:1 send", "started node:1, resolved node:1"),
        ("critical +site:a send +site:a! send -site:a send", "started site:a, resolved site:a"),
        ("warning +site:a send +site:a! send", "started site:a, started site:a"),
        // Other settings keep the progress, but another severity starts again.
        (
            "warning +site:a send +site:b -site:b warning send",
            "started site:a, started site:b, resolved site:b",
        ),
        (
            "critical +site:a +node:1! send -node:1 send warning -site:a send",
            "started node:1, resolved node:1, started site:a, resolved site:a",
        ),
        // Only other channels get the failure of a channel.
        ("warning +alert:ops +alert:chat send -alert:ops send", "started alert:chat"),
    ] {
        let sent = Lab(small_cluster()).run(steps);
        assert_eq!(sent.iter().map(describe).collect::<Vec<_>>().join(", "), expected, "{steps}");
        let ids: std::collections::BTreeSet<&String> = sent.iter().map(|alert| &alert.id).collect();
        assert_eq!(ids.len(), sent.len(), "{steps}");
    }
}

#[test]
fn a_downtime_is_one_alert() {
    let mut lab = Lab(small_cluster());
    lab.run("critical");
    let downtime = ClusterProblem { since: Some(Timestamp(1)), ..problem("downtime:cluster!") };
    let end = lab.0.time();
    let change = ProblemsChange { ended: vec![(downtime.id.clone(), end)], started: vec![downtime] };
    lab.apply(Body::Retired(RetiredBody::Problems(Box::new(change))));
    assert_eq!(lab.0.alerts_waiting(&slug("ops")), 1);
    let sent = lab.deliver();
    assert_eq!(sent.iter().map(describe).collect::<Vec<_>>(), ["resolved downtime:cluster"]);
    assert_eq!(sent[0].problems[0].ended, Some(end));
}

#[test]
fn only_a_removal_before_the_end_of_a_problem_has_ended_it() {
    let node = *small_cluster().nodes().keys().next_back().expect("a second node");
    let leave = |lab: &mut Lab| lab.apply(Body::NodeAdmin { node, admin: AdminState::Leaving });
    let remove = |lab: &mut Lab| lab.apply(Body::NodeRemoved(node));
    let disable_site = |lab: &mut Lab| lab.set_enabled(&Key::Site(SiteId(2)), false);
    let disable_resource = |lab: &mut Lab| lab.set_enabled(&Key::Resource(ResourceId(4)), false);
    let nothing = |_: &mut Lab| {};
    // The object of the problem, and what happens before and after its end.
    type Step<'a> = &'a dyn Fn(&mut Lab);
    let cases: [(Object, Step<'_>, Step<'_>, Option<Removal>); 7] = [
        (Object::Node(node), &nothing, &nothing, None),
        (Object::Node(node), &leave, &remove, Some(Removal::Removed)),
        (Object::Node(node), &remove, &nothing, Some(Removal::Removed)),
        (Object::Node(node), &nothing, &remove, None),
        (Object::Site(SiteId(2)), &disable_site, &nothing, Some(Removal::Disabled)),
        (Object::Resource(ResourceId(4)), &nothing, &disable_resource, None),
        (Object::Resource(ResourceId(99)), &nothing, &nothing, Some(Removal::Deleted)),
    ];
    for (number, (object, before_end, after_end, expected)) in cases.into_iter().enumerate() {
        let mut lab = Lab(small_cluster());
        lab.run("warning");
        lab.start_problem_of(&object);
        before_end(&mut lab);
        lab.run("-site:a");
        let event = lab.0.decisions().all().last().expect("a decision").text();
        let text = expected.map(|removal| format!("ended: it fails (now {})", removal.as_str()));
        assert_eq!(event, text.as_deref().unwrap_or("resolved: it fails"), "{number}");
        after_end(&mut lab);
        assert_eq!(lab.last_removal(), expected, "{number}");
    }
}

#[test]
fn a_failing_channel_that_is_deleted_is_not_resolved() {
    let mut lab = Lab(small_cluster());
    assert!(lab.add("chat", "warning"));
    lab.run("warning +alert:chat -alert:chat");
    assert_eq!(lab.last_removal(), None);
    lab.run("+alert:chat");
    let mut batch = Batch::default();
    batch.delete(&lab.0, Key::AlertChannel(slug("chat")));
    commit(&mut lab.0, batch).expect("deleted");
    lab.run("-alert:chat");
    assert_eq!(lab.last_removal(), Some(Removal::Deleted));
}

#[test]
fn planned_alerts_stay_the_same_for_the_next_leader() {
    let mut lab = Lab(small_cluster());
    lab.run("warning +site:a");
    let Some(Due::Plan(plan)) = lab.0.alerts_due(&slug("ops")) else { panic!("nothing to plan") };
    lab.advance(plan.clone());
    let mut due = lab.0.alerts_due(&slug("ops"));
    lab.run("+site:b -site:a");
    // Only the end is new.
    let Some(Due::Send(alerts, _)) = &mut due else { panic!("nothing to send") };
    alerts[0].problems[0].ended = lab.0.problems().ended[0].ended.map(|(_, at)| at);
    lab.0 = ClusterState::decode(&lab.0.encode().expect("encoded")).expect("decoded");
    assert_eq!((lab.0.alerts_due(&slug("ops")), lab.0.alerts_waiting(&slug("ops"))), (due, 3));
    assert_eq!(lab.deliver().len(), 3);
    // A late command of the former leader has no effect.
    lab.advance(plan);
    assert_eq!(lab.0.alerts_due(&slug("ops")), None);
}

#[test]
fn a_restored_channel_gets_the_open_problems() {
    let mut lab = Lab(small_cluster());
    lab.run("warning +site:a send");
    let then = lab.0.clone();
    let mut batch = Batch::default();
    batch.delete(&then, Key::AlertChannel(slug("ops")));
    commit(&mut lab.0, batch).expect("deleted");
    assert!(lab.0.alerts().is_empty());
    lab.run("+site:b -site:b");
    lab.0 = restore(&lab.0, &then, None, &|_| None).expect("restored").after;
    assert_eq!(lab.0.alert_channel(&slug("ops")), then.alert_channel(&slug("ops")));
    assert_eq!(lab.deliver().iter().map(describe).collect::<Vec<_>>(), ["started site:a"]);
}

#[test]
fn the_number_of_channels_is_limited() {
    let mut lab = Lab(small_cluster());
    assert!((0..ALERT_CHANNELS_MAX).all(|number| lab.add(&format!("c{number}"), "warning")));
    assert!(!lab.add("more", "warning") && lab.add("c0", "critical"));
}

#[test]
fn a_node_reports_a_minute_without_a_leader_and_its_end() {
    // The seconds without a leader, and the alerts with their seconds.
    for (outages, expected) in [
        (vec![(10, 70)], vec![]),
        (vec![(10, 100)], vec!["70 started", "105 resolved"]),
        (vec![(10, 50), (60, 110)], vec![]),
        // A leader that lasts only a moment ends nothing.
        (vec![(10, 50), (52, 90), (93, 100)], vec!["70 started", "105 resolved"]),
        (vec![(0, 70), (80, 200)], vec!["60 started", "75 resolved", "140 started"]),
    ] {
        let mut watch = OutageWatch::default();
        let mut sent = Vec::new();
        let mut ids = Vec::new();
        for second in 0..200_u64 {
            let has_none = outages.iter().any(|(from, to)| (*from..*to).contains(&second));
            let now = Now { steady: Timestamp(second * 1000), clock: Timestamp((second + 500) * 1000) };
            if let Some(alert) = watch.observe(NodeId(1), has_none.then(|| problem("quorum:cluster!")), now) {
                sent.push(format!("{second} {}", alert.event));
                assert!(!ids.contains(&alert.id), "{outages:?}");
                ids.push(alert.id);
            }
        }
        assert_eq!(sent, expected, "{outages:?}");
    }
}
