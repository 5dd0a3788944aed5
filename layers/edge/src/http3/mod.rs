//! HTTP/3 for visitors (RFC 9114), on the UDP ports with the addresses of HTTPS.
//!
//! Its requests get the same answers as those over TCP. It is optional: whenever a handshake fails, browsers use TCP.

mod body;
mod connection;
mod frames;
mod listener;
mod request;
mod send_window;
mod streams;
mod tls;

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use arc_swap::ArcSwap;
use aws_lc_rs::hmac;
use http::{HeaderMap, HeaderValue, Response, header};
pub(crate) use listener::{listen, listen_on_floating};
use pangolin_core::{ResourceId, model::traffic::PortKind};
use tokio::net::TcpStream;

use crate::{connection_auth::is_offer, context::EdgeContext, request::Host};

/// Browsers try HTTP/3 for an hour after the last response, so they soon notice when it is turned off.
const ALT_SVC: HeaderValue = HeaderValue::from_static("h3=\":443\"; ma=3600");

/// Addresses and state of HTTP/3. By default, it is off.
#[derive(Debug, Default)]
pub(crate) struct Http3 {
    /// Each address with the key of its stateless resets.
    addresses: Vec<(SocketAddr, hmac::Key)>,
    /// The same on all nodes. `None`: HTTP/3 is off.
    secret: Option<hmac::Key>,
    is_listening: AtomicBool,
    /// The resources that have offered Windows authentication since the start of the node.
    with_connection_auth: ArcSwap<imbl::OrdSet<ResourceId>>,
}

impl Http3 {
    /// Each listener gets its own key, or one could be used to reset the connections of another (RFC 9000 §21.11).
    pub(crate) fn new(addresses: &[SocketAddr], node: &str, secret: &[u8]) -> Self {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, secret);
        let with_key = |address: &SocketAddr| (*address, reset_key(&secret, &format!("{node} {address}")));
        Self { addresses: addresses.iter().map(with_key).collect(), secret: Some(secret), ..Self::default() }
    }

    /// Returns the key for a floating address. With it, a new holder resets the connections of the former one.
    fn floating_key(&self, address: SocketAddr) -> Option<hmac::Key> {
        Some(reset_key(self.secret.as_ref()?, &address.to_string()))
    }

    /// Returns whether all ports are bound, and accept connections.
    pub(crate) fn is_listening(&self) -> bool {
        self.is_listening.load(Relaxed)
    }

    /// Returns the ports that HTTP/3 uses unless they are published.
    pub(crate) fn ports(&self) -> impl Iterator<Item = PortKind> {
        self.addresses.iter().map(|(address, _)| PortKind::Udp(address.port()))
    }

    /// Announces HTTP/3 in a response (RFC 7838), unless a proxy is between the client and the edge. The field of a
    /// target is removed in both cases: it describes ports of the target, but browsers would use those of the node.
    pub(crate) fn announce(&self, response: &mut HeaderMap, host: &Host, is_direct: bool) {
        if !self.is_listening() {
            return;
        }
        match is_direct.then(|| alt_svc(host)).flatten() {
            Some(value) => response.insert(header::ALT_SVC, value),
            None => response.remove(header::ALT_SVC),
        };
    }

    /// Moves the visitors of a resource with Windows authentication to TCP before its handshake begins. Chromium does not repeat a
    /// request after `H3_VERSION_FALLBACK`. Another node might have announced HTTP/3, so this does not depend on this one.
    pub(crate) fn avoid_for_connection_auth<B>(&self, resource: ResourceId, response: &mut Response<B>) {
        if !self.with_connection_auth.load().contains(&resource) {
            if !is_offer(response) {
                return;
            }
            self.with_connection_auth.rcu(|known| known.update(resource));
        }
        response.headers_mut().insert(header::ALT_SVC, HeaderValue::from_static("clear"));
    }

    /// Replaces the announcement, so that browsers also forget earlier ones for this name (RFC 7838 §3).
    pub(crate) fn revoke_announcement(&self, response: &mut HeaderMap) {
        if self.is_listening() {
            response.insert(header::ALT_SVC, HeaderValue::from_static("clear"));
        }
    }
}

fn reset_key(secret: &hmac::Key, listener: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(secret, listener.as_bytes()).as_ref())
}

/// Returns the announcement of the port that the client has used. A router might forward it to another one.
fn alt_svc(host: &Host) -> Option<HeaderValue> {
    match host.port().to_str().ok()? {
        "443" => Some(ALT_SVC),
        port => HeaderValue::try_from(ALT_SVC.to_str().ok()?.replacen("443", port, 1)).ok(),
    }
}

/// Returns whether a TCP connection comes from a client that could also use HTTP/3, and not from a trusted proxy.
pub(crate) fn is_direct(context: &EdgeContext, socket: &TcpStream) -> bool {
    !context.http3.addresses.is_empty() && socket.peer_addr().is_ok_and(|peer| !is_proxy(context, peer))
}

fn is_proxy(context: &EdgeContext, peer: SocketAddr) -> bool {
    context.snapshot.load().proxies.source(peer.ip()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_announcement_replaces_that_of_a_target_while_the_edge_listens() {
        const OF_TARGET: &str = "h3=\":9\"";
        for (is_listening, is_direct, host, expected) in [
            (true, true, "a.example", Some("h3=\":443\"; ma=3600")),
            (true, true, "a.example:8443", Some("h3=\":8443\"; ma=3600")),
            (true, false, "a.example", None),
            (false, true, "a.example", Some(OF_TARGET)),
        ] {
            let http3 = Http3 { is_listening: is_listening.into(), ..Http3::default() };
            let mut fields = HeaderMap::from_iter([(header::ALT_SVC, HeaderValue::from_static(OF_TARGET))]);
            let host = Host { value: HeaderValue::from_static(host), name: String::new() };
            http3.announce(&mut fields, &host, is_direct);
            assert_eq!(fields.get(header::ALT_SVC).map(|value| value.to_str().expect("text")), expected);
        }
    }
}
