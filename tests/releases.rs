//! This version can read state directories, backups and Postgres tables of earlier releases completely, and keeps their
//! routes and options. `scripts/ci/release-data.sh` has recorded them.

#![expect(clippy::print_stdout, reason = "says why it is skipped")]

mod api;
mod backups;
mod credentials;
mod defaults;
mod options;
mod restrictions;
mod stores;

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::{COMMAND_TIMEOUT, Cluster, Options},
    prober::{self, Prober},
    process::run,
    site::Site,
};
use pangolin_core::{FeatureLevel, model::cluster::agreement::CHECKPOINT_PERIOD, values::feature};
use pangolin_storage::{Journal, Retention};
use pangolin_wire::{Client, ClusterStatus};
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::{
    hosts::{TIMEOUT, pangolind, restore_on_second_host},
    services::Postgres,
};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the directories of all releases.
fn releases() -> Vec<PathBuf> {
    let folder = root().join("tests/releases");
    let entries = std::fs::read_dir(folder).expect("listed").map(|entry| entry.expect("an entry").path());
    let mut found: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    found.sort();
    assert!(!found.is_empty(), "no data of earlier releases");
    found
}

/// Returns the directory of one release.
fn release(version: &str) -> PathBuf {
    root().join("tests/releases").join(version)
}

/// Returns the text of a compressed file for each release from 0.7.0 on, whose programs must keep working.
fn unpacked_files(name: &str) -> Vec<(PathBuf, String)> {
    let read = |release: PathBuf| {
        let output = Command::new("xz").arg("-dc").arg(release.join(name)).output().expect("xz");
        assert!(output.status.success(), "{output:?}");
        (release, String::from_utf8(output.stdout).expect("text"))
    };
    releases().into_iter().filter(|of| *of >= release("0.7.0")).map(read).collect()
}

/// Unpacks an archive of the release into a new directory.
fn unpack(archive: &Path, into: &Path) {
    std::fs::create_dir_all(into).expect("created");
    let mut tar = Command::new("tar");
    tar.arg("-xf").arg(archive).arg("-C").arg(into);
    run(tar, "", COMMAND_TIMEOUT).expect("it runs").ok("tar").expect("unpacked");
}

/// Two configured hosts on which nothing runs.
fn hosts() -> Cluster {
    Cluster::prepare(Options::with_nodes(2).expect("addresses and ports")).expect("configuration files")
}

/// Waits until the leader has raised an old state to the level at which settings can change.
async fn wait_for_floor(client: &Client) {
    crate::hosts::wait_for("a level at which settings can change", || async {
        let status: ClusterStatus = client.get("/cluster/status").await.ok()?;
        (status.feature_level >= feature::FLOOR).then_some(())
    })
    .await;
}

/// Raises the feature level to the newest one, as soon as all nodes have reported it.
pub(crate) async fn finish_upgrade(cluster: &Cluster) {
    crate::hosts::wait_for("the newest feature level", || async {
        crate::hosts::pangolinctl(cluster, 0, &["upgrade", "finish"]);
        (cluster.status().await.ok()?.feature_level == feature::NEWEST).then_some(())
    })
    .await;
}

/// Starts three nodes with the programs in `PANGOLIN_RELEASE`. Also returns this folder, and the feature level of the release.
pub(crate) async fn start_release(options: Options) -> (Cluster, PathBuf, FeatureLevel) {
    let release =
        std::env::var_os("PANGOLIN_RELEASE").expect("PANGOLIN_RELEASE names the folder of the programs");
    let release = PathBuf::from(release);
    let mut cluster = Cluster::prepare(options).expect("configuration files");
    for node in &mut cluster.nodes {
        node.set_program(&release.join("pangolind"));
    }
    cluster.init().await.expect("the first node");
    for node in 1..3 {
        cluster.join(node).await.expect("it joins");
    }
    cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
    let level = cluster.status().await.expect("a status").feature_level;
    assert_eq!(level, feature::FLOOR, "{}", release.display());
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    (cluster, release, level)
}

/// Returns the responses of the release by path.
fn objects(release: &Path) -> Map<String, Value> {
    let text = std::fs::read_to_string(release.join("objects.json")).expect("read");
    // The suggested addresses have a shorter TTL now, except those of name servers.
    let text =
        text.replace(". 3600 IN A ", ". 300 IN A ").replace("n1.demo.test. 300 ", "n1.demo.test. 3600 ");
    // Names of people no longer contain this character.
    serde_json::from_str(&text.replace(r"\u202e", "")).expect("JSON")
}

/// By how much the recorded objects of an organisation can count more than in their release.
const ALSO_COUNTED_MAX: u64 = 16;

/// Asserts that every object has all fields that the earlier release returned.
async fn check_objects(client: &Client, release: &Path) {
    // Until then, restrictions have an earlier form, which the warnings of a site omit.
    wait_for_floor(client).await;
    let mut found = Vec::new();
    for (path, old) in &objects(release) {
        let new: Value = client.get(path).await.unwrap_or_else(|error| panic!("{path}: {error}"));
        let mut differences = differences(old, &new);
        // Later versions also count accounts at identity providers, long objects and imported certificates.
        let [was, is] = [old, &new].map(|limits| limits["used"]["objects"].as_u64());
        if was.zip(is).is_some_and(|(was, is)| (was..=was + ALSO_COUNTED_MAX).contains(&is)) {
            differences.retain(|difference| !difference.starts_with(".used.objects"));
        }
        // They also count private ports.
        differences.retain(|difference| !difference.starts_with(".used.ports: 4 became 5"));
        // From feature level 8, rules about addresses also refuse at public ports.
        differences.retain(|difference| !difference.ends_with(r#"].strangers: "everything" became "part""#));
        found.extend(differences.into_iter().map(|difference| format!("{path} {difference}")));
    }
    assert!(found.is_empty(), "{}: {found:#?}", release.display());
}

/// Fields that depend on the time, on the ports of the node or on what it does after its start, and advice for people.
const CHANGING: &[&str] = &[
    "delegation",
    "epoch",
    "error",
    "generation",
    "home",
    "logoutUrl",
    "missingRecords",
    "notAfter",
    "notBefore",
    "reason",
    "redirectUrl",
    "renewAt",
    "serial",
    "state",
    "unknownConditions",
    "waiting",
    "warning",
    "warnings",
];

/// Returns the paths at which `new` differs from `old`. Additional fields are allowed.
fn differences(old: &Value, new: &Value) -> Vec<String> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => old
            .iter()
            .filter(|(name, _)| !CHANGING.contains(&name.as_str()))
            .flat_map(|(name, old)| {
                let new = new.get(name).unwrap_or(&Value::Null);
                let found = match (name.as_str(), old, new) {
                    // Each version prints access rules in its own way, so only their numbers are compared.
                    ("rules", Value::Object(old), Value::Object(new)) if old.keys().eq(new.keys()) => {
                        Vec::new()
                    }
                    _ => differences(old, new),
                };
                found.into_iter().map(move |path| format!(".{name}{path}"))
            })
            .collect(),
        (Value::Array(old), Value::Array(new)) if old.len() <= new.len() => old
            .iter()
            .zip(new)
            .enumerate()
            .flat_map(|(index, (old, new))| {
                differences(old, new).into_iter().map(move |path| format!("[{index}]{path}"))
            })
            .collect(),
        _ if old == new => Vec::new(),
        _ => vec![format!(": {old} became {new}")],
    }
}

#[test]
fn changed_values_are_reported_and_new_fields_are_allowed() {
    let json = |text: &str| serde_json::from_str::<Value>(text).expect("JSON");
    let old = json(r#"{"a": [{"b": 1, "serial": 7}]}"#);
    assert_eq!(differences(&old, &json(r#"{"a": [{"b": 1, "c": 2}], "d": 3}"#)), [""; 0]);
    assert_eq!(differences(&old, &json(r#"{"a": [{"b": 2}]}"#)), [".a[0].b: 1 became 2"]);
    assert_eq!(differences(&old, &json(r#"{"a": []}"#)).len(), 1);
    let rules = json(r#"{"rules": {"10": "a", "20": "b"}}"#);
    assert_eq!(differences(&rules, &json(r#"{"rules": {"10": "A", "20": "B"}}"#)), [""; 0]);
    assert_eq!(differences(&rules, &json(r#"{"rules": {"10": "a"}}"#)).len(), 1);
}

/// Appends the entries of a journal again, because a node deletes those that were recorded more than 90 days ago.
fn renew_journal(state_dir: &Path) {
    let journal = Journal::open(state_dir, Retention::default()).expect("the journal");
    let stored = journal.range(None, usize::MAX).expect("its entries");
    assert!(stored.len() > 20, "the journal has only {} entries", stored.len());
    let bodies: Vec<Vec<u8>> = stored.into_iter().map(|record| record.body).collect();
    journal.append_all(&bodies).expect("appended");
    journal.flush().expect("written");
}

#[tokio::test]
async fn the_state_directory_of_an_earlier_release_is_read_completely() {
    for release in releases() {
        let mut cluster = hosts();
        unpack(&release.join("state.tar.xz"), &cluster.nodes[0].state_dir());
        renew_journal(&cluster.nodes[0].state_dir());
        cluster.nodes[0].start_ready().await.expect("it starts");
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        check_objects(&client, &release).await;
        let journal: Value = client.get("/node/journal?limit=1000").await.expect("the journal");
        let events = journal["entries"].as_array().expect("entries");
        assert!(events.len() > 20, "the journal has lost entries: {journal:#}");
        credentials::check(&cluster.nodes[0], &release).await;
        crate::hosts::create_org(&client, "after").await;
    }
}

#[tokio::test]
async fn a_change_directly_after_the_start_waits_for_the_raise_to_the_floor() {
    // How long a request waits. A busy host can need longer for the raise.
    const WAIT: Duration = Duration::from_secs(2);
    for release in releases() {
        let mut cluster = hosts();
        unpack(&release.join("state.tar.xz"), &cluster.nodes[0].state_dir());
        cluster.nodes[0].start_ready().await.expect("it starts");
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        let started = Instant::now();
        let created = client.put::<_, Value>("/org", &json!({ "orgId": "first", "name": "First" })).await;
        assert!(created.is_ok() || started.elapsed() >= WAIT, "{}: {created:?}", release.display());
    }
}

#[tokio::test]
async fn rules_of_an_earlier_release_are_restored_after_the_upgrade() {
    for release in releases() {
        let mut objects = objects(&release);
        objects.retain(|path, _| path.ends_with("/access"));
        if objects.is_empty() {
            continue;
        }
        let mut cluster = hosts();
        unpack(&release.join("state.tar.xz"), &cluster.nodes[0].state_dir());
        let backup = backups::last_revision(&cluster.nodes[0].state_dir()).to_string();
        cluster.nodes[0].start_ready().await.expect("it starts");
        finish_upgrade(&cluster).await;
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        for (path, access) in &objects {
            // A restore does not bring back rules that can give access.
            let gives_access = |rule: &Value| {
                rule.as_str().is_some_and(|rule| rule.starts_with("allow") || rule.starts_with("pass"))
            };
            let all = access["rules"].as_object().expect("rules");
            let numbers = all.iter().filter(|(_, rule)| !gives_access(rule)).map(|(number, _)| number);
            let rules: Map<String, Value> = numbers.map(|number| (number.clone(), Value::Null)).collect();
            if !rules.is_empty() {
                let changed: Value = client.post(path, &json!({ "rules": rules })).await.expect("removed");
                assert!(changed["rules"].as_object().expect("rules").values().all(gives_access), "{changed}");
            }
        }
        // After an upgrade, the leader changes some settings, which can conflict with the restore.
        let restored = crate::hosts::wait_for("a restore without a conflict", || async {
            let output =
                crate::hosts::pangolinctl(&cluster, 0, &["backup", "restore", "--at", &backup, "--yes"]);
            (!output.stderr.contains("changed at the same time")).then_some(output)
        })
        .await;
        assert!(restored.success, "{restored:?}");
        check_objects(&client, &release).await;
    }
}

#[tokio::test]
async fn backups_of_an_earlier_release_are_restored_completely() {
    for release in releases() {
        let mut cluster = hosts();
        let state = cluster.dir().join("old");
        unpack(&release.join("state.tar.xz"), &state);
        restore_and_check(&mut cluster, &state.join("backups"), &release).await;
    }
}

#[tokio::test]
async fn status_recommends_a_new_recovery_key_after_the_upgrade() {
    let mut cluster = hosts();
    unpack(&release("0.4.0").join("state.tar.xz"), &cluster.nodes[0].state_dir());
    cluster.nodes[0].start_ready().await.expect("it starts");
    let ctl = |cluster: &Cluster, arguments: &[&str]| crate::hosts::pangolinctl(cluster, 0, arguments).stdout;
    let is_recommended = |cluster: &Cluster| ctl(cluster, &["status"]).contains("backup new-key");
    finish_upgrade(&cluster).await;
    assert!(is_recommended(&cluster));
    let key = ctl(&cluster, &["backup", "new-key", "--yes"]);
    assert!(!is_recommended(&cluster));
    cluster.nodes[0].kill();
    let backups = cluster.nodes[0].state_dir().join("backups");
    let (restored, output) = restore_on_second_host(&mut cluster, &backups, key.trim()).await;
    assert!(restored, "{output}");
}

#[tokio::test]
async fn an_overdue_change_of_an_earlier_release_is_reverted() {
    for release in releases().into_iter().filter(|of| *of >= release("0.6.0")) {
        let mut cluster = hosts();
        unpack(&release.join("state.tar.xz"), &cluster.nodes[0].state_dir());
        cluster.nodes[0].start_ready().await.expect("it starts");
        let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
        crate::hosts::wait_for("the name from before the change", || async {
            let list: Value = client.get("/org/other/resources").await.ok()?;
            (list["resources"][0]["name"] == "Kept").then_some(())
        })
        .await;
    }
}

/// Starts a Postgres with the tables of a release.
fn load_dump(release: &Path) -> Option<Postgres> {
    let Some(postgres) = Postgres::start() else {
        println!("skipped: Postgres is not installed (Debian package postgresql)");
        return None;
    };
    let dump = Command::new("gzip").arg("-dc").arg(release.join("postgres.sql.gz")).output().expect("gzip");
    let file = postgres.file("dump.sql");
    std::fs::write(&file, dump.stdout).expect("written");
    postgres
        .run_client("psql", &["-qX", "-v", "ON_ERROR_STOP=1", "-f", file.to_str().expect("text")])
        .expect("loaded");
    Some(postgres)
}

#[tokio::test]
async fn a_cluster_is_rebuilt_from_the_durable_data_of_an_earlier_release() {
    for release in releases().into_iter().filter(|of| *of >= release("0.3.0")) {
        let Some(postgres) = load_dump(&release) else { return };
        let mut cluster = hosts();
        let files = [release.join("recovery.key"), postgres.file("password"), postgres.file("ca.pem")];
        let [key, password, ca] = files.each_ref().map(|file| file.to_str().expect("text"));
        let url = postgres.url();
        let options =
            ["--recovery-key-file", key, "--postgres-password-file", password, "--postgres-ca-file", ca];
        let rebuilt = pangolind(
            &cluster,
            1,
            "init",
            &[&["--no-practice", "--restore", &url][..], &options].concat(),
            "",
        );
        assert!(rebuilt.success, "{rebuilt:?}");
        cluster.nodes[1].start_ready().await.expect("it starts");
        crate::hosts::wait_for_leader(&cluster, 1).await;
        let client = cluster.nodes[1].client().with_deadline(TIMEOUT);
        check_objects(&client, &release).await;
        credentials::check(&cluster.nodes[1], &release).await;
        // The state has the former address of the database.
        let connect =
            ["--timeout", "60s", "postgres", "connect", &url, "--password-file", password, "--roots", ca];
        crate::hosts::pangolinctl(&cluster, 1, &connect).ok("postgres connect").expect("connected");
        let resource = json!({ "access": "public", "fullDomain": "after.demo.test" });
        client.put::<_, Value>("/org/demo/resource", &resource).await.expect("a resource");
        crate::hosts::wait_for("the new resource is in the old table", || async {
            let sql = "SELECT count(*) FROM pangolin.resource WHERE full_domain = 'after.demo.test'";
            (postgres.query(sql) == ["1"]).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn postgres_tables_of_an_earlier_release_are_read_and_written() {
    for release in releases() {
        let Some(postgres) = load_dump(&release) else { return };
        let rows = |postgres: &Postgres| -> usize {
            postgres.query("SELECT count(*) FROM pangolin_journal")[0].parse().expect("a number")
        };
        let before = rows(&postgres);

        let mut cluster = hosts();
        for node in &cluster.nodes {
            let text = std::fs::read_to_string(node.config()).expect("read");
            std::fs::write(node.config(), text + &postgres.section()).expect("written");
        }
        let into = cluster.dir().join("fetched");
        let fetched = pangolind(&cluster, 1, "fetch-backups", &["--into", into.to_str().expect("text")], "");
        assert!(fetched.success, "{fetched:?}");
        let directory =
            std::fs::read_dir(&into).expect("listed").next().expect("one cluster").expect("an entry");
        restore_and_check(&mut cluster, &directory.path().join("node-1"), &release).await;
        crate::hosts::wait_for("new events are added to the old ones", || async {
            (rows(&postgres) > before).then_some(())
        })
        .await;
    }
}

/// Restores the cluster on the second host, and checks its objects.
async fn restore_and_check(cluster: &mut Cluster, backups: &Path, release: &Path) {
    let key = std::fs::read_to_string(release.join("recovery.key")).expect("read");
    let (restored, output) = restore_on_second_host(cluster, backups, key.trim()).await;
    assert!(restored, "{output}");
    check_objects(&cluster.nodes[1].client().with_deadline(TIMEOUT), release).await;
    credentials::check(&cluster.nodes[1], release).await;
}

/// Sends requests whose names or reasons are stored in the state.
fn leave_texts_in_the_state(cluster: &Cluster, node: usize, step: usize) {
    let zone = &cluster.options.zone;
    let host = format!("texts-{step}.{zone}");
    let name = format!("record-{step}.{zone}");
    let target = ["target", "create", "--resource", &host, "--site", "lab", "--ip", "::1", "--port", "80"];
    for (arguments, is_accepted) in [
        (&["resource", "create", &host][..], true),
        (&target, true),
        (&["dns", "record", "add", &name, "A", "192.0.2.1"], true),
        (&["dns", "record", "add", &name, "LOC", "52 22 23.000 N 4 53 32.000 E -2m"], true),
        (&["dns", "record", "add", &name, "CNAME", "www.example.com"], false),
    ] {
        let output = crate::hosts::pangolinctl(cluster, node, &[&["--org", "demo"], arguments].concat());
        assert_eq!(output.success, is_accepted, "{output:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the programs of a release, which scripts/night.sh builds"]
async fn a_running_cluster_is_upgraded_rolled_back_and_upgraded_again() {
    let (mut cluster, release, _) = start_release(Options::for_test().expect("options")).await;
    let current = cluster.programs.pangolind.clone();
    let mut site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    site.wait_for_tunnels(&cluster, TIMEOUT).await.expect("tunnels");
    let https = cluster.https_client().await.expect("the authority");
    let previous = release.join("pangolind");
    let mut written = Vec::new();
    let steps =
        [&current, &previous, &current].into_iter().flat_map(|program| [0, 1, 2].map(|node| (node, program)));
    for (step, (upgraded, program)) in steps.enumerate() {
        let others: Vec<Prober> = (0..3)
            .filter(|node| *node != upgraded)
            .map(|node| Prober::start(https.clone(), cluster.nodes[node].https(), &site.host))
            .collect();
        cluster.nodes[upgraded].terminate(TIMEOUT).expect("a clean shutdown");
        cluster.nodes[upgraded].set_program(program);
        cluster.nodes[upgraded].start_ready().await.expect("it starts");
        cluster.wait_until_healthy(TIMEOUT).await.expect("healthy");
        site.wait_until_served_by(&cluster, &https, upgraded).await.expect("served");
        for prober in others {
            let probes = prober.stop().await;
            let figures = prober::figures(&probes);
            assert!(figures.failed == 0 && figures.total > 10, "{figures:?}");
        }
        // Nodes with either version accept changes.
        for node in &cluster.nodes {
            let client = node.client().with_deadline(TIMEOUT);
            let org = format!("{}-{step}", node.name);
            crate::hosts::create_org(&client, &org).await;
            written.push(org);
        }
        leave_texts_in_the_state(&cluster, upgraded, step);
        // The nodes compare their states at checkpoints, and one with a different state stops.
        let client = cluster.nodes[upgraded].client().with_deadline(TIMEOUT);
        for second in 0..CHECKPOINT_PERIOD.as_secs() + 5 {
            crate::hosts::create_org(&client, &format!("later-{step}-{second}")).await;
            sleep(Duration::from_secs(1)).await;
        }
        cluster.wait_until_healthy(TIMEOUT).await.expect("no node has stopped");
    }
    let finished = crate::hosts::pangolinctl(&cluster, 0, &["upgrade", "finish"]);
    assert!(finished.success, "{finished:?}");
    let status = cluster.status().await.expect("a status");
    assert_eq!(status.feature_level, feature::NEWEST);
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    for org in written {
        client.get::<Value>(&format!("/org/{org}")).await.expect("no write is lost");
    }
}
