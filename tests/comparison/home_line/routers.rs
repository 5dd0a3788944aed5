//! What routers do to a working line: they get a new address, forget idle connections, drop one protocol, or reset
//! connections.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    lab::{Lab, LabOptions},
    line::Dropped,
    load::Load,
    path::Path,
    results::Activity,
    verdict::Verdict,
};
use crate::comparison::SECOND;

/// Longest time for a request that begins after the line has got a new address.
const AFTER_NEW_ADDRESS: Duration = Duration::from_secs(3);
/// Longest time for a request while one protocol is dropped, and the other one works.
const WITH_ONE_PROTOCOL: Duration = Duration::from_secs(10);
/// Nodes need this time to detect that TCP is dropped. A POST that is already in a stream can't be repeated, so it waits.
const DROP_DETECTED_WITHIN: Duration = Duration::from_secs(6);
const NAT_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests, so that the edge has idle connections to the application.
async fn request_for(lab: &Lab, verdict: &mut Verdict, title: &str, length: Duration) {
    let mut load = Load::new(title);
    // Requests that overlap need several connections.
    load.request_steadily_with_work(&lab.clients(), SECOND * 3 / 2);
    sleep(length).await;
    verdict.require_success(&load.finish().await);
}

/// Changes the addresses between two requests, because a running one would also fail directly.
pub(super) async fn change_addresses_under_requests(lab: &mut Lab, verdict: &mut Verdict, length: Duration) {
    request_for(lab, verdict, "before the new address", 2 * SECOND).await;
    lab.change_addresses();
    let mut load = Load::new("after the new address");
    load.request_steadily(&lab.clients());
    load.open_sessions(&lab.clients(), 1).await;
    sleep(length).await;
    let results = load.finish().await;
    verdict.require_success(&results);
    for path in results.paths() {
        verdict.require_fast_requests(&results, path, AFTER_NEW_ADDRESS);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures durations"]
async fn new_requests_are_fast_after_a_new_address() {
    let Some(mut lab) = Lab::start(LabOptions::default()).await else { return };
    let mut verdict = Verdict::default();
    let mut sessions = Load::new("sessions from before the new address, which can end");
    sessions.open_sessions(&lab.clients(), 1).await;
    sessions.start_typing();
    change_addresses_under_requests(&mut lab, &mut verdict, 8 * SECOND).await;
    verdict.require_success_as_directly(&sessions.finish_within(2 * SECOND).await);
    verdict.conclude();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn idle_sessions_survive_a_nat_that_forgets_after_30_seconds() {
    let options = LabOptions { nat_timeout: Some(NAT_TIMEOUT), ..LabOptions::default() };
    let Some(lab) = Lab::start(options).await else { return };
    // The probes of targets would keep some connections busy.
    lab.ctl("settings cluster --watch-targets false");
    let mut verdict = Verdict::default();
    let mut load = Load::new("after 45 s without visitors");
    load.open_sessions(&lab.clients(), pangolin_tunnel::streams::CONNECTIONS).await;
    request_for(&lab, &mut verdict, "before the pause", 2 * SECOND).await;
    sleep(NAT_TIMEOUT * 3 / 2).await;
    load.start_typing();
    load.request_steadily(&lab.clients());
    sleep(3 * SECOND).await;
    verdict.require_success(&load.finish().await);
    verdict.conclude();
}

/// Drops a protocol for twice the limit. On the paths that are not `usable` meanwhile, this is an outage.
async fn compare_without(dropped: Dropped, usable: &[Path]) {
    let Some(lab) = Lab::start(LabOptions::default()).await else { return };
    let mut verdict = Verdict::default();
    let clients = lab.clients();
    request_for(&lab, &mut verdict, "before the fault", 2 * SECOND).await;
    let mut load = Load::new(&format!("{dropped:?} is dropped for 20 s"));
    load.open_sessions(&clients, 1).await;
    load.start_typing();
    load.start_events(&clients);
    load.request_steadily(&clients);
    sleep(SECOND).await;
    let start_later_requests = async {
        sleep(DROP_DETECTED_WITHIN).await;
        let mut later = Load::new(&format!("{DROP_DETECTED_WITHIN:?} after {dropped:?} was first dropped"));
        later.request_steadily(&clients);
        later
    };
    let ((), later) =
        tokio::join!(lab.drop_packets_for(dropped, 2 * WITH_ONE_PROTOCOL), start_later_requests);
    sleep(3 * SECOND).await;
    let results = load.finish().await;
    let later = later.finish().await;
    verdict.require_success(&results);
    verdict.require_success(&later);
    for path in usable {
        let slowest = results.longest(*path, Activity::Get);
        verdict.require_faster_at_night(&format!("{path}; the slowest GET"), slowest, WITH_ONE_PROTOCOL);
        verdict.require_fast_requests(&later, *path, WITH_ONE_PROTOCOL);
    }
    verdict.conclude();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures durations"]
async fn requests_continue_while_tcp_is_dropped() {
    compare_without(Dropped::Tcp, &[Path::Defaults, Path::Streams]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures durations"]
async fn requests_continue_while_udp_is_dropped() {
    compare_without(Dropped::Udp, &Path::THROUGH_CLUSTER).await;
}

/// The resets end direct connections, so only the paths through the cluster have visitors.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn nothing_fails_while_the_router_resets_connections_for_20_seconds() {
    let Some(lab) = Lab::start(LabOptions::default()).await else { return };
    let mut clients = lab.clients();
    clients.retain(|client| client.path != Path::Direct);
    let mut load = Load::new("resets and ICMP errors for 20 s, after about 3 s");
    load.open_sessions(&clients, 1).await;
    load.start_typing();
    load.start_events(&clients);
    load.request_steadily(&clients);
    load.start_downloads(&clients, 1).await;
    sleep(2 * SECOND).await;
    lab.drop_packets_for(Dropped::AllWithErrors, 20 * SECOND).await;
    // A download must need more than the bytes that were in the buffers of the node.
    sleep(10 * SECOND).await;

    let mut verdict = Verdict::default();
    verdict.require_success(&load.finish().await);
    verdict.conclude();
}
