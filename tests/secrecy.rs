//! Files, logs and responses of nodes contain no readable private key.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use pangolin_chaos::{
    cluster::{Cluster, Options},
    https::Https,
};
use tokio::time::sleep;

use crate::hosts::{
    TIMEOUT, back_up,
    keys::{contains_key, encodings},
    pangolinctl,
};

/// Name of the certificate whose key is known here.
const HOST: &str = "own.demo.test";

/// Returns all files below a directory.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir).expect("listed") {
        let path = entry.expect("an entry").path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}

async fn wait_until_served(cluster: &Cluster, node: usize, certificate: &str) {
    let visitor = Https::trusting(certificate).expect("a client");
    let at = cluster.nodes[node].https();
    let end = Instant::now() + TIMEOUT;
    while let Err(error) = visitor.get(at, HOST, "/", Duration::from_secs(5)).await {
        assert!(Instant::now() < end, "node {node} does not serve it: {error:#}");
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_logs_and_responses_contain_no_private_key() {
    let options = Options { log: Some("trace".into()), ..Options::for_test().expect("options") };
    let mut cluster = Cluster::start(options).await.expect("a cluster");
    let key = rcgen::KeyPair::generate().expect("a key");
    let params = rcgen::CertificateParams::new(vec![HOST.to_owned()]).expect("names");
    let certificate = params.self_signed(&key).expect("signed").pem();
    let chain = cluster.dir().join("own.pem");
    let key_file = cluster.dir().join("own.key");
    std::fs::write(&chain, &certificate).expect("written");
    std::fs::write(&key_file, key.serialize_pem()).expect("written");
    // In PKCS #8, the secret number of a P-256 key (RFC 5915) follows 36 bytes that are the same for all keys.
    let encodings = encodings(&key.serialized_der()[36..68]);
    assert!(
        contains_key(&std::fs::read(&key_file).expect("read"), &encodings),
        "the search does not find the key in its own file"
    );

    let arguments = ["--chain", chain.to_str().expect("text"), "--key", key_file.to_str().expect("text")];
    let imported = pangolinctl(&cluster, 0, &[&["cert", "import"], &arguments[..]].concat());
    assert!(imported.success, "{imported:?}");
    for node in 0..3 {
        wait_until_served(&cluster, node, &certificate).await;
    }
    back_up(&cluster.nodes[0].client()).await;

    let commands: [&[&str]; 4] =
        [&["cert", "list"], &["cert", "show", HOST], &["cert", "why", HOST], &["events", "--json"]];
    for arguments in commands {
        let output = pangolinctl(&cluster, 1, arguments);
        assert!(output.success, "{arguments:?}: {output:?}");
        assert!(!contains_key(output.stdout.as_bytes(), &encodings), "{arguments:?} shows the key");
    }
    let certificates: serde_json::Value =
        cluster.nodes[2].client().with_deadline(TIMEOUT).get("/certificates").await.expect("answered");
    let answer = certificates.to_string();
    assert!(answer.contains(HOST) && !contains_key(answer.as_bytes(), &encodings), "{answer}");
    for node in &mut cluster.nodes {
        node.terminate(TIMEOUT).expect("a clean shutdown");
        let kept = files(&node.state_dir());
        assert!(kept.len() > 3, "{kept:?}");
        for file in kept.into_iter().chain([node.log()]) {
            let bytes = std::fs::read(&file).expect("read");
            assert!(!bytes.is_empty() || !file.ends_with("log"), "{} is empty", file.display());
            assert!(!contains_key(&bytes, &encodings), "{} has the key of a certificate", file.display());
        }
    }
}
