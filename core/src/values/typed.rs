//! Parses names and addresses as users type or copy them.
//!
//! Unambiguous input is accepted. Otherwise, the error contains the text to write instead.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use crate::values::{HOST_NAME_MAX, HOST_RULE, HostName, NameError, Slug};

const HOST: &str = "host name";

fn invalid(kind: &'static str, text: &str, reason: String) -> NameError {
    let name = text.chars().take(HOST_NAME_MAX).flat_map(char::escape_debug).collect();
    NameError::Invalid { kind, name, reason }
}

/// Parts of a URL as in a browser. All of them are optional.
#[derive(Debug, PartialEq, Eq)]
struct Parts<'a> {
    /// Scheme without `://`.
    scheme: &'a str,
    host: &'a str,
    /// Port without the colon.
    port: &'a str,
    /// Path, query and fragment, with the first slash.
    path: &'a str,
}

impl<'a> Parts<'a> {
    fn of(text: &'a str) -> Self {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let (host, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (host, port) = match host.rsplit_once(':') {
            // An IPv6 address contains colons.
            Some((host, port))
                if port.bytes().all(|b| b.is_ascii_digit())
                    && (!host.contains(':') || host.ends_with(']')) =>
            {
                (host, port)
            }
            _ => (host, ""),
        };
        Self { scheme, host, port, path }
    }

    /// Returns the text after the host: `:443`, `/start`. A single slash is ignored.
    fn excess(&self) -> String {
        let port = if self.port.is_empty() { String::new() } else { format!(":{}", self.port) };
        if self.path == "/" { port } else { port + self.path }
    }
}

/// Returns the name in the ASCII form of DNS: `bücher.example` becomes `xn--bcher-kva.example` (RFC 5890).
fn to_ascii(host: &str) -> Result<HostName, NameError> {
    // A character has at most four bytes.
    if host.is_ascii() || host.len() > 4 * HOST_NAME_MAX {
        return host.parse();
    }
    idna::domain_to_ascii(host).map_err(|_| invalid(HOST, host, HOST_RULE.to_owned()))?.parse()
}

/// Returns what to write instead of the invalid host name `text`, if it contains a valid one.
pub(crate) fn host_advice(text: &str) -> Option<String> {
    let parts = Parts::of(text);
    if parts.host == text && text.is_ascii() {
        return None;
    }
    let name = to_ascii(parts.host).ok()?;
    let excess = parts.excess();
    Some(if excess.is_empty() { format!("write {name}") } else { format!("write {name}, without {excess}") })
}

/// Parses the host name of a new object. Accepts surrounding spaces, upper case, other alphabets, and the URL of a
/// website (`https://wiki.example.com/`).
///
/// # Errors
/// It is not a single host name, or it has a port or path, which would have no effect.
pub fn host_name(text: &str) -> Result<HostName, NameError> {
    let parts = Parts::of(text);
    if parts.excess().is_empty() {
        return to_ascii(parts.host);
    }
    text.trim().parse()
}

/// Parses a URL that a visitor has opened, and returns its host. Port and path are ignored.
///
/// # Errors
/// It contains no host name.
pub fn visited_host(text: &str) -> Result<HostName, NameError> {
    to_ascii(Parts::of(text).host)
}

/// Returns whether a name looks like an IPv4 address, valid or not. No top-level domain is a number (RFC 3696 §2).
fn is_numeric(name: &HostName) -> bool {
    let last = name.as_str().rsplit('.').next().unwrap_or_default();
    last.bytes().all(|b| b.is_ascii_digit())
}

/// Parses the IP address or host name of a target. Accepts surrounding spaces, and the brackets of an IPv6 address.
///
/// # Errors
/// It is neither, or has a scheme, port or path, which are separate options of a target.
pub fn target_address(text: &str) -> Result<String, NameError> {
    const KIND: &str = "target address";
    let parts = Parts::of(text);
    let host = parts.host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(parts.host);
    let address = match (host.parse::<IpAddr>(), to_ascii(host)) {
        (Ok(address), _) => address.to_string(),
        (_, Ok(name)) if is_numeric(&name) => {
            let reason = "an IPv4 address has four numbers from 0 to 255, without leading zeros";
            return Err(invalid(KIND, text, reason.to_owned()));
        }
        (_, Ok(name)) if !name.is_wildcard() => {
            if host.is_ascii() {
                host.to_owned()
            } else {
                name.to_string()
            }
        }
        _ => return Err(invalid(KIND, text, "it is neither an IP address nor a host name".to_owned())),
    };
    let separate: Vec<String> = [("method", parts.scheme), ("port", parts.port)]
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(what, value)| format!("the {what} {value}"))
        .collect();
    let mut advice = format!("write {address}");
    if !["", "/"].contains(&parts.path) {
        advice.push_str(&format!(", without {}", parts.path));
    } else if separate.is_empty() {
        return Ok(address);
    }
    if !separate.is_empty() {
        advice.push_str(&format!(", and enter {} separately", separate.join(" and ")));
    }
    Err(invalid(KIND, text, advice))
}

/// Checks that a name can be a domain for resources.
///
/// # Errors
/// It is an IP address, a wildcard, or has only one label.
pub fn check_domain(name: &HostName) -> Result<(), NameError> {
    let reason = if is_numeric(name) {
        "it is an IP address: use a name, such as lab.example.com".to_owned()
    } else if name.is_wildcard() {
        format!("use {}, which includes all names below it", name.as_str().trim_start_matches("*."))
    } else if name.parent().is_none() {
        format!("a domain has at least two labels: use a name such as {name}.example.com")
    } else {
        return Ok(());
    };
    Err(invalid("domain", name.as_str(), reason))
}

/// Parses the short name of an existing object. Accepts surrounding spaces and upper case.
///
/// # Errors
/// It has characters that short names can't have.
pub fn short_name(text: &str) -> Result<Slug, NameError> {
    text.trim().to_lowercase().parse()
}

/// Checks the short name of a new site or resource.
///
/// # Errors
/// It has only digits, so commands would interpret it as an ID.
pub fn check_short_name(what: &str, name: &Slug) -> Result<(), NameError> {
    if !name.is_number() {
        return Ok(());
    }
    Err(invalid("short name", name.as_str(), format!("a number is an id: use a name such as {what}-{name}")))
}

/// Parses a mail address. Accepts surrounding spaces.
///
/// # Errors
/// It is not a valid mail address.
pub fn mail_address(text: &str) -> Result<String, NameError> {
    let address = text.trim();
    let reason = match address.rsplit_once('@') {
        _ if address.contains(char::is_whitespace) => "it contains a space",
        Some((local, host)) if !local.is_empty() && to_ascii(host).is_ok() => return Ok(address.to_owned()),
        _ => "use a form such as ada@example.com",
    };
    Err(invalid("mail address", text, reason.to_owned()))
}

/// Parses a network such as `203.0.113.0/24`. A single address is a network, too.
///
/// # Errors
/// It is neither a network nor an address.
pub fn network(text: &str) -> Result<IpNet, NameError> {
    let text = text.trim();
    let address = text.parse::<IpAddr>().map(IpNet::from);
    text.parse().or(address).map_err(|_| {
        let reason = "use an address such as 203.0.113.7, or a network such as 203.0.113.0/24";
        invalid("network", text, reason.to_owned())
    })
}

/// Parses the address of a server. `port` is the default port.
///
/// # Errors
/// It is not an IP address, with or without a port.
pub fn server(text: &str, port: u16) -> Result<SocketAddr, NameError> {
    let text = text.trim();
    let address = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    text.parse().or(address.map(|ip| SocketAddr::new(ip, port))).map_err(|_| {
        let reason = format!("use an IP address such as 203.0.113.7 or 203.0.113.7:{port}");
        invalid("server address", text, reason)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the results with the expected ones. A text that starts with `!` must be part of the error.
    fn check<T: ToString>(read: impl Fn(&str) -> Result<T, NameError>, cases: &[(&str, &str)]) {
        for (text, expected) in cases {
            match (read(text), expected.strip_prefix('!')) {
                (Ok(value), None) => assert_eq!(value.to_string(), *expected, "{text:?}"),
                (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{text:?}: {error}"),
                (Ok(value), Some(_)) => panic!("{text:?} was accepted as {}", value.to_string()),
                (Err(error), None) => panic!("{text:?}: {error}"),
            }
        }
    }

    #[test]
    fn copied_host_names_are_accepted() {
        check(
            host_name,
            &[
                (" t1.demo.test ", "t1.demo.test"),
                ("\u{a0}T1.Demo.Test.\t", "t1.demo.test"),
                ("https://t2.demo.test/", "t2.demo.test"),
                ("HTTP://t2.demo.test", "t2.demo.test"),
                ("bücher.demo.test", "xn--bcher-kva.demo.test"),
                ("*.Bücher.demo.test", "*.xn--bcher-kva.demo.test"),
                ("_dmarc.demo.test", "_dmarc.demo.test"),
                ("t3.demo.test:443", "!write t3.demo.test, without :443"),
                ("https://t3.demo.test:8443/start?a=1", "!write t3.demo.test, without :8443/start?a=1"),
                ("a b.demo.test", "!labels are"),
                ("", "!cannot be empty"),
                ("https://", "!cannot be empty"),
                ("-a.test", "!labels are"),
            ],
        );
        check(visited_host, &[("https://T.demo.test:8443/start?a=1#b", "t.demo.test"), ("wiki", "wiki")]);
    }

    #[test]
    fn errors_contain_the_valid_name() {
        check(
            |text| text.parse::<HostName>(),
            &[
                ("bücher.demo.test", "!write xn--bcher-kva.demo.test"),
                (" t1.demo.test", "!write t1.demo.test"),
                ("https://t2.demo.test/", "!write t2.demo.test"),
                ("t3.demo.test:443", "!write t3.demo.test, without :443"),
                ("a..b", "!labels are"),
            ],
        );
    }

    #[test]
    fn targets_are_addresses_or_names() {
        check(
            target_address,
            &[
                (" 127.0.0.1", "127.0.0.1"),
                ("[::1]", "::1"),
                ("fd00::5", "fd00::5"),
                ("NAS.local", "NAS.local"),
                ("büro.lan", "xn--bro-hoa.lan"),
                ("10.0.0.300", "!four numbers from 0 to 255"),
                ("10.0.0", "!four numbers from 0 to 255"),
                ("8080", "!four numbers"),
                ("127.0.0.1:18080", "!write 127.0.0.1, and enter the port 18080 separately"),
                ("[::1]:80", "!write ::1, and enter the port 80 separately"),
                (
                    "http://127.0.0.1:18080/",
                    "!write 127.0.0.1, and enter the method http and the port 18080 separately",
                ),
                ("nas.lan/photos", "!write nas.lan, without /photos"),
                ("a b", "!neither an IP address nor a host name"),
                ("*.lan", "!neither an IP address nor a host name"),
                ("", "!neither"),
            ],
        );
    }

    #[test]
    fn values_that_cannot_work_are_rejected() {
        let domain = |text: &str| {
            let name: HostName = text.parse()?;
            check_domain(&name).map(|()| name)
        };
        check(
            domain,
            &[
                ("example.com", "example.com"),
                ("192.0.2.1", "!IP address"),
                ("lab", "!at least two labels"),
                ("*.example.com", "!use example.com"),
            ],
        );
        check(
            mail_address,
            &[
                (" ada@example.com ", "ada@example.com"),
                ("ada@bücher.example", "ada@bücher.example"),
                ("a b@example.com", "!space"),
                ("ada", "!such as"),
                ("@example.com", "!such as"),
                ("ada@exa_mple..com", "!such as"),
            ],
        );
    }

    #[test]
    fn short_names_ignore_case_and_surrounding_spaces() {
        check(short_name, &[(" Home-Lab ", "home-lab"), ("7", "7"), ("my lab", "!for example my-lab")]);
    }

    #[test]
    fn a_single_address_is_a_valid_network_and_server() {
        check(
            network,
            &[
                ("203.0.113.7", "203.0.113.7/32"),
                ("fd00::1", "fd00::1/128"),
                (" 10.0.0.0/8", "10.0.0.0/8"),
                ("10.0.0.0/99", "!such as"),
            ],
        );
        check(
            |text| server(text, 53),
            &[
                ("127.0.0.99", "127.0.0.99:53"),
                ("127.0.0.99:5353", "127.0.0.99:5353"),
                ("::1", "[::1]:53"),
                ("[::1]", "[::1]:53"),
                ("ns.example.com", "!such as"),
            ],
        );
    }
}
