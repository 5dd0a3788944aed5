//! Short forms: the URL of a target, and rules without numbers.

use serde_json::Value;

use crate::{model::record::Method, values::cut};

/// Returns the method, the address and the port in the URL of a target.
pub(super) fn split_url(url: &str) -> Result<(Value, &str, u16), String> {
    let invalid = |advice: &str| format!("invalid url {:?}: {advice}", cut(url, 300));
    if url.contains('@') {
        // The value is not shown, because it might contain a password.
        return Err("invalid url: remove the user name and the password".to_owned());
    }
    let (scheme, rest) =
        url.trim().split_once("://").ok_or_else(|| invalid("use a form such as http://10.0.0.5:8080"))?;
    let scheme = Value::from(scheme.to_lowercase());
    let method: Method = serde_json::from_value(scheme.clone())
        .map_err(|_| invalid("begin it with http, https, h2c, tcp or udp"))?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.contains(['/', '?', '#']) {
        return Err(invalid("remove the path, and use the fields path and rewrite_path"));
    }
    let (address, port) = match (rest.rsplit_once(':').filter(|_| !rest.ends_with(']')), method) {
        (Some((address, port)), _) => {
            (address, port.parse().map_err(|_| invalid("use a port from 1 to 65535"))?)
        }
        (None, Method::Http | Method::H2c) => (rest, 80),
        (None, Method::Https) => (rest, 443),
        (None, Method::Tcp | Method::Udp) => return Err(invalid("add a port")),
    };
    match address.strip_prefix('[').and_then(|address| address.strip_suffix(']')) {
        None if address.contains(':') => Err(invalid("put an IPv6 address in brackets")),
        inner => Ok((scheme, inner.unwrap_or(address), port)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::rules::number_rules;

    #[test]
    fn urls_are_split() {
        for (url, expected) in [
            ("http://10.0.0.5:8080", Ok(("http", "10.0.0.5", 8080))),
            (" HTTPS://wiki.lan/", Ok(("https", "wiki.lan", 443))),
            ("h2c://[fd00::1]", Ok(("h2c", "fd00::1", 80))),
            ("udp://[fd00::1]:53", Ok(("udp", "fd00::1", 53))),
            ("tcp://db", Err("add a port")),
            ("10.0.0.5:80", Err("a form such as")),
            ("ftp://db", Err("begin it with")),
            ("http://db:808O", Err("1 to 65535")),
            ("http://db/app", Err("rewrite_path")),
            ("http://fd00::1", Err("brackets")),
            ("http://ada:secret@db", Err("invalid url: remove")),
        ] {
            match (split_url(url), expected) {
                (Ok(found), Ok((scheme, address, port))) => assert_eq!(found, (scheme.into(), address, port)),
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (found, _) => panic!("{url}: {found:?}"),
            }
        }
    }

    #[test]
    fn rules_keep_their_numbers_if_the_order_allows_it() {
        let [a, b, c] = ["deny path /a", "deny path /b", "deny path /c"];
        for (stored, rules, expected) in [
            (&[][..], &[a, b][..], &[10, 20][..]),
            (&[(0, a), (7, b)], &[a, b, c], &[0, 7, 17]),
            (&[(10, a), (20, b)], &[c, a, b], &[5, 10, 20]),
            (&[(10, a), (20, b)], &[b, a], &[20, 30]),
            (&[(1, a), (2, b)], &[a, c, b], &[1, 11, 21]),
            (&[(10, a), (20, a)], &[a, a], &[10, 20]),
        ] {
            let stored: Vec<String> =
                stored.iter().map(|(number, rule)| format!("{number} {rule}")).collect();
            let expected: Vec<String> =
                expected.iter().zip(rules).map(|(number, rule)| format!("{number} {rule}")).collect();
            assert_eq!(number_rules(rules, &stored), expected);
            assert_eq!(number_rules(rules, &expected), expected);
        }
    }
}
