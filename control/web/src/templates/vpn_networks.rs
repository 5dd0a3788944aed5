//! What people see of the networks that they reach through the VPN, and the page after a profile was completed.

use maud::{Markup, html};

use super::{layout::page, parts::copy};
use crate::accounts::DEVICES;

/// Most networks in the list. Administrators have access to all, which can be thousands.
const NETWORKS_MAX: usize = 100;

/// A network to which the person has access.
pub(crate) struct ReachableNetwork {
    pub(crate) name: String,
    /// Such as `10.0.0.0/24`.
    pub(crate) addresses: String,
    /// The name of one of its addresses.
    pub(crate) example_name: String,
    /// Whether profiles can route its addresses. Otherwise, only its names work.
    pub(crate) is_routed: bool,
}

/// Lists the networks, and explains how names and addresses differ.
pub(super) fn list(networks: &[ReachableNetwork]) -> Markup {
    html! {
        ul { @for network in networks.iter().take(NETWORKS_MAX) { li { div {
            (network.name)
            small { (network.addresses) @if !network.is_routed { ", only by name" } }
            small { "For example: " (network.example_name) }
        } } } }
        @if networks.len() > NETWORKS_MAX { p { "This list shows only the first " (NETWORKS_MAX) " networks." } }
        p { "Each address has a name like the example. Names fail over to another gateway, so prefer them." }
        @if networks.iter().any(|network| network.is_routed) {
            p { "Addresses use one gateway for each profile, and stop working while this gateway is down." }
            p {
                "If a device is in a network with these addresses, it can send its local traffic through the VPN."
                " Turn the tunnel off there, or create a profile with only names."
            }
        }
    }
}

/// The peer of a profile that carries the addresses of networks.
pub(crate) struct RoutingPeer<'a> {
    pub(crate) endpoint: &'a str,
    /// In Base64, as the app shows it.
    pub(crate) public_key: String,
    /// The complete value of `AllowedIPs`.
    pub(crate) allowed: String,
}

/// Returns the page that says what to change in the WireGuard app. Without a peer, the whole file must be replaced. The
/// configuration has no private key.
pub(crate) fn changes(device: &str, peer: Option<&RoutingPeer<'_>>, configuration: &str) -> String {
    let title = format!("Update {device} in WireGuard");
    let content = html! { .profile {
        h1 { (title) }
        p { "The device keeps its key. Open its tunnel in the WireGuard app, and choose Edit." }
        @if let Some(peer) = peer {
            p {
                "Find the peer with the endpoint " code { (peer.endpoint) } " and the public key " code { (peer.public_key) }
                ". Replace its " b { "AllowedIPs" } " with:"
            }
            (copy(&peer.allowed, None))
            p { "Then save the tunnel, and turn it off and on." }
            details {
                summary { "Show the whole file" }
                p { "Keep your own line " code { "PrivateKey" } ". The server does not store this key." }
                pre { (configuration) }
            }
        } @else {
            p { "Keep your own line " code { "PrivateKey" } ", and replace all other settings with these:" }
            (copy(configuration, None))
            p { "Then save the tunnel, and turn it off and on." }
        }
        a .button href=(DEVICES) { "Done" }
    } };
    page(&title, &content)
}

#[test]
fn names_of_networks_and_devices_stay_text() {
    let evil = "\"><img src=x>&";
    let text = || evil.to_owned();
    let network = ReachableNetwork { name: text(), addresses: text(), example_name: text(), is_routed: true };
    let peer = RoutingPeer { endpoint: evil, public_key: text(), allowed: text() };
    for page in [list(&[network]).0, changes(evil, Some(&peer), evil), changes(evil, None, evil)] {
        assert!(page.contains("&lt;img src=x&gt;") && !page.contains("<img src=x"), "{page}");
    }
}
