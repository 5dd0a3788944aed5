mod reference;

use std::time::Duration;

use pangolin_core::values::SLUG_MAX;

use super::*;

fn parse(text: &str) -> Result<Config, ConfigError> {
    Config::parse(text, Path::new("pangolin.toml"))
}

const MINIMAL: &str = "version = 1\n[node]\nname = \"n1\"\npublic_addresses = [\"192.0.2.1\"]\n";

#[test]
fn a_name_and_an_address_are_sufficient() {
    let config = parse(MINIMAL).expect("a configuration");
    assert_eq!(config.peer_advertise, "192.0.2.1:7420".parse().expect("an address"));
    assert_eq!(config.tunnel_endpoint, "192.0.2.1:51820");
    assert_eq!(config.https, ["192.0.2.1:443".parse().expect("an address")]);
    assert!(!config.http3);
}

#[test]
fn limits_of_the_edge_follow_its_connections_unless_they_are_set() {
    let limits = |keys: &str| {
        let limits = parse(&format!("{MINIMAL}[edge]\n{keys}")).ok()?.edge_limits;
        Some([
            limits.connections,
            limits.connections_per_address,
            limits.requests_per_target,
            limits.sessions_per_target,
        ])
    };
    assert_eq!(limits("connections = 8192"), Some([8192, 1024, 1024, 6144]));
    assert_eq!(limits("connections = 32000"), Some([32_000, 4000, 4000, 24_000]));
    let all =
        "connections = 9\nconnections_per_address = 8\nrequests_per_target = 7\nsessions_per_target = 6";
    assert_eq!(limits(all), Some([9, 8, 7, 6]));
    assert_eq!(limits("connections = 0"), None);
}

#[test]
fn the_budget_for_copies_is_in_mib_and_fits_the_host() {
    let budget = |keys: &str| Some(parse(&format!("{MINIMAL}[edge]\n{keys}")).ok()?.edge_limits.copy_budget);
    assert!(budget("").is_some_and(|bytes| bytes > 0));
    assert_eq!(budget("copies_mib = 3"), Some(3 << 20));
    assert_eq!(budget("copies_mib = 0"), Some(0));
    assert_eq!(budget("copies_mib = 4000000000"), None);
}

#[test]
fn timeouts_of_the_edge_are_seconds() {
    let config = parse(&format!("{MINIMAL}[edge]\nresponse_timeout = 7\n")).expect("a configuration");
    assert_eq!(config.edge_limits.response_timeout, Duration::from_secs(7));
    assert_eq!(config.edge_limits.request_timeout, Limits::default().request_timeout);
}

#[test]
fn delegations_are_watched_unless_all_addresses_are_loopback() {
    let local = MINIMAL.replace("192.0.2.1", "127.0.0.1");
    for (text, keys, is_watched) in [
        (MINIMAL, "", true),
        (MINIMAL, "watch_delegation = false", false),
        (local.as_str(), "", false),
        (local.as_str(), "resolvers = [\"127.0.0.1:5353\"]", true),
    ] {
        let config = parse(&format!("{text}[dns]\n{keys}\n")).expect("a configuration");
        assert_eq!(config.watch_delegation, is_watched, "{text}{keys}");
    }
}

#[test]
fn regions_are_one_path_or_a_list() {
    for (value, paths) in [(r#""/a""#, &["/a"][..]), (r#"["/a", "/b"]"#, &["/a", "/b"]), ("[]", &[])] {
        let config = parse(&format!("{MINIMAL}[dns]\nregions = {value}\n")).expect("a configuration");
        assert_eq!(config.dns_regions, paths.iter().map(PathBuf::from).collect::<Vec<_>>());
    }
}

#[test]
fn errors_contain_the_place_of_unknown_keys() {
    let error = parse(&format!("{MINIMAL}colour = \"red\"\n")).expect_err("refused").to_string();
    assert!(error.contains("colour") && error.contains("line 5"), "{error}");
}

fn s3(lines: &str) -> String {
    format!("{MINIMAL}[backup.s3]\nkey_id = \"k\"\nsecret_file = \"/s\"\n{lines}\n")
}

#[test]
fn errors_contain_the_key_of_invalid_values() {
    for (text, key) in [
        (MINIMAL.replace("n1", "N 1"), "node.name"),
        (MINIMAL.replace("n1", &"n".repeat(SLUG_MAX + 1)), "node.name"),
        (MINIMAL.replace("\"192.0.2.1\"", ""), "node.public_addresses"),
        (MINIMAL.replace("192.0.2.1", "0.0.0.0"), "node.public_addresses"),
        (format!("{MINIMAL}[tunnel]\ninterface = \"a/b\"\n"), "tunnel.interface"),
        (format!("{MINIMAL}[tunnel]\nendpoint = \"host\"\n"), "tunnel.endpoint"),
        (format!("{MINIMAL}[edge]\nhttps = []\n"), "edge.https"),
        (format!("{MINIMAL}[edge]\nhttp3 = true\npublic_port = 443\n"), "edge.http3"),
        (format!("{MINIMAL}[edge]\nhttp3 = true\n[tunnel]\nlisten = \"0.0.0.0:443\"\n"), "edge.http3"),
        (format!("{MINIMAL}[edge]\nrequest_timeout = 0\n"), "edge.request_timeout"),
        (format!("{MINIMAL}[edge]\nstream_timeout = 604801\n"), "edge.stream_timeout"),
        (format!("{MINIMAL}[dns]\nlisten = [\"192.0.2.1:53\", \"0.0.0.0:53\"]\n"), "dns.listen"),
        (format!("{MINIMAL}[dns]\nlisten = [\"[::]:53\"]\n"), "dns.listen"),
        (format!("{MINIMAL}[dns]\nregions = {:?}\n", ["/a"; 9]), "dns.regions: 9 files; 8 are allowed"),
        (
            format!("{MINIMAL}[dns]\nresolvers = {:?}\n", ["[::1]:53"; 4]),
            "dns.resolvers: 4 addresses; 3 are allowed",
        ),
        (format!("{MINIMAL}[dns]\nregions = true\n"), "a list of paths"),
        (format!("{MINIMAL}[backup]\narchive_seconds = 0\n"), "backup.archive_seconds"),
        (format!("{MINIMAL}[backup]\ndir = \"/b\"\nsecond_dir = \"/b\"\n"), "backup.second_dir"),
        (s3("endpoint = \"s3.example.com\"\nbucket = \"b\""), "backup.s3.endpoint"),
        (s3("endpoint = \"https://s3.example.com\"\nbucket = \"b/c\""), "backup.s3.bucket"),
        (
            s3("endpoint = \"https://s3.example.com\"\nbucket = \"b\"\nprefix = \"a/../b\""),
            "backup.s3.prefix",
        ),
        (format!("{MINIMAL}[local_targets]\nallow = [\"10.0.0.1/8\"]\n"), "local_targets"),
        (format!("{MINIMAL}[metrics]\nlisten = [\"0.0.0.0:9465\"]\n"), "metrics.listen"),
        (format!("{MINIMAL}[postgres]\nurl = \"postgres://p:secret@db/p\"\n"), "postgres.url"),
        (format!("{MINIMAL}[valkey]\nurl = \"cache\"\n"), "valkey.url"),
        (MINIMAL.replace("= 1", "= 2"), "version"),
    ] {
        let error = parse(&text).expect_err("refused").to_string();
        assert!(error.contains(key), "{error} does not contain {key}");
    }
}

#[test]
fn a_node_behind_a_router_listens_on_its_own_address_and_announces_the_public_one() {
    let listen_on = |ip: IpAddr| if ip.is_ipv4() { IpAddr::from([10, 0, 0, 5]) } else { ip };
    let text = MINIMAL.replace("\"192.0.2.1\"", "\"192.0.2.1\", \"192.0.2.2\", \"2001:db8::1\"");
    let config = |more: &str| {
        let file = V1::parse(&format!("{text}{more}"), Path::new("pangolin.toml")).expect("valid");
        file.check(Path::new("pangolin.toml"), listen_on).expect("a configuration")
    };
    let at = |text: &str| text.parse::<SocketAddr>().expect("an address");
    let plain = config("");
    assert_eq!(plain.forwarded_addresses, plain.public_addresses[..2]);
    assert_eq!((plain.peer_listen, plain.peer_advertise), (at("10.0.0.5:7420"), at("192.0.2.1:7420")));
    assert_eq!(plain.tunnel_listen, at("10.0.0.5:51820"));
    assert_eq!(plain.tunnel_endpoint, "192.0.2.1:51820");
    for (listen, port) in [(&plain.https, 443), (&plain.http, 80), (&plain.dns, 53)] {
        assert_eq!(*listen, [at(&format!("10.0.0.5:{port}")), at(&format!("[2001:db8::1]:{port}"))]);
    }
    // Addresses in the file are not replaced.
    let named = config("[peer]\nlisten = \"10.0.0.9:7000\"\n[tunnel]\nlisten = \"0.0.0.0:5000\"\n");
    assert_eq!((named.peer_listen, named.peer_advertise), (at("10.0.0.9:7000"), at("10.0.0.9:7000")));
    assert_eq!((named.tunnel_listen, &*named.tunnel_endpoint), (at("0.0.0.0:5000"), "192.0.2.1:5000"));
}

#[test]
fn the_configuration_with_defaults_has_the_same_values() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("pangolin.toml");
    let full = format!(
        "{MINIMAL}region = \"eu\"\n[peer]\ntiming = \"wan\"\n[tunnel]\nbackend = \"in-process\"\n{}\
         [local_targets]\nallow = [\"10.0.0.0/8\"]\n[postgres]\nurl = \"postgres://p@db/p\"\n[valkey]\nurl = \"valkey://c\"\n",
        "[backup.s3]\nendpoint = \"https://s3.example.com\"\nbucket = \"b\"\nvirtual_hosted = true\nkey_id = \"k\"\n\
         secret_file = \"/s\"\n",
    );
    for text in [MINIMAL, &full] {
        let text = text.replace("192.0.2.1", "127.0.0.1");
        std::fs::write(&path, &text).expect("written");
        let explained = Config::explain(&path).expect("explained");
        for key in ["listen = \"127.0.0.1:7420\"", "https = [\"127.0.0.1:443\"]", "archive_seconds = 10"] {
            assert!(explained.contains(key), "{key} is not in {explained}");
        }
        let [before, mut after] =
            [&text, &explained].map(|text| Config::parse(text, &path).expect("a configuration"));
        // These two only record that the file named no addresses to listen on.
        after.follows_host = before.follows_host;
        after.host_addresses.clone_from(&before.host_addresses);
        assert_eq!(format!("{before:?}"), format!("{after:?}"), "{explained}");
    }
}
