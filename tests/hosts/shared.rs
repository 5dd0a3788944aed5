//! One cluster for all tests that only read or add their own objects, because starting three nodes takes seconds of CPU
//! time. Each test has its own organisation and domain there.

use std::{
    ops::Deref,
    os::unix::process::CommandExt,
    path::Path,
    process::{Command, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicU16, Ordering},
        mpsc,
    },
    thread,
};

use pangolin_chaos::{
    cluster::{Cluster, Options},
    process::Output,
    site::{Owner, Site},
};

use super::{pangolinctl, publish_site_for, start_site_for, wait_for};

/// Removes the directory of a cluster when standard input closes, which happens when the test process ends. It repeats
/// this, because the nodes are killed at the same time and might still write.
const CLEANUP: &str = "cat; while [ -e \"$0\" ]; do sleep 0.2; rm -rf \"$0\"; done";

/// The shared cluster, with the organisation and the domain of one test.
pub(crate) struct SharedCluster {
    cluster: &'static Cluster,
    pub(crate) owner: Owner,
}

impl Deref for SharedCluster {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        self.cluster
    }
}

impl SharedCluster {
    /// Returns a host name in the domain of the test.
    pub(crate) fn host(&self, label: &str) -> String {
        self.owner.host(label)
    }

    /// Returns a path of the API below the organisation of the test.
    pub(crate) fn org_path(&self, rest: &str) -> String {
        format!("/org/{}/{rest}", self.owner.org)
    }

    /// Runs `pangolinctl` at a node, for the organisation of the test.
    pub(crate) fn ctl(&self, node: usize, words: &[&str]) -> Output {
        pangolinctl(self, node, &[&["--org", &self.owner.org], words].concat())
    }

    /// Publishes a backend as `NAME.DOMAIN` at the new site `NAME`, and waits until every node reaches it. With `None`, the
    /// site has tunnels to all nodes.
    pub(crate) async fn publish_site(&self, name: &str, tunnels: Option<usize>) -> Site {
        publish_site_for(self, &self.owner, name, tunnels).await
    }

    /// Like [`Self::publish_site`] with tunnels to all nodes, but does not wait for the connector.
    pub(crate) async fn start_site(&self, name: &str) -> Site {
        start_site_for(self, &self.owner, name, None).await
    }
}

static CLUSTER: OnceLock<Cluster> = OnceLock::new();

/// Returns whether this is the cluster of [`shared`], in which no test causes a fault.
pub(super) fn is_shared(cluster: &Cluster) -> bool {
    CLUSTER.get().is_some_and(|shared| std::ptr::eq(shared, cluster))
}

/// Returns three healthy nodes with the new organisation `org`, and its domain `ORG.test`. Tests share the nodes, so don't
/// change nodes and cluster settings, and filter the lists that contain objects of all organisations.
pub(crate) async fn shared(org: &str) -> SharedCluster {
    let is_alone = std::env::var_os("PANGOLIN_TEST_CLUSTER").is_some_and(|cluster| cluster == "own");
    assert!(!is_alone, "this test uses the shared cluster: add its module to `shared` in tests/sets.toml");
    let starting = || CLUSTER.get_or_init(|| start(3));
    let cluster = tokio::task::spawn_blocking(starting).await.expect("a cluster");
    let owner = Owner { org: org.to_owned(), domain: format!("{org}.test") };
    owner.create(cluster, org).await.expect("an organisation that no other test has");
    SharedCluster { cluster, owner }
}

/// Returns a port that no other test of the shared cluster opens. Other clusters have other addresses, or ports that are
/// hundreds away.
pub(crate) fn free_port(cluster: &Cluster) -> u16 {
    free_ports(cluster, 1)
}

/// Returns the first of several consecutive ports like that of [`free_port`].
pub(crate) fn free_ports(cluster: &Cluster, count: u16) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(100);
    cluster.options.ports.tunnel + NEXT.fetch_add(count, Ordering::Relaxed)
}

/// Starts the cluster from a thread that never ends: the kernel kills the nodes when the thread that started them ends.
fn start(nodes: u8) -> Cluster {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let options = Options::for_shared_cluster(nodes).expect("addresses and ports");
        let cluster = runtime.block_on(Cluster::start(options)).expect("a cluster");
        sender.send(cluster).expect("received");
        loop {
            thread::park();
        }
    });
    let cluster = receiver.recv().expect("a cluster");
    // Statics are never dropped, so another process cleans up. In its own process group, it survives Ctrl-C.
    let mut cleanup = Command::new("sh");
    cleanup.args(["-c", CLEANUP]).arg(cluster.dir()).process_group(0);
    cleanup.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
    std::mem::forget(cleanup.spawn().expect("sh"));
    cluster
}

/// Whether the standard output of any process is a file in this directory.
fn has_writers(dir: &Path) -> bool {
    let processes = std::fs::read_dir("/proc").expect("processes").flatten();
    let mut outputs = processes.filter_map(|process| std::fs::read_link(process.path().join("fd/1")).ok());
    outputs.any(|output| output.starts_with(dir))
}

#[tokio::test]
async fn the_shared_cluster_is_removed_after_the_tests() {
    // The test runs itself in another process, where it only starts a cluster.
    const INNER: &str = "PANGOLIN_TEST_STARTS_A_CLUSTER";
    let name = "hosts::shared::the_shared_cluster_is_removed_after_the_tests";
    if std::env::var_os(INNER).is_some() {
        let cluster = tokio::task::spawn_blocking(|| start(1)).await.expect("a cluster");
        assert!(has_writers(cluster.dir()));
        std::mem::forget(cluster);
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let mut inner = Command::new(std::env::current_exe().expect("this program"));
    inner.args(["--exact", name]).env(INNER, "1").env("TMPDIR", dir.path());
    let output =
        tokio::task::spawn_blocking(move || inner.output()).await.expect("no panic").expect("it runs");
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("1 passed"),
        "{output:?}"
    );
    wait_for("its processes and files are gone", || async {
        let empty = std::fs::read_dir(dir.path()).expect("the directory").next().is_none();
        (empty && !has_writers(dir.path())).then_some(())
    })
    .await;
}
