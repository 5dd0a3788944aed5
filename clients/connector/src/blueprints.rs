//! Reads the blueprint file and the labels of Docker's containers, for the control socket.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use pangolin_core::{
    decode_text,
    edit::blueprint::{BLUEPRINT_MAX, insert_variables},
};
use pangolin_tunnel::control::messages::{BlueprintText, FromConnector, UnreadableSource};
use pangolin_wire::yaml;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    sync::watch,
    time::{sleep, timeout},
};

use crate::{docker::Docker, status::Status};

/// Shortest time between two readings. The file is polled, because a mount can replace it without an event.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time between two lists of containers if Docker's events are not available.
const WITHOUT_EVENTS: Duration = Duration::from_secs(4);
/// Time limit for one reading.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum length of the file, and of Docker's response, in bytes.
const READ_MAX: u64 = 16 << 20;
/// The cluster learns of this number of failures in a row. Fewer are usual while a file is saved, or Docker restarts.
const FAILURES_REPORTED: u32 = 3;

/// Where the connector finds resources to publish.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sources {
    /// A blueprint in YAML or JSON.
    pub file: Option<PathBuf>,
    /// Docker's socket: a path, `unix://PATH` or `tcp://HOST:PORT`.
    pub docker: Option<String>,
    /// The socket whose containers the cluster can list for people.
    pub list_containers: Option<String>,
}

/// The latest message from one source.
pub(crate) type Latest = watch::Sender<Option<FromConnector>>;

/// Keeps the messages up to date. Never returns.
pub(crate) async fn run(
    Sources { file, docker, .. }: Sources,
    blueprint: Latest,
    containers: Latest,
    status: watch::Sender<Status>,
) {
    let source = |name, is_docker, latest| Source {
        name: UnreadableSource { name, is_docker },
        latest,
        status: &status,
        failures: 0,
    };
    let file = async {
        let Some(path) = file else { return };
        let mut source = source(path.display().to_string(), false, blueprint);
        loop {
            source.read(read_file(&path)).await;
            sleep(INTERVAL).await;
        }
    };
    let docker = async {
        let Some(socket) = docker else { return };
        // The name reaches the cluster, so it must not contain a password.
        let name = socket
            .rsplit_once('@')
            .filter(|_| socket.contains("://"))
            .map_or(&*socket, |(_, address)| address);
        let mut source = source(name.to_owned(), true, containers);
        loop {
            let mut docker = Docker::open(&socket).await;
            while source.read(docker.containers()).await && docker.wait_for_change().await {
                sleep(INTERVAL).await;
            }
            sleep(WITHOUT_EVENTS).await;
        }
    };
    tokio::join!(file, docker, std::future::pending::<()>());
}

/// Passes on the results of one source.
struct Source<'a> {
    name: UnreadableSource,
    latest: Latest,
    status: &'a watch::Sender<Status>,
    failures: u32,
}

impl Source<'_> {
    /// Returns whether the reading has succeeded. The reason of a failure stays on this host, because it can quote a secret.
    async fn read(&mut self, reading: impl Future<Output = Result<FromConnector, String>>) -> bool {
        let result = timeout(READ_TIMEOUT, reading).await.unwrap_or_else(|_| Err("no response".to_owned()));
        let source = &self.name.name;
        let error = result.as_ref().err().cloned();
        self.failures = if error.is_some() { self.failures.saturating_add(1) } else { 0 };
        let is_new = self.status.send_if_modified(|status| {
            status.sources.insert(source.clone(), error.clone()).as_ref() != Some(&error)
        });
        if let Some(error) = error.filter(|_| is_new) {
            tracing::warn!(
                source,
                error,
                "can't read what to publish; the published resources stay as they are"
            );
        }
        let lasting =
            || (self.failures >= FAILURES_REPORTED).then(|| FromConnector::Unreadable(self.name.clone()));
        if let Some(message) = result.ok().or_else(lasting) {
            self.latest.send_if_modified(|known| known.replace(message.clone()) != Some(message));
        }
        self.failures == 0
    }
}

pub(crate) async fn read_all(from: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if from.take(READ_MAX).read_to_end(&mut bytes).await? as u64 == READ_MAX {
        return Err(io::Error::other(format!("it is too large: the limit is {} MiB", READ_MAX >> 20)));
    }
    Ok(bytes)
}

async fn read_file(path: &Path) -> Result<FromConnector, String> {
    let read = async || read_all(tokio::fs::File::open(path).await?).await;
    let bytes = read().await.map_err(|error| {
        match ["/home", "/root", "/tmp"].iter().find(|hidden| path.starts_with(hidden)) {
            Some(hidden) => format!("{error}; the packaged service can't read files in {hidden}"),
            None => error.to_string(),
        }
    })?;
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
    let text = insert_variables(&text, |name| std::env::var(name).ok()).map_err(|error| error.to_string())?;
    let documents = yaml::read::<Value>(&text).map_err(|error| error.to_string())?;
    let [document] = &documents[..] else { return Err("it must contain one YAML document".to_owned()) };
    Some(document.to_string())
        .filter(|json| json.len() <= BLUEPRINT_MAX)
        .ok_or_else(|| format!("it is too large: the limit is {} KiB", BLUEPRINT_MAX >> 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_editors_save_them() {
        let text = "\u{feff}---\r\na:\r\n  pincode: 012345 # Büro\r\n";
        let json = r#"{"a":{"pincode":"012345"}}"#;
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
