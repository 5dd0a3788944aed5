//! Nodes never return an error code for an existing name.

use crate::{
    history::{EventKind, History},
    verdict::Finding,
};

/// Checks the response code of every answer. The names exist during the whole run, and visitors can't reach a service after
/// an error code or NXDOMAIN. A missing answer is no violation, because resolvers then query the next server.
#[must_use]
pub fn check(history: &History) -> Finding {
    let mut checked = 0;
    for event in &history.events {
        let EventKind::DnsAnswer(answer) = &event.what else { continue };
        checked += 1;
        if answer.code != 0 {
            let node = answer.node;
            let question = &answer.question;
            let code = answer.code;
            let name = match code {
                2 => " (SERVFAIL)",
                3 => " (NXDOMAIN)",
                5 => " (REFUSED)",
                _ => "",
            };
            return Finding::broken(
                checked,
                format!("node {node} answered {question} with code {code}{name}"),
            );
        }
    }
    Finding::holds(checked)
}

#[cfg(test)]
mod tests {
    use pangolin_core::NodeId;

    use super::*;
    use crate::{
        history::{DnsAnswer, samples::*},
        verdict::CheckResult,
    };

    #[test]
    fn valid_and_invalid_histories_are_distinguished() {
        let answer = |code, values: &[&str]| {
            let dns = DnsAnswer {
                node: NodeId(1),
                question: "app.lab.example A".into(),
                code,
                serial: 5,
                answers: values.iter().map(|value| (*value).to_owned()).collect(),
                applied: rev(5),
                names: [].into(),
            };
            (5, EventKind::DnsAnswer(dns))
        };
        let cases = [
            (vec![], CheckResult::True),
            (vec![answer(0, &["192.0.2.1"]), answer(0, &[])], CheckResult::True),
            (vec![answer(0, &["192.0.2.1"]), answer(2, &[])], CheckResult::False),
            (vec![answer(3, &[])], CheckResult::False),
            (vec![answer(5, &[])], CheckResult::False),
        ];
        for (events, expected) in cases {
            let finding = check(&history(events));
            assert_eq!(finding.verdict, expected, "{finding:?}");
        }
    }
}
