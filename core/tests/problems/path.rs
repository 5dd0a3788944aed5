//! The path of a request: which step a fault marks.

use pangolin_core::model::legacy::RetiredCertificates;
use pangolin_core::{
    decide::delegation::Delegations,
    explain::why::{NameLookup, PathEvidence, StageVerdict, TargetEvidence, request_path},
    model::{
        CertificateIssued,
        certificates::{CertificatesChange, Issuer},
    },
};

use super::*;

impl Lab {
    /// Returns a letter for each step: works, `!` for a warning, fails, `?` for not checked, and `-` for not used.
    fn verdicts(&self, targets: TargetEvidence) -> String {
        let situation = self.situation();
        let all = self.problems();
        let resource = &self.state.resources()[&RESOURCE];
        let (_, problems) = Effects::of(&all).on(resource);
        let evidence = PathEvidence {
            situation: &situation,
            name: &resource.host,
            resource,
            problems: &problems,
            targets,
            dns: None,
            names_nodes: true,
        };
        let letter = |verdict| match verdict {
            StageVerdict::Works => 'w',
            StageVerdict::Warning => '!',
            StageVerdict::Fails => 'F',
            StageVerdict::NotChecked => '?',
            StageVerdict::NotUsed => '-',
        };
        request_path(&evidence).iter().map(|step| letter(step.verdict)).collect()
    }

    fn parent_answers(&mut self, found: ParentAnswer) {
        self.report(1).delegations.insert(facts::host("demo.test"), DelegationSeen::new(NOW, found));
    }

    fn import_certificate(&mut self, not_after: Timestamp) {
        let issued = CertificateIssued {
            names: vec![facts::host("hello.demo.test")],
            chain: vec![vec![1]],
            key: facts::sealed(),
            not_before: Timestamp(0),
            not_after,
        };
        self.apply(Body::Certificates(Box::new(CertificatesChange::Imported(issued))));
    }
}

/// Name, fault, what is known about the targets, and the verdicts.
type PathCase = (&'static str, fn(&mut Lab), TargetEvidence, &'static str);

#[test]
fn a_fault_marks_its_step_and_only_checked_steps_work() {
    use TargetEvidence::{Maintenance, Responded, Unknown, Waiting};
    use pangolin_core::model::reach::{PortEvidence, PortUse, PublicPort};
    fn delegate(lab: &mut Lab) {
        let server = |n: u8| (facts::host(&format!("n{n}.demo.test")), [[192, 0, 2, n].into()].into());
        lab.parent_answers(ParentAnswer::Servers((1..=3).map(server).collect()));
    }
    fn expire(lab: &mut Lab) {
        let issuers: Vec<Issuer> = vec![facts::issuer()];
        lab.apply(Body::Certificates(Box::new(CertificatesChange::Retired(
            RetiredCertificates::IssuersSet(issuers),
        ))));
        lab.import_certificate(NOW - Duration::from_secs(1));
    }
    // DNS, certificate, node, access, tunnel, application.
    let cases: [PathCase; 11] = [
        ("nobody has arrived from outside", |lab| lab.report(1).reach.ports.clear(), Responded, "?w?www"),
        ("nobody has asked DNS", |_| {}, Responded, "?wwwww"),
        ("a correct delegation", delegate, Responded, "wwwwww"),
        ("a missing record", |lab| lab.parent_answers(ParentAnswer::Missing), Responded, "Fwwwww"),
        ("an expired certificate", expire, Responded, "?Fwwww"),
        ("a blocked port", |lab| lab.check_port([Some("refused"); 2]), Responded, "?w!www"),
        ("an offline site", Lab::close_tunnels, Responded, "?wwwF?"),
        ("a wrong port", |lab| lab.fail_target(2, TARGET, "refused"), Unknown, "?wwwwF"),
        ("a target that hangs", |_| {}, Waiting, "?wwww!"),
        ("a target that can't be probed", |_| {}, Unknown, "?wwww?"),
        ("maintenance", |_| {}, Maintenance("from now on".to_owned()), "?wwww!"),
    ];
    for (name, fault, targets, expected) in cases {
        let mut lab = Lab::new();
        facts::upgrade(&mut lab.state, feature::NEWEST);
        for node in lab.nodes.clone() {
            lab.apply(Body::NodeVerdict { node, verdict: pangolin_core::model::record::NodeHealth::Up });
        }
        for (usage, port) in [(PortUse::Https, 443), (PortUse::DnsOverUdp, 53)] {
            let port = PublicPort { usage, address: ([192, 0, 2, 1], port).into() };
            lab.report(1)
                .reach
                .ports
                .insert(port, PortEvidence { arrival: Some(NOW), ..PortEvidence::default() });
        }
        lab.import_certificate(NOW + Duration::from_secs(80 * 86_400));
        fault(&mut lab);
        assert_eq!(lab.verdicts(targets), expected, "{name}: {:#?}", lab.problems());
    }
}

fn addresses(hosts: &[u8]) -> DelegationSeen {
    let found = match hosts {
        [] => ParentAnswer::Missing,
        _ => ParentAnswer::Addresses(hosts.iter().map(|host| [192, 0, 2, *host].into()).collect()),
    };
    DelegationSeen::new(NOW, found)
}

impl Lab {
    /// A zone with A records for itself and for the application, but without a wildcard. `n3` does not respond.
    fn with_fixed_records() -> Self {
        let mut lab = Self::new();
        lab.set_records("demo.test", &[1, 2, 3]);
        lab.set_records("*.demo.test", &[]);
        lab.set_records("hello.demo.test", &[1, 2, 3]);
        lab.cut(1, 3, 60);
        lab.cut(2, 3, 60);
        lab
    }

    fn set_records(&mut self, name: &str, hosts: &[u8]) {
        self.report(1).delegations.insert(facts::host(name), addresses(hosts));
    }

    fn lost_records(&self) -> Option<ClusterProblem> {
        self.problems().into_iter().find(|problem| problem.kind == ProblemKind::Delegation)
    }
}

#[test]
fn a_lookup_replaces_what_the_leader_has_found_earlier() {
    use StageVerdict::{Fails, NotChecked, Warning, Works};
    let situation = Lab::with_fixed_records().situation();
    let name = facts::host("hello.demo.test");
    let answered = |seen| NameLookup::Answered([(name.clone(), seen)].into());
    let failure = DelegationSeen::new(NOW, ParentAnswer::Unknown("no answer".to_owned()));
    for (lookup, expected) in [
        (answered(addresses(&[1, 2])), Works),
        (answered(addresses(&[])), Fails),
        (answered(addresses(&[9])), Fails),
        (answered(addresses(&[3])), Fails),
        (answered(addresses(&[1, 3])), Warning),
        (answered(addresses(&[1, 9])), Warning),
        (answered(failure), NotChecked),
        (NameLookup::Limited, NotChecked),
        (NameLookup::TimedOut, NotChecked),
    ] {
        for names_nodes in [true, false] {
            let found = lookup.finding(&situation, &name, names_nodes).expect("a finding");
            assert_eq!(
                (found.verdict, found.lacks_evidence),
                (expected, expected == NotChecked),
                "{found:?}"
            );
            let has_node =
                ["192.0.2.1", "192.0.2.2", "192.0.2.3"].iter().any(|it| found.summary.contains(it));
            assert!(names_nodes || !has_node, "{found:?}");
        }
    }
    assert_eq!(NameLookup::Skipped.finding(&situation, &name, true), None);
}

#[test]
fn the_problem_lasts_while_a_published_name_leads_to_a_lost_node() {
    let mut lab = Lab::with_fixed_records();
    let of_zone = "`demo.test. 300 IN A 192.0.2.3`";
    let of_name = "`hello.demo.test. 300 IN A 192.0.2.3`";
    let problem = lab.lost_records().expect("a problem");
    assert!(problem.remedy.contains(of_zone) && problem.remedy.contains(of_name), "{problem}");

    lab.set_records("demo.test", &[1, 2]);
    let problem = lab.lost_records().expect("the name still leads to n3");
    assert!(!problem.remedy.contains(of_zone) && problem.remedy.contains(of_name), "{problem}");
    assert_eq!(problem.degrades, [RESOURCE]);

    lab.set_records("hello.demo.test", &[3]);
    assert_eq!(lab.lost_records().expect("a problem").fails, [RESOURCE]);
    lab.set_records("hello.demo.test", &[1, 2]);
    assert_eq!(lab.lost_records(), None);

    // The record of another name does not affect the application.
    lab.set_records("control.demo.test", &[3]);
    let problem = lab.lost_records().expect("a problem");
    assert!(problem.fails.is_empty() && problem.degrades.is_empty(), "{problem}");
}

#[test]
fn published_names_are_watched_only_while_a_node_is_down() {
    use pangolin_core::model::record::NodeHealth::{Down, Up};
    let mut lab = Lab::with_fixed_records();
    for (verdict, is_watched) in [(Up, false), (Down, true)] {
        for node in lab.nodes.clone() {
            lab.apply(Body::NodeVerdict { node, verdict });
        }
        let answers = lab.report(1).delegations.clone();
        let watched = Delegations::new(&lab.state, &answers).watched_names();
        assert_eq!(watched[&facts::host("demo.test")].contains(&facts::host("hello.demo.test")), is_watched);
    }
}
