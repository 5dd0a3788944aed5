//! `pangolinctl mail`: the server through which the cluster sends mail.

use clap::Subcommand;
use pangolin_core::values::credentials::Service;
use pangolin_wire::endpoints::PutMailServer;

use crate::{failure::Failure, operations::Declared, secret, session::Session};

const CLIENT_SECRET: &str = "oauth.clientSecret";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Set(Declared<PutMailServer>),
}

pub(crate) async fn run(
    session: &Session,
    Verb::Set(Declared { mut call, .. }): Verb,
) -> Result<(), Failure> {
    let (host, port) = server(call.typed("host").unwrap_or_default())?;
    call.set("host", host);
    if let Some(port) = port {
        if call.typed("port").is_some() {
            return Err(Failure::usage("two ports: use HOST:PORT or --port, not both"));
        }
        call.set("port", port);
    }
    if call.typed("oauth.tokenUrl").is_some() && call.typed(CLIENT_SECRET).is_none() {
        let text = secret::choose("client secret", None, "--client-secret-file")?;
        call.set(CLIENT_SECRET, secret::token_in(Service::MAIL_CLIENT, &text)?);
    }
    call.run(session).await
}

/// Reads `HOST[:PORT]`.
fn server(text: &str) -> Result<(String, Option<u16>), Failure> {
    let text = text.trim();
    let invalid = || {
        Failure::usage(format!("invalid server {text:?}: use HOST or HOST:PORT, such as smtp.example.com"))
    };
    let (host, port) = match text.rsplit_once(':') {
        // An IPv6 address without a port.
        Some(_) if text.parse::<std::net::Ipv6Addr>().is_ok() => (text, None),
        Some((host, port)) => (host, Some(port.parse::<u16>().map_err(|_| invalid())?)),
        None => (text, None),
    };
    if host.is_empty() || host.contains(['/', '@', ' ']) {
        return Err(invalid());
    }
    Ok((host.trim_start_matches('[').trim_end_matches(']').to_owned(), port))
}

#[test]
fn a_server_is_a_host_with_an_optional_port() {
    for (text, expected) in [
        ("smtp.example.com", Some(("smtp.example.com", None))),
        ("smtp.example.com:465", Some(("smtp.example.com", Some(465)))),
        ("[fd00::1]:25", Some(("fd00::1", Some(25)))),
        ("fd00::1", Some(("fd00::1", None))),
        ("smtp://smtp.example.com", None),
        ("smtp.example.com:smtp", None),
        ("", None),
    ] {
        let read = server(text).ok();
        assert_eq!(read.as_ref().map(|(host, port)| (host.as_str(), *port)), expected, "{text}");
    }
}
