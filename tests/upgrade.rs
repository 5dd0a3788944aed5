//! Rolling upgrades of real processes under load, from this version to the next one and back. Also, a node whose state
//! differs from that of the others.
//!
//! `scripts/ci/next.sh` builds the next version. `scripts/night.sh` calls it, because it takes minutes.

#![expect(clippy::print_stdout, reason = "tests print why they are skipped, and their figures")]

mod by_hand;
mod restart;

use std::{
    path::{Path, PathBuf},
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use http::Method;
use pangolin_chaos::{
    cluster::{Cluster, START_TIMEOUT},
    prober::{self, Probe, Prober},
    site::Site,
    slowdown::Slowdown,
};
use pangolin_core::{FeatureLevel, model::record::UpgradeStep};
use pangolin_wire::{Client, ClusterStatus, TransferLeader, TransferredLeader};
use serde_json::json;
use tokio::{io::AsyncReadExt as _, net::TcpStream, process::Command, task::JoinHandle, time::sleep};
use uuid::Uuid;

use crate::hosts::{TIMEOUT, test_options, wait_for};

/// Time limit for one run of `pangolinctl upgrade`.
const RUN_PATIENCE: Duration = Duration::from_secs(600);

/// Maximum time between two responses of a running node on an idle machine, while other nodes restart.
const GAP_MAX_MS: u64 = 1000;

/// The program of the next version, if it was built.
fn next_version(cluster: &Cluster) -> Option<PathBuf> {
    let folder = cluster.programs.pangolind.parent()?.parent()?;
    let program = folder.join("next/pangolind");
    if program.is_file() {
        return Some(program);
    }
    println!("skipped: {} does not exist: build it with scripts/ci/next.sh", program.display());
    None
}

fn prepared() -> Option<(Cluster, PathBuf)> {
    let cluster = Cluster::prepare(test_options(3)).expect("prepared");
    let next = next_version(&cluster)?;
    Some((cluster, next))
}

async fn start(cluster: &mut Cluster) {
    cluster.init().await.expect("the first node");
    for node in 1..cluster.nodes.len() {
        cluster.join(node).await.expect("a node joins");
    }
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
}

/// Writes continuously through any node that responds, and records writes that were not completed in time.
struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<(usize, Vec<String>, Duration)>,
}

impl Writer {
    fn start(cluster: &Cluster, prefix: &'static str) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let clients: Vec<Client> = cluster.nodes.iter().map(|node| node.client_without_repeats()).collect();
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut done = 0;
            let mut failed = Vec::new();
            let mut slowest = Duration::ZERO;
            while !stopped.load(Ordering::Relaxed) {
                let id = Uuid::new_v4();
                let began = Instant::now();
                let body = json!({ "orgId": format!("{prefix}{done}"), "name": "Written" });
                let mut last = String::new();
                let mut turn = 0;
                let written = loop {
                    let client = &clients[(done + turn) % clients.len()];
                    match client.send(Method::PUT, "/org", Some(body.clone()), id).await {
                        Ok(_) => break true,
                        Err(error) => last = error.to_string(),
                    }
                    turn += 1;
                    if began.elapsed() > Duration::from_secs(10) {
                        break false;
                    }
                    sleep(Duration::from_millis(20)).await;
                };
                if !written {
                    failed.push(last);
                }
                slowest = slowest.max(began.elapsed());
                done += 1;
                sleep(Duration::from_millis(50)).await;
            }
            (done, failed, slowest)
        });
        Self { stop, task }
    }

    async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        let (done, failed, slowest) = self.task.await.expect("the writer");
        println!("{done} writes, the slowest took {slowest:?}");
        assert!(done > 10 && failed.is_empty(), "{} of {done} writes failed: {failed:?}", failed.len());
    }
}

/// Runs `pangolinctl upgrade`. The test replaces and restarts the nodes for its hooks, because it owns the processes.
struct Upgrader {
    next: PathBuf,
    current: PathBuf,
    /// The node, start and end of each restart.
    unavailable: Mutex<Vec<(usize, Instant, Instant)>>,
}

/// What the command of `--replace` does with the nodes.
#[derive(Clone, Copy)]
enum Replacement {
    /// It replaces the program on every node.
    Everywhere,
    /// It fails on this node.
    NotOn(&'static str),
    /// It succeeds without replacing the program.
    Nowhere,
}

impl Upgrader {
    /// Runs `pangolinctl upgrade COMMAND`. Returns whether it succeeded, and its output.
    async fn run(&self, cluster: &mut Cluster, command: &str, replacement: Replacement) -> (bool, String) {
        let dir = cluster.dir().to_owned();
        let (broken, action) = match replacement {
            Replacement::Everywhere => ("-", "$PANGOLIN_ACTION"),
            Replacement::NotOn(node) => (node, "$PANGOLIN_ACTION"),
            Replacement::Nowhere => ("-", "nothing"),
        };
        let replace = format!(
            "[ \"$PANGOLIN_NODE\" != \"{broken}\" ] || exit 7; echo \"{action}\" > {0}/ask-$PANGOLIN_NODE.new && \
             mv {0}/ask-$PANGOLIN_NODE.new {0}/ask-$PANGOLIN_NODE",
            dir.display()
        );
        let restart = format!("while [ -e {}/ask-$PANGOLIN_NODE ]; do sleep 0.05; done", dir.display());
        let mut child = Command::new(&cluster.programs.pangolinctl)
            .args(["upgrade", command, "--replace", &replace, "--restart", &restart, "--drain-time", "500ms"])
            .arg("--socket")
            .arg(cluster.nodes[0].socket())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("pangolinctl");
        let end = Instant::now() + RUN_PATIENCE;
        let mut out = child.stdout.take().expect("out");
        let mut err = child.stderr.take().expect("err");
        let mut reading = tokio::spawn(async move {
            let mut texts = [String::new(), String::new()];
            let [stdout, stderr] = &mut texts;
            let _ = tokio::join!(out.read_to_string(stdout), err.read_to_string(stderr));
            texts.concat()
        });
        let output = loop {
            tokio::select! {
                text = &mut reading => break text.expect("the output"),
                () = sleep(Duration::from_millis(50)) => self.serve(cluster, &dir).await,
            }
            assert!(Instant::now() < end, "upgrade {command} does not end");
        };
        let status = child.wait().await.expect("a status");
        (status.success(), output)
    }

    /// Replaces and restarts the node that was asked for.
    async fn serve(&self, cluster: &mut Cluster, dir: &Path) {
        for position in 0..cluster.nodes.len() {
            let node = &mut cluster.nodes[position];
            let ask = dir.join(format!("ask-{}", node.name));
            let Ok(action) = std::fs::read_to_string(&ask) else { continue };
            let began = Instant::now();
            node.terminate(TIMEOUT).expect("a clean shutdown");
            match action.trim() {
                "upgrade" => node.set_program(&self.next),
                "rollback" => node.set_program(&self.current),
                _ => {}
            }
            node.start_ready().await.expect("the node starts");
            // From now on, the node must serve its clients. Before, their connections are refused immediately.
            let deadline = Instant::now() + TIMEOUT;
            while TcpStream::connect(node.https()).await.is_err() {
                assert!(Instant::now() < deadline, "{} accepts no connections", node.name);
                sleep(Duration::from_millis(5)).await;
            }
            self.unavailable.lock().expect("a lock").push((position, began, Instant::now()));
            std::fs::remove_file(&ask).expect("removed");
        }
    }

    /// Returns the probes of a node for each period in which it was available.
    fn probes_while_available(&self, position: usize, probes: &[Probe]) -> Vec<Vec<Probe>> {
        let unavailable = self.unavailable.lock().expect("a lock");
        let unavailable: Vec<_> = unavailable.iter().filter(|(node, ..)| *node == position).collect();
        let ends = unavailable.iter().map(|(_, from, _)| Some(*from)).chain([None]);
        let begins = [None].into_iter().chain(unavailable.iter().map(|(.., to)| Some(*to)));
        let is_in = |probe: &&Probe, begin: Option<Instant>, end: Option<Instant>| {
            begin.is_none_or(|begin| probe.sent > begin)
                && end.is_none_or(|end| probe.sent + probe.took < end)
        };
        let period = |(begin, end)| probes.iter().filter(|probe| is_in(probe, begin, end)).cloned().collect();
        begins.zip(ends).map(period).collect()
    }
}

async fn status(cluster: &Cluster) -> ClusterStatus {
    let client = cluster.any_node().expect("a node").client().with_deadline(TIMEOUT);
    client.get("/cluster/status").await.expect("a status")
}

async fn make_leader(cluster: &Cluster, position: usize) {
    let id = status(cluster).await.nodes[position].id;
    let client = cluster.nodes[position].client().with_deadline(TIMEOUT);
    let moved: TransferredLeader =
        client.post("/cluster/leader/transfer", &TransferLeader { to: Some(id) }).await.expect("transferred");
    assert_eq!(moved.node_id, id);
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
}

async fn write(cluster: &Cluster, position: usize, org: &str) {
    let client = cluster.nodes[position].client().with_deadline(Duration::from_secs(10));
    let body = json!({ "orgId": org, "name": "Written" });
    client.send(Method::PUT, "/org", Some(body), Uuid::new_v4()).await.expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the next version: scripts/night.sh builds it"]
async fn a_rolling_upgrade_loses_no_requests_and_can_be_rolled_back_and_finished() {
    let Some((mut cluster, next)) = prepared() else { return };
    start(&mut cluster).await;
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let https = cluster.https_client().await.expect("the authority");
    for position in 0..3 {
        site.wait_until_served_by(&cluster, &https, position).await.expect("served");
    }
    let upgrader =
        Upgrader { next, current: cluster.programs.pangolind.clone(), unavailable: Mutex::default() };
    let slowdown = Slowdown::watch();
    let ask =
        |node: usize| Prober::with_timeout(https.clone(), cluster.nodes[node].https(), &site.host, TIMEOUT);
    let probers: Vec<Prober> = (0..3).map(ask).collect();
    let writer = Writer::start(&cluster, "w");
    // The leader is upgraded last, so the order is n2, n3, n1.
    make_leader(&cluster, 0).await;

    // If the command does nothing, the run stops at the first node.
    let (succeeded, output) = upgrader.run(&mut cluster, "run", Replacement::Nowhere).await;
    assert!(!succeeded && output.contains("node n2: it was restarted, but still runs version"), "{output}");
    assert!(output.contains("Created the backup state-"), "{output}");
    let stopped = status(&cluster).await;
    let steps: Vec<UpgradeStep> =
        stopped.upgrade.as_ref().expect("open").nodes.iter().map(|node| node.step).collect();
    assert_eq!(steps, [UpgradeStep::Waiting, UpgradeStep::UnderWay, UpgradeStep::Waiting]);

    // If the second node can't be upgraded, the run stops and says how to continue.
    let (succeeded, output) = upgrader.run(&mut cluster, "run", Replacement::NotOn("n3")).await;
    assert!(!succeeded && output.contains("--replace of node n3 has failed"), "{output}");
    assert!(output.contains("upgrade rollback"), "{output}");
    assert!(output.contains("Continuing the interrupted upgrade"), "{output}");
    let mixed = status(&cluster).await;
    let steps: Vec<UpgradeStep> =
        mixed.upgrade.as_ref().expect("open").nodes.iter().map(|node| node.step).collect();
    assert_eq!(steps, [UpgradeStep::Waiting, UpgradeStep::Done, UpgradeStep::UnderWay]);
    let versions: Vec<bool> = mixed.nodes.iter().map(|node| node.version.ends_with("-next")).collect();
    assert_eq!(versions, [false, true, false]);
    assert_eq!((mixed.feature_level, mixed.common_level), (FeatureLevel(8), FeatureLevel(8)));

    // With both versions, either one can lead, and every node accepts writes.
    for leader in [1, 0] {
        make_leader(&cluster, leader).await;
        for position in 0..3 {
            write(&cluster, position, &format!("mixed-{leader}-{position}")).await;
        }
    }

    // Roll back, and upgrade again.
    let (succeeded, output) = upgrader.run(&mut cluster, "rollback", Replacement::Everywhere).await;
    assert!(succeeded, "{output}");
    let back = status(&cluster).await;
    assert!(back.upgrade.is_none() && back.nodes.iter().all(|node| !node.version.ends_with("-next")));
    let (succeeded, output) = upgrader.run(&mut cluster, "run", Replacement::Everywhere).await;
    assert!(succeeded && output.contains("upgrade finish"), "{output}");
    let upgraded = status(&cluster).await;
    assert!(upgraded.nodes.iter().all(|node| node.version.ends_with("-next")), "{upgraded:?}");
    assert_eq!((upgraded.feature_level, upgraded.common_level), (FeatureLevel(8), FeatureLevel(9)));

    // The new features are used only after `upgrade finish`.
    let refused = "Upgrade needs feature level 9";
    let was_refused = cluster
        .nodes
        .iter()
        .any(|node| std::fs::read_to_string(node.log()).unwrap_or_default().contains(refused));
    assert!(was_refused, "no node has rejected a command of the next feature level");
    let finish = Command::new(&cluster.programs.pangolinctl)
        .args(["upgrade", "finish", "--socket"])
        .arg(cluster.nodes[1].socket())
        .output()
        .await
        .expect("pangolinctl");
    let stdout = String::from_utf8_lossy(&finish.stdout);
    assert!(finish.status.success(), "{}", String::from_utf8_lossy(&finish.stderr));
    assert!(stdout.contains("feature level 9"), "{stdout}");
    wait_for("every node has the new level", || async {
        let finished = status(&cluster).await;
        (finished.feature_level == FeatureLevel(9) && finished.upgrade.is_none()).then_some(())
    })
    .await;
    let (succeeded, output) = upgrader.run(&mut cluster, "rollback", Replacement::Everywhere).await;
    assert!(!succeeded && output.contains("no upgrade"), "{output}");

    writer.stop().await;
    for (position, prober) in probers.into_iter().enumerate() {
        let periods = upgrader.probes_while_available(position, &prober.stop().await);
        for probes in &periods {
            let figures = prober::figures_on(&slowdown, probes);
            println!("n{}: {figures:?}", position + 1);
            let why: Vec<&String> = probes.iter().filter_map(|probe| probe.result.as_ref().err()).collect();
            assert!(figures.failed == 0, "n{}: {figures:?} {why:?}", position + 1);
            assert!(figures.longest_gap_ms <= GAP_MAX_MS, "n{}: {figures:?}", position + 1);
        }
        let total: usize = periods.iter().map(Vec::len).sum();
        assert!(total > 50, "n{} has only {total} probes", position + 1);
    }

    // A node with the previous version can no longer start, and says why.
    cluster.nodes[2].terminate(TIMEOUT).expect("a clean shutdown");
    cluster.nodes[2].set_program(&upgrader.current);
    let refused = format!("{:#}", cluster.nodes[2].start_ready().await.expect_err("too old"));
    assert!(refused.contains("install the version that the other nodes run"), "{refused}");
    cluster.nodes[2].kill();
    cluster.nodes[2].set_program(&upgrader.next);
    cluster.nodes[2].start_ready().await.expect("the node starts");
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
}

#[tokio::test]
#[ignore = "needs the next version: scripts/night.sh builds it"]
async fn a_node_with_a_different_state_stops_and_the_others_continue() {
    let Some((mut cluster, next)) = prepared() else { return };
    // This program does not store one of the organisations.
    let forgetful = cluster.dir().join("forgetful");
    let script = format!("#!/bin/sh\nPANGOLIN_NEXT_FORGETS=forgotten exec {} \"$@\"\n", next.display());
    std::fs::write(&forgetful, script).expect("written");
    std::fs::set_permissions(&forgetful, std::os::unix::fs::PermissionsExt::from_mode(0o755))
        .expect("executable");
    cluster.nodes[2].set_program(&forgetful);
    start(&mut cluster).await;
    write(&cluster, 0, "forgotten").await;

    // The nodes compare their states at the next checkpoint.
    let end = Instant::now() + TIMEOUT;
    let status = loop {
        write(&cluster, 0, &format!("o{}", &Uuid::new_v4().simple().to_string()[..20])).await;
        let process = cluster.nodes[2].process().expect("a process");
        if let Some(status) = process.exit_status() {
            break status;
        }
        assert!(Instant::now() < end, "the node that differs still runs");
        sleep(Duration::from_millis(300)).await;
    };
    assert_eq!(status.code(), Some(78));
    let log = std::fs::read_to_string(cluster.nodes[2].log()).expect("a log");
    assert!(log.contains("differs from that of nodes 1, ") && log.contains("rejoin"), "{log}");

    // The node can't start with this state. The majority continues.
    cluster.nodes[2].kill();
    let refused = format!("{:#}", cluster.nodes[2].start_ready().await.expect_err("not with this state"));
    assert!(refused.contains("rejoin"), "{refused}");
    cluster.nodes[2].kill();
    for position in 0..2 {
        write(&cluster, position, &format!("after{position}")).await;
        assert!(cluster.nodes[position].process().expect("a process").exit_status().is_none());
    }
}
