//! Converts access rules. In both products, the first rule that matches decides, and `allow` skips the sign-in.

use std::net::IpAddr;

use ipnet::IpNet;
use pangolin_core::access::rule_to_store;

/// The networks that Pangolin excludes from `ALL`. They are in no country.
const PRIVATE: &str = "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,100.64.0.0/10,127.0.0.0/8,169.254.0.0/16,::1/128,fc00::/7,fe80::/10";

/// Returns the rules with the same effect as one of Pangolin. `action` is one of the cluster. `None`: there are none.
pub(super) fn convert(action: &str, kind: &str, value: &str) -> Option<Vec<String>> {
    let upper = value.to_uppercase();
    let is_word = !upper.is_empty() && upper.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let conditions = match (kind, upper.as_str()) {
        ("IP", _) => vec![format!("net {}", value.parse::<IpAddr>().ok()?)],
        ("CIDR", _) => vec![format!("net {}", value.parse::<IpNet>().ok()?.trunc())],
        ("PATH", _) => vec![format!("path {}", pattern(value)?)],
        ("COUNTRY" | "GEOIP" | "ASN", "ALL") | ("ASN", "AS0") => vec![format!("net not {PRIVATE}")],
        ("COUNTRY_IS_NOT", "ALL") => Vec::new(),
        ("COUNTRY" | "GEOIP", code) if is_word => vec![format!("country {code}")],
        // In Pangolin, this also matches addresses without a country.
        ("COUNTRY_IS_NOT", code) if is_word => vec![format!("net {PRIVATE}"), format!("country not {code}")],
        ("ASN", number) => vec![format!("asn {}", number.trim_start_matches("AS").parse::<u32>().ok()?)],
        ("METHOD", list) => vec![methods(list)?],
        _ => return None,
    };
    let rules: Vec<String> = conditions.iter().map(|condition| format!("{action} {condition}")).collect();
    rules.iter().all(|rule| rule_to_store(&format!("1 {rule}")).is_ok()).then_some(rules)
}

/// Stars mean the same in both products. Beside a star, Pangolin also has `?` for one character.
fn pattern(value: &str) -> Option<String> {
    if value.contains('?') || value.contains("**") || value.to_uppercase().contains("%2A") {
        return None;
    }
    let segments: Vec<&str> = value.split('/').filter(|segment| !segment.is_empty()).collect();
    let path = format!("/{}", segments.join("/")).replace(' ', "%20").replace(',', "%2C");
    (!path.contains(char::is_whitespace)).then_some(path)
}

/// Here, `GET` includes `HEAD`.
fn methods(list: &str) -> Option<String> {
    let names: Vec<&str> = list.split(',').map(str::trim).collect();
    let is_name = |name: &&str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_uppercase());
    let rest = if names.contains(&"GET") && !names.contains(&"HEAD") { " and method not HEAD" } else { "" };
    names.iter().all(is_name).then(|| format!("method {}{rest}", names.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_keep_their_meaning_or_are_refused() {
        for (kind, value, expected) in [
            ("IP", "2001:db8::1", Some("deny net 2001:db8::1")),
            ("CIDR", "192.0.2.7/24", Some("deny net 192.0.2.0/24")),
            ("PATH", "admin//*/", Some("deny path /admin/*")),
            ("PATH", "/a,b/my docs", Some("deny path /a%2Cb/my%20docs")),
            ("COUNTRY", "de", Some("deny country DE")),
            ("COUNTRY", "ALL", Some("deny net not PRIVATE")),
            ("COUNTRY_IS_NOT", "DE", Some("deny net PRIVATE; deny country not DE")),
            ("COUNTRY_IS_NOT", "ALL", Some("")),
            ("ASN", "AS64496", Some("deny asn 64496")),
            ("METHOD", "post, put", Some("deny method POST,PUT")),
            ("METHOD", "GET", Some("deny method GET and method not HEAD")),
            ("PATH", "/a?*", None),
            ("COUNTRY", "DE and path /a", None),
            ("COUNTRY", "ZZ", None),
            ("IP", "not 192.0.2.7", None),
            ("WEATHER", "rain", None),
        ] {
            let found =
                convert("deny", kind, value).map(|rules| rules.join("; ").replace(PRIVATE, "PRIVATE"));
            assert_eq!(found.as_deref(), expected, "{kind} {value}");
        }
    }
}
