//! The actions of problems: where they come from, and how they reach other nodes and alerts.

use pangolin_core::model::legacy::RetiredBody;
use pangolin_core::{
    model::{
        observation::TargetFault,
        problems::{AdvisedProblems, RemedyAction, TargetCorrection},
    },
    values::codec,
};

use super::*;

fn failing(reason: &str, fault: Option<TargetFault>) -> ClusterProblem {
    let mut lab = Lab::new();
    lab.report(2)
        .failing_targets
        .insert(TARGET, TargetFailure { since: NOW, reason: reason.to_owned(), fault });
    lab.problems().remove(0)
}

#[test]
fn the_action_follows_from_the_fault_and_only_without_one_from_the_text() {
    for (reason, fault, correction) in [
        ("any words", Some(TargetFault::NeedsHttps), TargetCorrection::Method(Method::Https)),
        ("refused by resolve.lan:80", Some(TargetFault::Other), TargetCorrection::Address),
        ("the target expects TLS: use the method https", None, TargetCorrection::Method(Method::Https)),
    ] {
        let problem = failing(reason, fault);
        let action = RemedyAction::EditTarget { resource: RESOURCE, target: TARGET, correction };
        assert!(problem.remedy.contains(&action.command()), "{problem}");
        let advice = problem.advice.expect("advice");
        assert!(!advice.text.contains("pangolinctl"), "{advice:?}");
        assert_eq!(advice.actions, [action]);
    }
}

#[test]
fn advice_is_in_json_but_not_in_the_released_encoding() {
    let problem = failing("refused", None);
    let bare = ClusterProblem { advice: None, ..problem.clone() };
    assert_eq!(codec::encode(&problem).expect("encoded"), codec::encode(&bare).expect("encoded"));
    let mut sent = json!(problem);
    let received =
        |sent: &serde_json::Value| serde_json::from_value::<ClusterProblem>(sent.clone()).expect("a problem");
    assert_eq!(received(&sent), problem);
    sent["advice"]["actions"] = json!([{ "OfALaterVersion": {} }]);
    assert_eq!(received(&sent), bare);
    sent.as_object_mut().expect("an object").remove("advice");
    assert_eq!(received(&sent), bare);
}

#[test]
fn the_state_keeps_advice_only_while_its_problem_is_open() {
    let problem = failing("refused", None);
    let start = ProblemsChange { started: vec![problem.clone()], ended: Vec::new() };
    let end = ProblemsChange { started: Vec::new(), ended: vec![(problem.id, NOW)] };
    let [mut with, mut without] = [(); 2].map(|()| Lab::new());
    for lab in [&mut with, &mut without] {
        facts::upgrade(&mut lab.state, feature::SIXTH);
    }
    with.apply(Body::AdvisedProblems(Box::new(AdvisedProblems::from(start.clone()))));
    without.apply(Body::Retired(RetiredBody::Problems(Box::new(start))));
    assert_eq!(with.state.problems(), without.state.problems());
    assert_ne!(with.state, without.state);
    for lab in [&mut with, &mut without] {
        lab.apply(Body::Retired(RetiredBody::Problems(Box::new(end.clone()))));
    }
    assert_eq!(with.state, without.state);
}

#[test]
fn a_target_that_a_site_manages_is_not_edited_here() {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::SIXTH);
    let key = Key::Resource(RESOURCE);
    let needs = pangolin_core::model::BlueprintNeeds::default();
    let origin = json!({ "origin": { "site": SITE, "source": "labels", "needs": needs } });
    let spec = lab.state.spec(&key).expect("a resource").merged(&origin).expect("valid");
    let mut batch = Batch::default();
    batch.put(&lab.state, key, &spec);
    lab.apply(Body::Batch(Box::new(batch)));
    lab.fail_target(2, TARGET, "connection refused");
    let advice = lab.problems().remove(0).advice.expect("advice");
    assert!(advice.actions.is_empty() && advice.text.contains("blueprint"), "{advice:?}");
}
