//! The decisions of a real CrowdSec apply on all nodes, and its scenarios read the request log.

pub(super) mod server;

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use pangolin_chaos::process::run;
use pangolin_test_support::assert_faster_at_night;
use pangolin_wire::CrowdSecStatus;
use server::{CrowdSec, KEY};

use super::lab::{BanLab, NODES};
use crate::hosts::{TIMEOUT, pangolinctl, wait_for};

/// The manual promises that each change applies within this time.
const DELAY_MAX: Duration = Duration::from_secs(15);

fn running_nodes(lab: &BanLab) -> Vec<usize> {
    (0..NODES).filter(|node| lab.cluster.nodes[*node].runs()).collect()
}

/// Runs `pangolinctl` on a node that runs, checks its exit code, and returns all of its output.
fn ctl(lab: &BanLab, code: i32, line: &str, input: &str) -> String {
    let mut command = lab.cluster.pangolinctl(running_nodes(lab)[0]);
    command.args(["--timeout", "60s"]).args(line.split(' '));
    let output = run(command, input, TIMEOUT).expect("it runs and ends");
    let text = output.stdout + &output.stderr;
    assert_eq!(output.code, Some(code), "{line}: {text}");
    assert!(!text.contains(KEY), "{line}: {text}");
    text
}

fn connect(lab: &BanLab, server: &CrowdSec, code: i32, key: &str) -> String {
    ctl(lab, code, &format!("ban source crowdsec {} --bouncer-key-file -", server.url()), key)
}

async fn wait_for_status(lab: &BanLab, condition: impl Fn(&CrowdSecStatus) -> bool) -> CrowdSecStatus {
    let client = lab.cluster.nodes[running_nodes(lab)[0]].client_without_repeats();
    wait_for("the status of CrowdSec", || async {
        client.get::<CrowdSecStatus>("/crowdsec").await.ok().filter(&condition)
    })
    .await
}

async fn is_banned(lab: &BanLab, node: usize, address: &str) -> bool {
    lab.visitor(address, &lab.app.host).status(node, "/").await == 403
}

/// Waits until all nodes that run refuse an address, or none does.
async fn expect_in_time(lab: &BanLab, address: &str, expected: bool) {
    let began = Instant::now();
    for node in running_nodes(lab) {
        wait_for(address, || async move { (is_banned(lab, node, address).await == expected).then_some(()) })
            .await;
    }
    assert_faster_at_night(address, began.elapsed(), DELAY_MAX);
}

#[tokio::test(flavor = "multi_thread")]
async fn decisions_apply_on_all_nodes_also_after_the_loss_of_the_reader() {
    let Some(mut server) = CrowdSec::prepare() else { return };
    server.start().await;
    let mut lab = BanLab::start().await;
    assert!(connect(&lab, &server, 1, "wrong").contains("CrowdSec does not accept the key"));
    assert!(ctl(&lab, 0, "ban source show", "").contains("there is no connection to CrowdSec"));
    assert!(connect(&lab, &server, 0, KEY).contains("tested by n1, n2 and n3"));

    server.cscli("decisions add --ip 198.51.100.1 --duration 2h");
    server.cscli("decisions add --ip 198.51.100.1 --duration 1h");
    server.cscli("decisions add --ip 198.51.100.2 --type captcha");
    server.cscli("decisions add --range 203.0.113.0/24");
    expect_in_time(&lab, "203.0.113.9", true).await;
    assert!(!is_banned(&lab, 0, "198.51.100.2").await);
    server.cscli("decisions delete --id 1");
    server.cscli("decisions delete --range 203.0.113.0/24");
    expect_in_time(&lab, "203.0.113.9", false).await;
    assert!(is_banned(&lab, 0, "198.51.100.1").await, "it has a second decision");

    let reader = wait_for_status(&lab, |status| status.node.is_some() && status.networks == 1).await.node;
    lab.cluster.nodes.iter_mut().find(|node| Some(&node.name) == reader.as_ref()).expect("the reader").kill();
    server.cscli("decisions delete --ip 198.51.100.1");
    server.cscli("decisions add --ip 2001:db8::7");
    expect_in_time(&lab, "2001:db8::7", true).await;
    expect_in_time(&lab, "198.51.100.1", false).await;
    wait_for_status(&lab, |status| status.node.is_some() && status.node != reader).await;

    ctl(&lab, 0, "ban source remove --yes", "");
    expect_in_time(&lab, "2001:db8::7", false).await;
    for node in &lab.cluster.nodes {
        assert!(!std::fs::read_to_string(node.log()).expect("a log").contains(KEY));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_keeps_the_known_bans_and_is_a_problem() {
    const PROBLEM: &str = "the decisions of CrowdSec can't be read";
    let Some(mut server) = CrowdSec::prepare() else { return };
    server.start().await;
    let mut lab = BanLab::start().await;
    server.cscli("decisions add --ip 198.51.100.1");
    connect(&lab, &server, 0, KEY);
    expect_in_time(&lab, "198.51.100.1", true).await;

    server.kill();
    lab.cluster.nodes[2].kill();
    lab.cluster.nodes[2].start_ready().await.expect("started");
    expect_in_time(&lab, "198.51.100.1", true).await;
    let has_problem = || pangolinctl(&lab.cluster, 0, &["status"]).stdout.contains(PROBLEM);
    wait_for("the problem", || async { has_problem().then_some(()) }).await;
    assert!(ctl(&lab, 0, "ban source show", "").contains("failing"));
    for node in 0..NODES {
        assert!(is_banned(&lab, node, "198.51.100.1").await);
        assert!(!is_banned(&lab, node, "198.51.100.2").await);
    }

    server.start().await;
    server.cscli("decisions add --ip 198.51.100.2");
    expect_in_time(&lab, "198.51.100.2", true).await;
    wait_for("the end of the problem", || async { (!has_problem()).then_some(()) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_parser_gets_a_scanner_banned_but_not_the_reader_of_a_foreign_page() {
    const READER: &str = "198.51.100.1";
    const SCANNER: &str = "198.51.100.2";
    const PROBES: usize = 8;
    let Some(mut server) = CrowdSec::prepare() else { return };
    server.start_with_parser().await;
    let lab = BanLab::start().await;
    connect(&lab, &server, 0, KEY);
    let excuses = [
        "sec-fetch-site: cross-site\r\n",
        "sec-fetch-site: same-origin\r\n",
        "sec-fetch-site: none\r\nsec-purpose: prefetch\r\n",
        "referer: http://other.example/\r\n",
        "authorization: Basic YTpi\r\n",
        "cf-connecting-ip: 203.0.113.9\r\n",
    ];
    // The application answers every path, and only failures count.
    lab.run(true, &["--org", "demo", "access", "set", &lab.app.host, "--rule", "10 deny path /*/.env"]);
    let readers = excuses.map(|fields| lab.visitor(READER, &lab.app.host).with(fields));
    for visitor in readers.into_iter().chain([lab.visitor(SCANNER, &lab.app.host)]) {
        for number in 0..PROBES {
            visitor.get(number % NODES, &format!("/v{number}/.env")).await;
        }
    }
    let log = || {
        pangolinctl(&lab.cluster, 0, &["requests", "--org", "demo", "--limit", "1000", "-o", "json"]).stdout
    };
    let lines = wait_for("all requests", || async {
        Some(log()).filter(|lines| lines.matches("/.env").count() == (excuses.len() + 1) * PROBES)
    })
    .await;
    let as_in_journal = |line: &str| ["Jan 01 10:00:00 n1 pangolin-requests[7]: ", line, "\n"].concat();
    server.append_requests(&lines.lines().map(as_in_journal).collect::<String>());

    expect_in_time(&lab, SCANNER, true).await;
    let decisions = server.cscli("decisions list -o raw");
    assert!(decisions.contains("http-sensitive-files") && !decisions.contains(READER), "{decisions}");
    // An earlier request can have been admitted, and then closed by the ban.
    lab.visitor(SCANNER, &lab.app.host).get(0, "/after-the-ban").await;
    let refusal = wait_for("a refusal", || async {
        log().lines().find(|line| line.contains("/after-the-ban")).map(str::to_owned)
    })
    .await;
    assert!(refusal.contains("banned by") && refusal.contains(r#""canCauseBan":false"#), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "CrowdSec needs long to import the list"]
async fn a_list_of_100000_networks_reaches_all_nodes_without_a_log_entry() {
    const COUNT: u32 = 100_000;
    let Some(mut server) = CrowdSec::prepare() else { return };
    server.start().await;
    let address =
        |number: u32| Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 0).to_bits() + number).to_string();
    let rows: Vec<String> = (0..COUNT).map(|number| format!("{},4h\n", address(number))).collect();
    server.write("list.csv", &format!("value,duration\n{}", rows.concat()));
    server.cscli("decisions import --input list.csv");
    let lab = BanLab::start().await;
    connect(&lab, &server, 0, KEY);
    let before = lab.cluster.status().await.expect("the status").revision;
    for node in 0..NODES {
        wait_for("the whole list", || async {
            (lab.overview(node).await.listed == u64::from(COUNT)).then_some(())
        })
        .await;
    }
    expect_in_time(&lab, &address(COUNT - 1), true).await;
    for number in 0..10 {
        server.cscli(&format!("decisions delete --ip {}", address(number)));
        expect_in_time(&lab, &address(number), false).await;
    }
    // The cluster also records other things, such as the placement of the site.
    let after = lab.cluster.status().await.expect("the status").revision;
    assert!(after.index - before.index < 10, "from {before} to {after}");
}
