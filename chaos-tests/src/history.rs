//! The history of a run: requests of clients and their results, faults, and observations of the nodes, in the order of one
//! monotonic clock. The simulator and tests with real processes write the same format, and the
//! [invariants](crate::invariants) use nothing else.
//!
//! The file `history.jsonl` contains the [`Header`] on the first line, then one [`Event`] per line.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::{self, BufRead, Write},
    path::Path,
};

use pangolin_core::{NodeId, Revision, SiteId};
use serde::{Deserialize, Serialize};

/// A delay also affects a period that starts at most this time after it, in microseconds.
const DELAY_EFFECT: u64 = 2_000_000;

/// Additional time for each microsecond that a thread had to wait for a processor: nodes also wait for each other.
pub const EXTRA_TIME_FACTOR: u64 = 10;

/// Version of the format.
pub const FORMAT: u32 = 1;

/// Description of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Version of the format: [`FORMAT`].
    pub format: u32,
    /// `sim` for simulations, `netns` for real processes.
    pub kind: String,
    /// Seed of the faults and the load.
    pub seed: u64,
    /// Command that repeats the run.
    pub command: String,
    /// Names of the invariants that this run has to test. If one had nothing to check, the result is unknown.
    pub expects: BTreeSet<String>,
    /// Kinds of faults that must have happened at least once ([`Fault::kind`]).
    pub faults: BTreeSet<String>,
    /// Minimum number of successful requests.
    pub load: usize,
}

/// Id of an operation within a run.
pub type OpId = u64;

/// An event and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Microseconds since the start of the run.
    pub at: u64,
    /// Kind of event, with its data.
    #[serde(flatten)]
    pub what: EventKind,
}

/// Kinds of events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum EventKind {
    /// A client sends a request. It sends one request at a time.
    Invoke {
        /// Number of the client.
        client: u64,
        /// Id of the operation.
        op: OpId,
        /// The node that receives the request.
        node: NodeId,
        /// The request.
        #[serde(flatten)]
        call: Call,
    },
    /// An operation has succeeded.
    Ok {
        /// Id of the operation.
        op: OpId,
        /// Result of a read; none if the key has no value.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        value: Option<String>,
        /// Revision of the written value, or of the state that a read has used.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        revision: Option<Revision>,
    },
    /// An operation has failed. It has no effect, now or later.
    Fail {
        /// Id of the operation.
        op: OpId,
        /// Error message.
        reason: String,
    },
    /// The outcome of an operation is unknown. It might take effect later.
    Unknown {
        /// Id of the operation.
        op: OpId,
        /// Error message.
        reason: String,
    },
    /// A fault has started.
    FaultStarted(Fault),
    /// A fault has ended.
    FaultEnded {
        /// Id of the fault.
        fault: u64,
    },
    /// The test program is at this step of a fault, whether or not the fault has an effect.
    FaultStep {
        /// Id of the fault.
        fault: u64,
        /// The step.
        step: FaultStep,
    },
    /// A node has returned its list of problems.
    Problems(Listing),
    /// A node was killed after a request to `what-if`.
    NodeLost {
        /// Id of the node.
        node: NodeId,
        /// What `what-if` has returned.
        forecast: Damage,
        /// What visitors and a client have seen afterwards.
        seen: Damage,
    },
    /// All faults have ended. From now on, the cluster has to work.
    Healed,
    /// The process of a node was started.
    Started {
        /// Id of the node.
        node: NodeId,
    },
    /// The process of a node has ended.
    Stopped {
        /// Id of the node.
        node: NodeId,
    },
    /// A node was removed from the cluster. If its host joins again, it gets a new id.
    Removed {
        /// Id of the node.
        node: NodeId,
    },
    /// State of a node.
    Observed(Observed),
    /// The home of a site in the state of a node.
    Placement {
        /// Id of the node.
        node: NodeId,
        /// Revision of its state.
        revision: Revision,
        /// The site.
        site: SiteId,
        /// Epoch of the placement.
        epoch: u64,
        /// The home node.
        home: NodeId,
    },
    /// An action with a fence was executed.
    Effect {
        /// The node that executed it.
        node: NodeId,
        /// The changed object. Only actions on the same object are compared.
        target: String,
        /// The fence: a term, an epoch or a revision.
        fence: u64,
        /// Position in the log. Actions with a position are compared in the order of the log, others in the order of time.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        revision: Option<Revision>,
    },
    /// The DNS of a node has sent an answer.
    DnsAnswer(DnsAnswer),
    /// A remark for readers.
    Note {
        /// The remark.
        text: String,
    },
    /// A visitor has requested the published page from a node.
    Probe(Probe),
    /// A visitor or the application has done something with a stored value.
    Store(StoreEvent),
    /// Resource usage of a node's process.
    Usage(Usage),
    /// The test program or the threads of a node had to wait for a processor. The cluster has not caused such delays.
    Late {
        /// Waiting time in microseconds.
        micros: u64,
    },
    /// Something happened that no fault can excuse: a panic, an exit without a reason, or a start with an incomplete log.
    Wrong {
        /// Id of the node.
        node: NodeId,
        /// What happened.
        text: String,
    },
}

/// Steps of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultStep {
    /// It is about to start.
    Breaking,
    /// Its repair is about to start.
    Repairing,
    /// Its repair is complete.
    Repaired,
}

/// A response to `GET /problems`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The node that has responded.
    pub node: NodeId,
    /// Time of the request, in microseconds since the start of the run.
    pub sent: u64,
    /// The problems.
    pub problems: Vec<ListedProblem>,
}

/// A problem in a [`Listing`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedProblem {
    /// Kind, as in the API.
    pub kind: String,
    /// The node that has the problem, if it is about a node.
    pub node: Option<NodeId>,
    /// What is wrong.
    pub summary: String,
}

/// What fails without some nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The names that are down.
    pub names: BTreeSet<String>,
    /// Whether the cluster accepts no changes.
    pub changes_stop: bool,
}

/// A visitor's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The node that received the request.
    pub node: NodeId,
    /// Time of the request, in microseconds since the start of the run.
    pub sent: u64,
    /// Error; none if the visitor got the page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// An event of the application that stores values, or of its writers. Each path has one writer, which sends one request at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum StoreEvent {
    /// A writer sends a PUT or a DELETE. Later writes have higher ids.
    Sent {
        /// Id of the write, which is also the value of a PUT.
        write: OpId,
        /// The path, which is unique in the run.
        path: String,
        /// Whether it is a DELETE.
        deletes: bool,
        /// The node and the protocol, for readers.
        via: String,
    },
    /// The application has received a write in full, and has executed it in the same step.
    Executed {
        /// Id of the write.
        write: OpId,
    },
    /// The writer has received a response that reports success.
    Confirmed {
        /// Id of the write.
        write: OpId,
    },
    /// The writer has closed its connection after its time limit, or has received an error.
    GivenUp {
        /// Id of the write.
        write: OpId,
        /// Error message.
        reason: String,
    },
    /// The writer has read its path with a GET.
    Read {
        /// The path.
        path: String,
        /// The write whose value it has received; none if the path has no value.
        value: Option<OpId>,
    },
}

/// Resource usage of a process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The node.
    pub node: NodeId,
    /// Process id.
    pub process: u32,
    /// Resident memory, in bytes.
    pub memory: u64,
    /// Open files and sockets.
    pub descriptors: usize,
}

/// A request of a client. Each key is one register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum Call {
    /// Replaces the value. Every value is written only once in a run.
    Write {
        /// The register.
        key: String,
        /// The new value.
        value: String,
    },
    /// Reads the current value, which includes all writes that any node has acknowledged before.
    Read {
        /// The register.
        key: String,
    },
    /// Reads the state of one node. It can be old, but not older than what this client has read before.
    LocalRead {
        /// The register.
        key: String,
    },
}

impl Call {
    /// Returns the register.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Write { key, .. } | Self::Read { key } | Self::LocalRead { key } => key,
        }
    }
}

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Id within the run.
    pub fault: u64,
    /// Kind, such as `crash` or `partition-halves`.
    pub kind: String,
    /// The affected nodes.
    pub nodes: BTreeSet<NodeId>,
    /// Details for readers.
    pub detail: String,
}

/// Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node considers itself the leader.
    Leader,
    /// Any other role.
    Other,
}

/// State of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// Id of the node.
    pub node: NodeId,
    /// Its Raft role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// The last applied revision.
    pub applied: Revision,
    /// Digest of the state at this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
}

/// A DNS answer of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsAnswer {
    /// The node that sent the answer.
    pub node: NodeId,
    /// The question: owner name and type.
    pub question: String,
    /// Response code. 0 means an answer, or no record of this type. With other codes, the remaining fields are empty.
    #[serde(default, skip_serializing_if = "is_no_error")]
    pub code: u8,
    /// SOA serial of the zone, which depends only on the revision.
    pub serial: u32,
    /// The values in the order of the answer.
    pub answers: Vec<String>,
    /// A revision that the node had applied before the question.
    pub applied: Revision,
    /// The nodes whose addresses are in the answer.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub names: BTreeSet<NodeId>,
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_no_error(code: &u8) -> bool {
    *code == 0
}

/// The history of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// Description of the run.
    pub header: Header,
    /// The events in their order.
    pub events: Vec<Event>,
}

/// Outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The operation has succeeded.
    Ok {
        /// Result of a read.
        value: Option<String>,
        /// See [`EventKind::Ok`].
        revision: Option<Revision>,
    },
    /// The operation has no effect.
    Fail,
    /// The outcome is unknown, also if the run ended first.
    Unknown,
}

/// An operation from its request to its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Id of the operation.
    pub op: OpId,
    /// Number of the client.
    pub client: u64,
    /// The node that received the request.
    pub node: NodeId,
    /// The request.
    pub call: Call,
    /// Time of the request.
    pub from: u64,
    /// Time of the response. If the outcome is unknown, the time when the client stopped waiting.
    pub to: u64,
    /// The outcome.
    pub end: End,
}

impl History {
    /// Creates an empty history.
    #[must_use]
    pub fn new(header: Header) -> Self {
        Self { header, events: Vec::new() }
    }

    /// Adds an event.
    pub fn push(&mut self, at: u64, what: EventKind) {
        self.events.push(Event { at, what });
    }

    /// Returns the operations in the order of their requests.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        let mut all: Vec<Operation> = Vec::new();
        let mut open: BTreeMap<OpId, usize> = BTreeMap::new();
        for Event { at, what } in &self.events {
            let (op, end) = match what {
                EventKind::Invoke { client, op, node, call } => {
                    open.insert(*op, all.len());
                    all.push(Operation {
                        op: *op,
                        client: *client,
                        node: *node,
                        call: call.clone(),
                        from: *at,
                        to: u64::MAX,
                        end: End::Unknown,
                    });
                    continue;
                }
                EventKind::Ok { op, value, revision } => {
                    (op, End::Ok { value: value.clone(), revision: *revision })
                }
                EventKind::Fail { op, .. } => (op, End::Fail),
                EventKind::Unknown { op, .. } => (op, End::Unknown),
                _ => continue,
            };
            if let Some(operation) = open.remove(op).and_then(|place| all.get_mut(place)) {
                operation.to = *at;
                operation.end = end;
            }
        }
        all
    }

    /// Returns how long threads had to wait for a processor in a period and shortly before it, in microseconds. It is 0 in
    /// simulations.
    #[must_use]
    pub fn cpu_wait_between(&self, from: u64, to: u64) -> u64 {
        let first = self.events.partition_point(|event| event.at < from.saturating_sub(DELAY_EFFECT));
        let events = self.events[first..].iter().take_while(|event| event.at <= to);
        let late = events.filter_map(|event| match event.what {
            EventKind::Late { micros } => Some(micros),
            _ => None,
        });
        late.sum()
    }

    /// Writes the history in the format of `history.jsonl`.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn write_to(&self, out: &mut impl Write) -> io::Result<()> {
        serde_json::to_writer(&mut *out, &self.header)?;
        out.write_all(b"\n")?;
        for event in &self.events {
            serde_json::to_writer(&mut *out, event)?;
            out.write_all(b"\n")?;
        }
        out.flush()
    }

    /// Writes the history to a file.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        self.write_to(&mut io::BufWriter::new(std::fs::File::create(path)?))
    }

    /// Reads a history in the format of [`History::write_to`].
    ///
    /// # Errors
    /// Errors of the file system, or the number of the first invalid line.
    pub fn read_from(input: impl BufRead) -> io::Result<Self> {
        let mut lines = input.lines();
        let invalid = |line: usize, error: serde_json::Error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("line {line} of the history: {error}"))
        };
        let header = lines.next().unwrap_or_else(|| Ok(String::new()))?;
        let header: Header = serde_json::from_str(&header).map_err(|error| invalid(1, error))?;
        if header.format != FORMAT {
            let found = header.format;
            return Err(io::Error::other(format!(
                "the history has format {found}; this program supports {FORMAT}"
            )));
        }
        let events = lines
            .enumerate()
            .map(|(number, line)| serde_json::from_str(&line?).map_err(|error| invalid(number + 2, error)))
            .collect::<io::Result<_>>()?;
        Ok(Self { header, events })
    }

    /// Returns the SHA-256 digest of the written history. Runs with the same digest have the same events.
    #[must_use]
    pub fn digest(&self) -> String {
        let mut bytes = Vec::new();
        // Writing to memory can't fail, and all events can be encoded as JSON.
        let _ = self.write_to(&mut bytes);
        hex::encode(<sha2::Sha256 as sha2::Digest>::digest(&bytes))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.kind, self.detail)
    }
}

#[cfg(test)]
pub(crate) mod samples {
    use super::*;

    /// Returns a history without expectations.
    pub(crate) fn history(events: impl IntoIterator<Item = (u64, EventKind)>) -> History {
        let header = Header {
            format: FORMAT,
            kind: "sim".into(),
            seed: 1,
            command: "pangolin-chaos sim --seed 1".into(),
            expects: BTreeSet::new(),
            faults: BTreeSet::new(),
            load: 0,
        };
        let mut history = History::new(header);
        events.into_iter().for_each(|(at, what)| history.push(at, what));
        history
    }

    pub(crate) fn rev(index: u64) -> Revision {
        Revision { lineage: 1, index }
    }

    pub(crate) fn write(op: u64, value: &str) -> EventKind {
        write_of(op, op, "k", value)
    }

    pub(crate) fn write_of(client: u64, op: u64, key: &str, value: &str) -> EventKind {
        let call = Call::Write { key: key.into(), value: value.into() };
        EventKind::Invoke { client, op, node: NodeId(1), call }
    }

    pub(crate) fn read(op: u64) -> EventKind {
        EventKind::Invoke { client: op, op, node: NodeId(1), call: Call::Read { key: "k".into() } }
    }

    pub(crate) fn local_read(client: u64, op: u64) -> EventKind {
        EventKind::Invoke { client, op, node: NodeId(1), call: Call::LocalRead { key: "k".into() } }
    }

    pub(crate) fn written(op: u64, index: u64) -> EventKind {
        EventKind::Ok { op, value: None, revision: Some(rev(index)) }
    }

    pub(crate) fn found(op: u64, value: &str) -> EventKind {
        EventKind::Ok { op, value: (!value.is_empty()).then(|| value.to_owned()), revision: None }
    }

    pub(crate) fn found_at(op: u64, value: &str, index: u64) -> EventKind {
        EventKind::Ok { op, value: (!value.is_empty()).then(|| value.to_owned()), revision: Some(rev(index)) }
    }

    pub(crate) fn unknown(op: u64) -> EventKind {
        EventKind::Unknown { op, reason: "timeout".into() }
    }

    pub(crate) fn fail(op: u64) -> EventKind {
        EventKind::Fail { op, reason: "no leader".into() }
    }

    pub(crate) fn observed(node: u64, role: Role, term: u64, index: u64, state: &str) -> EventKind {
        let state = (!state.is_empty()).then(|| state.to_owned());
        EventKind::Observed(Observed { node: NodeId(node), role, term, applied: rev(index), state })
    }
}

#[cfg(test)]
mod tests {
    use super::{samples::*, *};

    #[test]
    fn a_written_history_can_be_read_again() {
        let fault =
            Fault { fault: 1, kind: "crash".into(), nodes: [NodeId(2)].into(), detail: "node 2".into() };
        let dns = DnsAnswer {
            node: NodeId(1),
            question: "app.lab.example A".into(),
            code: 0,
            serial: 7,
            answers: vec!["127.0.0.1".into()],
            applied: rev(7),
            names: [NodeId(1)].into(),
        };
        let all = [
            write(1, "a"),
            written(1, 4),
            read(2),
            found(2, ""),
            local_read(3, 3),
            fail(3),
            write(4, "b"),
            unknown(4),
            EventKind::FaultStarted(fault),
            EventKind::FaultEnded { fault: 1 },
            EventKind::Healed,
            EventKind::Started { node: NodeId(1) },
            EventKind::Stopped { node: NodeId(1) },
            EventKind::Removed { node: NodeId(1) },
            observed(1, Role::Leader, 3, 9, "ab"),
            EventKind::Placement {
                node: NodeId(1),
                revision: rev(3),
                site: SiteId(1),
                epoch: 2,
                home: NodeId(3),
            },
            EventKind::Effect { node: NodeId(1), target: "ca".into(), fence: 3, revision: None },
            EventKind::DnsAnswer(dns),
            EventKind::Note { text: "x".into() },
            EventKind::Store(StoreEvent::Executed { write: 5 }),
        ];
        let history = history(all.into_iter().enumerate().map(|(n, what)| (n as u64, what)));
        let mut bytes = Vec::new();
        history.write_to(&mut bytes).expect("written");
        let read = History::read_from(bytes.as_slice()).expect("read");
        assert_eq!((read.digest(), &read), (history.digest(), &history));
        let lines = String::from_utf8(bytes).expect("text");
        assert!(
            lines.contains(r#"{"at":0,"event":"invoke","client":1,"op":1,"node":1,"call":"write""#),
            "{lines}"
        );
        let error = History::read_from(format!("{lines}{{}}\n").as_bytes()).expect_err("no event");
        let line = lines.lines().count() + 1;
        assert!(error.to_string().starts_with(&format!("line {line} ")), "{error}");
    }

    #[test]
    fn an_operation_without_a_response_has_an_unknown_outcome() {
        let history = history([(1, write(1, "a")), (2, read(2)), (3, found(2, "a"))]);
        let ends: Vec<(u64, End)> = history.operations().into_iter().map(|op| (op.to, op.end)).collect();
        let ok = End::Ok { value: Some("a".into()), revision: None };
        assert_eq!(ends, [(u64::MAX, End::Unknown), (3, ok)]);
    }
}
