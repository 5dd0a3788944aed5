//! Reads the blueprint file and the labels of Docker's containers, for the control socket.
//!
//! Both are polled. Unlike events, this also detects containers that crash, and files that are replaced by a mount.

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use pangolin_core::{
    blueprint::{BLUEPRINT_MAX, Container, ContainerPort, insert_variables, is_own_label},
    decode_text,
};
use pangolin_tunnel::control::messages::{BlueprintText, ContainerList, FromConnector};
use pangolin_wire::yaml;
use serde::Deserialize;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    sync::watch,
    time::{sleep, timeout},
};

/// Time between two readings.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for one reading.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of the file, and of Docker's response, in bytes.
const READ_MAX: u64 = 16 << 20;
/// With HTTP/1.0, the body is not chunked, and ends with the connection. A path without a version works with all versions.
const REQUEST: &[u8] = b"GET /containers/json HTTP/1.0\r\nHost: docker\r\n\r\n";

/// Where the connector finds resources to publish.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// A blueprint in YAML or JSON.
    pub file: Option<PathBuf>,
    /// Docker's socket: a path, `unix://PATH` or `tcp://HOST:PORT`.
    pub docker: Option<String>,
}

/// The latest message from one source.
pub(crate) type Latest = watch::Sender<Option<FromConnector>>;

/// Keeps the messages up to date. Never returns.
pub(crate) async fn run(Sources { file, docker }: Sources, blueprint: Latest, containers: Latest) {
    let file = async {
        if let Some(path) = &file {
            poll(&path.display().to_string(), &blueprint, || read_file(path)).await;
        }
    };
    let docker = async {
        if let Some(socket) = &docker {
            poll(socket, &containers, || list_containers(socket)).await;
        }
    };
    tokio::join!(file, docker, std::future::pending::<()>());
}

/// After a failure, the last message stays, so nothing is unpublished.
async fn poll<F: Future<Output = Result<FromConnector, String>>>(
    source: &str,
    latest: &Latest,
    read: impl Fn() -> F,
) {
    let mut failure = None;
    loop {
        match timeout(READ_TIMEOUT, read()).await.unwrap_or_else(|_| Err("no response".to_owned())) {
            Ok(message) => {
                failure = None;
                latest.send_if_modified(|known| known.replace(message.clone()) != Some(message));
            }
            Err(error) if failure.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!(
                    source,
                    error,
                    "can't read what to publish; the published resources stay as they are"
                );
                failure = Some(error);
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn read_all(from: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if from.take(READ_MAX).read_to_end(&mut bytes).await? as u64 == READ_MAX {
        return Err(io::Error::other(format!("it is too large: the limit is {} MiB", READ_MAX >> 20)));
    }
    Ok(bytes)
}

async fn read_file(path: &Path) -> Result<FromConnector, String> {
    let read = async || read_all(tokio::fs::File::open(path).await?).await;
    let bytes = read().await.map_err(|error| error.to_string())?;
    // The first part of a file can lack resources, or their protection.
    sleep(INTERVAL / 4).await;
    if read().await.ok().as_ref() != Some(&bytes) {
        return Err("another program is writing it".to_owned());
    }
    parse_file(&bytes).map(|blueprint| FromConnector::Blueprint(BlueprintText { blueprint }))
}

/// Returns a blueprint as JSON.
pub(crate) fn parse_file(bytes: &[u8]) -> Result<String, String> {
    let text = decode_text(bytes).map_err(|error| error.to_string())?;
    let documents = yaml::read::<Value>(&insert_variables(&text, |name| std::env::var(name).ok())?)?;
    let [document] = &documents[..] else { return Err("it must contain one YAML document".to_owned()) };
    Some(document.to_string())
        .filter(|json| json.len() <= BLUEPRINT_MAX)
        .ok_or_else(|| format!("it is too large: the limit is {} KiB", BLUEPRINT_MAX >> 10))
}

async fn list_containers(socket: &str) -> Result<FromConnector, String> {
    let response = async {
        match socket.split_once("://").unwrap_or(("unix", socket)) {
            ("unix", path) => request(UnixStream::connect(path).await?).await,
            ("tcp" | "http", address) => {
                request(TcpStream::connect(address.trim_end_matches('/')).await?).await
            }
            _ => Err(io::Error::other("invalid socket: use a path, unix://PATH or tcp://HOST:PORT")),
        }
    };
    let containers = parse_containers(&response.await.map_err(|error| error.to_string())?)?;
    Ok(FromConnector::Containers(ContainerList { containers: Some(containers) }))
}

async fn request(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<Vec<u8>> {
    stream.write_all(REQUEST).await?;
    read_all(stream).await
}

/// A container in Docker's list.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    names: Vec<String>,
    state: String,
    ports: Option<Vec<ContainerPort>>,
    labels: Option<BTreeMap<String, String>>,
}

/// Returns the containers that have labels for the cluster, with only these labels. They are sorted, unlike Docker's list.
pub(crate) fn parse_containers(response: &[u8]) -> Result<Vec<Container>, String> {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text.split_once("\r\n\r\n").ok_or("this is not a response of Docker")?;
    if let Some(status) = head.split(' ').nth(1).filter(|status| *status != "200") {
        return Err(format!("the response to GET /containers/json has the status {status:.3}"));
    }
    // The text of the error could contain the value of a label.
    let listed: Vec<Listed> = serde_json::from_str(body).map_err(|_| "the list of containers is invalid")?;
    let convert = |Listed { names, state, mut ports, labels }: Listed| {
        // Links add names such as `/other/alias`.
        let name = names.iter().map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/'))?;
        let labels = labels.into_iter().flatten().filter(|(label, _)| is_own_label(label));
        if let Some(ports) = &mut ports {
            ports.sort_unstable();
        }
        Some(Container { name: name.to_owned(), state, ports, labels: labels.collect() })
    };
    let mut containers: Vec<Container> = listed.into_iter().filter_map(convert).collect();
    containers.retain(|container| !container.labels.is_empty());
    containers.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(containers)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_labels_for_the_cluster_are_sent() {
        let list = json!([
            { "Names": ["/db"], "State": "running", "Ports": null, "Labels": { "password": "secret" } },
            { "Names": ["/db/link", "/web"], "State": "running", "Ports": [{ "PrivatePort": 80, "Type": "tcp" }],
              "Labels": { "password": "secret", "pangolin.a": "b", "Pangolin.c": "d" } },
        ]);
        let containers = parse_containers(format!("HTTP/1.0 200 OK\r\n\r\n{list}\n").as_bytes()).unwrap();
        let web = json!({ "name": "web", "state": "running", "ports": [{ "privatePort": 80 }], "labels": { "pangolin.a": "b", "Pangolin.c": "d" } });
        assert_eq!(json!(containers), json!([web]));
        for (response, error) in
            [("HTTP/1.1 403 Forbidden\r\n\r\n[]", "403"), ("HTTP/1.0 200 OK\r\n\r\n[", "invalid")]
        {
            assert!(parse_containers(response.as_bytes()).unwrap_err().contains(error));
        }
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let (text, json) =
            ("\u{feff}---\r\na:\r\n  pincode: 012345 # Büro\r\n", r#"{"a":{"pincode":"012345"}}"#);
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &utf16[..], json.as_bytes()] {
            assert_eq!(parse_file(bytes).as_deref(), Ok(json));
        }
        for (text, error) in
            [("# nothing\n", "one YAML document"), ("a:\n\tb: 1\n", "tab"), ("a: {{env.NOT_SET}}", "NOT_SET")]
        {
            assert!(parse_file(text.as_bytes()).unwrap_err().contains(error), "{text}");
        }
    }
}
