//! The headline of `status` agrees with the states of the nodes and applications, and with the notes.

use pangolin_core::{
    decide::{Voting, remarks},
    model::{
        UpgradeChange,
        record::{AdminState, NodeHealth},
    },
};

use super::*;

fn mark(lab: &mut Lab, n: usize, verdict: NodeHealth) {
    lab.apply(Body::NodeVerdict { node: lab.nodes[n - 1], verdict });
}

fn set_admin(lab: &mut Lab, admin: AdminState) {
    lab.apply(Body::NodeAdmin { node: lab.nodes[2], admin });
}

/// Marks `n3` as up, some time after its admission.
fn finish_join(lab: &mut Lab) {
    lab.move_time(1);
    mark(lab, 3, NodeHealth::Up);
}

/// Lets `n3` stop responding, after it was up.
fn lose(lab: &mut Lab) {
    finish_join(lab);
    (1..=2).for_each(|n| lab.cut(n, 3, 1));
}

/// Name, change, the state of `n3`, the start of the headline, and what it says about the nodes.
type NodeCase = (&'static str, fn(&mut Lab), &'static str, &'static str, &'static str);

#[test]
fn the_headline_counts_the_states_of_the_nodes() {
    let cases: [NodeCase; 13] = [
        ("healthy", finish_join, "up", "All is well", "3 of 3 nodes up, tolerates"),
        ("just admitted", |_| {}, "joining", "No problems", "2 of 3 nodes up (n3 is joining), tolerates"),
        (
            "restarted",
            |lab| {
                finish_join(lab);
                mark(lab, 3, NodeHealth::Down);
            },
            "returning",
            "No problems",
            "2 of 3 nodes up (n3 is returning)",
        ),
        (
            "about to stop",
            |lab| {
                finish_join(lab);
                lab.report(3).stopping = true;
            },
            "stopping",
            "No problems",
            "2 of 3 nodes up (n3 is stopping)",
        ),
        (
            "drained",
            |lab| {
                finish_join(lab);
                set_admin(lab, AdminState::Drained);
            },
            "up",
            "No problems",
            "3 of 3 nodes up (n3 is drained)",
        ),
        (
            "lost while it leaves",
            |lab| {
                lose(lab);
                set_admin(lab, AdminState::Leaving);
            },
            "not responding",
            "No problems",
            "2 of 3 nodes up (n3 is leaving)",
        ),
        (
            "stopped for its upgrade",
            |lab| {
                lose(lab);
                lab.apply(Body::Upgrade(UpgradeChange::Started { rollback: false }));
                lab.apply(Body::Upgrade(UpgradeChange::NodeBegun(lab.nodes[2])));
                set_admin(lab, AdminState::Drained);
            },
            "upgrading",
            "No problems",
            "2 of 3 nodes up (n3 is upgrading)",
        ),
        (
            "killed after a failed upgrade has returned it to service",
            |lab| {
                lose(lab);
                lab.apply(Body::Upgrade(UpgradeChange::Started { rollback: false }));
                lab.apply(Body::Upgrade(UpgradeChange::NodeBegun(lab.nodes[2])));
            },
            "not responding",
            "1 warning",
            "2 of 3 nodes up, tolerates no node failure",
        ),
        ("just killed", lose, "not responding", "1 warning", "2 of 3 nodes up, tolerates no node failure"),
        (
            "killed",
            |lab| {
                lose(lab);
                mark(lab, 3, NodeHealth::Down);
            },
            "down",
            "1 warning",
            "2 of 3 nodes up, tolerates no node failure",
        ),
        (
            "shut down",
            |lab| {
                lose(lab);
                lab.report(3).is_shut_down = true;
            },
            "shut down",
            "1 warning",
            "2 of 3 nodes up, tolerates no node failure",
        ),
        (
            "not reached by the leader",
            |lab| {
                finish_join(lab);
                lab.cut(1, 3, 60);
            },
            "up, behind",
            "1 warning",
            "3 of 3 nodes up, tolerates no node failure",
        ),
        (
            "an election",
            |lab| {
                finish_join(lab);
                lab.has_leader = false;
            },
            "up",
            "1 critical problem",
            "3 of 3 nodes up, no leader",
        ),
    ];
    for (name, change, state, start, nodes) in cases {
        let mut lab = Lab::new();
        mark(&mut lab, 2, NodeHealth::Up);
        change(&mut lab);
        let situation = lab.situation();
        let overview = Overview::new(lab.problems(), &situation, &Dependencies::of(&situation).tolerance());
        let found: Vec<&ClusterProblem> = overview.problems.iter().collect();
        let headline = sentence(&found, &[], Doubts::default(), Some(&overview));
        assert!(headline.starts_with(start) && headline.contains(nodes), "{name}: {headline}");
        let summary = overview.node_summary.as_ref().expect("a summary");
        assert_eq!(summary.states[2].state, state, "{name}");
        let responding = lab.nodes.iter().filter(|node| situation.responds(**node)).count();
        assert_eq!(summary.up, responding, "{name}");
    }
}

#[test]
fn the_headline_names_every_state_of_the_applications() {
    use ApplicationState::{Degraded, Disabled, Works};
    let partial = Doubts { is_partial: true, ..Doubts::default() };
    for (states, doubts, expected) in [
        (
            &[Works, Degraded][..],
            Doubts::default(),
            "The cluster has a problem: 2 applications work (1 of them degraded).",
        ),
        (&[Disabled], Doubts::default(), "All is well: no application is enabled."),
        (&[Works], partial, "This node knows of no problems: 1 application works."),
    ] {
        assert_eq!(sentence(&[], states, doubts, None), expected);
    }
}

#[test]
fn no_note_asks_for_a_third_host_that_exists() {
    let mut lab = Lab::new();
    let notes = |lab: &Lab, voters: usize, alive: usize| {
        let voting = Voting {
            voters: lab.nodes[..voters].iter().copied().collect(),
            learners: lab.nodes[voters..].iter().copied().collect(),
            alive: lab.nodes[..alive].iter().copied().collect(),
            caught_up_for: [(lab.nodes[1], Duration::from_secs(60))].into(),
        };
        remarks(&lab.state, &voting).join("\n")
    };
    for (voters, alive, end) in [
        (2, 3, "The third voter will be n3, as soon as it is up to date"),
        (1, 3, "The third voter will be n3, as soon as it is up to date"),
        (2, 2, "For a third voter, start or replace n3"),
    ] {
        let text = notes(&lab, voters, alive);
        assert!(text.ends_with(end), "{text}");
    }
    set_admin(&mut lab, AdminState::Leaving);
    assert!(notes(&lab, 2, 3).contains("Add a third host"));
}
