//! Alerts reach webhooks and mail servers, also when these and the leader fail.

mod forwarding;
mod heartbeat;
pub(crate) mod receiver;
mod restores;

use std::time::{Duration, Instant};

use pangolin_chaos::{
    cluster::Cluster,
    process::run,
    site::{ORG, Site},
};
use pangolin_core::{explain::alerts::OUTAGE_DELAY, model::AlertFormat};
use pangolin_test_support::assert_faster_at_night;
use pangolin_wire::{AlertChannelList, KeyringStatus};
use receiver::{Receiver, SECRET_PATH};
use serde_json::{Value, json};

use crate::hosts::{TIMEOUT, external_services::MailServer, test_options, wait_for, wait_for_leader};

const TOKEN: &str = "tk_s3cr3t-token";

/// Runs `pangolinctl` on a node, checks its exit code and that it shows no secret, and returns all of its output.
fn ctl(cluster: &Cluster, node: usize, code: i32, line: &str, input: &str) -> String {
    let mut command = cluster.pangolinctl(node);
    command.args(["--timeout", "60s"]);
    command.args(line.split(' ')).current_dir(cluster.dir());
    let output = run(command, input, TIMEOUT).expect("it runs and ends");
    let text = output.stdout + &output.stderr;
    assert_eq!(output.code, Some(code), "{line}: {text}");
    assert!(!text.contains("s3cr3t"), "{line}: {text}");
    text
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} in {text}");
}

async fn leader(cluster: &Cluster) -> usize {
    let status = wait_for_leader(cluster, 0).await;
    cluster.position(&status, status.leader.as_ref().expect("a leader").node_id).expect("a node")
}

#[tokio::test(flavor = "multi_thread")]
async fn channels_get_starts_and_ends_although_a_receiver_and_the_leader_fail() {
    let mut cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    let leader = leader(&cluster).await;
    let other = (leader + 1) % 3;
    let client = cluster.nodes[other].client().with_deadline(TIMEOUT);
    Site::create_org(&cluster).await.expect("an organisation");
    let hook = Receiver::start("https").await;
    let mail = MailServer::start().await;
    let ntfy = Receiver::start_as(AlertFormat::Ntfy).await;
    let slack = Receiver::start_as(AlertFormat::Slack).await;
    let pager = Receiver::start("http").await;
    std::fs::write(cluster.dir().join("roots.pem"), &hook.roots).expect("written");
    std::fs::write(cluster.dir().join("token"), format!("{TOKEN}\n")).expect("written");

    // Each mistake is reported with its remedy.
    let expect = |code, line: &str, input: &str, parts: &[&str]| {
        assert_contains(&ctl(&cluster, other, code, line, input), parts);
    };
    let add_mail = "alert add ops --mail ops@example.com --mail gone@example.com";
    expect(1, add_mail, "", &["no mail server", "pangolinctl mail set"]);
    expect(2, "alert add hook --webhook json", "", &["--url-file"]);
    let add_hook = "alert add hook --webhook json --url-file - --token-file token";
    expect(1, add_hook, &format!("localhost{SECRET_PATH}"), &["invalid url"]);
    expect(0, add_hook, &hook.url, &["alert channel hook added"]);
    expect(1, "alert test hook", "", &["certificate", "--roots"]);
    expect(0, &format!("{add_hook} --roots roots.pem"), &hook.url, &["alert channel hook replaced"]);
    hook.respond_with(401);
    expect(1, "alert test hook", "", &["401 Unauthorized", "Check the token"]);
    hook.respond_with(200);
    expect(0, "alert test hook", "", &["test alert sent to hook from node"]);
    assert_eq!(hook.wait(200, &["test alert"]).await.headers["authorization"], format!("Bearer {TOKEN}"));
    hook.respond_with(500);

    let server =
        json!({ "host": "127.0.0.1", "port": mail.port, "encryption": "none", "from": "lab@example.com" });
    let _: Value = client.put("/mail-server", &server).await.expect("a mail server");
    expect(0, add_mail, "", &[]);
    expect(0, "alert add team --mail team@example.com --mail full@example.com", "", &[]);
    let strict = Receiver::start("http").await;
    strict.respond_with(413);
    expect(0, "alert add strict --webhook slack --url-file -", &strict.url, &[]);
    expect(0, "alert add phone --webhook ntfy --url-file -", &ntfy.url, &[]);
    expect(0, "alert add chat --webhook slack --url-file -", &slack.url, &[]);
    expect(0, "alert add pager --webhook json --url-file - --severity critical", &pager.url, &[]);

    // The secrets stay readable with a new encryption key.
    let _: KeyringStatus = client.post("/cluster/keyring/rotate", &json!({})).await.expect("a rotation");
    // Together, because a busy leader looks for problems less often than it groups their alerts.
    let create = async |host| {
        let request = json!({ "access": "public", "fullDomain": host });
        let resource: Value =
            client.put(&format!("/org/{ORG}/resource"), &request).await.expect("a resource");
        resource["resourceId"].clone()
    };
    let resources = <[Value; 2]>::from(tokio::join!(create("attic.demo.test"), create("barn.demo.test")));
    wait_for("the first key encrypts nothing", || async {
        let status: KeyringStatus = client.get("/cluster/keyring").await.ok()?;
        status.keys.iter().all(|key| key.number > 1 || key.sealed == 0).then_some(())
    })
    .await;

    // Both problems are one alert, and the failing channel delays no other.
    let failing = ["attic.demo.test has no target", "barn.demo.test has no target", "none was added"];
    let pushed = ntfy.wait(200, &failing).await;
    let title = pushed.headers["x-title"].to_str().expect("a text");
    assert_contains(title, &["[demo] warning: ", " has no target (and 1 more)"]);
    assert_contains(
        slack.wait(200, &failing).await.json()["text"].as_str().expect("a text"),
        &["Remedy: Add a target", "\nAdd a target: https://control.demo.test", "/targets/new\n"],
    );
    mail.message_with("ops@example.com", "has no target (and 1 more)").await;
    let short = strict.wait(200, &["has no target (and 1 more)", "sent by node"]).await;
    assert!(!short.body.contains("Remedy"), "{short:?}");
    let refused = hook.wait(500, &failing).await.json();
    wait_for("the list shows the failures", || async {
        let list: AlertChannelList = client.get("/alert-channels").await.ok()?;
        (list.alert_channels.iter().filter(|channel| channel.error.is_some()).count() == 3).then_some(())
    })
    .await;
    expect(
        0,
        "alert list",
        "",
        &["https://localhost:", "500 Internal", "no mail was sent to gone@example.com"],
    );
    expect(0, "status", "", &["the alert channel hook fails"]);
    expect(0, "events", "", &["alerts.hook"]);

    // The next leader repeats the alert with its ID, before the end of the problems.
    cluster.nodes[leader].kill();
    hook.respond_with(200);
    for id in resources {
        client.delete(&format!("/resource/{id}")).await.expect("deleted");
    }
    let repeated = hook.wait(200, &failing).await.json();
    let ids = |alert: &Value| {
        [&alert["id"], &alert["problems"][0]["id"], &alert["problems"][1]["id"]].map(Value::clone)
    };
    assert_eq!(ids(&repeated), ids(&refused));
    assert_eq!(repeated["event"], "started");
    assert_ne!(repeated["node"], refused["node"]);
    let ended = hook.wait(200, &["\"resolved\"", failing[0]]).await.json();
    assert_contains(&refused.to_string(), &[&ended["problems"][0]["id"].to_string()]);
    assert!(ended["problems"][0]["ended"].is_string() && ended["id"] != refused["id"], "{ended}");
    assert_eq!(ended["problems"][0]["removal"], "deleted");
    for to in ["ops@example.com", "team@example.com"] {
        mail.message_with(to, "Subject: [demo] ended: ").await;
    }
    assert_eq!(ntfy.wait(200, &[failing[0], "Ended: "]).await.headers["x-priority"], "low");
    assert!(pager.with(&failing[..1]).is_empty() && hook.with(&["the alert channel hook"]).is_empty());

    ctl(&cluster, other, 0, "alert delete hook --yes", "");
    assert_contains(&ctl(&cluster, other, 1, "alert test hook", ""), &["there is no alert channel hook"]);
    for node in &cluster.nodes {
        assert!(!std::fs::read_to_string(node.log()).expect("a log").contains("s3cr3t"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_resumes_a_rejected_channel_and_a_removed_node_is_not_resolved() {
    /// Less than the pause after a rejection.
    const SOON: Duration = Duration::from_secs(50);
    let mut cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    let leader = leader(&cluster).await;
    let other = (leader + 1) % 3;
    let dead = (leader + 2) % 3;
    let ntfy = Receiver::start_as(AlertFormat::Ntfy).await;
    ctl(&cluster, other, 0, "alert add phone --webhook ntfy --url-file -", &ntfy.url);
    ntfy.respond_with(404);
    cluster.nodes[dead].kill();
    ntfy.wait(404, &[]).await;
    let rejected = Instant::now();
    wait_for("the problem says what to do", || async {
        let problems = ctl(&cluster, other, 0, "problems", "");
        (problems.contains("attempts are rare now") && problems.contains("alert test phone")).then_some(())
    })
    .await;

    ntfy.respond_with(200);
    ctl(&cluster, other, 0, "alert test phone", "");
    let name = &cluster.nodes[dead].name;
    let summary = format!("node {name} does not respond");
    ntfy.wait(200, &[&summary]).await;
    assert_faster_at_night("the delivery after the test", rejected.elapsed(), SOON);
    assert_eq!(ntfy.with(&[]).iter().filter(|request| request.status == 404).count(), 1);

    ctl(&cluster, other, 0, &format!("node remove {name} --yes"), "");
    let noted = format!("{summary} (now removed)");
    let ended = ntfy.wait(200, &[&noted]).await;
    assert_eq!(ended.headers["x-title"], format!("[demo] ended: {noted}"));
    assert_eq!(ended.headers["x-tags"], "information_source");
    assert_contains(&ctl(&cluster, leader, 0, "events --since 0", ""), &[&format!("ended: {noted}")]);
    assert_contains(&ctl(&cluster, leader, 0, "problems --ended", ""), &[&noted]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "waits for more than a minute"]
async fn a_node_without_a_leader_sends_the_alert_itself() {
    let mut cluster = Cluster::start(test_options(3)).await.expect("a cluster");
    let hook = Receiver::start("http").await;
    let left = leader(&cluster).await;
    ctl(&cluster, left, 0, "alert add hook --webhook json --url-file - --severity critical", &hook.url);
    hook.respond_with(503);
    let began = Instant::now();
    for node in [1, 2] {
        cluster.nodes[(left + node) % 3].kill();
    }
    let started = ["\"started\"", "is cut off from", "only 1 of 3 voters respond"];
    let refused = hook.wait(503, &started).await.json();
    assert!(began.elapsed() >= OUTAGE_DELAY, "{:?}", began.elapsed());
    assert_eq!(refused["node"], cluster.nodes[left].name);
    hook.respond_with(200);
    assert_eq!(hook.wait(200, &started).await.json()["id"], refused["id"]);

    cluster.nodes[(left + 1) % 3].start_ready().await.expect("started");
    hook.wait(200, &["\"resolved\"", started[1]]).await;
    let delivered = hook.with(&started[1..2]).into_iter().filter(|request| request.status == 200);
    assert_eq!(delivered.count(), 2);
}
