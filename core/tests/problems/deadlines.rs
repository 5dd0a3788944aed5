//! What operators learn about temporary changes: events, problems, `why`, and warnings when rights end.

use pangolin_core::{
    Actor, Cause, Command, DeadlineId, Object, UserId,
    access::principal::Principal,
    edit::{
        credential_warnings::credential_warnings,
        revert::{
            deadline::{revert, with_deadline},
            is_undoable, undo,
        },
    },
    explain::why::{About, why},
    model::{deadline::DeadlineChange, decision::Decision},
};
use serde_json::Value;

use super::*;

const FIRST: DeadlineId = DeadlineId(1);
const HELLO: Key = Key::Resource(RESOURCE);
const EVE: UserId = UserId(300);
const HOUR: Duration = Duration::from_secs(3600);

fn root() -> Actor {
    Actor::Operator("root".to_owned())
}

/// Returns a cluster with the public name `hello.demo.test`, in which Eve administers `acme`.
fn cluster() -> Lab {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::SIXTH);
    let role = lab.state.roles().values().find(|role| role.administrators).expect("a role").id;
    let eve = json!({ "email": "eve@corp.test", "name": "Eve", "memberships": { "acme": [role] } });
    let mut batch = Batch::default();
    facts::full::put(&mut batch, &lab.state, &Key::User(EVE), &eve);
    lab.apply(Body::Batch(Box::new(batch)));
    lab
}

fn batch(lab: &Lab, key: &Key, change: &Value) -> Batch {
    let spec = lab.state.spec(key).expect("an object").merged(change).expect("valid");
    let mut batch = Batch::default();
    batch.put(&lab.state, key.clone(), &spec);
    batch
}

/// Changes an object permanently, and returns the warnings.
fn edit(lab: &mut Lab, key: &Key, change: &Value) -> Vec<String> {
    let before = lab.state.clone();
    lab.apply(Body::Batch(Box::new(batch(lab, key, change))));
    credential_warnings(&before, &lab.state)
}

/// Changes an object until [`NOW`].
fn edit_temporarily(lab: &mut Lab, author: &Actor, key: &Key, change: &Value) {
    let temporary = with_deadline(&lab.state, batch(lab, key, change), author, NOW).expect("accepted");
    for body in temporary.bodies {
        let command = Command { cause: Cause::new(author.clone(), ""), ..command(lab.state.time().0, body) };
        lab.state.apply(lab.state.revision().index + 1, &command).into_result().expect("applied");
    }
}

fn protection() -> Value {
    json!({ "access": { "public": false } })
}

fn revert_first(lab: &mut Lab) {
    let prepared = revert(&lab.state, &lab.state.deadlines().pending[&FIRST]);
    for body in prepared.into_bodies().expect("short") {
        lab.apply(body);
    }
}

fn last_decision(lab: &Lab) -> std::sync::Arc<Decision> {
    lab.state.decisions().all().pop().expect("a decision").clone()
}

/// Returns the problems with deadlines at this time after [`NOW`].
fn problems_after(lab: &Lab, time: Duration) -> Vec<ClusterProblem> {
    let all = problems(&Situation { now: NOW + time, clock: NOW + time, ..lab.situation() });
    all.into_iter().filter(|problem| problem.kind == ProblemKind::Deadline).collect()
}

#[test]
fn each_step_of_a_deadline_is_an_event_and_only_the_first_can_be_undone() {
    let mut lab = cluster();
    let before = lab.state.clone();
    edit_temporarily(&mut lab, &root(), &HELLO, &protection());
    let set = last_decision(&lab);
    assert!(set.text().ends_with(&format!("deadline of change 1 = {NOW}")), "{}", set.text());
    assert!(is_undoable(&lab.state, &set));
    let undone = undo(&lab.state, &before, &lab.state, &|_| None).expect("prepared");
    assert_eq!(undone.after.spec(&HELLO), before.spec(&HELLO));

    let later = NOW + HOUR;
    let moved = format!("deadline of change 1 {NOW} -> {later}");
    for (change, expected) in [
        (DeadlineChange::Moved { id: FIRST, until: later }, moved.as_str()),
        (DeadlineChange::Kept(FIRST), "temporary change 1 pending -> kept"),
    ] {
        let mut lab = Lab { state: lab.state.clone(), ..Lab::new() };
        lab.apply(change.into());
        let decision = last_decision(&lab);
        assert!(decision.text().ends_with(expected), "{}", decision.text());
        assert!(decision.concerns(&Object::Resource(RESOURCE)));
        assert!(!is_undoable(&lab.state, &decision) && is_undoable(&lab.state, &set));
    }

    revert_first(&mut lab);
    let reverted = last_decision(&lab);
    assert!(reverted.text().ends_with("temporary change 1 pending -> reverted"), "{}", reverted.text());
    assert!(!is_undoable(&lab.state, &reverted) && !is_undoable(&lab.state, &set));
    assert!(problems_after(&lab, HOUR).is_empty());
}

#[test]
fn an_organisation_sees_only_its_own_deadlines() {
    for (key, change, is_visible) in
        [(HELLO, protection(), true), (Key::User(EVE), json!({ "name": "Eve B." }), false)]
    {
        let mut lab = cluster();
        edit_temporarily(&mut lab, &root(), &key, &change);
        let eve = Principal::of(&lab.state, Actor::User(EVE));
        assert_eq!(problems_after(&lab, HOUR)[0].is_visible_to(&eve), is_visible, "{key}");
        lab.apply(DeadlineChange::Kept(FIRST).into());
        assert_eq!(last_decision(&lab).seen_by(&eve).is_some(), is_visible, "{key}");
    }
}

#[test]
fn a_change_is_overdue_ten_seconds_after_its_deadline() {
    let mut lab = cluster();
    edit_temporarily(&mut lab, &root(), &HELLO, &protection());
    assert!(problems_after(&lab, Duration::from_secs(10)).is_empty());
    let wrong_clock = problems(&Situation { clock: NOW + HOUR, ..lab.situation() });
    assert!(wrong_clock.iter().all(|problem| problem.kind != ProblemKind::Deadline));

    let problem = problems_after(&lab, Duration::from_secs(11)).remove(0);
    assert_eq!(problem.id, "deadline:1/overdue");
    assert_eq!(problem.advice.expect("advice").actions[0].command(), "pangolinctl pending revert 1");
    lab.has_leader = false;
    let problem = problems_after(&lab, Duration::from_secs(11)).remove(0);
    assert!(problem.cause.contains("the cluster has no leader") && problem.advice.is_none(), "{problem}");
}

#[test]
fn a_conflict_is_a_problem_for_a_day_or_until_its_object_is_changed() {
    let rate = |limit: u32| json!({ "access": { "requestsPerMinute": limit } });
    let mut lab = cluster();
    edit(&mut lab, &HELLO, &rate(10));
    edit_temporarily(&mut lab, &root(), &HELLO, &rate(100));
    edit(&mut lab, &HELLO, &rate(50));
    revert_first(&mut lab);
    assert!(last_decision(&lab).text().ends_with("pending -> reverted with conflicts"));

    let problem = problems_after(&lab, HOUR * 23).remove(0);
    assert_eq!(problem.summary, "temporary change 1 was reverted with conflicts");
    assert!(problem.cause.contains("hello.demo.test conflicts with a later change"), "{problem}");
    assert!(problem.remedy.contains("`pangolinctl pending list --ended`"), "{problem}");
    assert!(problems_after(&lab, HOUR * 24).is_empty());
    edit(&mut lab, &Key::User(EVE), &json!({ "name": "Eve B." }));
    assert_eq!(problems_after(&lab, HOUR).len(), 1);
    edit(&mut lab, &HELLO, &rate(20));
    assert!(problems_after(&lab, HOUR).is_empty());
}

#[test]
fn why_names_a_pending_change_with_its_decision() {
    let mut lab = cluster();
    edit_temporarily(&mut lab, &root(), &HELLO, &protection());
    let text = format!("temporary change 1 is pending until {NOW}");
    let find = |lab: &Lab| {
        let explanation = why(&lab.state, &About::Host(facts::host("hello.demo.test"))).expect("explained");
        explanation.facts.into_iter().find(|fact| fact.text == text)
    };
    assert_eq!(find(&lab).expect("a fact").steps[0].revision, Some(lab.state.revision()));
    revert_first(&mut lab);
    assert_eq!(find(&lab), None);
}

#[test]
fn the_removal_of_an_author_warns_only_about_deadlines_that_give_access() {
    for removal in [json!({ "suspended": true }), json!({ "memberships": { "acme": [] } })] {
        let mut lab = cluster();
        edit_temporarily(&mut lab, &Actor::User(EVE), &HELLO, &protection());
        edit_temporarily(&mut lab, &Actor::User(EVE), &HELLO, &json!({ "name": "Hi" }));
        assert!(edit(&mut lab, &Key::User(EVE), &json!({ "name": "Eve B." })).is_empty());
        let warnings = edit(&mut lab, &Key::User(EVE), &removal);
        let [warning] = &warnings[..] else { panic!("{warnings:?}") };
        for part in ["eve@corp.test", "resource hello.demo.test", "`pangolinctl pending keep 1`"] {
            assert!(warning.contains(part), "{warning}");
        }
    }
}

#[test]
fn a_suspension_warns_about_a_deadline_that_returns_a_role() {
    let mut lab = cluster();
    edit_temporarily(&mut lab, &root(), &Key::User(EVE), &json!({ "memberships": { "acme": [] } }));
    let warnings = edit(&mut lab, &Key::User(EVE), &json!({ "suspended": true }));
    let expected = format!(
        "change 1 is reverted at {NOW}, and then eve@corp.test gets rights back. To prevent this, run `pangolinctl pending keep 1`"
    );
    assert_eq!(warnings, [expected]);
}
