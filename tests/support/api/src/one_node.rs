//! A real cluster of one node, with its log on disk, and a test double for the rest of that node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use futures_util::future::BoxFuture;
use pangolin_api::{
    AlertPort, ApiFailure, BackupPort, BlockListPort, CertificatePort, ChangePort, Confirmations,
    DatabasePort, DnsPort, DnsProviderPort, IdentityPort, InstallationPort, KeyringPort, LastCheck,
    LocationPort, MembershipPort, NewToken, NodePort, PortFindings, Postgres, ReportsError, StatusPort,
    TargetPort, TrafficError, TrafficQuery, TrafficReply, VisitorPort,
};
use pangolin_core::{
    Body, Cause, ClusterId, ClusterState, FeatureLevel, Fence, HostName, InvitationText, NodeId, Object,
    Outcome, RequestId, ResourceId, Revision, SiteId, Slug, TargetId, TokenId, UserId,
    decide::{
        database::{Reports, operation::Operation},
        dns_provider::{ProviderError, ProviderRecords, Trial},
    },
    explain::{
        problems::{Situation, summary::Overview},
        why::NameLookup,
    },
    model::{
        AlertChannelSpec, Connection, CrowdSecSpec, HeartbeatSpec,
        database::Kind,
        first_page::FirstPage,
        observation::ConnectorSeen,
        record::{Digest, JoinToken, Resource, Target},
        rules::PlaceQuery,
        traffic::PortKind,
        uptime::Recording,
    },
    plan::PeerPlan,
    samples, state,
    values::{ClientId, SessionId},
};
use pangolin_peer::{
    BoundPeers,
    keys::{AuthorityKey, NodeIdentity, NodeKey},
};
use pangolin_raft::{Cluster, Committed, Proposal, RaftConfig, Timing};
use pangolin_test_support::HANG_LIMIT;
use pangolin_wire::{
    ApiWrite, CertificateTest, ClusterStatus, Code, CreatedToken, JournalEntry, JournalEvent, JournalLine,
    JournalPage, LeaderStatus, NodeStatus, Package, QuorumStatus, RaftPart, SessionUse, TargetCondition,
    TargetState,
};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{
    automatic_bans::AutomaticBans, backups::RecordedStates, no_dns::NoDns, no_keyring::NoKeyring,
    server::Writes, unchecked_certificates::UncheckedCertificates, unchecked_identity::UncheckedIdentity,
};

/// There are no other voters, so elections can be short.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(25),
    election_min: Duration::from_millis(60),
    election_max: Duration::from_millis(250),
};

/// Creates a cluster with node 1 as its leader. The task for its peers runs in `tasks`.
pub(crate) async fn cluster(dir: &Path, level: Option<FeatureLevel>, tasks: &mut JoinSet<()>) -> Cluster {
    let node = NodeId(1);
    let id = ClusterId([7; 16]);
    let authority = AuthorityKey::create("test").expect("an authority");
    let key = NodeKey::generate().expect("a key");
    let csr = key.csr_der().expect("a request");
    let identity = NodeIdentity {
        cluster: id,
        lineage: 1,
        node,
        authority: authority.certificate().to_vec(),
        other_authorities: vec![],
        certificate: authority.sign_node(&csr, id, node, SystemTime::now()).expect("a certificate"),
        key,
    };
    let bound = BoundPeers::bind("127.0.0.1:0".parse().expect("an address")).await.expect("a port");
    let (peers, task) = bound.start(identity, &tokio::runtime::Handle::current());
    tasks.spawn(async move {
        let _ = task.run(CancellationToken::new()).await;
    });
    peers.set_plan(PeerPlan { cluster: Some(id), lineage: 1, ..PeerPlan::default() });
    let config = RaftConfig { timing: TIMING, ..RaftConfig::new(node, dir) };
    let cluster = Cluster::start(config, peers).await.expect("a cluster");
    cluster.bootstrap().await.expect("the first node");
    if let Some(level) = level {
        commit(&cluster, crate::server::proposal(crate::server::cluster_created(level))).await;
    }
    cluster
}

/// Proposes a change until it is committed. A request ID prevents a second execution.
pub async fn commit(cluster: &Cluster, mut proposal: Proposal) -> Committed {
    proposal.request.get_or_insert(RequestId { client: ClientId(pangolin_wire::random_bytes()), serial: 1 });
    let end = Instant::now() + HANG_LIMIT;
    loop {
        match cluster.propose(proposal.clone()).await {
            Ok(committed) => return committed,
            Err(error) => assert!(Instant::now() < end, "{error}"),
        }
        tokio::time::sleep(TIMING.heartbeat).await;
    }
}

/// The node of the API, as far as the tests need it. It has no problems, serves every change immediately, and refuses
/// operations that need other hosts.
pub(crate) struct OneNode {
    pub(crate) cluster: Cluster,
    pub(crate) backups: RecordedStates,
    pub(crate) automatic_bans: AutomaticBans,
    pub(crate) writes: Writes,
}

impl OneNode {
    fn propose(&self, request: RequestId, cause: Cause, body: Body) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(async move {
            let proposal = Proposal { request: Some(request), cause, fence: Fence::None, body };
            match self.cluster.propose(proposal).await?.outcome {
                Outcome::Done(_) => Ok(()),
                Outcome::Refused(refusal) => Err(refusal.into()),
            }
        })
    }
}

fn refuse<T: 'static>(reason: &'static str) -> BoxFuture<'static, Result<T, ApiFailure>> {
    Box::pin(async move { Err(ApiFailure::new(Code::Conflict, reason)) })
}

impl NodePort for OneNode {
    fn backups(&self) -> &dyn BackupPort {
        &self.backups
    }

    fn block_lists(&self) -> Option<&dyn BlockListPort> {
        None
    }

    fn certificates(&self) -> &dyn CertificatePort {
        &UncheckedCertificates
    }

    fn dns(&self) -> &dyn DnsPort {
        &NoDns
    }

    fn identity(&self) -> &dyn IdentityPort {
        &UncheckedIdentity
    }

    fn keyring(&self) -> &dyn KeyringPort {
        &NoKeyring
    }

    fn locations(&self) -> Option<&dyn LocationPort> {
        None
    }

    fn stopping(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

impl AlertPort for OneNode {
    fn send_test_alert(&self, _: Slug, _: AlertChannelSpec) -> BoxFuture<'_, Result<String, ApiFailure>> {
        refuse("this node sends no alerts")
    }

    fn send_test_heartbeat(&self, _: HeartbeatSpec) -> BoxFuture<'_, Result<String, ApiFailure>> {
        refuse("this node sends no heartbeat")
    }

    fn alert_errors(&self) -> BTreeMap<Slug, String> {
        BTreeMap::new()
    }
}

impl ChangePort for OneNode {
    fn accepts_changes(&self) -> bool {
        true
    }

    fn check_ports(&self, _: Vec<PortKind>, _: bool) -> BoxFuture<'_, PortFindings> {
        Box::pin(async { PortFindings::default() })
    }

    fn wait_until_served<'a>(
        &'a self,
        _: Revision,
        _: &'a [SiteId],
        _: tokio::time::Instant,
    ) -> BoxFuture<'a, Confirmations> {
        Box::pin(async { Confirmations::default() })
    }

    fn audit(&self, write: ApiWrite) {
        self.writes.lock().expect("no panic").push(write);
    }
}

impl DatabasePort for OneNode {
    fn test_connection(&self, _: Connection) -> BoxFuture<'_, Result<Vec<String>, ApiFailure>> {
        refuse("this node can't connect to other services")
    }

    fn database_reports(&self, _: Kind) -> BoxFuture<'_, Result<Reports, ReportsError>> {
        Box::pin(async { Ok(Reports::new()) })
    }

    fn operate_database(&self, _: Kind, _: Operation, _: Cause) -> BoxFuture<'_, Result<(), ApiFailure>> {
        refuse("this node supervises no databases")
    }

    fn postgres(&self) -> Option<Postgres> {
        None
    }

    fn stored_in_postgres(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

impl DnsProviderPort for OneNode {
    fn read_dns_provider<'a>(
        &'a self,
        _: state::Connection<'a>,
        _: &'a BTreeSet<HostName>,
    ) -> BoxFuture<'a, Result<(ProviderRecords, Vec<String>), ApiFailure>> {
        refuse("this node uses no DNS providers")
    }

    fn try_dns_provider<'a>(&'a self, _: state::Connection<'a>) -> BoxFuture<'a, Trial> {
        Box::pin(async { Trial::skipped("this node uses no DNS providers".to_owned()) })
    }

    fn leave_dns_provider<'a>(
        &'a self,
        _: state::Connection<'a>,
    ) -> BoxFuture<'a, Result<(), ProviderError>> {
        Box::pin(async { Err(ProviderError::Failed("this node uses no DNS providers".to_owned())) })
    }

    fn test_floating_token(
        &self,
        _: IpAddr,
        _: Option<String>,
        _: String,
    ) -> BoxFuture<'_, Result<Option<String>, ProviderError>> {
        Box::pin(async { Err(ProviderError::Failed("this node uses no floating addresses".to_owned())) })
    }
}

impl InstallationPort for OneNode {
    fn create_token(
        &self,
        wanted: NewToken,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<CreatedToken, ApiFailure>> {
        Box::pin(async move {
            let NewToken { role, lifetime, replaces } = wanted;
            let now = self.cluster.state().time();
            let token = JoinToken {
                id: TokenId(request.client.0[..8].try_into().expect("eight bytes")),
                secret: samples::sealed(),
                role,
                expires_at: now + lifetime,
                replaces,
                created_at: now,
                used: None,
            };
            let id = token.id;
            let expires_at = token.expires_at;
            let body = Body::TokenCreated(Box::new(token));
            let proposal = Proposal { request: Some(request), cause, fence: Fence::None, body };
            self.cluster.propose(proposal).await?.outcome.into_result()?;
            Ok(CreatedToken {
                id,
                install_command: None,
                token: Some(format!("token-{id}")),
                expires_at: expires_at.into(),
            })
        })
    }

    fn packages(&self) -> BoxFuture<'_, Vec<Package>> {
        Box::pin(async { Vec::new() })
    }

    fn install_command<'a>(
        &'a self,
        _: &'a InvitationText,
        _: Digest,
        _: bool,
    ) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }
}

impl MembershipPort for OneNode {
    fn leave(
        &self,
        node: Option<NodeId>,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.propose(request, cause, Body::NodeRemoved(node.unwrap_or(NodeId(1))))
    }

    fn promote(
        &self,
        node: NodeId,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.propose(request, cause, Body::NodePromoted(node))
    }

    fn disband(
        &self,
        cluster: Slug,
        cause: Cause,
        request: RequestId,
    ) -> BoxFuture<'_, Result<(), ApiFailure>> {
        if self.cluster.state().cluster().is_none_or(|known| known.name != cluster) {
            let failure = ApiFailure::new(Code::Conflict, format!("this is not the cluster {cluster}"));
            return Box::pin(async { Err(failure) });
        }
        self.propose(request, cause, Body::Disbanded { survivor: NodeId(1) })
    }

    fn transfer_leader(
        &self,
        to: Option<NodeId>,
        _: Cause,
        _: RequestId,
    ) -> BoxFuture<'_, Result<NodeId, ApiFailure>> {
        Box::pin(async move {
            match to {
                None | Some(NodeId(1)) => Ok(NodeId(1)),
                Some(id) => Err(ApiFailure::new(Code::Conflict, format!("{} is no voter", Object::Node(id)))),
            }
        })
    }

    fn finish_upgrade(&self, _: Cause) -> BoxFuture<'_, Result<(), ApiFailure>> {
        Box::pin(async { Ok(()) })
    }
}

impl StatusPort for OneNode {
    fn status(&self) -> BoxFuture<'_, Result<ClusterStatus, ApiFailure>> {
        Box::pin(async {
            let state = self.cluster.state();
            let cluster = state.cluster().expect("a cluster");
            let settings = state.settings().expect("settings");
            let nodes = state.nodes().values().map(|node| NodeStatus {
                id: node.id,
                name: node.spec.name.clone(),
                role: node.spec.role,
                raft: if node.id == NodeId(1) { RaftPart::Leader } else { RaftPart::Learner },
                verdict: node.verdict,
                state: None,
                admin: node.admin,
                address: node.spec.peer_address,
                version: node.spec.version.clone(),
                feature_level: node.spec.feature_level,
                started_at: None,
                serving: None,
                applied: Some(state.revision()),
                lag: Some(0),
                seen_by: vec![],
            });
            Ok(ClusterStatus {
                cluster_id: cluster.id,
                name: cluster.name.clone(),
                zone: settings.zone.clone(),
                control_host: settings.control_host.clone(),
                leader: Some(LeaderStatus { node_id: NodeId(1), name: None, term: 1, since: None }),
                quorum: QuorumStatus::new(1, 1),
                revision: state.revision(),
                nodes: nodes.collect(),
                sites: vec![],
                feature_level: state.feature_level(),
                common_level: state.feature_level(),
                upgrade: None,
                remarks: vec![],
                notes: None,
                services: Vec::new(),
                databases: Vec::new(),
                deadlines: Vec::new(),
                partial: None,
                practice_copy: state.is_practice_copy(),
            })
        })
    }

    fn problems(&self) -> BoxFuture<'_, (Arc<Overview>, Option<String>)> {
        Box::pin(async { (Arc::default(), None) })
    }

    fn situation(&self) -> Situation {
        let state = ClusterState::clone(&self.cluster.state());
        Situation {
            state_size: 0,
            agents: Default::default(),
            now: state.time(),
            clock: state.time(),
            state,
            seen: Default::default(),
            node: NodeId(1),
            voters: [NodeId(1)].into(),
            has_leader: true,
            clocks: Default::default(),
        }
    }

    fn look_up<'a>(&'a self, _: &'a HostName, _: Option<&'a Slug>) -> BoxFuture<'a, NameLookup> {
        Box::pin(async { NameLookup::Skipped })
    }

    fn connectors(&self, _: SiteId) -> Vec<ConnectorSeen> {
        Vec::new()
    }

    fn have_own_secrets(&self, _: SiteId, _: &[ConnectorSeen]) -> bool {
        false
    }

    fn uptime(&self) -> Vec<Arc<Recording>> {
        Vec::new()
    }

    fn journal(
        &self,
        _: Option<NodeId>,
        after: Option<u64>,
        limit: usize,
    ) -> BoxFuture<'_, Result<JournalPage, ApiFailure>> {
        Box::pin(async move {
            let writes = self.writes.lock().expect("no panic");
            let first = after.map_or(writes.len().saturating_sub(limit), |after| after as usize + 1);
            let line = |(serial, write): (usize, &ApiWrite)| {
                let event = JournalEvent::ApiWrite(write.clone());
                let entry = JournalEntry { at: self.cluster.state().time(), revision: None, event };
                JournalLine::new(serial as u64, &entry)
            };
            let entries = writes.iter().enumerate().skip(first).take(limit).map(line).collect();
            Ok(JournalPage { node_id: NodeId(1), entries })
        })
    }
}

impl TargetPort for OneNode {
    fn target_state(&self, _: &ClusterState, _: &Target) -> Option<TargetState> {
        Some(TargetState {
            last_error: None,
            slow_ms: None,
            standing: TargetCondition::Unknown,
            reason: "nobody looks".to_owned(),
            checked_at: None,
        })
    }

    fn last_check(&self, _: &ClusterState, _: ResourceId) -> LastCheck {
        LastCheck { at: None, is_recent: true, slow: None }
    }

    fn request_check(&self, _: ResourceId) {}

    fn try_targets(&self, _: ResourceId) -> BoxFuture<'_, bool> {
        Box::pin(async { true })
    }

    fn test_first_page(&self, _: ResourceId) -> BoxFuture<'_, Option<FirstPage>> {
        Box::pin(async { None })
    }

    fn test_certificate(&self, _: TargetId) -> BoxFuture<'_, CertificateTest> {
        Box::pin(async {
            CertificateTest { certificate: None, problem: Some("this node serves no visitors".to_owned()) }
        })
    }

    fn publish_service(&self, _: SiteId, _: SocketAddr) -> BoxFuture<'_, Result<NodeId, ApiFailure>> {
        refuse("this node serves no visitors")
    }
}

impl VisitorPort for OneNode {
    fn traffic(&self, _: NodeId, query: TrafficQuery) -> BoxFuture<'_, Result<TrafficReply, TrafficError>> {
        Box::pin(std::future::ready(self.automatic_bans.reply(&self.cluster.state(), &query)))
    }

    fn session_use(&self, _: UserId, _: SessionId) -> Option<SessionUse> {
        None
    }

    fn dropped_datagrams(&self) -> BTreeMap<ResourceId, String> {
        BTreeMap::new()
    }

    fn location(&self, _: IpAddr, _: PlaceQuery) -> Option<(Option<String>, Option<u32>)> {
        None
    }

    fn location_warnings(&self, _: &ClusterState, _: &Resource) -> Vec<String> {
        Vec::new()
    }

    fn test_crowdsec(&self, _: CrowdSecSpec) -> BoxFuture<'_, Result<Vec<String>, ApiFailure>> {
        refuse("this node does not use CrowdSec")
    }
}
