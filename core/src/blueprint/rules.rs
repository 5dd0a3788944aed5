//! Converts Pangolin's access rules.

use crate::{access::rule_to_store, why::decision::cut};

/// Returns a rule without a number, such as `deny net 192.0.2.0/24`, for the action, match and value of a rule in Pangolin.
/// It accepts the words of blueprints (`allow`, `cidr`), and those of the API and the database (`ACCEPT`, `CIDR`).
/// The action `off` is for a disabled rule.
///
/// # Errors
/// The rule is invalid, or has no equivalent.
pub fn convert_rule(action: &str, kind: &str, value: &str) -> Result<String, String> {
    let action = match action.trim().to_lowercase().as_str() {
        "allow" | "accept" => "allow",
        "deny" | "drop" => "deny",
        "pass" => "pass",
        "off" => "off",
        _ => return Err(format!("invalid action {:?}: use allow, deny or pass", cut(action, 64))),
    };
    let invalid = |advice: &str| Err(format!("invalid value {:?}: {advice}", cut(value, 100)));
    let (kind, value) = (kind.trim().to_lowercase(), value.trim());
    let is_all = value.eq_ignore_ascii_case("all");
    let list = value.split(',').map(str::trim).collect::<Vec<_>>().join(",");
    let condition = match kind.as_str() {
        _ if value.is_empty() => return invalid("a rule needs a value"),
        "path" if value.contains('?') => return invalid("? is not supported in paths"),
        "path" => {
            format!(" path /{}", value.trim_start_matches('/').replace(' ', "%20").replace(',', "%2C"))
        }
        "country" | "asn" if is_all => String::new(),
        "asn" if value.eq_ignore_ascii_case("as0") => String::new(),
        "ip" | "cidr" => format!(" net {list}"),
        "country" => format!(" country {}", list.to_uppercase()),
        "country_is_not" => format!(" country not {}", list.to_uppercase()),
        "asn" => format!(" asn {}", list.to_uppercase().replace("AS", "")),
        "method" => format!(" method {}", list.to_uppercase()),
        "region" => return Err("rules for regions are not supported: use a rule for each country".to_owned()),
        _ => {
            let known = "ip, cidr, path, country, country_is_not, asn or method";
            return Err(format!("invalid match {:?}: use {known}", cut(&kind, 64)));
        }
    };
    // Further words would be read as further conditions.
    if list.contains(|c: char| c.is_whitespace() && (c != ' ' || kind != "path")) {
        return invalid("write it without spaces");
    }
    let rule = format!("{action}{condition}");
    rule_to_store(&format!("1 {rule}")).map(|_| rule).map_err(|error| error.to_string())
}
