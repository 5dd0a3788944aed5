//! The section `[traefik]` of the configuration file.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
};

use pangolin_core::{HostName, model::is_traefik_name};
use pangolin_edge::traefik::TraefikLink;
use serde::{Deserialize, Serialize};

use crate::serving::traefik::TraefikConfig;

/// Default address of the listener for Traefik.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7445);
/// Most names in `traefik.hosts`. The edge compares each connection with all of them.
const HOSTS_MAX: usize = 1000;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TraefikSection {
    /// Absolute path of the directory that the file provider of [Traefik](traefik.md) on this host watches.
    directory: PathBuf,
    /// Where Traefik connects to the node, with mutual TLS.
    listen: Option<SocketAddr>,
    /// Name of Traefik's entry point for HTTPS.
    entry_point: Option<String>,
    /// Name of its entry point for plain HTTP. With `traefik.address`, there is no default.
    http_entry_point: Option<String>,
    /// Address of Traefik's entry point for HTTPS, to which the node passes connections. Set it if the node has port 443, or
    /// `edge.public_port` if Traefik has it.
    address: Option<SocketAddr>,
    /// Up to 1,000 names or wildcards that the node passes to Traefik, in addition to resources with middlewares.
    #[serde(default)]
    hosts: Vec<HostName>,
}

impl TraefikSection {
    /// Returns the section with all defaults.
    pub(super) fn of(config: &TraefikConfig) -> Self {
        let TraefikConfig { directory, entry_point, http_entry_point, link } = config.clone();
        let TraefikLink { listen, address, hosts, .. } = link;
        Self {
            directory,
            listen: Some(listen),
            entry_point: Some(entry_point),
            http_entry_point,
            address,
            hosts,
        }
    }

    /// `https` and `public_port` are the keys of `[edge]`. An error contains the key and the reason.
    pub(super) fn check(
        self,
        https: &[SocketAddr],
        public_port: Option<u16>,
    ) -> Result<TraefikConfig, (&'static str, String)> {
        let Self { directory, listen, entry_point, http_entry_point, address, hosts } = self;
        let refuse = |key, reason: &str| Err((key, reason.to_owned()));
        if !directory.is_absolute() {
            return refuse("traefik.directory", &format!("{directory:?} does not begin with /"));
        }
        let listen = listen.unwrap_or(LISTEN);
        for (key, at) in [("traefik.listen", Some(listen)), ("traefik.address", address)] {
            let Some(at) = at else { continue };
            if at.ip().is_unspecified() || at.port() == 0 {
                return refuse(key, &format!("nothing can connect to {at}: name one address and port"));
            }
            let is_same =
                |edge: &SocketAddr| *edge == at || edge.ip().is_unspecified() && edge.port() == at.port();
            if https.iter().any(is_same) {
                return refuse(key, &format!("edge.https already uses {at}: use another port"));
            }
        }
        for (key, name) in
            [("traefik.entry_point", &entry_point), ("traefik.http_entry_point", &http_entry_point)]
        {
            if let Some(name) = name.as_ref().filter(|name| !is_traefik_name(name)) {
                return refuse(key, &format!("invalid name {name:?}: use letters, digits, - _ ."));
            }
        }
        let http_entry_point = match address {
            None if public_port.is_none() => {
                return refuse(
                    "traefik.address",
                    "set it if the node has port 443, or set edge.public_port if Traefik has it",
                );
            }
            None if !hosts.is_empty() => {
                return refuse("traefik.hosts", "without traefik.address, Traefik already gets all names");
            }
            None => Some(http_entry_point.unwrap_or_else(|| "web".to_owned())),
            Some(address) if address == listen => {
                return refuse(
                    "traefik.address",
                    &format!("traefik.listen already uses {address}: use another port"),
                );
            }
            Some(_) => http_entry_point,
        };
        if hosts.len() > HOSTS_MAX {
            return refuse("traefik.hosts", &format!("{} names; {HOSTS_MAX} are allowed", hosts.len()));
        }
        let public_port = public_port.or_else(|| https.first().map(SocketAddr::port)).unwrap_or(443);
        Ok(TraefikConfig {
            directory,
            entry_point: entry_point.unwrap_or_else(|| "websecure".to_owned()),
            http_entry_point,
            link: TraefikLink { listen, address, hosts, public_port },
        })
    }
}

#[test]
fn contradictions_are_refused_and_defaults_can_be_saved() {
    let https = ["192.0.2.1:443".parse().expect("an address")];
    for (keys, public_port, expected) in [
        ("", Some(443), None),
        ("address = '127.0.0.1:8443'\nhosts = ['*.example.com']", None, None),
        ("", None, Some("traefik.address")),
        ("address = '192.0.2.1:443'", None, Some("traefik.address")),
        ("address = '127.0.0.1:7445'", None, Some("traefik.address")),
        ("hosts = ['example.com']", Some(443), Some("traefik.hosts")),
        ("listen = '0.0.0.0:7445'", Some(443), Some("traefik.listen")),
        ("entry_point = '{{ env }}'", Some(443), Some("traefik.entry_point")),
    ] {
        let section: TraefikSection = toml::from_str(&format!("directory = '/a'\n{keys}")).expect(keys);
        let checked = section.check(&https, public_port);
        assert_eq!(checked.as_ref().err().map(|(key, _)| *key), expected, "{keys}");
        if let Ok(config) = checked {
            assert_eq!(TraefikSection::of(&config).check(&https, public_port), Ok(config));
        }
    }
}
