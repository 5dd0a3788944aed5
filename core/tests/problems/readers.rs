//! What organisations read of problems. Each situation that the tests of problems and delegations create passes this check.

use pangolin_core::model::observation::TargetFault;

use super::*;

/// Asserts that each problem of an organisation has texts for it, and that they contain no name or address of a node.
pub(crate) fn assert_no_nodes(state: &ClusterState, problems: &[ClusterProblem]) {
    let nodes = || state.nodes().values().map(|node| &node.spec);
    let names: Vec<String> = nodes().map(|node| node.name.to_string()).collect();
    let addresses: Vec<String> =
        nodes().flat_map(|node| &node.public_addresses).map(ToString::to_string).collect();
    for problem in problems.iter().filter(|problem| problem.subject.org.is_some()) {
        assert!(problem.org_texts.is_some(), "no texts for the organisation: {problem}");
        let seen = problem.clone().for_org();
        let advice = format!("{} {:?}", seen.remedy, seen.advice);
        let description = format!("{} {}", seen.summary, seen.cause);
        assert_eq!(first_of(&names, &format!("{description} {advice}")), None, "{seen:?}");
        assert_eq!(first_of(&addresses, &description), None, "{seen:?}");
        // The owner of a domain can't correct its records without their values.
        if problem.kind != ProblemKind::Delegation {
            assert_eq!(first_of(&addresses, &advice), None, "{seen:?}");
        }
    }
}

fn first_of<'a>(secrets: &[String], text: &'a str) -> Option<&'a str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '.' && c != '-');
    words.map(|word| word.trim_end_matches('.')).find(|word| secrets.iter().any(|secret| secret == word))
}

#[test]
fn an_organisation_learns_why_its_target_fails_but_not_the_reported_text() {
    let mut causes = std::collections::BTreeSet::new();
    for fault in (0..=TargetFault::Timeout as u8).map(TargetFault::from) {
        let mut lab = Lab::new();
        let reason = "the relay n2 at 192.0.2.2 reports an error".to_owned();
        lab.report(2)
            .failing_targets
            .insert(TARGET, TargetFailure { since: NOW, reason, fault: Some(fault) });
        let problem = lab.problems().remove(0);
        let seen = problem.clone().for_org();
        assert!(problem.cause.contains("the relay n2"), "{problem}");
        assert!(seen.cause.contains("http://127.0.0.1:8080"), "{seen}");
        assert!(causes.insert(seen.cause), "{fault:?} has no cause of its own");
        assert_eq!(
            (seen.summary, seen.remedy, seen.advice),
            (problem.summary, problem.remedy, problem.advice)
        );
    }
}

#[test]
fn a_problem_from_a_leader_without_texts_for_organisations_has_no_details() {
    let mut lab = Lab::new();
    lab.fail_target(2, TARGET, "n2 is refused");
    let mut sent = json!(lab.problems().remove(0));
    sent.as_object_mut().expect("an object").remove("org_texts").expect("the texts");
    let seen = serde_json::from_value::<ClusterProblem>(sent).expect("a problem").for_org();
    assert_eq!(
        seen.to_string(),
        "resource hello.demo.test has a problem (application): the details are for administrators of the cluster. Ask an \
         administrator of the cluster."
    );
    assert_eq!(seen.advice, None);
}
