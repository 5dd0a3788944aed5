//! HTTP/3 with the client of ngtcp2, in a cluster whose nodes don't all serve it.
#![allow(clippy::print_stdout, reason = "a test that is skipped says so")]

use std::{
    io::Write as _,
    net::{SocketAddr, UdpSocket},
    process::Command,
};

use pangolin_chaos::{
    cluster::{Cluster, Options, START_TIMEOUT},
    site::Site,
};

use crate::hosts::{TIMEOUT, wait_for};

/// Returns the body of the response to `GET /bytes?LENGTH`, as far as it has arrived.
async fn download(at: SocketAddr, host: &str, length: usize) -> Vec<u8> {
    let dir = tempfile::tempdir().expect("a directory");
    // With GnuTLS, the client ignores `--sni` and sends the name that it resolves.
    let mut hosts = tempfile::NamedTempFile::new().expect("a file");
    writeln!(hosts, "{} {host}", at.ip()).expect("written");
    let mut client = Command::new("unshare");
    client
        .args(["--mount", "sh", "-c", "mount --bind \"$0\" /etc/hosts && exec gtlsclient \"$@\""])
        .arg(hosts.path());
    client.args(["--quiet", "--exit-on-all-streams-close", "--handshake-timeout=3s", "--timeout=10s"]);
    client.arg("--download").arg(dir.path());
    client.args([host.to_owned(), at.port().to_string(), format!("https://{host}/bytes?{length}")]);
    tokio::task::spawn_blocking(move || client.output()).await.expect("no panic").expect("gtlsclient runs");
    let file = std::fs::read_dir(dir.path()).expect("a directory").flatten().next();
    file.map(|file| std::fs::read(file.path()).expect("a file")).unwrap_or_default()
}

#[tokio::test]
async fn a_real_client_uses_http3_also_after_the_loss_of_its_node() {
    let probe = Command::new("unshare").args(["--mount", "gtlsclient", "--help"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        println!("skipped: this test needs gtlsclient, and root for a mount namespace");
        return;
    }
    let mut cluster = Cluster::prepare(Options::for_test().expect("addresses and ports")).expect("a cluster");
    cluster.nodes.iter().for_each(|node| node.enable_http3().expect("configured"));
    let taken = UdpSocket::bind(cluster.nodes[2].https()).expect("a free port");
    cluster.init().await.expect("the first node");
    for node in [1, 2] {
        cluster.join(node).await.expect("joined");
    }
    cluster.wait_until_healthy(START_TIMEOUT).await.expect("healthy");
    Site::create_org(&cluster).await.expect("an organisation and a domain");
    let mut site = Site::publish(&cluster, "lab", "hello", None).await.expect("a site");
    site.wait_for_tunnels(&cluster, START_TIMEOUT).await.expect("tunnels");
    let https = cluster.https_client().await.expect("the authority");
    let at: Vec<_> = cluster.nodes.iter().map(|node| node.https()).collect();
    let host = site.host.clone();
    for (node, is_announced) in [(0, true), (1, true), (2, false)] {
        site.wait_until_served_by(&cluster, &https, node).await.expect("served");
        let page = https.get(at[node], &host, "/", TIMEOUT).await.expect("a page");
        assert_eq!(
            page.header("alt-svc").is_some_and(|value| value.starts_with("h3=")),
            is_announced,
            "{node}"
        );
    }
    let log = std::fs::read_to_string(cluster.nodes[2].log()).expect("a log");
    assert!(log.contains("failed to open the UDP port of HTTP/3"), "{log}");
    drop(taken);

    let is_served = async |node: usize, length: usize| {
        (download(at[node], &host, length).await == vec![b'x'; length]).then_some(())
    };
    wait_for("a large download", || is_served(1, 3_000_000)).await;
    assert_eq!(is_served(2, 10).await, None, "the client must use TCP at this node");

    cluster.nodes[1].kill();
    assert_eq!(is_served(1, 10).await, None);
    wait_for("a download from another node", || is_served(0, 10)).await;
    cluster.nodes[1].start_ready().await.expect("the node starts");
    wait_for("a download after the restart", || is_served(1, 10)).await;
}
