//! The address of an application, such as `http://10.0.0.5:8080`.

use std::{fmt, net::Ipv6Addr};

use pangolin_core::{
    InvalidValue,
    model::record::Method,
    values::{typed::target_address, url_host},
};

use crate::Target;

/// Where an application is, as seen from its site.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Protocol of the connection to it.
    pub method: Method,
    /// Host name or IP address.
    pub host: String,
    /// Its port.
    pub port: u16,
}

impl From<&Target> for Address {
    fn from(target: &Target) -> Self {
        Self { method: target.method, host: target.ip.clone(), port: target.port }
    }
}

impl Address {
    /// Parses an address as people type it. It can also begin with `tcp://` or `udp://`.
    ///
    /// # Errors
    /// A text that says what to write instead.
    pub fn with_any_method(text: &str) -> Result<Self, InvalidValue> {
        Self::with_usual_scheme(text, "http")
    }

    /// The same, with the scheme for an address that has none.
    ///
    /// # Errors
    /// A text that says what to write instead.
    pub fn with_usual_scheme(text: &str, usual: &str) -> Result<Self, InvalidValue> {
        let text = text.trim();
        let (scheme, rest) = text.split_once("://").unwrap_or((usual, text));
        let (method, usual_port) = match scheme.to_lowercase().as_str() {
            "http" => (Method::Http, Some(80)),
            "https" => (Method::Https, Some(443)),
            "h2c" => (Method::H2c, Some(80)),
            "tcp" => (Method::Tcp, None),
            "udp" => (Method::Udp, None),
            "ws" => return Err(InvalidValue::new("use http:// instead of ws://: it includes WebSockets")),
            "wss" => return Err(InvalidValue::new("use https:// instead of wss://: it includes WebSockets")),
            _ => {
                return Err(InvalidValue::new(format!(
                    "unknown scheme {scheme:?}: use http://, https://, h2c://, tcp:// or udp://"
                )));
            }
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(InvalidValue::new("remove the user name and the password: visitors enter them"));
        }
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if authority.parse::<Ipv6Addr>().is_err() && !authority.ends_with(']') => {
                let number = port.parse().ok().filter(|port| *port > 0);
                (
                    host,
                    number
                        .ok_or_else(|| InvalidValue::new(format!("invalid port {port:?}: use 1 to 65535")))?,
                )
            }
            _ => (
                authority,
                usual_port.ok_or_else(|| {
                    InvalidValue::new(format!("the port is missing: use {scheme}://HOST:PORT"))
                })?,
            ),
        };
        if host.is_empty() || (text == host && host.bytes().all(|b| b.is_ascii_digit())) {
            let port = if host.is_empty() { port.to_string() } else { host.to_owned() };
            return Err(InvalidValue::new(format!(
                "the host is missing: use http://10.0.0.5:{port}, or http://127.0.0.1:{port} for the host of the connector"
            )));
        }
        let address = Self {
            method,
            host: target_address(host).map_err(|error| InvalidValue::new(error.to_string()))?,
            port,
        };
        if ["0.0.0.0", "::"].contains(&address.host.as_str()) {
            return Err(InvalidValue::new(format!(
                "{host} means every address of a host: use one of them, or 127.0.0.1 for the host of the connector"
            )));
        }
        if !["", "/"].contains(&path) {
            return Err(InvalidValue::new(format!(
                "use {address}, without {path}: the application receives the paths that visitors request"
            )));
        }
        Ok(address)
    }

    /// Returns whether it is that of a web application.
    #[must_use]
    pub fn is_web(&self) -> bool {
        !matches!(self.method, Method::Tcp | Method::Udp)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.method {
            Method::Http => "http",
            Method::Https => "https",
            Method::H2c => "h2c",
            Method::Tcp => "tcp",
            Method::Udp => "udp",
        };
        write!(f, "{scheme}://{}:{}", url_host(&self.host), self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_other_services_need_a_port() {
        let read = |text| Address::with_any_method(text).map(|address| address.to_string());
        assert_eq!(read("UDP://[fd00::5]:53").as_deref(), Ok("udp://[fd00::5]:53"));
        assert_eq!(read("tcp://db"), Err(InvalidValue::new("the port is missing: use tcp://HOST:PORT")));
    }

    #[test]
    fn addresses_are_read_as_people_write_them_or_the_error_says_what_to_write() {
        for (text, expected) in [
            ("http://10.0.0.5:8080", Ok("http://10.0.0.5:8080")),
            (" HTTP://10.0.0.5:8080/ ", Ok("http://10.0.0.5:8080")),
            ("10.0.0.5:8080", Ok("http://10.0.0.5:8080")),
            ("nas", Ok("http://nas:80")),
            ("https://nas.lan", Ok("https://nas.lan:443")),
            ("h2c://[fd00::5]:50051", Ok("h2c://[fd00::5]:50051")),
            ("http://[fd00::5]", Ok("http://[fd00::5]:80")),
            ("fd00::5", Ok("http://[fd00::5]:80")),
            ("localhost:3000", Ok("http://localhost:3000")),
            ("", Err("the host is missing")),
            (":8080", Err("http://10.0.0.5:8080")),
            ("8080", Err("http://10.0.0.5:8080")),
            ("http://10.0.0.5:0", Err("invalid port \"0\"")),
            ("http://10.0.0.5:808O", Err("invalid port \"808O\": use 1 to 65535")),
            ("http://10.0.0.500", Err("four numbers from 0 to 255")),
            ("http://0.0.0.0:8080", Err("127.0.0.1")),
            ("http://10.0.0.5:8080/wiki", Err("use http://10.0.0.5:8080, without /wiki")),
            ("http://me:secret@10.0.0.5", Err("remove the user name")),
            ("wss://10.0.0.5", Err("use https:// instead of wss://")),
            ("ftp://10.0.0.5", Err("unknown scheme \"ftp\"")),
            ("http://a b", Err("neither an IP address nor a host name")),
        ] {
            let found = Address::with_any_method(text);
            match (&found, expected) {
                (Ok(address), Ok(expected)) => assert_eq!(address.to_string(), expected, "{text:?}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{text:?}: {error}"),
                _ => panic!("{text:?}: {found:?}"),
            }
        }
    }
}
