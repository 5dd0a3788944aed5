//! DNS on a real cluster: `pangolinctl dns …`, and the answers of the nodes.
#![allow(clippy::print_stdout, reason = "tests print why they are skipped, and their figures")]

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    process::Command,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::{Cluster, Node, START_TIMEOUT},
    dns::{self, Kind},
    process::Process,
    site::Site,
};
use pangolin_core::{
    HostName,
    model::{
        observation::REPORT_LIFETIME,
        record::{NodeHealth, RecordData, RecordKind},
    },
    plan::{DnsPlan, PlannedSet, ZonePlan},
};
use pangolin_dns::{DnsConfig, DnsServer};
use pangolin_wire::ClusterStatus;

use crate::{
    hosts::{SharedCluster, TIMEOUT, pangolinctl, shared, test_options, wait_for},
    mmdb,
};

async fn cluster(nodes: u8) -> Cluster {
    let cluster = Cluster::start(test_options(nodes)).await.expect("a cluster");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    cluster
}

/// Publishes a name on the shared cluster.
fn publish(cluster: &SharedCluster, host: &str) {
    cluster.ctl(0, &["resource", "create", host, "--public"]).ok("resource create").expect("a resource");
}

/// Runs `pangolinctl dns …` on the host of a node, and returns the output.
fn ctl(cluster: &Cluster, node: usize, arguments: &[&str]) -> String {
    let all: Vec<&str> = ["dns"].iter().chain(arguments).copied().collect();
    pangolinctl(cluster, node, &all).ok(&all.join(" ")).expect("done").stdout
}

/// Returns the output of dig, or `None` if it is not installed.
fn dig(server: SocketAddr, arguments: &[&str]) -> Option<String> {
    let output = Command::new("dig")
        .args([&format!("@{}", server.ip()), "-p", &server.port().to_string(), "+time=5", "+tries=2"])
        .args(arguments)
        .output()
        .ok()?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test]
async fn every_node_answers_with_the_records_of_the_operator() {
    let cluster = &shared("records").await;
    ctl(cluster, 1, &["record", "add", "mail.records.test", "A", "192.0.2.25", "--ttl", "60"]);
    ctl(cluster, 1, &["record", "add", "mail.records.test", "A", "192.0.2.26"]);
    ctl(cluster, 2, &["record", "add", "records.test", "MX", "10", "mail"]);
    ctl(cluster, 0, &["record", "add", "records.test", "TXT", "\"v=spf1 mx -all\""]);
    ctl(cluster, 0, &["record", "add", "silent.records.test", "MX", "0", "."]);
    ctl(cluster, 0, &["record", "add", "_imap._tcp.records.test", "SRV", "0", "0", "0", "."]);
    ctl(cluster, 0, &["record", "add", "records.test", "CAA", "0", "issue", "\"ca.test; policy=ev\""]);
    let more = pangolinctl(cluster, 0, &["dns", "record", "add", "silent.records.test", "MX", "10", "mail"]);
    assert!(more.stderr.contains("stands alone"), "{}", more.stderr);
    let listed = ctl(cluster, 0, &["record", "list", "records.test"]);
    // The width of the columns depends on their content.
    let listed = listed.split_whitespace().collect::<Vec<_>>().join(" ");
    for line in ["mail.records.test 60 A", "10 mail.records.test.", "\"v=spf1 mx -all\""] {
        assert!(listed.contains(line), "{line}:\n{listed}");
    }
    for node in &cluster.nodes {
        let answer = dns::ask(node.dns(), "mail.records.test", Kind::A).await.expect("an answer");
        assert_eq!(answer.addresses.len(), 2, "{answer:?}");
    }
    ctl(cluster, 0, &["record", "remove", "mail.records.test", "A", "192.0.2.26"]);
    let again = pangolinctl(cluster, 0, &["dns", "record", "remove", "mail.records.test", "A", "192.0.2.26"]);
    assert!(again.stderr.contains("has no such A record"), "{}", again.stderr);
    let reply = ctl(cluster, 0, &["query", "mail.records.test", "A"]);
    assert!(reply.contains("NOERROR, authoritative"), "{reply}");
    assert!(reply.contains("192.0.2.25") && !reply.contains("192.0.2.26"), "{reply}");
    for (zone, line) in [
        ("records.test", "IN SOA n1.demo.test."),
        ("records.test", "records.test. 300 IN MX 10 mail.records.test."),
        ("demo.test", "n3.demo.test. 3600 IN A"),
    ] {
        let dumped = ctl(cluster, 0, &["dump", zone]);
        assert!(dumped.contains(line), "{line}: {dumped}");
    }
    for (arguments, expected) in [
        (["+short", "records.test", "CAA"], "0 issue \"ca.test; policy=ev\"\n"),
        (["+short", "silent.records.test", "MX"], "0 .\n"),
        (["+short", "_imap._tcp.records.test", "SRV"], "0 0 0 .\n"),
    ] {
        if let Some(shown) = dig(cluster.nodes[0].dns(), &arguments) {
            assert_eq!(shown, expected, "{arguments:?}");
        }
    }
    let why = pangolinctl(cluster, 0, &["why", "mail.records.test"]).stdout;
    assert!(why.contains("a record set of the operator's own"), "{why}");
    let refused = pangolinctl(cluster, 0, &["dns", "record", "add", "www.else.test", "A", "192.0.2.1"]);
    assert!(refused.stderr.contains("does not lie in a zone"), "{}", refused.stderr);
}

#[tokio::test]
async fn only_published_names_have_https_records() {
    let cluster = &shared("bound").await;
    for name in ["www.bound.test", "*.www.bound.test", "bound.test"] {
        publish(cluster, name);
    }
    let at = cluster.nodes[2].dns();
    if dig(at, &["demo.test", "SOA"]).is_none() {
        println!("skipped: dig is not installed");
        return;
    }
    let short = |name: &str, kind: &str| dig(at, &["+short", name, kind]).expect("dig");
    let port = cluster.nodes[0].https().port();
    for name in ["control.demo.test", "www.bound.test", "any.www.bound.test", "bound.test"] {
        let addresses: Vec<String> = short(name, "A").lines().map(str::to_owned).collect();
        let expected = format!("1 . alpn=\"h2,http/1.1\" port={port} ipv4hint={}\n", addresses.join(","));
        assert_eq!(short(name, "HTTPS"), expected, "{name}");
    }
    for (name, status) in
        [("n1.demo.test", "NOERROR"), ("demo.test", "NOERROR"), ("nothing.demo.test", "NXDOMAIN")]
    {
        let shown = dig(at, &[name, "HTTPS"]).expect("dig");
        assert!(shown.contains(&format!("status: {status},")) && shown.contains("ANSWER: 0,"), "{shown}");
    }
}

/// Waits until a node answers clients in 172.16.0.0/12 only with the address of `nearest`. Returns false if dig is not
/// installed.
async fn wait_for_nearest(server: &Node, nearest: &Node) -> bool {
    let end = Instant::now() + TIMEOUT;
    let arguments = ["+short", "+subnet=172.17.1.0/24", "near.demo.test", "A"];
    loop {
        let Some(output) = dig(server.dns(), &arguments) else { return false };
        if output == format!("{}\n", nearest.address) {
            return true;
        }
        assert!(Instant::now() < end, "{} answers {output} instead of {}", server.name, nearest.address);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn a_new_region_database_is_used_without_a_restart() {
    let mut cluster = Cluster::prepare(test_options(3)).expect("prepared");
    let file = |node: &Node| cluster.dir().join(format!("{}.mmdb", node.name));
    let database =
        |country| mmdb::database(&[("172.16.0.0/12", serde_json::json!({"country": {"iso_code": country}}))]);
    for (node, region) in cluster.nodes.iter().zip(["de", "fr", "us"]) {
        let text = std::fs::read_to_string(node.config()).expect("read");
        let text = text.replace("[node]\n", &format!("[node]\nregion = \"{region}\"\n"));
        let regions = format!("[dns]\nregions = \"{}\"\n", file(node).display());
        std::fs::write(node.config(), text.replace("[dns]\n", &regions)).expect("written");
        std::fs::write(file(node), database("DE")).expect("written");
    }
    let files: Vec<_> = cluster.nodes.iter().map(file).collect();
    cluster.init().await.expect("it runs");
    for node in [1, 2] {
        cluster.join(node).await.expect("joined");
    }
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    pangolinctl(&cluster, 0, &["resource", "create", "near.demo.test", "--public"])
        .ok("create")
        .expect("done");
    ctl(&cluster, 0, &["answers", "near.demo.test", "nearest"]);
    let [german, french, third] = &cluster.nodes[..] else { panic!("three nodes") };
    for node in &cluster.nodes {
        if !wait_for_nearest(node, german).await {
            println!("skipped: dig is not installed");
            return;
        }
    }
    // The first node gets a valid database, the second one an invalid file, and the third one none.
    let next = cluster.dir().join("next.mmdb");
    std::fs::write(&next, database("FR")).expect("written");
    std::fs::rename(&next, &files[0]).expect("replaced");
    std::fs::write(&files[1], "a page that says that there is nothing here").expect("written");
    std::fs::remove_file(&files[2]).expect("removed");
    wait_for_nearest(german, french).await;
    let end = Instant::now() + TIMEOUT;
    let warning = "uses the previous content";
    while !std::fs::read_to_string(french.log()).expect("a log").contains(warning) {
        assert!(Instant::now() < end, "{} does not warn", french.name);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    for node in [french, third] {
        wait_for_nearest(node, german).await;
    }
}

/// Checks that the first node answers a name with one address.
async fn expect_address(cluster: &Cluster, name: &str) {
    let answer = dns::ask(cluster.nodes[0].dns(), name, Kind::A).await.expect("an answer");
    assert_eq!(answer.addresses.len(), 1, "{name}: {answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_changes_the_keys_and_the_records_of_the_zone() {
    let cluster = cluster(1).await;
    dnssec_keys_change_only_if_the_parent_has_the_right_ds_records(&cluster).await;
    a_large_zone_file_is_imported_and_served(&cluster).await;
}

async fn a_large_zone_file_is_imported_and_served(cluster: &Cluster) {
    let mut text = String::from("$TTL 300\n@ IN SOA ns.old. hostmaster 1 2 3 4 5\n  IN NS ns.old.\n");
    for n in 0..10_000 {
        text.push_str(&format!("host-{n} IN A 192.0.2.{}\n", n % 250));
    }
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("zone");
    std::fs::write(&file, &text).expect("a file");
    let output = ctl(
        cluster,
        0,
        &["--timeout", "2m", "record", "import", "demo.test", file.to_str().expect("a plain path")],
    );
    assert!(output.contains("imported into demo.test"), "{output}");
    expect_address(cluster, "host-9999.demo.test").await;
    ctl(cluster, 0, &["record", "add", "late.demo.test", "A", "192.0.2.1"]);
    expect_address(cluster, "late.demo.test").await;
    let zones = ctl(cluster, 0, &["zones"]);
    assert!(zones.contains("demo.test"), "{zones}");
}

#[tokio::test]
async fn every_node_signs_a_zone_with_the_same_key() {
    let cluster = &shared("signed").await;
    publish(cluster, "www.signed.test");
    let ds_record = ctl(cluster, 1, &["dnssec", "enable", "signed.test"]);
    assert!(ds_record.starts_with("signed.test. 3600 IN DS ") && ds_record.contains(" 13 2 "), "{ds_record}");
    assert_eq!(ctl(cluster, 2, &["dnssec", "show", "signed.test"]), ds_record);
    let again = pangolinctl(cluster, 0, &["dns", "dnssec", "enable", "signed.test"]);
    assert!(again.stderr.contains("signed already"), "{}", again.stderr);
    let Some(_) = dig(cluster.nodes[0].dns(), &["signed.test", "SOA"]) else {
        println!("skipped: dig is not installed");
        return;
    };
    let mut keys = Vec::new();
    for node in &cluster.nodes {
        let key = dig(node.dns(), &["+short", "signed.test", "DNSKEY"]).expect("dig");
        assert!(!key.is_empty(), "{} does not sign", node.name);
        keys.push(key);
        let signed = dig(node.dns(), &["+dnssec", "www.signed.test", "A"]).expect("dig");
        assert!(signed.contains("RRSIG\tA 13 3"), "{signed}");
        let denied = dig(node.dns(), &["+dnssec", "nothing.signed.test", "A"]).expect("dig");
        assert!(denied.contains("NSEC\t\\000.nothing.signed.test. RRSIG NSEC TYPE128"), "{denied}");
    }
    keys.dedup();
    assert_eq!(keys.len(), 1);
    ctl(cluster, 0, &["dnssec", "disable", "signed.test", "--ds-removed", "--yes"]);
}

/// Returns the parent zone of `demo.test`, with these DS records.
fn parent(serial: u32, ds_records: &[String]) -> DnsPlan {
    let host = |name: &str| name.parse::<HostName>().expect("a host name");
    let set = |data: Vec<RecordData>| PlannedSet { ttl: 600, data };
    let mut of_child = BTreeMap::from([(RecordKind::Ns, set(vec![RecordData::Ns(host("n1.demo.test"))]))]);
    let value = |line: &String| {
        let value = line.trim().split_once(" DS ").expect("a DS record").1;
        pangolin_dns::read_value(&host("test"), RecordKind::DS, value).expect("a value")
    };
    if !ds_records.is_empty() {
        of_child.insert(RecordKind::DS, set(ds_records.iter().map(value).collect()));
    }
    let of_own = BTreeMap::from([(RecordKind::Ns, set(vec![RecordData::Ns(host("ns.test"))]))]);
    let zone = ZonePlan {
        apex: host("test"),
        primary: host("ns.test"),
        contact: host("hostmaster.test"),
        serial,
        negative_ttl: 30,
        sets: [(host("test"), of_own), (host("demo.test"), of_child)].into(),
        regional: Default::default(),
        fail_open: Default::default(),
        key: None,
        secondaries: Vec::new(),
        next_key: None,
    };
    DnsPlan { zones: vec![zone], ..DnsPlan::default() }
}

async fn dnssec_keys_change_only_if_the_parent_has_the_right_ds_records(cluster: &Cluster) {
    let listen = vec![SocketAddr::new(cluster.nodes[0].address, 0)];
    let config = DnsConfig { listen, udp_threads: 1, rate_limit: None, ..DnsConfig::default() };
    let (parent_server, task) = DnsServer::bind(config).expect("a free address");
    let shutdown = tokio_util::sync::CancellationToken::new();
    let task = tokio::spawn(task.run(shutdown.clone()));
    let mut revision = pangolin_core::Revision { lineage: 1, index: 0 };
    let mut set_ds_records = |ds_records: &[String]| {
        revision.index += 1;
        let plan = parent(revision.index as u32, ds_records);
        parent_server.apply(revision, &plan, &|_| Err("there are no keys".into())).expect("a plan");
    };
    let at = parent_server.local_addrs()[0].to_string();
    // The parent answers on another thread while this one waits for `pangolinctl`.
    let assert_rejected = |command: &[&str], reason: &str| {
        let all = [&["dns", "dnssec"][..], command, &["demo.test", "--server", &at][..]].concat();
        let output = pangolinctl(cluster, 0, &all);
        assert!(!output.success && output.stderr.contains(reason), "{command:?}: {reason}: {output:?}");
    };
    let first = ctl(cluster, 0, &["dnssec", "enable", "demo.test"]);
    let next = ctl(cluster, 0, &["dnssec", "rollover", "start", "demo.test"]);
    assert!(next.starts_with("demo.test. 3600 IN DS ") && next != first, "{next}");
    assert_eq!(ctl(cluster, 0, &["dnssec", "show", "demo.test"]), format!("{first}{next}"));
    let dumped = ctl(cluster, 0, &["dump", "demo.test"]);
    assert_eq!(dumped.matches(" IN DNSKEY 257 3 13 ").count(), 2, "{dumped}");

    set_ds_records(std::slice::from_ref(&first));
    assert_rejected(&["rollover", "finish"], "has no DS record of the next key");
    set_ds_records(&[first.clone(), next.clone()]);
    assert_rejected(&["rollover", "finish"], "may keep what was there before until");
    assert_rejected(&["disable", "--yes"], "remove it there");
    ctl(cluster, 0, &["dnssec", "rollover", "finish", "demo.test", "--ds-entered"]);
    assert_eq!(ctl(cluster, 0, &["dnssec", "show", "demo.test"]), next);

    ctl(cluster, 0, &["dnssec", "rollover", "start", "demo.test"]);
    set_ds_records(&[]);
    assert_rejected(&["rollover", "cancel"], "has no DS record of the key that is to stay");
    ctl(cluster, 0, &["dnssec", "rollover", "cancel", "demo.test", "--ds-kept"]);
    assert_eq!(ctl(cluster, 0, &["dnssec", "show", "demo.test"]), next);
    assert_rejected(&["disable", "--yes"], "may keep what was there before until");
    let events = pangolinctl(cluster, 0, &["events"]).stdout;
    assert!(events.contains("DS records of demo.test at its parent"), "{events}");
    ctl(cluster, 0, &["dnssec", "disable", "demo.test", "--ds-removed", "--yes"]);
    let own = cluster.nodes[0].dns().to_string();
    let signed =
        pangolinctl(cluster, 0, &["dns", "dnssec", "disable", "demo.test", "--server", &own, "--yes"]);
    assert!(!signed.success, "{signed:?}");
    shutdown.cancel();
    task.await.expect("no panic").expect("a clean shutdown");
}

#[tokio::test]
async fn dns_check_shows_the_records_that_the_parent_needs() {
    let cluster = &shared("parent").await;
    // The node itself takes the place of the parent, because it has the NS records of the zone.
    let parent = cluster.nodes[0].dns().to_string();
    let checked = pangolinctl(cluster, 0, &["dns", "check", "demo.test", "--server", &parent]);
    let text = &checked.stdout;
    assert!(text.contains("has the same records as the zone"), "{text}{}", checked.stderr);
    assert!(text.contains("demo.test. 3600 IN NS n1.demo.test."), "{text}");
    let glue = format!("n1.demo.test. 3600 IN A {}", cluster.nodes[0].address);
    assert!(text.contains(&glue), "{text}");
}

/// Number of policy changes. All nodes must apply each of them.
const CHANGES: usize = 20;
/// How often the answers can be late. On a busy host, a node can be down for a moment, which also changes them.
const LATE_CHANGES_MAX: usize = 2;

#[tokio::test]
async fn all_nodes_apply_a_new_answer_policy() {
    let cluster = &shared("policies").await;
    let site = cluster.publish_site("decided", None).await;
    let mut late = Vec::new();
    for round in 0..CHANGES {
        let policy = if round % 2 == 0 { "all" } else { "home" };
        let expected = if round % 2 == 0 { 3 } else { 1 };
        ctl(cluster, round % 3, &["answers", &site.host, policy]);
        let is_applied = async || {
            for node in &cluster.nodes {
                let answer = dns::ask(node.dns(), &site.host, Kind::A).await;
                if !answer.is_ok_and(|answer| answer.addresses.len() == expected) {
                    return false;
                }
            }
            true
        };
        if !is_applied().await {
            late.push(round);
            wait_for(&format!("the policy {policy}"), async || is_applied().await.then_some(())).await;
        }
    }
    assert!(late.len() <= LATE_CHANGES_MAX, "the command has ended too early in the rounds {late:?}");
}

/// Numbers of responses by server and response code.
#[derive(Clone, Default)]
struct Codes(Arc<Mutex<BTreeMap<(String, String), u64>>>);

impl Codes {
    fn count(&self, server: &str, code: impl ToString) {
        let mut codes = self.0.lock().expect("not poisoned");
        *codes.entry((server.to_owned(), code.to_string())).or_default() += 1;
    }

    fn of(&self, server: &str) -> BTreeMap<String, u64> {
        let codes = self.0.lock().expect("not poisoned");
        codes
            .iter()
            .filter(|((known, _), _)| known == server)
            .map(|((_, code), n)| (code.clone(), *n))
            .collect()
    }
}

/// Queries one node until the task is dropped. Missing responses are not counted, because the node might be down.
async fn query_repeatedly(codes: Codes, name: String, server: SocketAddr, resource: String) {
    let queries = [
        (resource.as_str(), Kind::A),
        ("shown.demo.test", Kind::Txt),
        ("control.demo.test", Kind::A),
        ("demo.test", Kind::Ns),
    ];
    loop {
        for (host, kind) in queries {
            if let Ok(answer) = dns::ask(server, host, kind).await {
                codes.count(&name, answer.code);
                if answer.code == 0 && answer.answers == 0 {
                    codes.count(&name, format!("nothing for {host} {kind:?}"));
                }
            }
        }
        if let Ok(answer) = dns::ask(server, "control.demo.test", Kind::Txt).await {
            codes.count(&name, answer.code);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a node answers with data.
async fn wait_for_data(server: SocketAddr, host: &str, kind: Kind) {
    let end = Instant::now() + TIMEOUT;
    while !dns::ask(server, host, kind).await.is_ok_and(|answer| answer.code == 0 && answer.answers > 0) {
        assert!(Instant::now() < end, "{server} does not answer {host} {kind:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn an_isolated_node_answers_queries_except_for_acme_challenges() {
    // By then, all reports of the other nodes have expired.
    check_isolated_node(REPORT_LIFETIME * 2).await;
}

#[tokio::test]
#[ignore = "takes a minute: scripts/night.sh runs it"]
async fn an_isolated_node_answers_for_a_minute() {
    check_isolated_node(Duration::from_secs(60)).await;
}

/// Isolates a node: one of the others is killed, the other one hangs. Checks the answers of the node for `time` after it has
/// detected this.
async fn check_isolated_node(time: Duration) {
    let mut cluster = cluster(3).await;
    let site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    ctl(&cluster, 0, &["record", "add", "_acme-challenge.demo.test", "TXT", "token"]);
    let isolated = cluster.nodes[0].dns();
    cluster.nodes[1].kill();
    cluster.nodes[2].process().expect("it runs").freeze();
    let began = Instant::now();
    let mut answers = 0;
    let mut isolated_since = None;
    let mut challenges = 0;
    while isolated_since.is_none_or(|since| began.elapsed() < since + time) {
        assert!(
            isolated_since.is_some() || began.elapsed() < TIMEOUT,
            "the node does not detect that it is isolated"
        );
        for (host, kind) in
            [(site.host.as_str(), Kind::A), ("control.demo.test", Kind::A), ("demo.test", Kind::Ns)]
        {
            let answer = dns::ask(isolated, host, kind).await.expect("an answer");
            let at = began.elapsed();
            assert!(answer.code == 0 && answer.answers > 0, "{host} {kind:?} after {at:?}: {answer:?}");
            answers += 1;
        }
        let challenge = dns::ask(isolated, "_acme-challenge.demo.test", Kind::Txt).await.expect("an answer");
        match (challenge.code, isolated_since) {
            // The node has not yet detected that it is isolated.
            (0, None) => {}
            (2, _) => {
                isolated_since.get_or_insert(began.elapsed());
                challenges += 1;
            }
            (code, since) => panic!("code {code} for a challenge, isolated since {since:?}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!("{answers} answers; SERVFAIL for {challenges} challenges, first after {isolated_since:?}");
    cluster.nodes[2].process().expect("it runs").thaw();
    cluster.nodes[1].start_ready().await.expect("the node starts");
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    wait_for_data(isolated, "_acme-challenge.demo.test", Kind::Txt).await;
}

/// Starts a resolver without a cache, which sends every query to the nodes. Returns `None` if unbound is not installed.
fn unbound(cluster: &Cluster) -> Option<(Process, SocketAddr)> {
    let folder = cluster.dir().join("unbound");
    std::fs::create_dir_all(&folder).expect("a folder");
    // Only this test uses the address, so the port stays free.
    let socket = std::net::UdpSocket::bind((cluster.nodes[0].address, 0)).expect("a port");
    let address = socket.local_addr().expect("an address");
    drop(socket);
    let servers: String = cluster
        .nodes
        .iter()
        .map(|node| format!("  stub-addr: {}@{}\n", node.dns().ip(), node.dns().port()))
        .collect();
    let dir = folder.display();
    let text = format!(
        "server:\n  interface: {}\n  port: {}\n  username: \"\"\n  chroot: \"\"\n  directory: \"{dir}\"\n  \
         pidfile: \"{dir}/pid\"\n  use-syslog: no\n  num-threads: 1\n  do-not-query-localhost: no\n  \
         local-zone: \"test.\" nodefault\n  do-ip6: no\n  module-config: \"iterator\"\n  cache-max-ttl: 0\n  \
         cache-max-negative-ttl: 0\nremote-control:\n  control-enable: no\nstub-zone:\n  name: \"demo.test\"\n{servers}",
        address.ip(),
        address.port()
    );
    let conf = folder.join("unbound.conf");
    std::fs::write(&conf, text).expect("written");
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new("unbound");
    command.env("PATH", path).args(["-d", "-c"]).arg(conf);
    Some((Process::spawn("unbound", command, &folder.join("log")).ok()?, address))
}

/// Queries the resolver until the task is dropped.
async fn resolve_repeatedly(codes: Codes, resolver: SocketAddr) {
    loop {
        let output = tokio::task::spawn_blocking(move || dig(resolver, &["control.demo.test", "A"])).await;
        let Ok(Some(text)) = output else { return };
        if let Some((_, rest)) = text.split_once("status: ") {
            codes.count("unbound", rest.split(',').next().unwrap_or_default());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn dns_answers_stay_correct_when_each_node_is_killed_in_turn() {
    let mut cluster = cluster(3).await;
    let site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    ctl(&cluster, 0, &["record", "add", "shown.demo.test", "TXT", "shown"]);
    let codes = Codes::default();
    let mut queries = tokio::task::JoinSet::new();
    for node in &cluster.nodes {
        queries.spawn(query_repeatedly(codes.clone(), node.name.clone(), node.dns(), site.host.clone()));
    }
    let resolver = unbound(&cluster);
    if let Some((_, address)) = &resolver {
        // Do not count responses from before the resolver is ready.
        let end = Instant::now() + TIMEOUT;
        let up = |text: String| text.contains("status: NOERROR");
        while !dig(*address, &["control.demo.test", "A"]).is_none_or(up) {
            assert!(Instant::now() < end, "the resolver does not answer");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        queries.spawn(resolve_repeatedly(codes.clone(), *address));
    } else {
        println!("tested without a resolver: unbound is not installed");
    }
    for node in 0..3 {
        cluster.nodes[node].kill();
        let killed = cluster.nodes[node].name.as_str();
        let other = &cluster.nodes[(node + 1) % 3];
        wait_for("the leader has marked the node as down", || async {
            let status: ClusterStatus = other.client_without_repeats().get("/cluster/status").await.ok()?;
            let mut nodes = status.nodes.iter();
            nodes.any(|node| node.name.as_str() == killed && node.verdict == NodeHealth::Down).then_some(())
        })
        .await;
        cluster.nodes[node].start_ready().await.expect("the node starts");
        cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    }
    let before: Vec<u64> = cluster.nodes.iter().map(|node| codes.of(&node.name).values().sum()).collect();
    let end = Instant::now() + TIMEOUT;
    let sum = |name: &str| codes.of(name).values().sum::<u64>();
    while cluster.nodes.iter().zip(&before).any(|(node, before)| sum(&node.name) <= *before) {
        assert!(Instant::now() < end, "a node does not answer again");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    drop(queries);
    for node in &cluster.nodes {
        let codes = codes.of(&node.name);
        assert!(codes.keys().eq(["0"]), "{}: {codes:?}", node.name);
    }
    if resolver.is_some() {
        let codes = codes.of("unbound");
        println!("answers through unbound: {codes:?}");
        assert!(codes.keys().all(|code| code == "NOERROR"), "{codes:?}");
    }
}
