//! API keys that expire.

use pangolin_core::{Actor, access::principal::Principal, values::Moment};

use super::*;
use crate::facts::full::{commit, put};

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);
const OLD: &str = "OLDOLDOLDOLDOLD";
const NEW: &str = "NEWNEWNEWNEWNEW";

fn lab() -> Lab {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::EIGHTH);
    lab.move_time(0);
    lab
}

/// Creates a key of `acme` with the name `ci`, which expires this long after [`NOW`].
fn add_key(lab: &mut Lab, id: &str, lifetime: Duration) {
    let secret = vec![1; 32];
    let settings =
        json!({ "name": "ci", "orgId": "acme", "secret": secret, "expiresAt": Moment(NOW + lifetime) });
    let mut batch = Batch::default();
    put(&mut batch, &lab.state, &Key::ApiKey(id.to_owned()), &settings);
    commit(&mut lab.state, batch).expect("a key");
}

fn problems_after(lab: &Lab, time: Duration) -> Vec<ClusterProblem> {
    let all = problems(&Situation { now: NOW + time, clock: NOW + time, ..lab.situation() });
    all.into_iter().filter(|problem| problem.kind == ProblemKind::ApiKey).collect()
}

#[test]
fn the_warning_about_a_key_depends_on_its_lifetime() {
    let soon = Some("the API key \"ci\" expires soon");
    let expired = Some("the expired API key \"ci\" is due for replacement");
    for (lifetime, age, expected) in [
        (60 * MINUTE, 44 * MINUTE, None),
        (60 * MINUTE, 46 * MINUTE, soon),
        (60 * MINUTE, 60 * MINUTE, expired),
        (60 * MINUTE, 76 * MINUTE, None),
        (365 * DAY, 350 * DAY, None),
        (365 * DAY, 352 * DAY, soon),
        (365 * DAY, 378 * DAY, expired),
        (365 * DAY, 380 * DAY, None),
    ] {
        let mut lab = lab();
        add_key(&mut lab, OLD, lifetime);
        let found = problems_after(&lab, age);
        assert_eq!(found.first().map(|problem| problem.summary.as_str()), expected, "{lifetime:?} {age:?}");
    }
}

#[test]
fn the_organisation_of_a_key_reads_its_problem_and_the_remedy() {
    let mut lab = lab();
    add_key(&mut lab, OLD, 90 * DAY);
    let problem = problems_after(&lab, 80 * DAY).remove(0);
    assert!(problem.is_visible_to(&Principal::of(&lab.state, Actor::ApiKey(OLD.to_owned()))));
    let remedy = problem.for_org().remedy;
    assert!(remedy.contains("`pangolinctl key create ci --org acme --expires TIME`"), "{remedy}");
    assert!(remedy.contains(&format!("`pangolinctl key delete {OLD}`")), "{remedy}");
}

#[test]
fn the_problem_of_a_key_ends_with_a_longer_successor_or_its_deletion() {
    for (successor, remains) in [(10 * DAY, true), (180 * DAY, false)] {
        let mut lab = lab();
        add_key(&mut lab, OLD, 90 * DAY);
        add_key(&mut lab, NEW, successor);
        assert_eq!(!problems_after(&lab, 80 * DAY).is_empty(), remains, "{successor:?}");
    }
    let mut lab = lab();
    add_key(&mut lab, OLD, 90 * DAY);
    let mut batch = Batch::default();
    batch.delete(&lab.state, Key::ApiKey(OLD.to_owned()));
    commit(&mut lab.state, batch).expect("deleted");
    assert_eq!(problems_after(&lab, 80 * DAY), []);
}
