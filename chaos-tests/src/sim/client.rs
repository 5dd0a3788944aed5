//! Simulated clients. Each sends one request at a time to any node, and records the outcome.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use pangolin_core::{
    Actor, Cause, ClusterState, DnsName, Fence, HostName, NodeId, Outcome, Refusal, RequestId, Revision,
    model::record::{RecordData, RecordKind},
    plan::DnsPlan,
    values::ClientId,
};
use pangolin_raft::{Cluster, Proposal, ProposeError};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    node::RunningNode,
    recorder::Recorder,
    rng::SimRng,
    setup::{ZONE, key_name, write_command},
};
use crate::history::{Call, DnsAnswer, EventKind};

/// Time limit for a request.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for a read in the node.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of repetitions after an unknown outcome.
const REPEATS_MAX: u64 = 2;

/// The nodes that clients can currently use.
pub(crate) type RunningNodes = Arc<Mutex<BTreeMap<NodeId, RunningNode>>>;

/// A simulated client.
pub(crate) struct Client {
    /// Number of the client.
    pub(crate) id: u64,
    /// Running nodes.
    pub(crate) running_nodes: RunningNodes,
    /// Recorder of the history.
    pub(crate) recorder: Recorder,
    /// Random choices.
    pub(crate) rng: SimRng,
    /// Keys that it writes and reads.
    pub(crate) keys: Vec<String>,
    /// Newest revision that it has received.
    pub(crate) seen: Revision,
    /// Number of its requests.
    pub(crate) serial: u64,
}

/// Outcome of a write.
enum WriteOutcome {
    Done(Revision),
    Failed(String),
    Unknown(String),
}

impl Client {
    /// Sends requests until `end` is cancelled.
    pub(crate) async fn run(mut self, end: CancellationToken) {
        while !end.is_cancelled() {
            let pause = self.rng.time(20, 300);
            sleep(pause).await;
            self.send_request().await;
        }
    }

    async fn send_request(&mut self) {
        let running_nodes = self.running_nodes();
        let (Some(node), Some(key)) = (self.rng.choose(&running_nodes), self.choose_key()) else { return };
        match self.rng.below(100) {
            0..50 => self.write(node, key).await,
            50..80 => {
                self.read(node, key).await;
            }
            _ => self.read_local(node, key).await,
        }
    }

    fn running_nodes(&self) -> Vec<NodeId> {
        self.running_nodes.lock().keys().copied().collect()
    }

    fn choose_key(&mut self) -> Option<String> {
        let place = usize::try_from(self.rng.below(self.keys.len() as u64)).ok()?;
        self.keys.get(place).cloned()
    }

    fn invoke(&self, node: NodeId, call: Call) -> u64 {
        let op = self.recorder.number();
        self.recorder.note(EventKind::Invoke { client: self.id, op, node, call });
        op
    }

    async fn write(&mut self, node: NodeId, key: String) {
        let Response::Answered(state) = self.request(node, |cluster| async move { cluster.state() }).await
        else {
            return;
        };
        let value = format!("c{}n{}", self.id, self.serial);
        let op = self.invoke(node, Call::Write { key: key.clone(), value: value.clone() });
        let body = write_command(&state, &key, &value);
        self.serial += 1;
        let mut client = [0; 16];
        client[..8].copy_from_slice(&self.id.to_le_bytes());
        let proposal = Proposal {
            request: Some(RequestId { client: ClientId(client), serial: self.serial }),
            cause: Cause::new(Actor::Operator("simulator".into()), "load"),
            fence: Fence::None,
            body,
        };
        let mut written = self.write_through(node, &proposal).await;
        for _ in 0..REPEATS_MAX {
            // After an unknown outcome, the client can repeat the request at any node, because it has an id.
            if !matches!(written, WriteOutcome::Unknown(_)) || self.rng.percent(50) {
                break;
            }
            sleep(Duration::from_millis(100)).await;
            let running_nodes = self.running_nodes();
            let Some(node) = self.rng.choose(&running_nodes) else { break };
            match self.write_through(node, &proposal).await {
                // The first attempt might still be executed.
                WriteOutcome::Failed(reason) => written = WriteOutcome::Unknown(reason),
                other => written = other,
            }
        }
        self.recorder.note(match written {
            WriteOutcome::Done(revision) => {
                self.seen = self.seen.max(revision);
                EventKind::Ok { op, value: None, revision: Some(revision) }
            }
            WriteOutcome::Failed(reason) => EventKind::Fail { op, reason },
            WriteOutcome::Unknown(reason) => EventKind::Unknown { op, reason },
        });
    }

    async fn write_through(&self, node: NodeId, proposal: &Proposal) -> WriteOutcome {
        let response =
            self.request(node, |cluster| async move { cluster.propose(proposal.clone()).await }).await;
        match response {
            Response::Answered(Ok(committed)) => match committed.outcome {
                Outcome::Done(_) => WriteOutcome::Done(committed.revision),
                Outcome::Refused(Refusal::Forgotten { .. }) => WriteOutcome::Unknown("forgotten".into()),
                Outcome::Refused(refusal) => WriteOutcome::Failed(refusal.to_string()),
            },
            Response::Answered(Err(ProposeError::OutcomeUnknown { reason, .. })) => {
                WriteOutcome::Unknown(reason)
            }
            Response::Answered(Err(error)) => WriteOutcome::Failed(error.to_string()),
            Response::Refused => WriteOutcome::Failed("the node is off".into()),
            Response::Lost(reason) => WriteOutcome::Unknown(reason.into()),
        }
    }

    /// Reads the current value. Returns whether this succeeded.
    async fn read(&mut self, node: NodeId, key: String) -> bool {
        let op = self.invoke(node, Call::Read { key: key.clone() });
        let response = self.request(node, |cluster| async move {
            cluster.read_barrier(READ_TIMEOUT).await.map(|_| cluster.state())
        });
        let response = response.await;
        let read = matches!(response, Response::Answered(Ok(_)));
        self.record_read(op, &key, response);
        read
    }

    async fn read_local(&mut self, node: NodeId, key: String) {
        let op = self.invoke(node, Call::LocalRead { key: key.clone() });
        let seen = self.seen;
        let response = self.request(node, |cluster| async move {
            cluster.wait_applied(seen, READ_TIMEOUT).await.map(|()| cluster.state())
        });
        let response = response.await;
        self.record_read(op, &key, response);
    }

    /// Records the outcome of a read.
    fn record_read<E: std::fmt::Display>(
        &mut self,
        op: u64,
        key: &str,
        response: Response<Result<Arc<ClusterState>, E>>,
    ) {
        self.recorder.note(match response {
            Response::Answered(Ok(state)) => {
                self.seen = self.seen.max(state.revision());
                EventKind::Ok { op, value: value_of(&state, key), revision: Some(state.revision()) }
            }
            Response::Answered(Err(error)) => EventKind::Fail { op, reason: error.to_string() },
            Response::Refused => EventKind::Fail { op, reason: "the node is off".into() },
            Response::Lost(reason) => EventKind::Fail { op, reason: reason.into() },
        });
    }

    /// Sends a request to a node, and waits until there is a response, the node ends or the time limit is reached.
    async fn request<T, F: Future<Output = T>>(
        &self,
        node: NodeId,
        operation: impl FnOnce(Cluster) -> F,
    ) -> Response<T> {
        let Some(alive) = self.running_nodes.lock().get(&node).cloned() else { return Response::Refused };
        if alive.ended.is_cancelled() {
            return Response::Refused;
        }
        tokio::select! {
            biased;
            () = alive.ended.cancelled() => Response::Lost("the node ended"),
            answer = timeout(TIMEOUT, operation(alive.cluster.clone())) => match answer {
                Ok(answer) => Response::Answered(answer),
                Err(_) => Response::Lost("no response in time"),
            },
        }
    }

    /// Reads the current value of every key once.
    pub(crate) async fn read_all(&mut self) {
        for key in self.keys.clone() {
            for _ in 0..50 {
                let running_nodes = self.running_nodes();
                let Some(node) = self.rng.choose(&running_nodes) else { break };
                if self.read(node, key.clone()).await {
                    break;
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

enum Response<T> {
    Answered(T),
    /// The request was not sent.
    Refused,
    /// The outcome is unknown.
    Lost(&'static str),
}

fn value_of(state: &ClusterState, key: &str) -> Option<String> {
    let set = state.record_sets().get(&(DnsName::from(key_name(key)), RecordKind::Txt))?;
    text(set.data.first()?)
}

fn text(data: &RecordData) -> Option<String> {
    match data {
        RecordData::Txt(bytes) => String::from_utf8(bytes.clone()).ok(),
        _ => None,
    }
}

/// Sends DNS questions to the nodes until `end` is cancelled.
pub(crate) async fn ask_dns(
    running_nodes: RunningNodes,
    recorder: Recorder,
    mut rng: SimRng,
    keys: Vec<String>,
    control: HostName,
    addresses: BTreeMap<std::net::IpAddr, NodeId>,
    end: CancellationToken,
) {
    while !end.is_cancelled() {
        sleep(rng.time(30, 120)).await;
        let nodes: Vec<NodeId> = running_nodes.lock().keys().copied().collect();
        let Some(alive) = rng.choose(&nodes).and_then(|node| running_nodes.lock().get(&node).cloned()) else {
            continue;
        };
        if alive.ended.is_cancelled() {
            continue;
        }
        let status = alive.cluster.status();
        let applied = alive.cluster.state().revision();
        let plan = alive.dns.lock().clone();
        let (name, kind) = match rng.percent(50) {
            true => (control.clone(), RecordKind::A),
            false => {
                let place = usize::try_from(rng.below(keys.len() as u64)).unwrap_or_default();
                let Some(key) = keys.get(place) else { continue };
                (key_name(key), RecordKind::Txt)
            }
        };
        let Some((serial, data)) = look_up(&plan, &name, kind) else { continue };
        let names = data.iter().filter_map(|data| match data {
            RecordData::A(address) => addresses.get(&std::net::IpAddr::V4(*address)).copied(),
            _ => None,
        });
        recorder.note(EventKind::DnsAnswer(DnsAnswer {
            node: status.node,
            question: format!("{name} {kind:?}"),
            code: 0,
            serial,
            names: names.collect(),
            answers: data.iter().map(|data| text(data).unwrap_or_else(|| format!("{data:?}"))).collect(),
            applied,
        }));
    }
}

fn look_up(plan: &DnsPlan, name: &HostName, kind: RecordKind) -> Option<(u32, Vec<RecordData>)> {
    let zone = plan.zones.iter().find(|zone| zone.apex.to_string() == ZONE)?;
    let set = zone.sets.get(name).and_then(|kinds| kinds.get(&kind));
    Some((zone.serial, set.map(|set| set.data.clone()).unwrap_or_default()))
}
