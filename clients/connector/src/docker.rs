//! Lists Docker's containers, and follows its events. A list is expensive for Docker.

use std::{collections::BTreeMap, io, time::Duration};

use pangolin_core::{
    edit::blueprint::{Container, ContainerPort, own_labels},
    values::sort,
};
use pangolin_http::BoxConnection;
use pangolin_tunnel::control::messages::{ContainerList, FromConnector};
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    time::timeout,
};

use crate::blueprints::read_all;

/// The events that change the list. Health checks cause many others. Podman says `died`.
const EVENTS: [&str; 6] = ["start", "die", "died", "pause", "unpause", "rename"];
/// Longest time between two lists, in case a proxy holds the events back.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// Time for the version, and for the beginning of the events.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Docker at one socket.
pub(crate) struct Docker<'a> {
    socket: &'a str,
    /// The start of paths, such as `/v1.47`. Docker has deprecated paths without it, but a proxy can hide the version.
    version: String,
    events: Option<BoxConnection>,
}

impl<'a> Docker<'a> {
    /// Subscribes to the events, if that is possible.
    pub(crate) async fn open(socket: &'a str) -> Self {
        let version = version(socket).await;
        let subscribing = async {
            let filter = serde_json::json!({ "type": ["container"], "event": EVENTS }).to_string();
            let filter = percent_encoding::utf8_percent_encode(&filter, percent_encoding::NON_ALPHANUMERIC);
            let mut events = get(socket, &format!("{version}/events?filters={filter}")).await.ok()?;
            let mut status = *b"HTTP/1.0 000";
            events.read_exact(&mut status).await.ok()?;
            status.ends_with(b" 200").then_some(events)
        };
        let events = timeout(OPEN_TIMEOUT, subscribing).await.ok().flatten();
        Self { socket, version, events }
    }

    /// Waits until the list might have changed. Returns false if there are no more events.
    pub(crate) async fn wait_for_change(&mut self) -> bool {
        let Some(events) = &mut self.events else { return false };
        !matches!(timeout(LIST_INTERVAL, events.read(&mut vec![0; 64 << 10])).await, Ok(Ok(0) | Err(_)))
    }

    pub(crate) fn containers(&self) -> impl Future<Output = Result<FromConnector, String>> + use<'a> {
        let socket = self.socket;
        let version = self.version.clone();
        async move {
            let containers = Some(parse_containers(&list(socket, &version).await?)?);
            Ok(FromConnector::Containers(ContainerList { containers }))
        }
    }
}

/// Returns the start of paths.
pub(crate) async fn version(socket: &str) -> String {
    let ping = timeout(OPEN_TIMEOUT, async { read_all(get(socket, "/_ping").await?).await }).await;
    ping.ok().and_then(|response| parse_version(&response.ok()?)).unwrap_or_default()
}

/// Returns the response with the running containers.
pub(crate) async fn list(socket: &str, version: &str) -> Result<Vec<u8>, String> {
    let response = async { read_all(get(socket, &format!("{version}/containers/json")).await?).await };
    response.await.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => format!(
            "{error}; the connector needs the group of the socket: SupplementaryGroups=docker in systemd, \
             or group_add in Compose"
        ),
        _ => error.to_string(),
    })
}

/// With HTTP/1.0, the body is not chunked, and ends with the connection.
async fn get(socket: &str, path: &str) -> io::Result<BoxConnection> {
    let mut stream: BoxConnection = match socket.split_once("://").unwrap_or(("unix", socket)) {
        ("unix", path) => Box::new(UnixStream::connect(path).await?),
        ("tcp" | "http", address) => Box::new(TcpStream::connect(address.trim_end_matches('/')).await?),
        _ => return Err(io::Error::other("invalid socket: use a path, unix://PATH or tcp://HOST:PORT")),
    };
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: docker\r\n\r\n").as_bytes()).await?;
    Ok(stream)
}

pub(crate) fn parse_version(response: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(response).to_lowercase();
    let (major, minor) =
        text.lines().find_map(|line| line.strip_prefix("api-version:"))?.trim().split_once('.')?;
    Some(format!("/v{}.{}", major.parse::<u16>().ok()?, minor.parse::<u16>().ok()?))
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

pub(crate) fn parse_list<T: DeserializeOwned>(response: &[u8]) -> Result<Vec<T>, String> {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text.split_once("\r\n\r\n").ok_or("this is not a response of Docker")?;
    if let Some(status) = head.split(' ').nth(1).filter(|status| *status != "200") {
        return Err(format!("the response to GET /containers/json has the status {status:.3}"));
    }
    // The text of the error could contain the value of a label.
    serde_json::from_str(body).map_err(|_| "the list of containers is invalid".to_owned())
}

/// Links add names such as `/other/alias`.
pub(crate) fn own_name(names: &[String]) -> Option<&str> {
    names.iter().map(|name| name.trim_start_matches('/')).find(|name| !name.contains('/'))
}

/// Returns the containers that have labels for the cluster, with only these labels. They are sorted, unlike Docker's list.
pub(crate) fn parse_containers(response: &[u8]) -> Result<Vec<Container>, String> {
    let listed = parse_list(response)?;
    let convert = |Listed { names, state, mut ports, labels }: Listed| {
        let name = own_name(&names)?;
        if let Some(ports) = &mut ports {
            ports.sort_unstable();
        }
        Some(Container { name: name.to_owned(), state, ports, labels: own_labels(labels) })
    };
    let mut containers: Vec<Container> = listed.into_iter().filter_map(convert).collect();
    containers.retain(|container| !container.labels.is_empty());
    sort::by(&mut containers, |one, other| one.name.cmp(&other.name));
    Ok(containers)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_labels_for_the_cluster_are_sent() {
        let list = json!([
            { "Names": ["/run"], "State": "running", "Labels": { "pangolin.a": "b", "com.docker.compose.oneoff": "True" } },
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
}
