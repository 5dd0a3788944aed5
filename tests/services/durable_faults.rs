//! Random changes while leaders and the database are killed.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use http::Method;
use pangolin_chaos::{
    cluster::{Cluster, Options},
    process::Process,
    rng::SeededRng,
};
use pangolin_wire::{Client, ClientError, ClientResponse};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use super::{
    Postgres,
    durable::{apply, connect, start_postgres, wait_for_tables},
    wait_for,
};
use crate::hosts::{TIMEOUT, create_org, wait_for_leader};

/// Number of clients that make changes at the same time.
const CLIENTS: usize = 4;

/// Makes random changes to its own objects.
struct Operator {
    name: String,
    sockets: Vec<PathBuf>,
    rng: SeededRng,
    /// IDs of the domain and the site.
    domain: Value,
    site: Value,
    /// IDs of resources, with those of their targets.
    resources: Vec<(Value, Vec<Value>)>,
    records: Vec<String>,
    /// The acknowledged requests, as events name them.
    requests: Vec<String>,
}

impl Operator {
    /// Repeats a request on random nodes until one acknowledges it.
    async fn send(&mut self, method: Method, path: String, body: Option<Value>) -> Value {
        let id = Uuid::new_v4();
        let end = Instant::now() + TIMEOUT;
        loop {
            let client = Client::unix(self.rng.choose(&self.sockets).expect("a node")).preferring_latest();
            match client.send(method.clone(), &path, body.clone(), id).await {
                Ok(ClientResponse { data, .. }) => {
                    self.requests.push(format!("{method} /api/v1{path}"));
                    return data;
                }
                Err(error) => {
                    // A leader that was paused does not know the newest objects yet.
                    let is_stale = matches!(&error, ClientError::Refused(failure) if failure.status == 404);
                    assert!((error.is_temporary() || is_stale) && Instant::now() < end, "{path}: {error}");
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Makes a change with values that contain `n`.
    async fn change(&mut self, n: usize) {
        let label = format!("{}-{n}", self.name);
        let at = self.rng.below(self.resources.len().max(1));
        let (resource, target) =
            self.resources.get(at).map(|(id, all)| (id.clone(), all.last().cloned())).unzip();
        match (self.rng.below(12), resource, target.flatten()) {
            (0, Some(id), _) => {
                self.send(Method::DELETE, format!("/resource/{id}"), None).await;
                self.resources.remove(at);
            }
            (1 | 2, Some(id), _) => {
                let rules: Vec<String> =
                    (1..=n % 3).map(|rule| format!("{rule}0 deny path /{n}/{rule}")).collect();
                let body = json!({ "name": format!("'{label}\""), "enabled": n.is_multiple_of(2), "access": { "rules": rules } });
                self.send(Method::POST, format!("/resource/{id}/settings"), Some(body)).await;
            }
            (3 | 4, Some(id), _) => {
                let body = json!({ "siteId": self.site, "ip": label, "port": 81, "method": "http" });
                let target = self.send(Method::PUT, format!("/resource/{id}/target"), Some(body)).await;
                self.resources[at].1.push(target["targetId"].clone());
            }
            (5 | 6, _, Some(id)) => {
                self.send(Method::POST, format!("/target/{id}/settings"), Some(json!({ "port": 100 + n })))
                    .await;
            }
            (7, _, Some(id)) => {
                self.send(Method::DELETE, format!("/target/{id}"), None).await;
                self.resources[at].1.pop();
            }
            (8, ..) => {
                let body =
                    json!({ "name": format!("{label}.acme.example.com"), "kind": "A", "value": "192.0.2.1" });
                self.send(Method::PUT, "/dns/record".to_owned(), Some(body)).await;
                self.records.push(label);
            }
            (9, ..) if !self.records.is_empty() => {
                let body =
                    json!({ "name": format!("{}.acme.example.com", self.records.remove(0)), "kind": "A" });
                self.send(Method::POST, "/dns/record/remove".to_owned(), Some(body)).await;
            }
            _ => {
                let body = json!({ "name": label, "subdomain": label, "domainId": self.domain });
                let resource = self.send(Method::PUT, "/org/acme/resource".to_owned(), Some(body)).await;
                self.resources.push((resource["resourceId"].clone(), Vec::new()));
            }
        }
    }
}

/// Returns a line for each resource, rule, target and record in an export.
fn exported_lines(export: &Value) -> BTreeSet<String> {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let mut lines = BTreeSet::new();
    for (id, resource) in export["resources"].as_object().expect("resources") {
        let name = resource["name"].as_str().unwrap_or(id);
        let enabled = resource["enabled"] != false;
        lines.insert(format!("{id}|{}|{name}|{enabled}", text(&resource["host"])));
        lines.extend(list(&resource["rules"]).iter().map(|rule| format!("{id}|{}", text(rule))));
        let target = |target: &Value| format!("{id}|{}|{}", text(&target["site"]), text(&target["url"]));
        lines.extend(list(&resource["targets"]).iter().map(target));
    }
    for record in list(&export["domains"]["acme.example.com"]["records"]) {
        let [name, kind, value] = [&record["name"], &record["type"], &record["values"][0]].map(text);
        lines.insert(format!("{name}.acme.example.com|{kind}|{value}"));
    }
    lines
}

/// Returns the same lines from the tables.
fn stored_lines(postgres: &Postgres) -> BTreeSet<String> {
    let queries = [
        "SELECT nice_id, full_domain, name, enabled::text FROM pangolin.resource",
        "SELECT nice_id, rule FROM pangolin.access_rule JOIN pangolin.resource ON id = resource_id",
        "SELECT r.nice_id, s.nice_id, format('%s://%s:%s', method, ip, port) FROM pangolin.target \
         JOIN pangolin.resource r ON r.id = resource_id JOIN pangolin.site s ON s.id = site_id",
        "SELECT name, type, unnest(values) FROM pangolin.dns_record",
    ];
    queries.into_iter().flat_map(|query| postgres.query(query)).collect()
}

/// Makes changes. The faults kill the database, the leader, or both, or pause the leader until another one leads.
async fn check(changes: usize, faults: usize) {
    let Some(mut postgres) = start_postgres() else { return };
    let mut cluster =
        Cluster::start(Options::with_fast_elections().expect("options")).await.expect("a cluster");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    connect(&cluster, &postgres, "");
    wait_for_tables(&client, &postgres).await;
    let first = apply(&client, "acme", json!({})).await.revision.expect("a revision").index;
    wait_for_tables(&client, &postgres).await;
    let [domain, site] = ["domain", "site"].map(|table| {
        postgres.query(&format!("SELECT id FROM pangolin.{table}"))[0].parse::<Value>().expect("an ID")
    });
    // Clients stay close to the faults, so that each fault hits running changes.
    let started = Arc::new(AtomicUsize::new(0));
    let allowed = Arc::new(AtomicUsize::new(0));
    let operate = |number: usize| {
        let mut operator = Operator {
            name: format!("c{number}"),
            sockets: cluster.nodes.iter().map(|node| node.socket()).collect(),
            rng: SeededRng::new(number as u64),
            domain: domain.clone(),
            site: site.clone(),
            resources: Vec::new(),
            records: Vec::new(),
            requests: Vec::new(),
        };
        let started = started.clone();
        let allowed = allowed.clone();
        tokio::spawn(async move {
            for n in 0..changes / CLIENTS {
                let turn = started.fetch_add(1, Ordering::Relaxed);
                wait_for("the next fault", || turn < allowed.load(Ordering::Relaxed)).await;
                operator.change(n).await;
            }
            operator.requests
        })
    };
    let operators: Vec<_> = (0..CLIENTS).map(operate).collect();
    let share = changes / faults;
    for fault in 0..faults {
        let status = wait_for_leader(&cluster, 0).await;
        let leader =
            cluster.position(&status, status.leader.as_ref().expect("a leader").node_id).expect("a node");
        allowed.store((fault + 1) * share, Ordering::Relaxed);
        while started.load(Ordering::Relaxed) < fault * share + share / 3 {
            assert!(operators.iter().any(|operator| !operator.is_finished()), "all clients have failed");
            sleep(Duration::from_millis(2)).await;
        }
        let [kills_leader, kills_database, pauses_leader] =
            [[false, true, false], [true, false, false], [true, true, false], [false, false, true]]
                [fault % 4];
        if pauses_leader {
            cluster.nodes[leader].process().expect("it runs").freeze();
        }
        if kills_database {
            postgres.kill();
        }
        if kills_leader {
            cluster.nodes[leader].kill();
        }
        sleep(Duration::from_millis(1500)).await;
        if pauses_leader {
            cluster.nodes[leader].process().expect("it runs").thaw();
        }
        if kills_database {
            postgres.run();
        }
        if kills_leader {
            cluster.nodes[leader].start_ready().await.expect("the node starts");
        }
    }
    allowed.store(changes, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    for operator in operators {
        acknowledged.extend(operator.await.expect("no panic"));
    }
    acknowledged.sort_unstable();

    let client = cluster.nodes[0].client().with_deadline(TIMEOUT).preferring_latest();
    let export: Value = client.get("/org/acme/export").await.expect("an export");
    wait_for_tables(&client, &postgres).await;
    let exported = exported_lines(&export);
    let stored = stored_lines(&postgres);
    assert!(exported.len() > changes / 10, "{exported:?}");
    assert_eq!(exported.symmetric_difference(&stored).collect::<Vec<_>>(), [""; 0]);
    let events = format!(
        "SELECT cause FROM pangolin.event WHERE NOT automatic AND number = 0 AND log_index > {first} ORDER BY 1"
    );
    assert_eq!(postgres.query(&events), acknowledged);
    assert_eq!(
        postgres.query("SELECT count(*) FROM pangolin.event WHERE action = 'gap' OR unlisted > 0"),
        ["0"]
    );
    println!("{} changes, {faults} faults, {} lines", acknowledged.len(), stored.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_and_events_are_complete_after_faults() {
    Box::pin(check(240, 4)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes"]
async fn tables_and_events_are_complete_after_many_faults() {
    Box::pin(check(5000, 25)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_short_loss_of_the_leadership_stores_no_new_copy() {
    let Some(postgres) = start_postgres() else { return };
    let mut cluster =
        Cluster::start(Options::with_fast_elections().expect("options")).await.expect("a cluster");
    connect(&cluster, &postgres, "");
    let mut rounds_with_one_leader = 0;
    for round in 0..10 {
        let status = wait_for_leader(&cluster, 0).await;
        let before = status.leader.clone().expect("a leader");
        let leader = cluster.position(&status, before.node_id).expect("a node");
        let client = cluster.nodes[leader].client().with_deadline(TIMEOUT);
        let count_copies = async |org: String| {
            create_org(&client, &org).await;
            wait_for_tables(&client, &postgres).await;
            postgres.query("SELECT count(*) FROM pangolin_private.backup WHERE is_state")
        };
        let copies = count_copies(format!("before-{round}")).await;
        for signal in [Process::freeze, Process::thaw] {
            for follower in (0..3).filter(|node| *node != leader) {
                signal(cluster.nodes[follower].process().expect("it runs"));
            }
            sleep(Duration::from_millis(800)).await;
        }
        let later = count_copies(format!("after-{round}")).await;
        // Another leader stores a copy.
        if wait_for_leader(&cluster, leader).await.leader.is_some_and(|after| after.term == before.term) {
            assert_eq!(later, copies);
            rounds_with_one_leader += 1;
        }
        if rounds_with_one_leader == 2 {
            return;
        }
    }
    println!("skipped: this host is so busy that each pause has caused an election");
}
