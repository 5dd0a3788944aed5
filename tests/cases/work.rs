//! Counts the allocations of a real node for frequent operations. Unlike times, they don't depend on the load of the host.

use std::{fmt::Write as _, time::Duration};

use pangolin_chaos::{cluster::Cluster, site::Site};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    time::{sleep, timeout},
};

use super::accounts::Lab;
use crate::hosts::{TIMEOUT, pangolinctl, prepare_cluster};

/// The allocations of each operation. Raise a number only if the additional work is necessary.
const EXPECTED: [(&str, u64); 4] = [
    ("an edit", 740),
    ("a creation", 680),
    ("an edit with a plan update", 1770),
    ("a signed-in request", 60),
];
/// With this many, work for each resource is obvious.
const RESOURCES: usize = 500;
const ROUNDS: usize = 40;

struct Counter(UnixStream);

impl Counter {
    /// Returns the count as soon as the node pauses.
    async fn read(&mut self) -> u64 {
        let mut last = 0;
        loop {
            self.0.write_u8(0).await.expect("the node runs");
            let count = self.0.read_u64_le().await.expect("a count");
            if std::mem::replace(&mut last, count) == count {
                return count;
            }
            sleep(Duration::from_millis(15)).await;
        }
    }

    /// Returns the allocations of an operation. Periodic tasks only add to them, so this is one of the lowest counts.
    async fn measure(&mut self, operation: impl AsyncFnMut(usize)) -> u64 {
        self.measure_in(ROUNDS, operation).await
    }

    async fn measure_in(&mut self, rounds: usize, mut operation: impl AsyncFnMut(usize)) -> u64 {
        let mut counts = Vec::new();
        for round in 0..rounds {
            let before = timeout(TIMEOUT, self.read()).await.expect("a pause");
            operation(round).await;
            counts.push(timeout(TIMEOUT, self.read()).await.expect("a pause") - before);
        }
        counts.sort_unstable();
        counts[rounds / 10]
    }
}

/// Starts a node that counts its allocations, with the organisation `demo`.
async fn start_counting() -> (Cluster, Counter) {
    let (mut cluster, _) = prepare_cluster(1, |_, _| String::new());
    let socket = cluster.dir().join("allocations");
    let listener = UnixListener::bind(&socket).expect("a socket");
    cluster.nodes[0].start_with(&[("ALLOCATIONS_SOCKET", &socket)]).expect("started");
    cluster.nodes[0].ready(TIMEOUT).await.expect("ready");
    let counter = Counter(listener.accept().await.expect("the node").0);
    Site::create_org(&cluster).await.expect("an organisation");
    (cluster, counter)
}

#[tokio::test]
async fn frequent_operations_need_no_more_work_than_before() {
    let (cluster, mut counter) = start_counting().await;
    let mut lab = Lab::new(&cluster, "work").await;
    lab.set_password("a+long+password").await;
    lab.browser.cookies.clear();
    assert_eq!(lab.sign_in("a+long+password").await.status, 200);
    let mut manifest = "version: 1\nmanifest: all\norg: demo\nresources:\n".to_owned();
    for number in 0..RESOURCES {
        writeln!(manifest, "  r{number}: {{host: r{number}.demo.test, access: public}}").expect("written");
    }
    let file = cluster.dir().join("all.yaml");
    std::fs::write(&file, manifest).expect("written");
    let applied = pangolinctl(&cluster, 0, &["apply", "-f", &file.to_string_lossy()]);
    assert!(applied.success, "{applied:?}");

    let client = &lab.client;
    let resource = format!("/resource/{}", lab.resource.resource_id);
    let edit =
        async |path: &str, body| drop(client.post::<Value, Value>(path, &body).await.expect("changed"));
    let role: Value = client.put("/org/demo/role", &json!({ "name": "staff" })).await.expect("a role");
    let role = format!("/role/{}", role["roleId"]);
    let create = async |round| {
        client
            .put::<_, Value>("/org/demo/role", &json!({ "name": format!("r{round}") }))
            .await
            .expect("a role");
    };
    let host = lab.resource.full_domain.as_str();
    let cookies =
        Vec::from_iter(lab.browser.cookies[host].iter().map(|(name, value)| format!("{name}={value}")));
    let request = format!("HEAD / HTTP/1.1\r\nhost: {host}\r\ncookie: {}\r\n\r\n", cookies.join("; "));
    let https = cluster.https_client().await.expect("the authority");
    let mut connection = None;
    let visit = async |_| {
        let stream = match &mut connection {
            Some(stream) => stream,
            none => none.insert(https.connect(cluster.nodes[0].https(), host).await.expect("connected")),
        };
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(timeout(TIMEOUT, stream.read_u8()).await.expect("in time").expect("a byte").into());
        }
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    };
    let counts = [
        counter.measure(async |round| edit(&role, json!({ "name": format!("n{round}") })).await).await,
        counter.measure(create).await,
        counter.measure(async |round| edit(&resource, json!({ "compression": round % 2 == 0 })).await).await,
        counter.measure(visit).await,
    ];
    for ((name, expected), count) in EXPECTED.into_iter().zip(counts) {
        assert!(
            count <= expected + expected / 5,
            "{name} needs {count} allocations instead of {expected}; all: {counts:?}"
        );
        assert!(count >= expected / 3, "{name} needs only {count} allocations: lower its number");
    }
}

#[tokio::test]
async fn pending_changes_at_most_double_the_work_of_a_manifest() {
    let (cluster, mut counter) = start_counting().await;
    let client = cluster.nodes[0].client();
    let mut manifest = json!({ "version": 1, "manifest": "all", "org": "demo", "sites": { "home": {} } });
    for number in 0..RESOURCES {
        let targets = json!([{ "site": "home", "url": "http://app" }]);
        manifest["resources"][format!("r{number}")] =
            json!({ "host": format!("r{number}.demo.test"), "access": "public", "targets": targets });
    }
    let apply = async |manifest: &Value| {
        client.put::<_, Value>("/org/demo/manifest/all", manifest).await.expect("applied");
    };
    let rename = async |round: usize| {
        let mut manifest = manifest.clone();
        manifest["resources"]["r0"]["name"] = format!("Round {round}").into();
        apply(&manifest).await;
    };
    apply(&manifest).await;
    let without =
        [counter.measure_in(3, async |_| apply(&manifest).await).await, counter.measure_in(3, &rename).await];
    apply(&manifest).await;
    for number in 0..RESOURCES / 50 {
        let name = format!("demo/r{number}");
        let arguments = ["resource", "update", &name, "--enabled", "false", "--revert-after", "1h"];
        let disabled = pangolinctl(&cluster, 0, &arguments);
        assert!(disabled.success, "{disabled:?}");
    }
    let with =
        [counter.measure_in(3, async |_| apply(&manifest).await).await, counter.measure_in(3, &rename).await];
    assert!(
        with[0] <= 2 * without[0] && with[1] <= 2 * without[1],
        "{with:?} allocations instead of {without:?}"
    );
}

#[tokio::test]
async fn a_manifest_with_tiny_objects_is_refused_before_they_are_stored() {
    let (cluster, mut counter) = start_counting().await;
    let client = cluster.nodes[0].client();
    let list = |count| json!(vec![json!({ "a": "b" }); count]);
    for (region, expected) in [
        (list(150_000), "sites.home.region: too many entries"),
        (json!(vec![list(1000); 150]), "too many values"),
    ] {
        let manifest = json!({ "version": 1, "manifest": "all", "org": "demo", "sites": { "home": { "region": region } } });
        let send = async |_| {
            let refusal =
                client.put::<_, Value>("/org/demo/manifest/all", &manifest).await.expect_err("refused");
            assert!(refusal.to_string().contains(expected), "{refusal}");
        };
        let count = counter.measure_in(3, send).await;
        assert!(count < 15_000, "{count} allocations");
    }
}
