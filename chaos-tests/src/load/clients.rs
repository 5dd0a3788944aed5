//! Clients of the API. Each sends one request at a time to any node, which replaces or reads the value of a register. A
//! register is an organisation, and its value is the display name. Every value is written only once.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use http::Method;
use pangolin_core::{NodeId, Revision};
use pangolin_wire::Code;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::{
    Worker,
    rest::{ApiConnection, Endpoint, Reply},
};
use crate::{
    history::{Call, EventKind},
    rng::SeededRng,
    testbed::{
        bed::{CLIENTS_HOST, TestBed, keys},
        recorder::Recorder,
        registry::HostRegistry,
    },
};

/// Time limit for one attempt: nodes return an error for a write after a few seconds.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of attempts with the same request id, if the outcome of a write is unknown.
const ATTEMPTS: usize = 3;
/// Share of writes among the operations.
const WRITES: f64 = 0.5;
/// Share of reads that only need data as new as what the client has read before.
const LOCAL_READS: f64 = 0.4;
/// Share of successful operations after which a client switches to another node.
const NODE_CHANGES: f64 = 0.05;

/// Load of all clients.
#[derive(Clone, Debug)]
pub struct Load {
    /// Number of clients.
    pub clients: u64,
    /// Number of registers.
    pub keys: usize,
    /// Pause between two operations of one client.
    pub pause: Duration,
    /// Seed of the random choices.
    pub seed: u64,
}

/// Starts the clients.
///
/// # Errors
/// The thread can't be started.
pub fn start(bed: &TestBed, load: &Load) -> anyhow::Result<Worker> {
    let recorder = bed.recorder.clone();
    let registry = bed.registry.clone();
    let load = load.clone();
    let endpoint = endpoint(bed);
    Worker::start("clients", Some(&bed.network(CLIENTS_HOST)?), move |stop| async move {
        let mut all = JoinSet::new();
        for number in 1..=load.clients {
            let client = Client::new(number, &load, endpoint.clone(), recorder.clone(), registry.clone());
            all.spawn_local(client.run(load.pause, stop.clone()));
        }
        all.join_all().await;
    })
}

/// Returns how clients connect to the API.
#[must_use]
pub fn endpoint(bed: &TestBed) -> Endpoint {
    Endpoint { https: bed.https.clone(), host: bed.control_host.clone(), key: bed.key.clone() }
}

/// A client of the API.
#[derive(Debug)]
pub struct Client {
    number: u64,
    rng: SeededRng,
    keys: Vec<String>,
    endpoint: Endpoint,
    recorder: Recorder,
    registry: HostRegistry,
    connections: BTreeMap<SocketAddr, ApiConnection>,
    /// Position of the current node among the members.
    position: usize,
    seen: Option<Revision>,
    written: u64,
}

/// Outcome of a write.
enum Outcome {
    Done(Option<Revision>),
    NotDone(String),
    Unknown(String),
}

impl Client {
    /// Creates a client, whose number selects its first node.
    #[must_use]
    pub fn new(
        number: u64,
        load: &Load,
        endpoint: Endpoint,
        recorder: Recorder,
        registry: HostRegistry,
    ) -> Self {
        Self {
            number,
            rng: SeededRng::new(load.seed.wrapping_mul(1000).wrapping_add(number)),
            keys: keys(load.keys),
            endpoint,
            recorder,
            registry,
            connections: BTreeMap::new(),
            position: usize::try_from(number).unwrap_or(0),
            seen: None,
            written: 0,
        }
    }

    async fn run(mut self, pause: Duration, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let Some(key) = self.rng.choose(&self.keys).cloned() else { return };
            let succeeded = if self.rng.random_bool(WRITES) {
                self.write(&key).await.is_some()
            } else {
                let local = self.rng.random_bool(LOCAL_READS);
                self.read(&key, local).await
            };
            if !succeeded || self.rng.random_bool(NODE_CHANGES) {
                self.position += 1;
            }
            let pause = self.rng.around(pause);
            tokio::select! { () = stop.cancelled() => {}, () = sleep(pause) => {} }
        }
    }

    /// Replaces the value of a register. Returns the revision if the write has succeeded.
    pub async fn write(&mut self, key: &str) -> Option<Option<Revision>> {
        self.written += 1;
        let value = format!("c{}-{}", self.number, self.written);
        let (node, at) = self.node()?;
        let op = self.invoke(node, Call::Write { key: key.to_owned(), value: value.clone() });
        let outcome = self.try_write(at, key, &value).await;
        let (what, done) = match outcome {
            Outcome::Done(revision) => {
                self.record_revision(revision);
                (EventKind::Ok { op, value: None, revision }, Some(revision))
            }
            Outcome::NotDone(reason) => (EventKind::Fail { op, reason }, None),
            Outcome::Unknown(reason) => (EventKind::Unknown { op, reason }, None),
        };
        self.recorder.push(what);
        done
    }

    /// Writes a value. After an unknown outcome, repeats the request with the same id at the next node, so that it is
    /// executed only once.
    async fn try_write(&mut self, at: SocketAddr, key: &str, value: &str) -> Outcome {
        let request = Uuid::new_v4();
        let body = json!({ "name": value });
        let path = format!("/org/{key}");
        let mut at = at;
        let mut unknown: Option<String> = None;
        for _ in 0..ATTEMPTS {
            let min = self.seen;
            let connection = self.connection(at);
            let reply =
                connection.send(Method::POST, &path, Some(&body), request, min, ATTEMPT_TIMEOUT).await;
            match write_outcome(reply) {
                Outcome::Done(revision) => return Outcome::Done(revision),
                // After an unknown outcome, a rejection does not mean that the first attempt has failed.
                Outcome::NotDone(reason) if unknown.is_none() => return Outcome::NotDone(reason),
                Outcome::NotDone(_) => {}
                Outcome::Unknown(reason) => unknown = unknown.or(Some(reason)),
            }
            self.position += 1;
            let Some((_, next)) = self.node() else { break };
            at = next;
        }
        Outcome::Unknown(unknown.unwrap_or_default())
    }

    /// Reads the current value of a register, or with `local` the value in the state of the node. Returns whether this
    /// succeeded.
    pub async fn read(&mut self, key: &str, local: bool) -> bool {
        let Some((node, at)) = self.node() else { return false };
        let name = key.to_owned();
        let call = if local { Call::LocalRead { key: name } } else { Call::Read { key: name } };
        // With the newest revision that any client has received, the response includes all acknowledged writes.
        let min = if local { self.seen } else { self.registry.newest().max(self.seen) };
        let op = self.invoke(node, call);
        let connection = self.connection(at);
        let path = format!("/org/{key}");
        let reply = connection.send(Method::GET, &path, None, Uuid::new_v4(), min, ATTEMPT_TIMEOUT).await;
        let what = match reply {
            Reply::Answered { status: 200, data, revision, .. } => {
                self.record_revision(revision);
                // The initial display name is the key.
                let value = data["name"].as_str().filter(|name| *name != key).map(str::to_owned);
                EventKind::Ok { op, value, revision }
            }
            Reply::Answered { status, message, .. } => {
                EventKind::Fail { op, reason: format!("{status} {message}") }
            }
            Reply::NotSent(reason) | Reply::Lost(reason) => EventKind::Fail { op, reason },
        };
        let succeeded = matches!(what, EventKind::Ok { .. });
        self.recorder.push(what);
        succeeded
    }

    /// Switches to the next node.
    pub fn switch_node(&mut self) {
        self.position += 1;
    }

    fn invoke(&self, node: NodeId, call: Call) -> u64 {
        let op = self.recorder.next_id();
        self.recorder.push(EventKind::Invoke { client: self.number, op, node, call });
        op
    }

    fn record_revision(&mut self, revision: Option<Revision>) {
        self.seen = self.seen.max(revision);
        if let Some(revision) = revision {
            self.registry.record_revision(revision);
        }
    }

    /// Returns the current node of the client.
    fn node(&self) -> Option<(NodeId, SocketAddr)> {
        let members = self.registry.members();
        let (_, id, entry) = members.get(self.position % members.len().max(1))?;
        Some((*id, entry.https))
    }

    fn connection(&mut self, at: SocketAddr) -> &mut ApiConnection {
        let endpoint = &self.endpoint;
        self.connections.entry(at).or_insert_with(|| ApiConnection::new(endpoint.clone(), at))
    }
}

fn write_outcome(reply: Reply) -> Outcome {
    match reply {
        Reply::Answered { status: 200 | 201, revision, .. } => Outcome::Done(revision),
        Reply::Answered { code: Some(Code::OutcomeUnknown | Code::NotVisibleYet), message, .. } => {
            Outcome::Unknown(message)
        }
        // An internal error can happen before or after the write.
        Reply::Answered { status: 500, message, .. } => Outcome::Unknown(message),
        Reply::Answered { status, message, data, .. } => {
            let data = if data == Value::Null { String::new() } else { format!(" {data}") };
            Outcome::NotDone(format!("{status} {message}{data}"))
        }
        Reply::NotSent(reason) => Outcome::NotDone(reason),
        Reply::Lost(reason) => Outcome::Unknown(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncertain_outcomes_of_writes_are_unknown() {
        let answered = |status, code| Reply::Answered {
            status,
            code,
            message: "message".to_owned(),
            data: Value::Null,
            revision: None,
        };
        for (reply, expected) in [
            (answered(200, None), "done"),
            (answered(503, Some(Code::NotAppended)), "not done"),
            (answered(503, Some(Code::Behind)), "not done"),
            (answered(404, Some(Code::NotFound)), "not done"),
            (answered(500, Some(Code::Internal)), "unknown"),
            (answered(504, Some(Code::OutcomeUnknown)), "unknown"),
            (answered(504, Some(Code::NotVisibleYet)), "unknown"),
            (Reply::NotSent("refused".to_owned()), "not done"),
            (Reply::Lost("reset".to_owned()), "unknown"),
        ] {
            let what = format!("{reply:?}");
            let actual = match write_outcome(reply) {
                Outcome::Done(_) => "done",
                Outcome::NotDone(_) => "not done",
                Outcome::Unknown(_) => "unknown",
            };
            assert_eq!(actual, expected, "{what}");
        }
    }
}
