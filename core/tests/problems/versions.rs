//! Connectors and agents that are too old.

use pangolin_core::{
    decide::database::report::{Facts, Report, Server},
    explain::upgrade::upgrade_notes,
    model::database::Kind,
};

use super::*;

fn summaries(situation: &Situation) -> Vec<String> {
    let found = problems(situation).into_iter().filter(|problem| problem.kind == ProblemKind::Version);
    found.map(|problem| problem.summary).collect()
}

#[test]
fn an_old_connector_is_a_note_before_the_upgrade_is_finished_and_then_a_problem() {
    for (version, is_old) in [("0.6.0", true), ("0.7.0", false), ("0.10.1", false), ("1.17.0", false)] {
        let mut lab = Lab::new();
        facts::upgrade(&mut lab.state, feature::SEVENTH);
        let tunnel_key = TunnelKey([9; 32]);
        lab.apply(Body::ConnectorRegistered {
            site: SITE,
            tunnel_key,
            version: version.into(),
            multi_homed: true,
        });
        assert_eq!(
            upgrade_notes(&lab.state).iter().any(|note| note.contains("acme/home")),
            is_old,
            "{version}"
        );
        assert!(summaries(&lab.situation()).is_empty(), "nodes of 0.7 can't read this kind");
        facts::upgrade(&mut lab.state, feature::EIGHTH);
        let expected = Vec::from_iter(is_old.then_some("the connector of site acme/home is too old"));
        assert_eq!(summaries(&lab.situation()), expected, "{version}");
    }
}

#[test]
fn an_agent_without_a_timeline_is_too_old() {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::EIGHTH);
    let report = |server, timeline| Report {
        server: Some(server),
        facts: Some(Facts::default()),
        timeline,
        ..Report::default()
    };
    let primary = Server::Primary { can_commit: true };
    let reports = [report(primary, Some(1)), report(primary, None), report(Server::Stopped, None)];
    let mut situation = lab.situation();
    situation.agents.insert(Kind::Postgres, lab.nodes.iter().copied().zip(reports).collect());
    assert_eq!(summaries(&situation), ["the agent of Postgres on n2 is too old"]);
}
