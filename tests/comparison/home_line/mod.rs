//! A site behind a home line works as well through the cluster as through a forwarded port.
//!
//! Each [`path`] has its own [`line`] with an [`application`], so all paths meet a condition at the same time. A test starts a
//! [`lab`], lets a [`load`] of visitors run, and changes the lines or the nodes meanwhile. Then it prints the [`results`] of all
//! paths, and its [`verdict`] names all differences together. Durations fail a test only with `PANGOLIN_TEST_SET=night`.
//!
//! ```text
//!  n1 … n4 ──┬── 10 ms ── NAT router, 2 Mbit/s up ── connector and application     (once for each path)
//!  visitor ──┤
//!  Caddy ────┴── 125 ms ── distant visitor
//! ```
#![expect(clippy::print_stdout, reason = "the tests print their results")]

mod application;
mod caddy;
mod client;
mod distance;
mod full_line;
mod lab;
mod line;
mod load;
mod node_changes;
mod outages;
mod path;
mod results;
mod reverse_proxy;
mod routers;
mod site;
mod slow_line;
mod verdict;

use tokio::time::sleep;

use self::{
    lab::{Lab, LabOptions},
    line::Dropped,
    load::Load,
    verdict::Verdict,
};
use super::SECOND;

#[tokio::test(flavor = "multi_thread")]
async fn a_selection_of_conditions_fails_nothing() {
    let Some(mut lab) = Lab::start(LabOptions::default()).await else { return };
    let mut verdict = Verdict::default();
    let clients = lab.clients();
    let mut load = Load::new("8 downloads and an outage of 3 s");
    load.open_sessions(&clients, 1).await;
    load.start_typing();
    load.request_steadily(&clients);
    load.start_downloads(&clients, 8).await;
    sleep(2 * SECOND).await;
    lab.drop_packets_for(Dropped::All, 3 * SECOND).await;
    sleep(SECOND).await;
    verdict.require_success(&load.finish().await);

    routers::change_addresses_under_requests(&mut lab, &mut verdict, 2 * SECOND).await;
    verdict.conclude();
}
