//! The syntax of access rules at feature level 2.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::model::rules::TimeWindow;

/// Returns the priority of a rule, or the text with which version 0.2.0 rejects the rule.
pub(crate) fn check(text: &str) -> Result<u32, String> {
    let mut words = text.split_whitespace();
    let priority = words.next().unwrap_or_default();
    let priority: u32 = priority.parse().map_err(|_| {
        format!("invalid priority {priority:?} of a rule: begin with a number, for example 10")
    })?;
    let action = words.next().unwrap_or_default();
    if !["allow", "deny", "pass", "off"].contains(&action.to_lowercase().as_str()) {
        return Err(format!("invalid action {action:?} of rule {priority}: use allow, deny, pass or off"));
    }
    let words: Vec<&str> = words.collect();
    let mut conditions = words.split(|word| word.eq_ignore_ascii_case("and")).filter(|_| !words.is_empty());
    conditions.try_for_each(condition).map_err(|error| format!("rule {priority}: {error}"))?;
    Ok(priority)
}

fn condition(words: &[&str]) -> Result<(), String> {
    let (kind, value) = match words {
        [kind, value @ ..] if !value.is_empty() => (kind.to_lowercase(), value.join(" ")),
        _ => {
            return Err(format!(
                "invalid condition {:?}: write a kind and a value, for example path /admin/*",
                words.join(" ")
            ));
        }
    };
    let has_not = value.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("not "));
    let list = if has_not { &value[4..] } else { value.as_str() };
    let each = |is_valid: fn(&str) -> bool, what: &str, remedy: &str| {
        let invalid = list.split([',', ' ']).find(|item| !item.is_empty() && !is_valid(item));
        invalid.map_or(Ok(()), |item| Err(format!("invalid {what} {item:?}: use {remedy}")))
    };
    match kind.as_str() {
        "net" => each(
            |item| item.parse::<IpNet>().is_ok() || item.parse::<IpAddr>().is_ok(),
            "network",
            "an address or a network, for example 10.0.0.0/8",
        ),
        "country" => each(
            |item| item.len() == 2 && item.bytes().all(|b| b.is_ascii_alphabetic()),
            "country",
            "a code of two letters, for example DE",
        ),
        "asn" => each(
            |item| item.trim_start_matches(['A', 'S', 'a', 's']).parse::<u32>().is_ok(),
            "AS number",
            "a number, for example 64496",
        ),
        "method" => Ok(()),
        "path" if value.starts_with('/') => Ok(()),
        "path" => Err(format!("invalid path {value:?}: begin with a slash, for example /admin/*")),
        "time" => match words {
            [_, _, hours, _] if hours.ends_with("-24:00") => {
                Err(format!("invalid hours {hours:?}: use FROM-UNTIL, like 08:00-18:00"))
            }
            _ => value.parse::<TimeWindow>().map(drop).map_err(|error| error.to_string()),
        },
        _ => Err(format!("invalid condition {kind:?}: use net, country, asn, method, path or time")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line has a rule, and the result of version 0.2.0.
    const RESULTS: &str = include_str!("../../../tests/golden/rules.txt");

    #[test]
    fn results_are_those_of_the_release() {
        for line in RESULTS.lines() {
            let (rule, expected) = line.split_once(" => ").expect("a rule and a result");
            assert_eq!(check(rule).map_or_else(|error| error, |number| number.to_string()), expected);
        }
    }
}
