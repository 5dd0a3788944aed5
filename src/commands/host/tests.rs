//! Names, addresses and configurations of new hosts.

use super::*;

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

fn slug(text: &str) -> Slug {
    text.parse().expect("a name")
}

#[test]
fn a_node_has_a_unique_name_from_its_host() {
    let taken = ["debian", "debian-2", "n1"].map(slug);
    for (host, taken, name) in [
        ("web1.example.com\n", &[][..], Some("web1")),
        ("Web_1", &[], Some("web-1")),
        ("ip-10-0-0-5", &taken, Some("ip-10-0-0-5")),
        ("debian", &taken, Some("debian-3")),
        ("localhost.localdomain", &[], Some("node")),
        ("", &[], None),
        ("ü", &[], None),
    ] {
        assert_eq!(free_name(host, taken), name.map(slug), "{host:?}");
    }
    let long = "a".repeat(40);
    let first = free_name(&long, &[]).expect("a name");
    assert_eq!(free_name(&long, &[first]).expect("a name").as_str(), format!("{}-2", "a".repeat(30)));
}

#[test]
fn a_public_address_is_preferred_to_a_private_one() {
    for (own, seen, expected) in [
        (Some("203.0.113.7"), Some("198.51.100.1"), Some("203.0.113.7")),
        (Some("10.0.0.5"), Some("198.51.100.1"), Some("198.51.100.1")),
        (Some("10.0.0.5"), Some("10.0.0.1"), Some("10.0.0.5")),
        (Some("10.0.0.5"), None, Some("10.0.0.5")),
        (None, Some("10.0.0.5"), Some("10.0.0.5")),
        (None, None, None),
    ] {
        assert_eq!(probable_address(own.map(ip), seen.map(ip)), expected.map(ip), "{own:?} {seen:?}");
    }
}

#[test]
fn a_new_configuration_contains_the_options() {
    let path = Path::new("pangolin.toml");
    let one = ip("203.0.113.7");
    let two = ip("2001:db8::7");
    let text = file(&slug("n1"), &[one], None, Some(two));
    assert!(text.contains("[\"203.0.113.7\", \"2001:db8::7\"]"), "{text}");
    let config = Config::parse(&text, path).expect("valid");
    assert_eq!((config.name, config.public_addresses, config.region), (slug("n1"), vec![one], None));
    let text = file(&slug("n1"), &[one, two], Some(&slug("eu")), Some(two));
    let config = Config::parse(&text, path).expect("valid");
    assert_eq!((config.public_addresses, config.region), (vec![one, two], Some(slug("eu"))));
}

#[test]
fn an_option_selects_the_tunnel_backend() {
    use pangolin_tunnel::BackendChoice::{Auto, InProcess, Kernel, Tun};
    let args = |backend: &str| HostArgs { tunnel_backend: Some(backend.into()), ..HostArgs::default() };
    let without = file(&slug("n1"), &[ip("203.0.113.7")], None, None);
    for (name, backend) in [("auto", Auto), ("kernel", Kernel), ("tun", Tun), ("in-process", InProcess)] {
        let text = without.clone() + &tunnel_section(&args(name));
        assert_eq!(Config::parse(&text, Path::new("pangolin.toml")).expect("valid").tunnel_backend, backend);
        assert_eq!(difference(&text, &args(name)), None);
        assert_eq!(difference(&text, &args("tun")).is_none(), backend == Tun, "{name}");
        assert_eq!(difference(&without, &args(name)).is_none(), backend == Auto, "{name}");
    }
}

#[test]
fn errors_name_the_line_that_contradicts_an_option() {
    let text = file(&slug("n1"), &[ip("203.0.113.7")], Some(&slug("eu")), None);
    let line = |key: &str| 1 + text.lines().position(|line| line.starts_with(key)).expect("a line");
    let none = HostArgs::default();
    let name = |name: &str| HostArgs { name: Some(slug(name)), ..none.clone() };
    let address = |address: &str| HostArgs { addresses: vec![ip(address)], ..none.clone() };
    let region = |region: &str| HostArgs { region: Some(slug(region)), ..none.clone() };
    for args in [&none, &name("n1"), &address("203.0.113.7"), &region("eu")] {
        assert_eq!(difference(&text, args), None, "{args:?}");
    }
    for (args, key) in
        [(name("n2"), "name"), (address("203.0.113.8"), "public_addresses"), (region("us"), "region")]
    {
        let found = difference(&text, &args).expect("a difference");
        assert!(found.contains(&format!("line {}: ", line(key))), "{args:?}: {found}");
    }
    let without = text.replace("region = \"eu\"", "");
    assert!(difference(&without, &region("eu")).is_some_and(|found| found.contains("names no region")));
}

#[test]
fn a_node_behind_a_web_server_has_only_local_http_ports() {
    let text = file(&slug("n1"), &[ip("203.0.113.7")], None, None) + BEHIND_WEB_SERVER;
    let config = Config::parse(&text, Path::new("pangolin.toml")).expect("valid");
    assert!(config.https.iter().chain(&config.http).all(|address| address.ip().is_loopback()));
    assert_eq!(config.public_port, Some(443));
}

#[test]
fn new_nodes_use_http3_unless_they_are_behind_a_web_server() {
    for behind_web_server in [false, true] {
        let name = Some(slug("n1"));
        let addresses = vec![ip("127.0.0.1")];
        let args = HostArgs { name, addresses, behind_web_server, ..HostArgs::default() };
        let host = Host::new(Path::new("pangolin.toml"), &args, None, &[]).expect("a configuration");
        assert_eq!(host.config.http3, !behind_web_server);
    }
}

#[test]
fn only_a_new_configuration_gets_the_timing_for_distant_nodes() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("pangolin.toml");
    let args = HostArgs { name: Some(slug("n2")), addresses: vec![ip("127.0.0.1")], ..HostArgs::default() };
    let mut host = Host::new(&path, &args, None, &[]).expect("a host");
    assert_eq!(host.config.timing, None);
    assert!(host.add_wan_timing());
    host.write().expect("written").keep();
    let mut existing = Host::existing(&path, &args).expect("valid").expect("a file");
    assert_eq!(existing.config.timing, Some(TimingChoice::Wan));
    assert!(!existing.add_wan_timing());
}
