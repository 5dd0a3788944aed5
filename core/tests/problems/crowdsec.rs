//! When CrowdSec is a problem.

use pangolin_core::model::{crowdsec::CrowdSecSeen, record::Sealed};

use super::*;

fn causes(lab: &Lab) -> Vec<String> {
    let own = lab.problems().into_iter().filter(|problem| problem.id.starts_with("crowdsec:"));
    own.map(|problem| problem.cause).collect()
}

fn set_source(lab: &mut Lab, key: u8) {
    let sealed = Sealed { content: vec![key], ..facts::sealed() };
    let spec = json!({ "url": "http://127.0.0.1:8080", "key": sealed });
    let mut batch = Batch::default();
    facts::full::put(&mut batch, &lab.state, &Key::CrowdSec, &spec);
    facts::full::commit(&mut lab.state, batch).expect("accepted");
}

#[test]
fn only_outdated_or_incomplete_lists_of_the_current_settings_are_problems() {
    let mut lab = Lab::new();
    facts::upgrade(&mut lab.state, feature::SIXTH);
    set_source(&mut lab, 1);
    let seen = CrowdSecSeen {
        source: lab.state.crowdsec().expect("the settings").id(),
        is_reader: false,
        networks: 5,
        omitted: 0,
        last_success: Some(NOW),
        is_outdated: false,
        error: Some("refused".to_owned()),
    };
    lab.report(1).crowdsec = Some(seen.clone());
    assert!(causes(&lab).is_empty(), "another node can still become the reader");
    for node in [1, 2] {
        lab.report(node).crowdsec = Some(CrowdSecSeen { is_outdated: true, ..seen.clone() });
    }
    assert_eq!(causes(&lab), ["n1 and n2: refused"]);
    for node in [1, 2] {
        lab.report(node).crowdsec = Some(CrowdSecSeen { omitted: 7, ..seen.clone() });
    }
    assert_eq!(causes(&lab), ["the oldest 7 of them are beyond the limit, and don't apply"]);
    set_source(&mut lab, 2);
    assert!(causes(&lab).is_empty());
}
