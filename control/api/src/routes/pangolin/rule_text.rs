//! Converts one of Pangolin's rules to its text, and back.

use std::net::IpAddr;

use pangolin_core::edit::pangolin::{PRIVATE_NETWORKS, convert_match};
use pangolin_wire::{RuleAction, RuleMatch, SetResourceRule};

use crate::failure::ApiFailure;

/// Pangolin's value for every country or autonomous system.
const ALL: &str = "ALL";
const ACTIONS: [(RuleAction, &str); 3] =
    [(RuleAction::Accept, "allow"), (RuleAction::Drop, "deny"), (RuleAction::Pass, "pass")];

pub(super) fn missing(name: &str) -> ApiFailure {
    ApiFailure::invalid(format!("missing field {name}")).field(name)
}

/// Splits the text of a rule into its action and its conditions.
pub(super) fn split(text: &str) -> (Option<RuleAction>, &str) {
    let (word, conditions) = text.split_once(' ').unwrap_or((text, ""));
    (ACTIONS.iter().find(|(_, known)| *known == word).map(|(action, _)| *action), conditions)
}

/// Returns the text of a rule after a request.
pub(super) fn text_of(wanted: &SetResourceRule, before: Option<&str>) -> Result<String, ApiFailure> {
    let before = before.map(split);
    let conditions = match before {
        Some((_, conditions)) if wanted.kind.is_none() && wanted.value.is_none() => conditions.to_owned(),
        _ => {
            let (kind, value) = before.and_then(|(_, conditions)| match_of(conditions)).unzip();
            let kind = wanted.kind.or(kind).ok_or_else(|| missing("match"))?;
            condition(kind, &wanted.value.clone().or(value).ok_or_else(|| missing("value"))?)?
        }
    };
    let mut word = "off";
    if wanted.enabled.unwrap_or_else(|| before.is_none_or(|(action, _)| action.is_some())) {
        let action = wanted.action.or_else(|| before?.0);
        let action =
            action.ok_or_else(|| missing("action").hint("This disabled rule has no stored action."))?;
        word = ACTIONS.iter().find(|(known, _)| *known == action).map_or(word, |(_, word)| word);
    }
    Ok(format!("{word} {conditions}").trim_end().to_owned())
}

/// Converts a match and its value to the conditions of one rule. `COUNTRY_IS_NOT` would need a second rule for private
/// addresses, which has no number of its own: a warning reports this.
fn condition(kind: RuleMatch, value: &str) -> Result<String, ApiFailure> {
    let kind = match kind {
        RuleMatch::Cidr => "cidr",
        RuleMatch::Ip => "ip",
        RuleMatch::Path => "path",
        RuleMatch::Country => "country",
        RuleMatch::CountryIsNot => "country_is_not",
        RuleMatch::Asn => "asn",
        RuleMatch::Method => "method",
    };
    let mut rules = convert_match(kind, value).map_err(|error| ApiFailure::invalid(error).field("value"))?;
    rules
        .pop()
        .ok_or_else(|| ApiFailure::invalid("this rule matches no request: use a country").field("value"))
}

/// The reverse of [`condition`]; none if Pangolin has no such condition.
pub(super) fn match_of(conditions: &str) -> Option<(RuleMatch, String)> {
    let lacks_head =
        |list: &str| list.split(',').any(|name| name == "GET") && !list.split(',').any(|name| name == "HEAD");
    Some(match conditions.split_whitespace().collect::<Vec<_>>()[..] {
        ["net", "not", PRIVATE_NETWORKS] => (RuleMatch::Country, ALL.to_owned()),
        ["method", methods, "and", "method", "not", "HEAD"] if lacks_head(methods) => {
            (RuleMatch::Method, methods.to_owned())
        }
        ["method", methods] if lacks_head(methods) => (RuleMatch::Method, format!("{methods},HEAD")),
        ["method", methods] => (RuleMatch::Method, methods.to_owned()),
        [.., values] if values.contains(',') => return None,
        ["net", network] => {
            let (address, bits) = network.split_once('/')?;
            match (address.parse().ok()?, bits) {
                (IpAddr::V4(_), "32") | (IpAddr::V6(_), "128") => (RuleMatch::Ip, address.to_owned()),
                _ => (RuleMatch::Cidr, network.to_owned()),
            }
        }
        ["path", path] => (RuleMatch::Path, path.to_owned()),
        ["country", code] => (RuleMatch::Country, code.to_owned()),
        ["country", "not", code] => (RuleMatch::CountryIsNot, code.to_owned()),
        ["asn", number] => (RuleMatch::Asn, format!("AS{number}")),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use pangolin_core::model::rules::print_rule;

    use super::*;

    #[test]
    fn conditions_are_converted_in_both_directions() {
        let public = format!("net not {PRIVATE_NETWORKS}");
        for (kind, value, text) in [
            (RuleMatch::Ip, "192.0.2.7", "net 192.0.2.7/32"),
            (RuleMatch::Cidr, "2001:db8::/32", "net 2001:db8::/32"),
            (RuleMatch::Path, "/admin/*", "path /admin/*"),
            (RuleMatch::Country, "DE", "country DE"),
            (RuleMatch::Country, "ALL", public.as_str()),
            (RuleMatch::CountryIsNot, "DE", "country not DE"),
            (RuleMatch::Asn, "AS64496", "asn 64496"),
            (RuleMatch::Method, "POST,PUT", "method POST,PUT"),
            (RuleMatch::Method, "GET", "method GET and method not HEAD"),
        ] {
            let rule = format!("1 deny {}", condition(kind, value).expect(value));
            let (_, printed) = print_rule(&rule).expect(value);
            assert_eq!(split(&printed).1, text);
            assert_eq!(match_of(text), Some((kind, value.to_owned())));
        }
        assert_eq!(match_of("method GET"), Some((RuleMatch::Method, "GET,HEAD".to_owned())));
        for text in ["", "net not 10.0.0.0/8", "country DE,AT", "path /a and method GET", "device"] {
            assert_eq!(match_of(text), None, "{text}");
        }
    }

    #[test]
    fn values_cannot_change_the_meaning_of_a_rule() {
        for (kind, value) in [
            (RuleMatch::CountryIsNot, "ALL"),
            (RuleMatch::Path, "/login?auto=0"),
            (RuleMatch::Path, ""),
            (RuleMatch::Method, "not,GET"),
            (RuleMatch::Ip, "0.0.0.0/0"),
        ] {
            assert!(condition(kind, value).is_err(), "{value}");
        }
    }
}
