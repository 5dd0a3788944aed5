//! A program that is killed can't reset its connections, and its kernel would end them in the orderly way.

use bytes::Bytes;
use tokio::time::timeout;

use super::{
    ends::End,
    paths::{INTERFACE_AT_NODE, LOCAL_SITE, NETWORK_WITHOUT_INTERFACE, NO_INTERFACE, Path, Paths},
    visitor::Protocol,
};
use crate::hosts::TIMEOUT;

/// A connection in the middle of a download.
struct Open {
    path: Path,
    visitor: End,
    target: End,
}

async fn open(paths: &Paths, routes: &[&str]) -> Vec<Open> {
    let mut all = Vec::new();
    for path in paths.all.iter().filter(|path| routes.contains(&path.route)) {
        let (mut visitor, mut target) = path.connect().await.expect("a connection");
        target.sender.send(Bytes::from("a")).await.expect("sent");
        assert_eq!(visitor.receiver.receive().await.expect("received"), Some("a".into()));
        all.push(Open { path: path.clone(), visitor, target });
    }
    all
}

async fn assert_broken(path: &Path, end: &mut End) {
    let received = timeout(TIMEOUT, end.receiver.receive()).await;
    assert!(matches!(received, Ok(Err(_))), "{path}: {received:?}");
}

/// Targets notice it at once, and visitors after the timeout of the tunnel.
pub(super) async fn kill_connector(paths: &mut Paths, waits_for_visitors: bool) {
    let all = open(paths, &[NO_INTERFACE, INTERFACE_AT_NODE, NETWORK_WITHOUT_INTERFACE]).await;
    paths.kill_connector_without_interface();
    for Open { path, mut visitor, mut target } in all {
        assert_broken(&path, &mut target).await;
        if waits_for_visitors {
            assert_broken(&path, &mut visitor).await;
        }
    }
}

pub(super) async fn kill_node(paths: &mut Paths) {
    let all = open(paths, &[LOCAL_SITE]).await;
    paths.lab.cluster.nodes[0].kill();
    for Open { path, mut visitor, mut target } in all {
        assert_broken(&path, &mut target).await;
        // Over UDP, nothing tells the visitor.
        if !matches!(path.protocol(), Protocol::Http3 | Protocol::Vpn) {
            assert_broken(&path, &mut visitor).await;
        }
    }
}
