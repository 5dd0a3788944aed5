//! Records that hide a published name.

use pangolin_core::model::legacy::RetiredDns;
use pangolin_core::model::{dns::DnsChange, record::RecordData};

use super::*;

#[test]
fn only_records_that_lead_away_from_the_nodes_hide_a_name() {
    use RecordData::{A, Aaaa, Cname, Ns, Txt};
    const NAME: &str = "app.eu.demo.test";
    let node = A([192, 0, 2, 1].into());
    let other = A([192, 0, 2, 9].into());
    let alias = |target| (NAME, Cname(host(target)));
    // The records; whether the first one hides the name.
    let cases = [
        (vec![(NAME, other.clone())], true),
        (vec![(NAME, Aaaa("2001:db8::9".parse().expect("an address")))], true),
        (vec![alias("tunnel.else.test")], true),
        (vec![alias("old.demo.test"), ("old.demo.test", other.clone())], true),
        (vec![alias("old.demo.test"), ("old.demo.test", Cname(host(NAME)))], true),
        (vec![("eu.demo.test", Ns(host("ns.else.test")))], true),
        (vec![(NAME, node.clone())], false),
        (vec![alias("control.demo.test")], false),
        (vec![alias("n1.demo.test")], false),
        (vec![alias("new.demo.test"), ("new.demo.test", node)], false),
        (
            vec![(NAME, Txt(vec![b'a'])), ("eu.demo.test", other), ("demo.test", Ns(host("ns.else.test")))],
            false,
        ),
    ];
    for (records, is_hidden) in cases {
        let mut lab = Lab::new();
        let resource = lab.publish(NAME, Method::Http);
        for (name, data) in &records {
            let change = DnsChange::Retired(RetiredDns::RecordAdded {
                name: host(name).into(),
                ttl: None,
                data: data.clone(),
            });
            lab.apply(Body::Dns(Box::new(change)));
        }
        let hidden =
            |lab: &Lab| lab.problems().into_iter().find(|it| it.id == problems::hidden_name_id(&host(NAME)));
        assert_eq!(hidden(&lab).is_some(), is_hidden, "{records:?}");
        if let Some(problem) = hidden(&lab) {
            let command = format!("`pangolinctl dns record remove {} {}`", records[0].0, records[0].1.kind());
            assert!(problem.remedy.contains(&command) && problem.fails == [resource], "{problem}");
        }
        lab.answer("demo.test", ParentAnswer::Addresses([[192, 0, 2, 1].into()].into()));
        assert_eq!(hidden(&lab), None, "the provider answers, not the cluster");
    }
}
