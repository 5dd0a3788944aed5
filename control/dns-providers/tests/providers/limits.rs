//! A failover waits neither for other work, nor for a limit that other work has used up.

use std::time::Duration;

use pangolin_core::model::record::{AdminState, NodeHealth};

use crate::{
    conformance::LAB,
    desec, hetzner,
    lab::{Lab, NODES},
};

const DOMAINS: [&str; 4] =
    ["a.lab.example.com", "b.lab.example.com", "c.lab.example.com", "d.lab.example.com"];

/// Returns whether the wildcard of the zone has the address of a node.
fn lists(lab: &Lab, position: usize) -> bool {
    lab.count("*.lab.example.com", NODES[position]) > 0
}

#[tokio::test(start_paused = true)]
#[ignore = "takes about a minute: scripts/night.sh runs it"]
async fn fifteen_zones_stay_below_the_limits_of_desec_and_fail_over_after_a_day() {
    let (server, throttle) = desec::start_limited().await;
    let mut lab = Lab::new(server);
    for number in 0..15 {
        lab.connect(&format!("z{number}.example.com"), &[], true).await;
    }
    lab.settle().await;
    lab.step = Duration::from_secs(10);
    for position in [1, 2, 0] {
        lab.wait(23 * 3600 / 3).await;
        lab.elect(position);
    }
    lab.step = Duration::from_millis(100);
    lab.wait(1200).await;

    lab.mark(0, NodeHealth::Down);
    lab.elect(1);
    let seconds = lab.until("the failover", || lab.count("example.com", NODES[0]) == 0).await;
    lab.settle().await;
    let throttle = throttle.lock();
    // Ten seconds until the node leaves the records, and two writes a second.
    assert!(seconds <= 22, "{seconds} s");
    assert!(throttle.refused.iter().all(|scope| *scope == "dyndns"), "{:?}", throttle.refused);
    assert!((600..1400).contains(&throttle.accepted.len()), "{} requests", throttle.accepted.len());
}

#[tokio::test(start_paused = true)]
async fn zones_whose_writes_fail_leave_the_reserve() {
    let (server, throttle) = desec::start_limited().await;
    let mut lab = Lab::new(server);
    for number in 0..8 {
        lab.connect(&format!("z{number}.example.com"), &[], false).await;
    }
    lab.settle().await;
    lab.server.state.lock().failing_writes = Some(1);
    lab.set_admin(1, AdminState::Drained);
    lab.step = Duration::from_secs(10);
    lab.wait(16 * 3600).await;
    lab.step = Duration::from_millis(100);
    lab.server.state.lock().failing_writes = None;
    lab.set_admin(2, AdminState::Drained);
    assert!(lab.until("the drain", || lab.count("example.com", NODES[2]) == 0).await <= 10);
    assert!(throttle.lock().refused.iter().all(|scope| *scope == "dyndns"));
}

#[tokio::test(start_paused = true)]
async fn proofs_that_wait_for_dyndns_do_not_delay_a_failover() {
    let (server, throttle) = desec::start_limited().await;
    let lab = Lab::new(server);
    lab.connect(LAB, &[], true).await;
    lab.settle().await;
    DOMAINS.iter().for_each(|domain| lab.order(domain));
    lab.until("a refusal", || !throttle.lock().refused.is_empty()).await;
    lab.wait(5).await;
    lab.set_admin(1, AdminState::Drained);
    assert!(lab.until("the drain", || !lists(&lab, 1)).await <= 3);
    let state = lab.state();
    let connection = state.dns_providers().next().unwrap();
    assert!(
        connection.progress.failure.is_none()
            && connection.proof_error(&DOMAINS[3].parse().unwrap()).is_none()
    );
    lab.settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_failover_interrupts_the_proofs_at_hetzner() {
    for delay in [1, 10, 20, 30, 40] {
        let lab = Lab::new(hetzner::start_slow().await);
        lab.connect(LAB, &[], false).await;
        lab.settle().await;
        DOMAINS.iter().for_each(|domain| lab.order(domain));
        lab.wait(delay).await;
        let actions = lab.server.count("POST");
        lab.set_admin(1, AdminState::Drained);
        lab.until("the drain", || !lists(&lab, 1)).await;
        // A pair that has begun is completed first.
        assert!(lab.server.count("POST") - actions <= 3, "after {delay} s");
        lab.settle().await;
    }
}
