//! Applications are watched without visitors, and the history outlasts restarts and the loss of the leader.

#![allow(clippy::print_stdout, reason = "the times are for people")]

use std::time::{Duration, Instant};

use pangolin_chaos::{
    cluster::{Cluster, START_TIMEOUT},
    site::Site,
};
use pangolin_wire::{ApplicationUptime, Client, ProblemList, RequestPage, UptimeList, Usage, VisitList};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    accounts::Lab,
    problems::{BUSY, WORKING, ctl, publish, start_application},
    tenants::org_client,
};
use crate::{
    alerts::receiver::Receiver,
    hosts::{TIMEOUT, create_org, start_first_node, test_options, wait_for, wait_for_leader},
    newt,
};

/// Waits until an application has a state, or is `unchecked`.
async fn wait_for_state(client: &Client, label: &str, expected: &str) {
    wait_for(&format!("{label}: {expected}"), || async {
        let list: ProblemList = client.get("/problems").await.ok()?;
        let found = list.applications.into_iter().find(|found| found.host.as_str().starts_with(label))?;
        (expected == if found.unchecked { "unchecked" } else { &found.state }).then_some(())
    })
    .await;
}

async fn uptime(client: &Client, label: &str) -> Option<ApplicationUptime> {
    client
        .get::<UptimeList>("/uptime")
        .await
        .ok()?
        .applications
        .into_iter()
        .find(|found| found.host.as_str().starts_with(label))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_does_not_count_for_other_settings_of_its_target() {
    let (cluster, _) = start_first_node(1).await;
    Site::create_org(&cluster).await.expect("an organisation");
    ctl(&cluster, 0, "site create rack");
    ctl(&cluster, 0, "site local rack --every-node");
    let (good, _) = start_application(WORKING).await;
    let (bad, _) = start_application(BUSY).await;
    let path = format!("/target/{}", publish(&cluster, "moved", "rack", good, ""));
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    let is_checked = |target: &Value| target["state"]["checkedAt"].is_string();
    wait_for("a check", || async { client.get::<Value>(&path).await.ok().filter(is_checked) }).await;
    let moved: Value = client.post(&path, &json!({ "port": bad.port() })).await.expect("changed");
    assert!(moved["state"].is_object() && !is_checked(&moved), "{moved}");
}

#[tokio::test(flavor = "multi_thread")]
async fn targets_are_tried_without_visitors_and_the_history_outlasts_a_restart() {
    let (mut cluster, _) = start_first_node(1).await;
    Site::create_org(&cluster).await.expect("an organisation");
    let mut lab = Lab::new(&cluster, "photos").await;
    let (good, _) = start_application(WORKING).await;
    let (bad, _) = start_application(BUSY).await;
    let ignored = publish(&cluster, "ignored", "photos", bad, "");
    let target = publish(&cluster, "quiet", "photos", good, "");
    lab.set_password("correct-horse").await;
    let client = &lab.client;
    let has_uptime = |is_expected: fn(ApplicationUptime) -> bool| {
        wait_for(
            "the uptime",
            move || async move { is_expected(uptime(client, "quiet").await?).then_some(()) },
        )
    };
    has_uptime(|found| found.total.up_seconds > 0).await;
    ctl(&cluster, 0, &format!("target update {target} --port {}", bad.port()));
    has_uptime(|found| found.outages.first().is_some_and(|outage| outage.ongoing)).await;
    ctl(&cluster, 0, &format!("target update {target} --port {}", good.port()));
    wait_for_state(client, "quiet", "works").await;
    wait_for_state(client, "ignored", "fails").await;
    ctl(&cluster, 0, &format!("target update {ignored} --watch never"));
    wait_for_state(client, "ignored", "unchecked").await;

    for path in ["/album", "/favicon.ico", "/last"] {
        assert_eq!(lab.browser.open(&format!("{}{path}", lab.service)).await.status, 200);
    }
    let history = async || {
        let requests: RequestPage = client.get("/requests").await.ok()?;
        let visits: VisitList = client.get("/visits?user=PHOTO").await.ok()?;
        let minutes: Usage = client.get("/usage").await.ok()?;
        let days: Usage = client.get("/usage?since=2592000").await.ok()?;
        (requests.requests.first()?.path == "/last").then_some((
            requests.requests,
            visits.visits,
            minutes.total,
            days.total,
        ))
    };
    let before = wait_for("the requests are logged", &history).await;
    assert!(
        matches!(&before.1[..], [visit] if visit.visitor == "photos@example.com" && visit.requests == 2),
        "{before:?}"
    );
    cluster.nodes[0].terminate(TIMEOUT).expect("it stops");
    cluster.nodes[0].start_ready().await.expect("it starts");
    wait_for("the history is the same", || async { history().await.filter(|after| *after == before) }).await;
    assert!(ctl(&cluster, 0, "uptime quiet").contains("the application did not respond"));
    assert!(ctl(&cluster, 0, "visits --resource photos").contains("photos@example.com"));

    create_org(client, "other").await;
    let other = org_client(&cluster, "other").await;
    assert!(
        other.get::<VisitList>("/visits").await.expect("visits").visits.is_empty()
            && uptime(&other, "").await.is_none()
    );
    assert!(
        other.get::<UptimeList>(&format!("/uptime?resourceId={}", lab.resource.resource_id)).await.is_err()
    );

    ctl(&cluster, 0, "settings cluster --requests-on-disk false");
    let dir = cluster.nodes[0].state_dir().join("history");
    let is_empty = |name| dir.join(name).read_dir().expect("a directory").next().is_none();
    wait_for("the files are deleted", || async {
        (is_empty("requests") && is_empty("visits")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes five minutes"]
async fn outages_without_visitors_cause_alerts_and_count_although_the_leader_is_killed() {
    let mut cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    let status = wait_for_leader(&cluster, 0).await;
    let leader =
        cluster.position(&status, status.leader.as_ref().expect("a leader").node_id).expect("a node");
    let client = cluster.nodes[(leader + 1) % 3].client();
    Site::create_org(&cluster).await.expect("an organisation");
    let mut own = Site::publish(&cluster, "own", "own", None).await.expect("a site");
    own.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let mut foreign = Site::publish(&cluster, "newt", "newt", Some(1)).await.expect("a site");
    foreign.kill_connector();
    let Some(program) = newt::program() else { return };
    let _newt = newt::start_with(&program, &cluster, &foreign, &[]).await;
    let hook = Receiver::start("http").await;
    let url = cluster.dir().join("url");
    std::fs::write(&url, &hook.url).expect("written");
    ctl(&cluster, 0, &format!("alert add hook --webhook json --url-file {}", url.display()));
    let (address, response) = start_application(WORKING).await;
    publish(&cluster, "timed", "own", address, "");
    for label in ["own", "newt", "timed"] {
        wait_for_state(&client, label, "works").await;
    }
    sleep(Duration::from_secs(3)).await;
    let start = Instant::now();
    let set = |text| *response.lock().expect("a text") = text;
    set(BUSY);
    [&mut own, &mut foreign].into_iter().for_each(|site| site.backend().kill());
    for text in ["own.demo.test fails", "newt.demo.test fails"] {
        hook.wait(200, &[text]).await;
        println!("{text}: alert after {:.0?}", start.elapsed());
    }
    assert!(start.elapsed() < Duration::from_secs(60));
    cluster.nodes[leader].kill();
    for (second, text) in [(100, WORKING), (150, BUSY), (220, WORKING), (250, WORKING)] {
        sleep(Duration::from_secs(second).saturating_sub(start.elapsed())).await;
        set(text);
    }
    let found = uptime(&client, "timed").await.expect("the uptime");
    println!("down for 170 s, up for 83 s: {:?}", found.total);
    assert!(
        found.outage_count == 2
            && found.total.down_seconds.abs_diff(170) < 60
            && found.total.up_seconds.abs_diff(83) < 60,
        "{found:?}"
    );
    cluster.nodes[leader].start_ready().await.expect("it starts");
    let returned = cluster.nodes[leader].client();
    wait_for("the former leader has all outages", || async {
        uptime(&returned, "timed").await.filter(|own| own.outages == found.outages)
    })
    .await;
}
