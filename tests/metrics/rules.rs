//! The shipped rules, with a real Prometheus and a real cluster.

use std::{
    collections::BTreeSet,
    io::{Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::{Cluster, START_TIMEOUT},
    ports::free_address,
    process::{Process, run},
    site::{Owner, Site},
};
use serde_json::{Value, json};

use super::{TABLE, check_with_promtool, get, value};
use crate::hosts::{TIMEOUT, pangolinctl, publish_site_for, test_options, wait_for, wait_for_leader};

const RULES: &str = include_str!("../../scripts/packaging/prometheus/rules.yml");
/// The length of a minute in the durations of the rules.
const SECONDS_PER_MINUTE: u64 = 4;

fn is_installed(program: &str) -> bool {
    let is_installed = Command::new(program).arg("--version").output().is_ok();
    if !is_installed {
        println!("skipped: {program} is not installed (Debian package prometheus)");
    }
    is_installed
}

/// Returns the shipped rules with shorter durations.
fn faster_rules() -> String {
    let shorten = |line: &str| match line.split_once("for: ") {
        Some((start, duration)) if matches!(start.trim(), "" | "keep_firing_") => {
            let minutes: u64 = duration.strip_suffix('m').expect("minutes").parse().expect("a number");
            format!("{start}for: {}s\n", minutes * SECONDS_PER_MINUTE)
        }
        _ => format!("{line}\n"),
    };
    RULES.lines().map(shorten).collect()
}

struct Prometheus {
    process: Process,
    at: SocketAddr,
}

impl Prometheus {
    fn start(dir: &Path, targets: &[SocketAddr]) -> Self {
        let config = json!({
            "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
            "rule_files": ["rules.yml"],
            "scrape_configs": [{ "job_name": "pangolin", "static_configs": [{ "targets": targets }] }],
        });
        std::fs::write(dir.join("prometheus.yml"), config.to_string()).expect("written");
        std::fs::write(dir.join("rules.yml"), faster_rules()).expect("written");
        let at = free_address(Ipv4Addr::LOCALHOST.into()).expect("a free port");
        let mut command = Command::new("prometheus");
        command.current_dir(dir).args(["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]);
        command.arg(format!("--web.listen-address={at}"));
        let process = Process::spawn("prometheus", command, &dir.join("prometheus.log")).expect("it starts");
        Self { process, at }
    }

    /// Returns the labels of each series that a query finds. None while Prometheus starts.
    fn query(&self, query: &str) -> Option<Vec<Value>> {
        let query: String = form_urlencoded::byte_serialize(query.as_bytes()).collect();
        let mut stream = TcpStream::connect(self.at).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).ok()?;
        // With HTTP/1.0, the response has no chunks.
        write!(stream, "GET /api/v1/query?query={query} HTTP/1.0\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        let body: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
        Some(body["data"]["result"].as_array()?.iter().map(|series| series["metric"].clone()).collect())
    }

    async fn wait_for_result(&self, query: &str) {
        wait_for(query, || async { self.query(query).filter(|found| !found.is_empty()) }).await;
    }

    /// Waits until exactly these alerts fire, each with its object, and no other is pending. A busy host can cause others for a
    /// while.
    async fn wait_for_alerts(&self, expected: &[(&str, &str)]) {
        let expected: BTreeSet<String> =
            expected.iter().map(|(name, object)| format!("firing {name} {object}")).collect();
        let describe = |labels: &Value| {
            ["alertstate", "alertname", "object"]
                .map(|name| labels[name].as_str().unwrap_or_default())
                .join(" ")
        };
        let end = Instant::now() + TIMEOUT;
        loop {
            let alerts = self.query("ALERTS").expect("Prometheus responds");
            let found: BTreeSet<String> = alerts.iter().map(describe).collect();
            if found == expected && alerts.len() == expected.len() {
                return;
            }
            assert!(Instant::now() < end, "{alerts:#?} instead of {expected:?}\n{}", self.process.tail());
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Starts three nodes. Also returns the addresses of their metrics.
async fn start_cluster() -> (Cluster, Vec<SocketAddr>) {
    let mut cluster = Cluster::prepare(test_options(3)).expect("configuration files");
    let mut addresses = Vec::new();
    for node in &cluster.nodes {
        let at = free_address(node.https().ip()).expect("a free port");
        let text = std::fs::read_to_string(node.config()).expect("read");
        std::fs::write(node.config(), format!("{text}\n[metrics]\nlisten = [\"{at}\"]\n")).expect("written");
        addresses.push(at);
    }
    cluster.init().await.expect("a cluster");
    for node in 1..3 {
        cluster.join(node).await.expect("the node joins");
    }
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    (cluster, addresses)
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_names_a_stopped_application_and_a_lost_site_node_and_majority() {
    if !is_installed("prometheus") {
        return;
    }
    let (mut cluster, addresses) = start_cluster().await;
    let prometheus = Prometheus::start(cluster.dir(), &addresses);
    Site::create_org(&cluster).await.expect("an organisation");
    let owner = Owner::of_zone(&cluster);
    let mut wiki = publish_site_for(&cluster, &owner, "wiki", None).await;
    let mut office = publish_site_for(&cluster, &owner, "office", None).await;
    owner.publish(&cluster, office.id, "old", office.backend_at).await.expect("an application");

    // Every node has served a request for the wiki.
    let latency = r#"pangolin_application_latency_seconds_count{application="wiki.demo.test",org="demo"}"#;
    prometheus.wait_for_result(&format!("count({latency} > 0) == 3")).await;
    prometheus.wait_for_result("sum(pangolin_application_up) == 3 * 3").await;
    prometheus.wait_for_result("job:pangolin_raft_contact:max == 1").await;
    prometheus.wait_for_alerts(&[]).await;
    let (_, text) = get(addresses[0], "/metrics", None);
    assert!(text.contains("old.demo.test"), "{text}");
    check_with_promtool(&text);

    let output = pangolinctl(&cluster, 0, &["resource", "delete", "old.demo.test", "--yes"]);
    assert!(output.success, "{output:?}");
    let (_, text) = get(addresses[0], "/metrics", None);
    assert!(!text.contains("application=\"old.demo.test\""), "{text}");

    // The wiki has no health check. A failed request causes a probe, which spares the test the wait for a regular one.
    wiki.backend().kill();
    office.kill_connector();
    let https = cluster.https_client().await.expect("the authority");
    https.get(cluster.nodes[0].https(), &wiki.host, "/", TIMEOUT).await.expect("an error page");
    let mut alerts = vec![("PangolinApplicationDown", "wiki.demo.test"), ("PangolinSiteDown", "demo/office")];
    prometheus.wait_for_alerts(&alerts).await;
    prometheus.wait_for_result("count(pangolin_application_up == 0) == 2 * 3").await;
    check_with_promtool(&get(addresses[0], "/metrics", None).1);

    let status = wait_for_leader(&cluster, 0).await;
    let leader =
        cluster.position(&status, status.leader.as_ref().expect("a leader").node_id).expect("a node");
    let name = cluster.nodes[leader].name.clone();
    cluster.nodes[leader].kill();
    alerts.push(("PangolinNodeDown", name.as_str()));
    prometheus.wait_for_alerts(&alerts).await;

    // The last node reports the recorded problems, so their alerts continue.
    let last = addresses[(leader + 2) % 3];
    wait_for("the three problems are recorded", || async {
        let (_, text) = get(last, "/metrics", None);
        let is_recorded = |(kind, severity): (&str, &str)| {
            value(&text, &format!("pangolin_problems{{kind=\"{kind}\",severity=\"{severity}\"}}"))
                == Some(1.0)
        };
        let problems = [("application", "critical"), ("site", "critical"), ("node", "warning")];
        problems.into_iter().all(is_recorded).then_some(())
    })
    .await;
    cluster.nodes[(leader + 1) % 3].kill();
    alerts.push(("PangolinMajorityLost", ""));
    prometheus.wait_for_alerts(&alerts).await;
}

#[test]
fn each_fault_causes_one_alert_and_a_restart_none() {
    if !is_installed("promtool") {
        return;
    }
    let mut command = Command::new("promtool");
    command.args(["test", "rules", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/metrics/rule_cases.yml")]);
    let output = run(command, "", TIMEOUT).expect("it runs and ends");
    assert!(output.success, "{}{}", output.stdout, output.stderr);
}

#[test]
fn the_manual_lists_the_shipped_alerts() {
    let shipped: Vec<&str> =
        RULES.lines().filter_map(|line| line.trim().strip_prefix("- alert: Pangolin")).collect();
    let listed: Vec<&str> =
        TABLE.lines().filter_map(|line| line.strip_prefix("| `Pangolin")?.split('`').next()).collect();
    assert!(!shipped.is_empty());
    assert_eq!(listed, shipped);
}
