//! Converts Pangolin's access rules, for blueprints, the import and the API. In both products, the first rule that matches
//! decides, and `allow` skips the sign-in.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::{
    model::{
        access::ACCESS_RULE_MAX,
        rules::{Rule, RuleError},
    },
    values::{InvalidValue, cut},
};

/// The networks that Pangolin excludes from `ALL`. They are in no country.
pub const PRIVATE_NETWORKS: &str = "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,127.0.0.0/8,169.254.0.0/16,::1/128,fc00::/7,fe80::/10";

/// Returns the rules with the same effect as one of Pangolin, without numbers, such as `deny net 192.0.2.0/24`.
/// The action `off` is for a disabled rule.
///
/// # Errors
/// The rule is invalid, or has no equivalent.
pub fn convert_rule(action: &str, kind: &str, value: &str) -> Result<Vec<String>, InvalidValue> {
    let action = action.to_lowercase();
    if !["allow", "deny", "pass", "off"].contains(&action.as_str()) {
        return Err(InvalidValue::new(format!(
            "invalid action {:?}: use allow, deny or pass",
            cut(&action, 64)
        )));
    }
    Ok(convert_match(kind, value)?.iter().map(|conditions| format!("{action} {conditions}")).collect())
}

/// Returns the conditions of each rule that a match needs. There are none if it matches no request.
///
/// # Errors
/// The match is invalid, or has no equivalent.
pub fn convert_match(kind: &str, value: &str) -> Result<Vec<String>, InvalidValue> {
    let kind = kind.to_lowercase();
    let value = value.trim();
    let invalid = |advice: &str| InvalidValue::new(format!("invalid value {:?}: {advice}", cut(value, 100)));
    let upper = value.to_uppercase();
    // Pangolin compares `ALL` and `AS0` with their case.
    let rules = match (kind.as_str(), value) {
        (_, "") => return Err(invalid("a rule needs a value")),
        ("country" | "geoip" | "asn", "ALL") | ("asn", "AS0") => vec![format!("net not {PRIVATE_NETWORKS}")],
        ("country_is_not", "ALL") => Vec::new(),
        ("ip", _) => {
            let address =
                value.parse::<IpAddr>().map_err(|_| invalid("use one address, or the match CIDR"))?;
            vec![format!("net {address}")]
        }
        ("cidr", _) => {
            let network =
                value.parse::<IpNet>().map_err(|_| invalid("use one network, such as 10.0.0.0/8"))?;
            vec![format!("net {}", network.trunc())]
        }
        ("path", _) => vec![path(value).ok_or_else(|| invalid("use a path without ?, %2A and tabs"))?],
        ("country" | "geoip" | "country_is_not", _) if !is_word(value) => {
            return Err(invalid("use one country, such as DE"));
        }
        ("country" | "geoip", _) => vec![format!("country {upper}")],
        // In Pangolin, this also matches addresses without a country.
        ("country_is_not", _) => vec![format!("net {PRIVATE_NETWORKS}"), format!("country not {upper}")],
        ("asn", _) => {
            let number = upper.strip_prefix("AS").unwrap_or(&upper).parse::<u32>();
            vec![format!("asn {}", number.map_err(|_| invalid("use one number, such as AS64496"))?)]
        }
        ("method", _) => vec![methods(&upper).ok_or_else(|| invalid("use a list such as POST,PUT"))?],
        ("region", _) => {
            return Err(InvalidValue::new(
                "rules for regions are not supported: use a rule for each country",
            ));
        }
        _ => {
            let known = "ip, cidr, path, country, country_is_not, asn or method";
            return Err(InvalidValue::new(format!("invalid match {:?}: use {known}", cut(&kind, 64))));
        }
    };
    for conditions in &rules {
        format!("1 deny {conditions}").parse::<Rule>().map_err(|error| match error {
            RuleError::Condition(_, error) => InvalidValue::new(error.to_string()),
            other => InvalidValue::new(other.to_string()),
        })?;
    }
    Ok(rules)
}

/// Joins neighbouring rules that have the same action, and only name networks.
pub fn merge_networks(rules: &mut Vec<String>) {
    fn parts(rule: &str) -> Option<(&str, &str)> {
        rule.split_once(" net ").filter(|(_, networks)| !networks.contains(' '))
    }
    rules.dedup_by(|rule, last| match (parts(rule), parts(last)) {
        // The stored form is longer: it has a number, and the length of each prefix.
        (Some((action, networks)), Some((same, _))) if action == same && last.len() < ACCESS_RULE_MAX / 2 => {
            last.extend([",", networks]);
            true
        }
        _ => false,
    });
}

/// Further words would be read as further values or conditions.
fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// Stars mean the same in both products. Beside a star, Pangolin also has `?` for one character.
fn path(value: &str) -> Option<String> {
    let segments: Vec<&str> = value.split('/').filter(|segment| !segment.is_empty()).collect();
    let path = segments.join("/").replace(' ', "%20").replace(',', "%2C");
    let is_plain =
        !path.contains(|c: char| c == '?' || c.is_whitespace()) && !path.to_uppercase().contains("%2A");
    is_plain.then(|| format!("path /{path}"))
}

/// `GET` includes `HEAD` here, but not in Pangolin.
fn methods(list: &str) -> Option<String> {
    let names: Vec<&str> = list.split(',').map(str::trim).collect();
    let rest = if names.contains(&"GET") && !names.contains(&"HEAD") { " and method not HEAD" } else { "" };
    names.iter().copied().all(is_word).then(|| format!("method {}{rest}", names.join(",")))
}
