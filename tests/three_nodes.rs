//! A cluster of three node processes, with a connector and a backend, over real sockets.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use http::Method;
use pangolin_chaos::{
    cluster::{Cluster, Options, START_TIMEOUT},
    dns::{self, Kind},
    prober::{self, Figures, Prober},
    site::Site,
    slowdown::Slowdown,
};
use pangolin_test_support::{assert_faster_at_night, limit_at_night};
use pangolin_wire::{
    Client, ClientError, ClusterStatus, Code, EventPage, JournalPage, OrgList, TransferLeader,
    TransferredLeader,
};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};
use uuid::Uuid;

use crate::hosts::{TIMEOUT, pangolinctl, wait_for};

/// Time limit for a node without a majority to reject a write, on an idle machine.
const REFUSAL_MAX: Duration = Duration::from_secs(2);
/// Minimum number of acknowledged writes before all nodes are killed.
const WRITTEN_MIN: usize = 200;

async fn three_nodes() -> Cluster {
    let options = Options::with_fast_elections().expect("addresses and ports");
    Cluster::start(options).await.expect("a cluster of three nodes")
}

/// Starts a cluster with a site that every node serves. The site has tunnels to `tunnels` nodes; `None` means all.
async fn with_site(tunnels: Option<usize>) -> (Cluster, Site, pangolin_chaos::https::Https) {
    let cluster = three_nodes().await;
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut site = Site::publish(&cluster, "lab", "hello", tunnels).await.expect("a site");
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let https = cluster.https_client().await.expect("the authority");
    for position in 0..cluster.nodes.len() {
        site.wait_until_served_by(&cluster, &https, position).await.expect("served");
    }
    (cluster, site, https)
}

async fn make_leader(cluster: &Cluster, position: usize) {
    let status = cluster.status().await.expect("a status");
    let name = cluster.nodes[position].name.as_str();
    let id = status.nodes.iter().find(|node| node.name.as_str() == name).expect("in the status").id;
    if status.leader.is_some_and(|leader| leader.node_id == id) {
        return;
    }
    let client = cluster.nodes[position].client().with_deadline(TIMEOUT);
    let to = TransferLeader { to: Some(id) };
    let moved: TransferredLeader = client.post("/cluster/leader/transfer", &to).await.expect("transferred");
    assert_eq!(moved.node_id, id);
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
}

#[track_caller]
fn assert_short_gaps_at_night(figures: &Figures, limit: Duration) {
    let gap = Duration::from_millis(figures.longest_gap_ms);
    assert_faster_at_night(&format!("the longest gap of {figures:?}"), gap, limit);
}

fn assert_no_panics(cluster: &Cluster) {
    for node in &cluster.nodes {
        let log = std::fs::read_to_string(node.log()).unwrap_or_default();
        let panicked: Vec<&str> = log.lines().filter(|line| line.contains("panicked at")).collect();
        assert!(panicked.is_empty(), "{}: {panicked:?}", node.name);
    }
}

#[tokio::test]
async fn a_site_stays_available_when_a_node_fails() {
    let (mut cluster, site, https) = with_site(None).await;

    for node in &cluster.nodes {
        let page = https.get(node.https(), &site.host, "/", TIMEOUT).await.expect("a page");
        assert_eq!(page.header("x-backend"), Some("hello"), "through {}", node.name);
        let large = https.get(node.https(), &site.host, "/bytes?3000000", TIMEOUT).await.expect("bytes");
        assert_eq!(large.body.len(), 3_000_000, "through {}", node.name);
        let echo = https.websocket(node.https(), &site.host, "a word", TIMEOUT).await.expect("an echo");
        assert_eq!(echo, "a word");
        let fields = https.get(node.https(), &site.host, "/headers", TIMEOUT).await.expect("headers").text();
        let fields: BTreeMap<String, Value> = serde_json::from_str(&fields).expect("JSON");
        assert_eq!(fields.get("x-forwarded-proto"), Some(&json!("https")));
        assert_eq!(fields.get("x-forwarded-host"), Some(&json!(site.host)));
    }
    check_dns_answers(&cluster, &site).await;
    check_http_redirects(&cluster.nodes[0].http(), &site.host).await;

    // When a node fails, the others continue and remove it from their DNS answers.
    let slowdown = Slowdown::watch();
    cluster.nodes[1].kill();
    let probers: Vec<Prober> = [0, 2]
        .map(|n| Prober::with_timeout(https.clone(), cluster.nodes[n].https(), &site.host, TIMEOUT))
        .into();
    let failed = cluster.nodes[1].address;
    for survivor in [0, 2] {
        let at = cluster.nodes[survivor].dns();
        wait_for("the DNS answers do not contain the failed node", || async {
            let answer = dns::ask(at, &site.host, Kind::A).await.ok()?;
            (!answer.addresses.contains(&failed) && answer.addresses.len() == 2).then_some(())
        })
        .await;
    }
    for prober in probers {
        prober.wait_for_requests(10).await;
        let figures = prober::figures_on(&slowdown, &prober.stop().await);
        assert!(figures.failed < figures.total, "{figures:?}");
        assert_short_gaps_at_night(&figures, Duration::from_millis(1500));
    }
    // Now that the failure is known, the first request must succeed.
    for survivor in [&cluster.nodes[0], &cluster.nodes[2]] {
        let page = https.get(survivor.https(), &site.host, "/", TIMEOUT).await.expect("a page");
        assert_eq!(page.header("x-backend"), Some("hello"), "through {}", survivor.name);
    }

    // After a restart, the node serves the site again.
    cluster.nodes[1].start_ready().await.expect("the node starts");
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    site.wait_until_served_by(&cluster, &https, 1).await.expect("served");
    check_journals(&cluster).await;
    assert_no_panics(&cluster);
}

/// Checks that the second node and another one have recorded that the second node was killed.
async fn check_journals(cluster: &Cluster) {
    let of_others: &[_] = &[") does not answer this node", ") is down (leader", ") is up (leader"];
    for (position, start, expected) in
        [(0, "node n2 (id", of_others), (1, "this node started", &["was not shut down"])]
    {
        let client = cluster.nodes[position].client();
        let end = Instant::now() + TIMEOUT;
        loop {
            let page: JournalPage = client.get("/node/journal").await.expect("a journal");
            let entries = page.entries.iter().map(|line| {
                let why = line.why.as_deref().unwrap_or_default();
                format!("{} ({why})\n", line.what)
            });
            let entries: Vec<String> = entries.filter(|line| line.starts_with(start)).collect();
            if expected.iter().all(|text| entries.iter().any(|line| line.contains(text))) {
                break;
            }
            assert!(Instant::now() < end, "the journal does not contain all of {expected:?}: {entries:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Runs `pangolinctl` on the host of a node, and returns the output.
fn pangolinctl_output(cluster: &Cluster, position: usize, arguments: &[&str]) -> String {
    pangolinctl(cluster, position, arguments).ok("pangolinctl").expect("an answer").stdout
}

#[tokio::test]
async fn every_remaining_node_explains_the_move_of_a_site_in_the_same_way() {
    let (mut cluster, site, _https) = with_site(None).await;
    let status = cluster.status().await.expect("a status");
    let home = status.sites[0].home.expect("a home");
    let name = status.nodes.iter().find(|node| node.id == home).expect("in the status").name.to_string();
    let failed = cluster.nodes.iter().position(|node| node.name == name).expect("one of the three");
    let remaining: Vec<usize> = (0..3).filter(|position| *position != failed).collect();
    let before = cluster.nodes[remaining[0]].client();
    let since = before.get::<EventPage>("/events").await.expect("events").next;

    cluster.nodes[failed].kill();
    let down = format!("node {name} (id {home}) is down");
    let moves = format!("moves from {name} to ");
    wait_for("both nodes explain the move by the failure", || async {
        let outputs = remaining
            .iter()
            .map(|node| pangolinctl_output(&cluster, *node, &["why", "demo/lab", "--history"]));
        let outputs: Vec<String> = outputs.collect();
        let section = outputs[0].split("\n\n").find(|section| section.starts_with("main tunnel at "))?;
        let in_order =
            section.contains(&moves) && section.contains(&down) && section.find(&moves) < section.find(&down);
        (outputs[0] == outputs[1] && in_order && section.contains("because ")).then_some(())
    })
    .await;
    for subject in [site.host.as_str(), name.as_str()] {
        let outputs = wait_for("both nodes return the same explanation", || async {
            let outputs: Vec<String> = remaining
                .iter()
                .map(|node| pangolinctl_output(&cluster, *node, &["why", subject, "--history"]))
                .collect();
            (outputs[0] == outputs[1]).then_some(outputs)
        })
        .await;
        assert!(outputs[0].contains(&down), "{}", outputs[0]);
    }
    // Both nodes return the same events since the failure, and each event only once.
    let since = since.to_string();
    let read = |node: usize| pangolinctl_output(&cluster, node, &["events", "--since", &since, "--json"]);
    wait_for("both nodes return the same events", || async {
        let outputs: Vec<String> = remaining.iter().map(|node| read(*node)).collect();
        (outputs[0] == outputs[1] && outputs[0].matches(&down).count() == 1).then_some(())
    })
    .await;
    assert_no_panics(&cluster);
}

async fn check_dns_answers(cluster: &Cluster, site: &Site) {
    let mut all: Vec<_> = cluster.nodes.iter().map(|node| node.address).collect();
    all.sort();
    for node in &cluster.nodes {
        for answer in [
            dns::ask(node.dns(), &site.host, Kind::A).await,
            dns::ask_tcp(node.dns(), &site.host, Kind::A).await,
        ] {
            let mut answer = answer.expect("an answer");
            answer.addresses.sort();
            assert_eq!(
                (answer.code, answer.authoritative, &answer.addresses),
                (0, true, &all),
                "{}",
                node.name
            );
        }
        let zone = &cluster.options.zone;
        let servers = dns::ask(node.dns(), zone, Kind::Ns).await.expect("NS");
        assert_eq!((servers.code, servers.answers), (0, 3));
        let authority = dns::ask(node.dns(), zone, Kind::Soa).await.expect("SOA");
        assert_eq!((authority.code, authority.answers), (0, 1));
        let nothing = dns::ask(node.dns(), &site.host, Kind::Aaaa).await.expect("no data");
        assert_eq!((nothing.code, nothing.answers), (0, 0));
        let unknown = dns::ask(node.dns(), &format!("nobody.{zone}"), Kind::A).await.expect("no such name");
        assert_eq!((unknown.code, unknown.answers), (3, 0));
        let foreign = dns::ask(node.dns(), "example.com", Kind::A).await.expect("refused");
        assert_eq!((foreign.code, foreign.answers), (5, 0));
    }
}

async fn check_http_redirects(at: &SocketAddr, host: &str) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    for (path, expected) in [("/ping", "200"), ("/some/page?x=1", "308")] {
        let mut stream = tokio::net::TcpStream::connect(at).await.expect("connected");
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("an answer");
        let status = answer.split(' ').nth(1).unwrap_or_default();
        let accepted = status == expected || (expected == "308" && matches!(status, "301" | "302" | "307"));
        assert!(accepted, "{path}: {answer}");
        if expected == "308" {
            assert!(answer.contains(&format!("https://{host}")), "{answer}");
        }
    }
}

#[tokio::test]
async fn acknowledged_writes_survive_when_all_nodes_are_killed() {
    let (mut cluster, site, https) = with_site(None).await;

    // Each node has two writers. They wait for a response before the next write.
    let mut writers = JoinSet::new();
    let written = Arc::new(AtomicUsize::new(0));
    for node in &cluster.nodes {
        for writer in 0..2 {
            let socket = node.socket();
            let name = node.name.clone();
            let written = Arc::clone(&written);
            writers.spawn(async move {
                let client = Client::unix(socket);
                let mut acknowledged = Vec::new();
                for number in 0.. {
                    let id = format!("{name}-{writer}-{number}");
                    let body = json!({ "orgId": id, "name": "written" });
                    let request = Uuid::new_v4();
                    match client.send(Method::PUT, "/org", Some(body), request).await {
                        Ok(_) => {
                            acknowledged.push((id, request));
                            written.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(ClientError::Unreachable { .. }) if number > 0 => break,
                        Err(error) if error.is_temporary() => {}
                        Err(error) => panic!("{id}: {error}"),
                    }
                }
                acknowledged
            });
        }
    }
    wait_for("there are enough acknowledged writes", || async {
        (written.load(Ordering::Relaxed) >= WRITTEN_MIN).then_some(())
    })
    .await;
    for node in &mut cluster.nodes {
        node.process().expect("it runs").signal(nix::sys::signal::Signal::SIGKILL);
    }
    for node in &mut cluster.nodes {
        node.kill();
    }
    let acknowledged: Vec<_> = writers.join_all().await.into_iter().flatten().collect();
    assert!(acknowledged.len() >= WRITTEN_MIN, "only {} writes were acknowledged", acknowledged.len());

    for node in &mut cluster.nodes {
        node.start().expect("started");
    }
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy again");
    for node in &cluster.nodes {
        let kept = all_orgs(&node.client()).await;
        for (id, _) in &acknowledged {
            assert!(kept.contains(id), "{id} was acknowledged, but is gone from {}", node.name);
        }
    }
    // A repeated request with the same ID is not executed again.
    let (id, request) = acknowledged.last().expect("one").clone();
    let again = json!({ "orgId": id, "name": "written" });
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    client.send(Method::PUT, "/org", Some(again), request).await.expect("the first answer");
    for position in 0..cluster.nodes.len() {
        site.wait_until_served_by(&cluster, &https, position).await.expect("served again");
    }
    assert_no_panics(&cluster);
}

async fn all_orgs(client: &Client) -> std::collections::BTreeSet<String> {
    let mut all = std::collections::BTreeSet::new();
    loop {
        let page: OrgList =
            client.get(&format!("/orgs?limit=1000&offset={}", all.len())).await.expect("organisations");
        if page.orgs.is_empty() {
            return all;
        }
        all.extend(page.orgs.into_iter().map(|org| org.org_id.to_string()));
    }
}

#[tokio::test]
async fn an_isolated_node_serves_sites_and_rejects_writes() {
    let (mut cluster, site, https) = with_site(None).await;

    let slowdown = Slowdown::watch();
    // Once as the leader that lost its followers, once as a follower that lost its leader.
    for leader in [0, 1] {
        make_leader(&cluster, leader).await;
        for other in [1, 2] {
            cluster.nodes[other].process().expect("it runs").freeze();
        }
        let isolated = &cluster.nodes[0];
        wait_for("the node reports that it is isolated", || async {
            let status: ClusterStatus =
                isolated.client_without_repeats().get("/cluster/status").await.ok()?;
            (status.partial.is_some() || status.quorum.failure_tolerance == 0).then_some(())
        })
        .await;

        for _ in 0..10 {
            let page = https.get(isolated.https(), &site.host, "/", limit_at_night(prober::TIMEOUT)).await;
            assert_eq!(page.expect("a page").status, 200);
        }
        let answer = dns::ask(isolated.dns(), &site.host, Kind::A).await.expect("an answer");
        assert_eq!(answer.code, 0);
        assert!(!answer.addresses.is_empty(), "the answer contains no address");

        let request = Uuid::new_v4();
        let body = json!({ "orgId": format!("isolated-{leader}"), "name": "isolated" });
        let asked = Instant::now();
        let refused =
            isolated.client_without_repeats().send(Method::PUT, "/org", Some(body.clone()), request).await;
        let took = slowdown.since(asked);
        let Err(ClientError::Refused(failure)) = refused else { panic!("{refused:?}") };
        assert_faster_at_night("the refusal", took, REFUSAL_MAX);
        let codes = [(503, Code::NotAppended), (504, Code::OutcomeUnknown)];
        assert!(codes.contains(&(failure.status, failure.code)), "{failure:?}");
        assert!(!failure.message.is_empty());

        for other in [1, 2] {
            cluster.nodes[other].process().expect("it runs").thaw();
        }
        cluster.wait_until_healthy(TIMEOUT).await.expect("healthy again");
        // The repeated request succeeds, whether or not the first one was executed.
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        client.send(Method::PUT, "/org", Some(body), request).await.expect("written");
    }
    assert_no_panics(&cluster);
}

#[tokio::test]
async fn all_nodes_report_the_same_status_and_a_node_can_leave() {
    let mut cluster = three_nodes().await;

    let views = |cluster: &Cluster| {
        let clients: Vec<Client> = cluster.nodes.iter().filter(|n| n.runs()).map(|n| n.client()).collect();
        async move {
            let mut views = Vec::new();
            for client in clients {
                let status: ClusterStatus = client.get("/cluster/status").await.expect("a status");
                views.push((
                    status.leader.map(|l| (l.node_id, l.term)),
                    status.quorum.voters,
                    status.nodes.len(),
                ));
            }
            views
        }
    };
    // On a busy machine, there can be an election between two requests.
    let seen = wait_for("all nodes report the same status", || async {
        Some(views(&cluster).await).filter(|seen| seen.windows(2).all(|pair| pair[0] == pair[1]))
    })
    .await;
    assert_eq!((seen[0].1, seen[0].2), (3, 3));

    // A write through one node is read through any other.
    let writer = cluster.nodes[2].client().with_deadline(TIMEOUT);
    let created = writer
        .send(Method::PUT, "/org", Some(json!({ "orgId": "acme", "name": "Acme" })), Uuid::new_v4())
        .await;
    created.expect("created");
    let revision = writer.revision().expect("a revision");
    wait_for("the write is read through another node", || async {
        let reader = cluster.nodes[0].client();
        let answer: Value = reader.get("/org/acme").await.ok()?;
        (answer["name"] == "Acme" && reader.revision() >= Some(revision)).then_some(())
    })
    .await;

    // A node leaves the cluster permanently: its process exits, its state is moved away, and the others continue.
    let mut leave = cluster.pangolinctl(2);
    leave.args(["leave", "--yes"]);
    pangolin_chaos::process::run(leave, "", START_TIMEOUT).expect("pangolinctl").ok("leave").expect("left");
    wait_for("the node is gone from the status", || async {
        let status: ClusterStatus =
            cluster.nodes[0].client_without_repeats().get("/cluster/status").await.ok()?;
        (status.nodes.len() == 2 && status.quorum.voters <= 2).then_some(())
    })
    .await;
    let ended = cluster.nodes[2].process().expect("it ran").wait(TIMEOUT).expect("the node exits");
    assert!(ended.success(), "it ended with {ended}");
    cluster.nodes[2].kill();
    assert_no_panics(&cluster);
}

#[tokio::test]
async fn a_planned_stop_transfers_leadership_and_no_request_fails() {
    let (mut cluster, site, https) = with_site(None).await;
    make_leader(&cluster, 1).await;
    let slowdown = Slowdown::watch();
    let prober = Prober::with_timeout(https.clone(), cluster.nodes[0].https(), &site.host, TIMEOUT);
    prober.wait_for_requests(10).await;
    let status = cluster.nodes[1].terminate(START_TIMEOUT).expect("a clean shutdown");
    assert!(status.success(), "it ended with {status}");
    let body = json!({ "orgId": "after", "name": "After" });
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    client.send(Method::PUT, "/org", Some(body), Uuid::new_v4()).await.expect("written");
    prober.wait_for_requests(20).await;
    let figures = prober::figures_on(&slowdown, &prober.stop().await);
    assert_eq!(figures.failed, 0, "{figures:?}");
    assert_short_gaps_at_night(&figures, Duration::from_secs(1));
    assert_no_panics(&cluster);
}
