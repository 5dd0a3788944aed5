//! The path of a request: which step a fault marks.

use pangolin_core::{
    explain::why::{PathEvidence, StageVerdict, TargetEvidence, request_path},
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
    fn delegate(lab: &mut Lab) {
        let server = |n: u8| (facts::host(&format!("n{n}.demo.test")), [[192, 0, 2, n].into()].into());
        lab.parent_answers(ParentAnswer::Servers((1..=3).map(server).collect()));
    }
    fn expire(lab: &mut Lab) {
        let issuers: Vec<Issuer> = vec![facts::issuer()];
        lab.apply(Body::Certificates(Box::new(CertificatesChange::IssuersSet(issuers))));
        lab.import_certificate(NOW - Duration::from_secs(1));
    }
    // DNS, certificate, node, access, tunnel, application.
    let cases: [PathCase; 10] = [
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
        lab.import_certificate(NOW + Duration::from_secs(80 * 86_400));
        fault(&mut lab);
        assert_eq!(lab.verdicts(targets), expected, "{name}: {:#?}", lab.problems());
    }
}
