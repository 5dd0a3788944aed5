//! A line with a round trip of several seconds is slow, not dead: requests succeed, the site stays online, and no node is blamed.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::Result;
use pangolin_chaos::host::Network;
use pangolin_wire::ProblemList;
use tokio::{io, net::TcpSocket, task::JoinSet, time::sleep};

use super::{
    application::serve,
    lab::{BACKUP_SERVER, Lab, LabOptions},
    load::Load,
    path::Path,
    results::Activity,
    verdict::Verdict,
};
use crate::comparison::SECOND;

/// The uplink of a mobile line with a long queue, in the notation of `tc`.
const LONG_QUEUE: &str = "tbf rate 1mbit burst 4k latency 2500ms";
const BACKUP_PORT: u16 = 9000;
const BACKUP_CONNECTIONS: usize = 4;
/// The round trip grows by this time in each second, as it does while a queue fills.
const GROWTH: Duration = Duration::from_millis(500);
/// The kinds of problems that blame the firewall of a node.
const FIREWALL_PROBLEMS: [&str; 2] = ["tunnel_firewall", "blocked_port"];
/// The slowest direct request must take this long. Otherwise, the line was not slow, and the test shows nothing.
const DIRECT_REQUEST_MIN: Duration = Duration::from_secs(3);

/// Runs visitors during `condition`, and checks their results and the reports of the cluster.
async fn compare_during(lab: &Lab, title: &str, condition: impl Future<Output = ()>) {
    let clients = lab.clients();
    let mut load = Load::new(title);
    load.open_sessions(&clients, 1).await;
    load.start_typing();
    load.start_events(&clients);
    load.request_steadily(&clients);
    let mut false_reports = BTreeMap::<String, Vec<Duration>>::new();
    let began = Instant::now();
    let watch = async {
        loop {
            for report in read_false_reports(lab).await {
                false_reports.entry(report).or_default().push(began.elapsed());
            }
            sleep(SECOND).await;
        }
    };
    tokio::select! {
        () = condition => {}
        () = watch => {}
    }
    let results = load.finish().await;

    let mut verdict = Verdict::default();
    verdict.require_success(&results);
    for (report, times) in false_reports {
        verdict.add(format!("{report} ({} times, first at {:.0?})", times.len(), times[0]));
    }
    let slowest = results.longest(Path::Direct, Activity::Get);
    if slowest < DIRECT_REQUEST_MIN {
        verdict.add(format!("the line was not slow: the slowest direct request took {slowest:.1?}"));
    }
    verdict.conclude();
}

/// Returns the sites that are reported as offline, and the problems that report a failure or blame a firewall.
async fn read_false_reports(lab: &Lab) -> Vec<String> {
    let status = lab.cluster.status().await.expect("a status");
    let offline = status.sites.iter().filter(|site| site.tunnels.is_empty());
    let mut reports: Vec<String> = offline.map(|site| format!("{} has no tunnel", site.nice_id)).collect();
    let list: ProblemList = lab.cluster.nodes[0].client().get("/problems").await.expect("problems");
    for problem in list.problems {
        if problem.fail_count > 0 || FIREWALL_PROBLEMS.contains(&problem.kind.as_str()) {
            reports.push(format!("problem {}: {}", problem.id, problem.summary));
        }
    }
    reports
}

async fn upload_endlessly(host: Network, server: SocketAddr) -> Result<u64> {
    let mut stream = host.within(|| Ok(TcpSocket::new_v4()?))?.connect(server).await?;
    Ok(io::copy(&mut io::repeat(0), &mut stream).await?)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes"]
async fn nothing_fails_while_a_backup_fills_a_long_queue() {
    let Some(lab) = Lab::start(LabOptions::default()).await else { return };
    let server = lab.network.plug(BACKUP_SERVER).expect("a host");
    serve(
        &server.network,
        BACKUP_PORT,
        |mut stream| async move { io::copy(&mut stream, &mut io::sink()).await },
    );
    // The uploads continue until the last request has ended.
    let mut uploads = JoinSet::new();
    let run_backups = async {
        for line in lab.lines() {
            line.limit_uplink(LONG_QUEUE);
            line.use_reno_for(server.address);
            for _ in 0..BACKUP_CONNECTIONS {
                uploads.spawn(upload_endlessly(line.host.clone(), (server.address, BACKUP_PORT).into()));
            }
        }
        sleep(80 * SECOND).await;
    };
    compare_during(&lab, "a backup fills a queue of 2.5 s", run_backups).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes"]
async fn nothing_fails_with_a_round_trip_of_3_to_5_seconds() {
    let Some(lab) = Lab::start(LabOptions::default()).await else { return };
    let delay_packets = async {
        let mut round_trip = Duration::ZERO;
        for goal in [3 * SECOND, 5 * SECOND] {
            while round_trip < goal {
                round_trip += GROWTH;
                for line in lab.lines() {
                    line.set_round_trip(round_trip);
                }
                sleep(SECOND).await;
            }
            sleep(35 * SECOND).await;
        }
    };
    compare_during(&lab, "a round trip of 3 s, and after about 45 s one of 5 s", delay_packets).await;
}
