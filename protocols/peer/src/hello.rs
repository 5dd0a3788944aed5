//! The first messages on every connection between nodes: identities, lineage and versions.
//!
//! Fields that a later version appends are skipped, so that adjacent versions understand each other.

use std::io;

use bytes::{Buf, BufMut as _};
use pangolin_core::{
    ClusterId, FeatureLevel, NodeId, Timestamp, model::record::Digest, plan::PeerPlan, values::feature,
};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::refusal::{Refusal, RefusalCode};

/// The newest version of the protocol that this program supports.
pub(crate) const VERSION: u16 = 1;

/// The oldest supported version: the one before [`VERSION`], if there is one.
pub(crate) const OLDEST: u16 = 1;

/// Longest hello or response.
const LENGTH_MAX: usize = 1024;

/// Longest reason in a refusal.
const REASON_MAX: usize = 500;

/// Purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Lane {
    Control,
    Bulk,
}

/// Identity that both sides of a connection must agree on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Party {
    pub(crate) cluster: ClusterId,
    pub(crate) lineage: u64,
    pub(crate) node: NodeId,
}

/// First message of the side that opens the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) newest: u16,
    pub(crate) oldest: u16,
    pub(crate) from: Party,
    /// The expected node, because its address might now belong to another one.
    pub(crate) to: NodeId,
    pub(crate) lane: Lane,
    pub(crate) program: Program,
}

/// Information about the program and host of either side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Program {
    /// Highest supported feature level.
    pub(crate) level: FeatureLevel,
    /// The current time of its wall clock.
    pub(crate) clock: Timestamp,
    /// A random number for each start of the program.
    pub(crate) instance: u64,
}

impl Program {
    /// Information about this node.
    pub(crate) fn own(instance: u64) -> Self {
        Self { level: feature::NEWEST, clock: pangolin_host::clock::now(), instance }
    }

    fn encode(self, out: &mut Vec<u8>) {
        out.put_u32(self.level.0);
        out.put_u64(self.clock.0);
        out.put_u64(self.instance);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let level = FeatureLevel(bytes.try_get_u32().ok()?);
        let clock = Timestamp(bytes.try_get_u64().ok()?);
        Some(Self { level, clock, instance: bytes.try_get_u64().unwrap_or_default() })
    }

    /// Whether the program supports the floor and the feature level of the plan. Otherwise, it does not get the log.
    pub(crate) fn check(self, plan: &PeerPlan, node: NodeId) -> Result<(), String> {
        if self.level < feature::FLOOR {
            return Err(format!(
                "the program of node {node} supports only feature level {}, but version {} needs {}: upgrade to version 0.7 \
                 first, or install this version on all nodes",
                self.level,
                env!("CARGO_PKG_VERSION"),
                feature::FLOOR
            ));
        }
        if self.level >= plan.feature_level {
            return Ok(());
        }
        Err(format!(
            "the cluster is at feature level {}, but the program of node {node} supports only {}: install the \
             version that the other nodes run",
            plan.feature_level, self.level
        ))
    }
}

impl Hello {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        out.put_u16(self.newest);
        out.put_u16(self.oldest);
        out.put_slice(&self.from.cluster.0);
        out.put_u64(self.from.lineage);
        out.put_u64(self.from.node.0);
        out.put_u64(self.to.0);
        out.put_u8(match self.lane {
            Lane::Control => 1,
            Lane::Bulk => 2,
        });
        self.program.encode(&mut out);
        out
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let newest = bytes.try_get_u16().ok()?;
        let oldest = bytes.try_get_u16().ok()?;
        let from = party(&mut bytes)?;
        let to = NodeId(bytes.try_get_u64().ok()?);
        let lane = match bytes.try_get_u8().ok()? {
            1 => Lane::Control,
            2 => Lane::Bulk,
            _ => return None,
        };
        let program = Program::decode(&mut bytes)?;
        Some(Self { newest, oldest, from, to, lane, program })
    }
}

fn party(bytes: &mut &[u8]) -> Option<Party> {
    let mut cluster = [0; 16];
    bytes.try_copy_to_slice(&mut cluster).ok()?;
    let lineage = bytes.try_get_u64().ok()?;
    let node = bytes.try_get_u64().ok()?;
    Some(Party { cluster: ClusterId(cluster), lineage, node: NodeId(node) })
}

/// The positive response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Welcome {
    /// The protocol version for this connection.
    pub(crate) version: u16,
    pub(crate) program: Program,
}

/// The response: accepted, or the reason for the refusal.
pub(crate) type HelloResult = Result<Welcome, Refusal>;

pub(crate) fn encode_answer(answer: &HelloResult) -> Vec<u8> {
    let mut out = Vec::new();
    match answer {
        Ok(welcome) => {
            out.put_u8(0);
            out.put_u16(welcome.version);
            welcome.program.encode(&mut out);
        }
        Err(Refusal { code, reason }) => {
            out.put_u8(1);
            let cut = reason.floor_char_boundary(REASON_MAX.min(reason.len()));
            out.put_u16(u16::try_from(cut).unwrap_or_default());
            out.put_slice(&reason.as_bytes()[..cut]);
            out.put_u8(*code as u8);
        }
    }
    out
}

pub(crate) fn decode_answer(mut bytes: &[u8]) -> Option<HelloResult> {
    match bytes.try_get_u8().ok()? {
        0 => {
            let version = bytes.try_get_u16().ok()?;
            Some(Ok(Welcome { version, program: Program::decode(&mut bytes)? }))
        }
        1 => {
            let length = usize::from(bytes.try_get_u16().ok()?);
            let reason = bytes.get(..length.min(REASON_MAX))?;
            let reason: String =
                String::from_utf8_lossy(reason).chars().filter(|c| !c.is_control()).collect();
            let code = bytes.get(length).map_or(RefusalCode::Other, |code| RefusalCode::from_number(*code));
            Some(Err(Refusal { code, reason }))
        }
        _ => None,
    }
}

/// The highest version that both sides support.
fn negotiate(hello: &Hello) -> Result<u16, Refusal> {
    let version = hello.newest.min(VERSION);
    if version < OLDEST || version < hello.oldest {
        return Err(format!(
            "protocol versions {}-{} and {OLDEST}-{VERSION} are incompatible; upgrade one release at a time",
            hello.oldest, hello.newest
        )
        .into());
    }
    Ok(version)
}

/// Whether a node that is not in the plan might have joined after the plan was created, because IDs are never reused. A
/// member has to confirm this ([`crate::NewMemberCheck`]). The node can only send the log. After that, the plan contains
/// all members.
pub(crate) fn is_newer(plan: &PeerPlan, node: NodeId) -> bool {
    node.0 > plan.known_until && !plan.nodes.contains_key(&node)
}

/// Decides whether `me` accepts the node that has sent `hello`. `spki` is the digest of the key in its certificate.
/// A node that `only_compares` its log does not have to be a member. Returns the protocol version.
pub(crate) fn check_hello(
    me: &Party,
    plan: &PeerPlan,
    hello: &Hello,
    spki: &Digest,
    only_compares: bool,
) -> Result<u16, Refusal> {
    let from = &hello.from;
    if from.cluster != me.cluster {
        return Err(format!("this is cluster {}, not {}", me.cluster, from.cluster).into());
    }
    if hello.to != me.node {
        return Err(format!("this is node {}, not {}", me.node, hello.to).into());
    }
    if from.lineage != me.lineage {
        return Err(refuse_lineage(me.lineage, from.lineage));
    }
    if from.node == me.node {
        return Err(Refusal::new(
            RefusalCode::SameIdentity,
            format!("this is node {} itself: two programs run with the same identity", me.node),
        ));
    }
    if plan.nodes.is_empty() {
        return Err("this node does not know the members yet".into());
    }
    match plan.nodes.get(&from.node) {
        None if only_compares || is_newer(plan, from.node) => {
            hello.program.check(plan, from.node)?;
            negotiate(hello)
        }
        None => {
            let reason =
                format!("node {} is not a member: it was removed, or is not known here yet", from.node);
            Err(Refusal::new(RefusalCode::NotMember, reason))
        }
        Some(peer) if peer.spki != *spki => {
            Err(format!("the certificate is not the one that node {} was admitted with", from.node).into())
        }
        Some(_) => {
            hello.program.check(plan, from.node)?;
            negotiate(hello)
        }
    }
}

/// After a recovery, nodes of the old lineage can't connect to those of the new one.
fn refuse_lineage(mine: u64, theirs: u64) -> Refusal {
    if theirs < mine {
        let reason = format!(
            "the cluster has begun a new lineage, {mine}, after a forced recovery, but this node is still in {theirs}; move its \
             state directory to another place and join the cluster again with a new token"
        );
        return Refusal::new(RefusalCode::Superseded, reason);
    }
    format!(
        "this node is still in lineage {mine}, but the other one is in {theirs}: this node must join again"
    )
    .into()
}

/// Writes a text after its length.
pub(crate) async fn write_text(io: &mut (impl AsyncWrite + Unpin), text: &[u8]) -> io::Result<()> {
    let length = u16::try_from(text.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
    io.write_all(&[&length.to_be_bytes(), text].concat()).await?;
    io.flush().await
}

/// Reads a text after its length.
pub(crate) async fn read_text(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = usize::from(io.read_u16().await?);
    if length > LENGTH_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the hello is too long"));
    }
    let mut text = vec![0; length];
    io.read_exact(&mut text).await?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use pangolin_core::plan::PlannedPeer;
    use proptest::prelude::*;

    use super::*;

    const SPKI: Digest = Digest([3; 32]);

    fn me() -> Party {
        Party { cluster: ClusterId([1; 16]), lineage: 2, node: NodeId(1) }
    }

    fn plan() -> PeerPlan {
        let peer = |last: u8| PlannedPeer {
            name: format!("n{last}"),
            address: ([127, 0, 0, last], 7420).into(),
            spki: SPKI,
        };
        let nodes = [(NodeId(1), peer(1)), (NodeId(5), peer(5))].into();
        let cluster = Some(me().cluster);
        let feature_level = FeatureLevel(1);
        PeerPlan { cluster, lineage: 2, feature_level, known_until: 7, nodes, ..PeerPlan::default() }
    }

    fn hello() -> Hello {
        let from = Party { node: NodeId(5), ..me() };
        let program = Program { level: feature::FLOOR, clock: Timestamp(7), instance: 9 };
        Hello { newest: VERSION, oldest: OLDEST, from, to: NodeId(1), lane: Lane::Control, program }
    }

    #[test]
    fn a_member_is_accepted() {
        assert_eq!(check_hello(&me(), &plan(), &hello(), &SPKI, false), Ok(VERSION));
    }

    #[test]
    fn a_node_that_has_just_joined_is_accepted() {
        let newer = Hello { from: Party { node: NodeId(8), ..me() }, ..hello() };
        assert_eq!(check_hello(&me(), &plan(), &newer, &Digest([4; 32]), false), Ok(VERSION));
        assert!(
            is_newer(&plan(), NodeId(8)) && !is_newer(&plan(), NodeId(7)) && !is_newer(&plan(), NodeId(5))
        );
    }

    #[test]
    fn all_others_get_the_reason_of_the_refusal() {
        let from_unknown_node = Hello { from: Party { node: NodeId(6), ..me() }, ..hello() };
        let own = Hello { from: me(), ..hello() };
        let cluster = Hello { from: Party { cluster: ClusterId([9; 16]), ..hello().from }, ..hello() };
        let lineage = Hello { from: Party { lineage: 1, ..hello().from }, ..hello() };
        let ahead = Hello { from: Party { lineage: 3, ..hello().from }, ..hello() };
        let to_another_node = Hello { to: NodeId(7), ..hello() };
        let future = Hello { newest: 9, oldest: 8, ..hello() };
        let past = Hello { newest: 0, oldest: 0, ..hello() };
        for (hello, word) in [
            (from_unknown_node, "not a member"),
            (own, "the same identity"),
            (cluster, "this is cluster"),
            (lineage, "has begun a new lineage, 2, after a forced recovery, but this node is still in 1"),
            (ahead, "in lineage 2, but the other one is in 3"),
            (to_another_node, "this is node 1"),
            (future, "incompatible"),
            (past, "incompatible"),
        ] {
            let reason = check_hello(&me(), &plan(), &hello, &SPKI, false).unwrap_err().reason;
            assert!(reason.contains(word), "{reason}");
        }
        let reason = check_hello(&me(), &plan(), &hello(), &Digest([4; 32]), false).unwrap_err().reason;
        assert!(reason.contains("certificate"), "{reason}");
        assert!(
            check_hello(&me(), &PeerPlan::default(), &hello(), &SPKI, false)
                .unwrap_err()
                .reason
                .contains("yet")
        );
    }

    #[test]
    fn a_program_with_a_lower_feature_level_is_refused() {
        let raised = PeerPlan { feature_level: feature::NEWEST, ..plan() };
        let reason = check_hello(&me(), &raised, &hello(), &SPKI, false).unwrap_err().reason;
        assert!(
            reason.contains(&format!("feature level {}", feature::NEWEST)) && reason.contains("install"),
            "{reason}"
        );
        let newer = Hello { program: Program { level: feature::NEWEST, ..hello().program }, ..hello() };
        assert_eq!(check_hello(&me(), &raised, &newer, &SPKI, false), Ok(VERSION));
    }

    #[test]
    fn a_node_of_version_0_6_is_refused_with_the_remedy() {
        let old = Hello { program: Program { level: FeatureLevel(6), ..hello().program }, ..hello() };
        let received = Hello::decode(&old.encode()).expect("a hello");
        for level in [FeatureLevel(6), feature::FLOOR, feature::NEWEST] {
            let plan = PeerPlan { feature_level: level, ..plan() };
            let reason = check_hello(&me(), &plan, &received, &SPKI, false).unwrap_err().reason;
            assert!(reason.contains("node 5 supports only feature level 6"), "{reason}");
            assert!(reason.contains("upgrade to version 0.7 first"), "{reason}");
            // The side that opens the connection checks the response in the same way.
            assert_eq!(old.program.check(&plan, NodeId(5)), Err(reason));
        }
    }

    #[test]
    fn fields_of_a_later_version_are_skipped() {
        let mut bytes = hello().encode();
        bytes.extend(b"more");
        assert_eq!(Hello::decode(&bytes), Some(hello()));
        let newer = Hello { newest: VERSION + 1, oldest: VERSION, ..hello() };
        assert_eq!(check_hello(&me(), &plan(), &newer, &SPKI, false), Ok(VERSION));
    }

    #[test]
    fn earlier_versions_send_no_instance() {
        let bytes = hello().encode();
        let earlier = Hello { program: Program { instance: 0, ..hello().program }, ..hello() };
        assert_eq!(Hello::decode(&bytes[..bytes.len() - 8]), Some(earlier));
    }

    #[test]
    fn a_refused_hello_keeps_its_code() {
        let from = |node, lineage| Hello { from: Party { node: NodeId(node), lineage, ..me() }, ..hello() };
        for (hello, code) in [
            (from(6, 2), RefusalCode::NotMember),
            (from(5, 1), RefusalCode::Superseded),
            (from(1, 2), RefusalCode::SameIdentity),
            (from(5, 3), RefusalCode::Other),
        ] {
            let refusal = check_hello(&me(), &plan(), &hello, &SPKI, false).unwrap_err();
            let received = decode_answer(&encode_answer(&Err(refusal))).expect("an answer").unwrap_err();
            assert_eq!(received.code, code, "{received}");
        }
    }

    #[test]
    fn long_reasons_are_truncated() {
        let answer: HelloResult = Err("ä".repeat(400).into());
        let Some(Err(Refusal { reason, .. })) = decode_answer(&encode_answer(&answer)) else { panic!() };
        assert_eq!(reason, "ä".repeat(250));
        let welcome = Welcome { version: 1, program: hello().program };
        assert_eq!(decode_answer(&encode_answer(&Ok(welcome))), Some(Ok(welcome)));
        let longer = [encode_answer(&Ok(welcome)), b"more".to_vec()].concat();
        assert_eq!(decode_answer(&longer), Some(Ok(welcome)));
    }

    proptest! {
        #[test]
        fn random_hellos_and_answers_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = (Hello::decode(&bytes), decode_answer(&bytes));
        }
    }
}
