//! Copies of backups in S3 buckets, over TLS, and a cluster that is restored from them.

mod provider;
mod seaweedfs;
mod setting;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use pangolin_chaos::{process::Process, programs::built_program};
use pangolin_core::model::BackupBucketSpec;
use pangolin_storage::backup::{
    BucketConfig, BucketError, BucketFault, BucketPlace, Copies, HeaderError, Listed, OldVersions,
};
use tokio::time::sleep;

use self::provider::Provider;
use crate::hosts::{
    TIMEOUT, back_up, create_org, prepare_cluster, restore_on_second_host, wait_for, wait_for_archive,
    wait_for_org,
};

const BUCKET: &str = "copies";
const KEY_ID: &str = "pangolin";
const SECRET: &str = "not-a-secret-at-all";

/// An S3-compatible store on loopback. Objects are files below `dir`.
struct Store {
    address: SocketAddr,
    _process: Process,
    dir: tempfile::TempDir,
}

impl Store {
    async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::create_dir_all(dir.path().join("objects").join(BUCKET)).expect("a bucket");
        std::fs::write(dir.path().join("key-id"), KEY_ID).expect("written");
        std::fs::write(dir.path().join("secret"), format!("{SECRET}\n")).expect("written");
        std::fs::write(dir.path().join("wrong"), "guessed\n").expect("written");
        let mut command = Command::new(built_program("pangolin-s3-store").expect("the store"));
        command.arg(dir.path());
        let process = Process::spawn("the store", command, &dir.path().join("log")).expect("it starts");
        let read_address = || async { std::fs::read_to_string(dir.path().join("address")).ok() };
        let address = wait_for("the store listens", read_address).await.parse().expect("an address");
        Self { address, _process: process, dir }
    }

    fn config(&self, secret: &str) -> BucketConfig {
        BucketConfig {
            endpoint: format!("https://{}", self.address),
            bucket: BUCKET.to_owned(),
            virtual_hosted: false,
            region: "us-east-1".to_owned(),
            prefix: "lab".to_owned(),
            key_id: KEY_ID.to_owned(),
            secret_file: self.dir.path().join(secret),
            authorities: self.dir.path().join("ca.pem"),
        }
    }

    /// Returns the section of a node's configuration for this store.
    fn section(&self) -> String {
        let config = self.config("secret");
        format!(
            "[backup.s3]\nendpoint = {:?}\nbucket = {BUCKET:?}\nprefix = \"lab\"\nkey_id = {KEY_ID:?}\nsecret_file = {:?}\n\
             ca_file = {:?}\n",
            config.endpoint, config.secret_file, config.authorities
        )
    }

    fn objects(&self) -> PathBuf {
        self.dir.path().join("objects").join(BUCKET)
    }

    /// Uses the bucket like a node.
    async fn with<T: Send + 'static>(
        &self,
        secret: &str,
        work: impl FnOnce(BucketPlace) -> T + Send + 'static,
    ) -> T {
        let config = self.config(secret);
        let work = move || work(BucketPlace::new(&config, "demo/node-1").expect("a place"));
        tokio::task::spawn_blocking(work).await.expect("done")
    }
}

/// Returns the configuration for a server without TLS.
fn plain_config(address: SocketAddr, bucket: &str, secret_file: &Path) -> BucketConfig {
    BucketConfig {
        endpoint: format!("http://{address}"),
        bucket: bucket.to_owned(),
        virtual_hosted: false,
        region: "us-east-1".to_owned(),
        prefix: String::new(),
        key_id: KEY_ID.to_owned(),
        secret_file: secret_file.to_owned(),
        authorities: "/none".into(),
    }
}

/// Tests an access key at a server without TLS, like `backup bucket set`. Blocks.
fn test_bucket(config: &BucketConfig, key_id: &str, secret: &str) -> Result<OldVersions, BucketError> {
    let spec = BackupBucketSpec {
        endpoint: config.endpoint.clone(),
        bucket: config.bucket.clone(),
        region: config.region.clone(),
        key_id: key_id.to_owned(),
        ..BackupBucketSpec::default()
    };
    BucketPlace::test(&spec, secret, "trials", key_id)
}

/// Sends every kind of request that a node sends. Blocks.
fn write_list_and_remove(config: &BucketConfig) {
    let place = BucketPlace::new(config, "demo/node-1").expect("a place");
    let sizes = |listed: &[Listed]| {
        listed.iter().map(|file| format!("{} {}", file.name, file.size)).collect::<Vec<_>>()
    };
    assert!(place.list(&[]).expect("listed").is_empty());
    place.write("b.pgb", b"no backup").expect("written");
    place.write("b.pgb", b"no backup either").expect("replaced");
    place.write("a.pgb", &vec![7; 3 << 20]).expect("a large one");
    place.write("empty.pgb", b"").expect("an empty one");
    let all = place.list(&[]).expect("listed");
    assert_eq!(sizes(&all), ["a.pgb 3145728", "b.pgb 16", "empty.pgb 0"]);
    assert!(all[1].header.as_ref().expect_err("no backup").to_string().contains("begin"));
    assert!(all[2].header.is_err());
    assert_eq!(place.read("b.pgb").expect("read"), b"no backup either");
    let known = [Listed { header: Err(HeaderError::Archived), ..all[0].clone() }];
    let again = place.list(&known).expect("listed");
    assert_eq!(again[0].header, known[0].header, "known headers are not read again");
    for name in ["a.pgb", "a.pgb", "b.pgb"] {
        place.remove(name).expect("removed, or already missing");
    }
    assert_eq!(sizes(&place.list(&[]).expect("listed")), ["empty.pgb 0"]);
}

#[tokio::test]
async fn copies_are_written_listed_and_removed_and_a_wrong_key_is_reported() {
    let store = Store::start().await;
    write_list_and_remove(&store.config("secret"));
    let refused = store.with("wrong", |place| place.write("c.pgb", b"x").expect_err("refused")).await;
    let message = refused.to_string();
    assert!(message.contains("s3://copies/lab/demo/node-1/") && message.contains("403"), "{message}");
    assert!(!store.objects().join("lab/demo/node-1/c.pgb").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_deleted_during_a_list_is_skipped() {
    let provider = Provider::start().await;
    write_list_and_remove(&provider.config());
    provider.delete_after_list("empty.pgb");
    provider.with(|place| assert!(place.list(&[]).expect("listed").is_empty())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_test_of_a_bucket_finds_each_missing_right() {
    let provider = Provider::start().await;
    let config = provider.config();
    let test = |suffix: &str| test_bucket(&config, &format!("{KEY_ID}{suffix}"), SECRET);
    assert_eq!(test(""), Ok(OldVersions::Deleted));
    assert!(provider.versions().is_empty(), "the test file remains");
    assert!(matches!(test("-no-versions"), Ok(OldVersions::Remain(_))));
    for (suffix, what) in [
        ("-no-list", "list the bucket"),
        ("-read-only", "write a file"),
        ("-no-read", "read a file"),
        ("-no-delete", "delete a file"),
    ] {
        let error = test(suffix).expect_err(suffix);
        assert_eq!((error.what, error.fault), (what, BucketFault::Denied));
    }
    let elsewhere = BucketConfig { region: "eu-west-1".to_owned(), ..config };
    let error = test_bucket(&elsewhere, KEY_ID, SECRET).expect_err("another region");
    assert_eq!(error.fault, BucketFault::WrongRegion(Some("us-east-1".to_owned())));
}

#[tokio::test]
async fn buckets_with_object_lock_versions_and_archives_work() {
    let provider = Provider::start().await;
    let names = |place: &BucketPlace| {
        let listed = place.list(&[]).expect("listed");
        listed.into_iter().map(|file| file.name).collect::<Vec<_>>()
    };
    let of = |name: &str, versions: usize| (name.to_owned(), versions);
    provider
        .with(move |place| {
            for name in ["a.pgb", "b.pgb", "c.pgb"] {
                place.write(name, b"no backup").expect("written, with a checksum");
            }
            place.write("a.pgb", b"no backup either").expect("another version");
            assert_eq!(names(&place), ["a.pgb", "b.pgb", "c.pgb"]);
            place.remove("a.pgb").expect("removed");
            place.remove("a.pgb").expect("already removed");
        })
        .await;
    assert_eq!(provider.versions(), [of("b.pgb", 1), of("c.pgb", 1)]);

    provider.lock();
    provider
        .with(move |place| {
            place.remove("b.pgb").expect("hidden");
            assert_eq!(names(&place), ["c.pgb"]);
        })
        .await;
    assert_eq!(provider.versions(), [of("b.pgb", 2), of("c.pgb", 1)], "the deletion is a version, too");

    provider.archive();
    provider
        .with(|place| {
            let archived = place.list(&[]).expect("listed").remove(0);
            let reason = archived.header.expect_err("not readable").to_string();
            assert!(reason.contains("GLACIER") && reason.contains("restore the object"), "{reason}");
            place.write("d.pgb", b"no backup").expect("new files are still copied");
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_restored_from_a_bucket() {
    let store = Store::start().await;
    let (mut cluster, key) = prepare_cluster(2, |_: &Path, _| store.section());
    cluster.nodes[0].start_ready().await.expect("the node starts");
    let client = cluster.nodes[0].client().with_deadline(TIMEOUT);
    create_org(&client, "early").await;
    let state = back_up(&client).await;
    create_org(&client, "late").await;
    let last = wait_for_archive(&client).await;
    let has_copy = || std::fs::read_dir(store.objects().join("lab")).ok()?.next();
    wait_for("the first copy", || async { has_copy().map(drop) }).await;
    let clusters: Vec<PathBuf> = std::fs::read_dir(store.objects().join("lab"))
        .expect("a prefix")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    assert_eq!(clusters.len(), 1, "{clusters:?}");
    let copies = clusters[0].join("node-1");
    // The node writes them immediately after the first copies.
    let end = Instant::now() + TIMEOUT;
    while ![&state.name, &last].iter().all(|name| copies.join(name).exists()) {
        assert!(Instant::now() < end, "{} or {last} is not copied", state.name);
        sleep(Duration::from_millis(50)).await;
    }
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(cluster.nodes[0].state_dir()).expect("removed");

    let (restored, output) = restore_on_second_host(&mut cluster, &copies, &key).await;
    assert!(restored, "{output}");
    for id in ["early", "late"] {
        wait_for_org(&cluster, 1, id).await;
    }
}
