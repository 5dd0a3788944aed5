//! Metrics of a real node, and their access token.
#![allow(clippy::print_stdout, reason = "tests print why they are skipped")]

mod rules;

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::{Cluster, Options, START_TIMEOUT},
    dns::{self, Kind},
    ports::{self, Ports},
};

use crate::hosts::{TIMEOUT, pangolind};

pub(crate) const TOKEN: &str = "a-token-of-enough-characters";
const TABLE: &str = include_str!("../docs/metrics.md");

/// Starts a cluster of one node. Also returns the address of its metrics.
pub(crate) async fn cluster() -> (Cluster, SocketAddr) {
    let addresses = ports::own_addresses(1);
    let ports = Ports::free(&addresses).expect("ports");
    let at = ports::free_address(addresses[0]).expect("a free port");
    let options = Options { addresses, ports, ..Options::for_test().expect("options") };
    let mut cluster = Cluster::prepare(options).expect("configuration files");
    let token = cluster.dir().join("metrics.token");
    std::fs::write(&token, format!("{TOKEN}\n")).expect("written");
    let config = cluster.nodes[0].config();
    let text = std::fs::read_to_string(&config).expect("read");
    let more = format!("\n[metrics]\nlisten = [\"{at}\"]\ntoken_file = \"{}\"\n", token.display());
    std::fs::write(&config, text + &more).expect("written");
    let zone = cluster.options.zone.clone();
    let output = pangolind(&cluster, 0, "init", &["--cluster", "demo", "--zone", &zone], "");
    assert!(output.success, "{output:?}");
    cluster.nodes[0].start_ready().await.expect("the node starts");
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    (cluster, at)
}

/// Returns the status and body of a response.
pub(crate) fn get(at: SocketAddr, path: &str, token: Option<&str>) -> (u16, String) {
    let mut stream = TcpStream::connect(at).expect("connected");
    stream.set_read_timeout(Some(TIMEOUT)).expect("set");
    let token = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {at}\r\n{token}Connection: close\r\n\r\n").expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    assert!(!head.to_lowercase().contains("chunked"), "{head}");
    (status, body.to_owned())
}

pub(crate) fn value(text: &str, line: &str) -> Option<f64> {
    text.lines().find_map(|known| known.strip_prefix(line)?.trim().parse().ok())
}

#[tokio::test]
async fn the_metrics_match_their_documentation() {
    let (cluster, at) = cluster().await;
    assert_eq!(get(at, "/metrics", None).0, 401);
    assert_eq!(get(at, "/metrics", Some("another-token-of-enough-x")).0, 401);
    assert_eq!(get(at, "/", Some(TOKEN)).0, 404);
    for _ in 0..5 {
        dns::ask(cluster.nodes[0].dns(), "control.demo.test", Kind::A).await.expect("an answer");
    }
    // The edge does not serve this name.
    let https = cluster.https_client().await.expect("a client");
    https.connect(cluster.nodes[0].https(), "nobody.example").await.expect_err("an unknown name");
    let end = Instant::now() + TIMEOUT;
    let text = loop {
        let (status, text) = get(at, "/metrics", Some(TOKEN));
        assert_eq!(status, 200, "{text}");
        let answered = value(&text, "pangolin_dns_answers_total{rcode=\"NOERROR\"}").unwrap_or(0.0);
        let certified = text.contains("pangolin_certificate_remaining_seconds{");
        // The client can detect the failure before the node has counted it.
        let counted = value(&text, "pangolin_edge_failed_handshakes_total ").is_some_and(|count| count > 0.0);
        if answered >= 5.0 && certified && counted {
            break text;
        }
        assert!(Instant::now() < end, "{text}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    for (line, expected) in [
        ("pangolin_raft_leader ", 1.0),
        ("pangolin_raft_contact ", 1.0),
        ("pangolin_raft_voters ", 1.0),
        ("pangolin_cluster_nodes{verdict=\"up\"}", 1.0),
        ("pangolin_cluster_failure_tolerance ", 0.0),
        ("pangolin_cluster_changes_possible ", 1.0),
        ("pangolin_temporary_changes{state=\"pending\"}", 0.0),
        ("pangolin_certificates{state=\"valid\"}", 1.0),
        ("pangolin_certificate_orders{phase=\"finalizing\"}", 0.0),
        ("pangolin_keyring_active_key ", 1.0),
        ("pangolin_edge_failed_handshakes_total ", 1.0),
    ] {
        assert_eq!(value(&text, line), Some(expected), "{line}:\n{text}");
    }
    let left =
        text.lines().find(|line| line.starts_with("pangolin_certificate_remaining_seconds{")).expect("one");
    let left: f64 = left.rsplit(' ').next().and_then(|left| left.parse().ok()).expect("a number");
    assert!((80.0..91.0).contains(&(left / 86_400.0)), "{left}");
    // Metrics without values are not exported. This node has no peers, sites, applications and services.
    let exported: BTreeSet<&str> =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    let documented: BTreeSet<&str> = TABLE
        .lines()
        .filter_map(|line| line.strip_prefix("| `")?.split(" | ").next())
        .flat_map(|cell| cell.split('`').filter(|name| name.starts_with("pangolin_")))
        .chain(["pangolin_node_info"])
        .collect();
    assert_eq!(
        exported.difference(&documented).count(),
        0,
        "not in docs/metrics.md: {exported:?} {documented:?}"
    );
    for name in documented.difference(&exported) {
        let optional = [
            "pangolin_application",
            "pangolin_object_problems",
            "pangolin_peer_",
            "pangolin_tunnel_",
            "pangolin_edge_forwarded_",
            "pangolin_service_",
            "pangolin_database_",
            "pangolin_floating_",
            "pangolin_resource_",
        ];
        assert!(
            optional.iter().any(|prefix| name.starts_with(prefix)),
            "{name} is documented, but not exported"
        );
    }
    for (name, kind) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert!(TABLE.contains(&format!("| `{name}` | {kind} |")), "{name} is not documented as a {kind}");
    }
    check_with_promtool(&text);

    // A new token replaces the old one without a restart. Without a token in the file, no request gets the metrics.
    let file = cluster.dir().join("metrics.token");
    let new = "a-new-token-of-enough-characters";
    let statuses = || [Some(TOKEN), Some(new), None].map(|token| get(at, "/metrics", token).0);
    std::fs::write(&file, "").expect("written");
    assert_eq!(statuses(), [503, 503, 503]);
    std::fs::write(&file, new).expect("written");
    assert_eq!(statuses(), [401, 200, 401]);
}

/// Checks the format with `promtool`, which is a part of Prometheus.
fn check_with_promtool(text: &str) {
    let checker = Command::new("promtool")
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let Ok(mut checker) = checker else {
        println!("skipped: promtool is not installed (Debian package prometheus)");
        return;
    };
    checker.stdin.take().expect("a pipe").write_all(text.as_bytes()).expect("read by promtool");
    let output = checker.wait_with_output().expect("promtool exits");
    let text =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    assert!(output.status.success() && text.trim().is_empty(), "{text}");
}
