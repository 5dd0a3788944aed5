//! Runs `transcripts/*.txt`: messages of different Newt versions and the expected responses. Files that start with
//! `recorded` contain the messages of real Newts with another key and configuration version. The others are written by
//! hand.

use std::path::{Path, PathBuf};

use futures_util::SinkExt as _;
use pangolin_core::{Epoch, NodeId, model::record::TunnelKey};
use serde_json::Value;
use tokio_tungstenite::tungstenite::Message;

use super::{
    newt::Newt,
    node::{FakeNode, HOME_LAB, serve, target, until},
};

/// Whether `whole` contains all of `part`. Objects can have more fields.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => {
            part.iter().all(|(key, part)| whole.get(key).is_some_and(|whole| contains(whole, part)))
        }
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len() && whole.iter().zip(part).all(|(whole, part)| contains(whole, part))
        }
        (whole, part) => whole == part,
    }
}

async fn apply_event(node: &FakeNode, what: &str) {
    let region = |id: u64, region: &str| {
        let region = region.parse().unwrap();
        node.change(|plan| plan.nodes.get_mut(&NodeId(id)).unwrap().region = Some(region));
    };
    match what {
        "the nodes are in two regions" => {
            region(1, "eu");
            region(2, "eu");
            region(3, "us");
        }
        "its key is committed and its tunnel is alive" => {
            node.live_tunnels.lock().insert((HOME_LAB.0, NodeId(1)));
            node.change_home_lab(|site| site.key = Some(TunnelKey([1; 32])));
        }
        "its tunnel is dead" => node.live_tunnels.lock().clear(),
        "its home moves to node 2" => node.change_home_lab(|site| {
            (site.offers, site.epoch) = (vec![NodeId(2), NodeId(1), NodeId(3)], Epoch(2));
        }),
        "a target is added" => node.change_home_lab(|site| {
            site.targets.push(target(8, 40_002));
            site.config_version = 6;
        }),
        "commits fail" => *node.commit_error.lock() = Some("there is no leader".into()),
        "its registration fails, and commits succeed again" => {
            until(node.refused.subscribe(), |refused| *refused > 0).await;
            *node.commit_error.lock() = None;
        }
        "the site is deleted" => {
            node.secrets.lock().remove(&HOME_LAB.0);
            node.change(|plan| drop(plan.sites.remove(&HOME_LAB.0)));
        }
        _ => panic!("unknown event {what:?}"),
    }
}

async fn run_transcript(path: PathBuf) {
    let text = std::fs::read_to_string(&path).unwrap();
    let server = serve(FakeNode::new()).await;
    let mut newt = Newt::sign_in(&server, HOME_LAB).await;
    for (number, line) in (1..).zip(text.lines()) {
        let place = || format!("{}:{number}: {line}", path.display());
        match line.split_once(' ') {
            Some((">", frame)) => newt.ws.send(Message::text(format!("{frame}\n"))).await.unwrap(),
            Some(("@", what)) => apply_event(&server.node, what).await,
            Some(("<", wanted)) => {
                let (kind, part) = wanted.split_once(' ').unwrap_or((wanted, "{}"));
                let received = newt.receive().await;
                assert_eq!(received["type"], kind, "{}: {received}", place());
                let part: Value = serde_json::from_str(part).unwrap();
                assert!(contains(&received["data"], &part), "{}: {received}", place());
                let version = received["configVersion"].as_u64();
                assert!(version.is_some_and(|version| version > 0), "{}: {received}", place());
            }
            _ if line.is_empty() || line.starts_with('#') => {}
            _ => panic!("{}: invalid line", place()),
        }
    }
}

#[tokio::test]
async fn newts_get_the_expected_responses() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/control/transcripts");
    let runs = std::fs::read_dir(folder).unwrap().map(|entry| run_transcript(entry.unwrap().path()));
    let finished = futures_util::future::join_all(runs).await;
    assert!(finished.len() >= 21, "transcripts are missing");
}
