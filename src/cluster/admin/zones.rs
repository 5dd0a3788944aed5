//! Zones and DNS records for the API: reads and prints them, creates their keys, and checks delegations.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, DnsPort, NewKey, ZoneRecords};
use pangolin_core::model::rules::PlaceQuery;
use pangolin_core::{
    ClusterState, HostName, RequestId,
    decide::{
        delegation::{DelegationState, Delegations},
        new_address::{Evidence, new_addresses, with_new_addresses},
    },
    model::{
        cluster::rollover::ParentRecords,
        delegation::ParentAnswers,
        record::{RecordData, RecordKind},
    },
    plan::{ZonePlan, challenge_names, dns_of},
    state::PausedConnection,
};
use pangolin_dns::{
    Alias, Checked, DnsError, DnsServer, Imported, QueryError, Resolvers, ask_parent, check_zone,
    delegation_signer, new_zone_key, print_zone,
};
use pangolin_peer::{Peers, Service, keys::Keyring};
use pangolin_raft::Cluster;
use pangolin_wire::{Code, DnsReply, ZoneCheck};
use tracing::debug;

use super::{keyring::require_keys, requests::AdminRequest};
use crate::{
    cluster::leader::delegation::{DelegationRefresh, REFRESH_TIMEOUT},
    node::{NodeContext, clock, keys::Keys, seal},
    watching::reports::Reports,
};

/// Port on which resolvers query name servers.
const PORT: u16 = 53;
/// Time for resolving a name. Clients of the API wait for 10 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);

/// The zones of this node.
#[derive(Clone)]
pub struct Zones {
    cluster: Cluster,
    peers: Peers,
    reports: Reports,
    refresh: DelegationRefresh,
    /// The configured resolvers.
    resolvers: Vec<SocketAddr>,
    /// Encrypts new keys. None on a witness.
    keyring: Option<Keys>,
    /// Set when the DNS server starts. A witness has none.
    server: Arc<OnceLock<DnsServer>>,
}

impl Zones {
    /// Before the DNS server starts.
    #[must_use]
    pub fn new(
        ctx: &NodeContext,
        keyring: Option<Keys>,
        resolvers: Vec<SocketAddr>,
        refresh: DelegationRefresh,
    ) -> Self {
        Self {
            cluster: ctx.cluster.clone(),
            peers: ctx.peers.clone(),
            reports: ctx.reports.clone(),
            refresh,
            resolvers,
            keyring,
            server: Arc::default(),
        }
    }

    /// Called when the DNS server starts.
    pub fn serve(&self, server: DnsServer) {
        // This is called only once.
        let _ = self.server.set(server);
    }

    /// Returns the country and the number of the autonomous system of an address. None if the database of this node does not
    /// contain the `wanted` ones.
    pub(crate) fn location(
        &self,
        address: IpAddr,
        wanted: PlaceQuery,
    ) -> Option<(Option<String>, Option<u32>)> {
        Some(self.server.get()?.locate(address, wanted))
    }

    fn plan(&self, zone: &HostName) -> Result<ZonePlan, ApiFailure> {
        let zones = dns_of(&self.cluster.state()).zones;
        zones.into_iter().find(|known| known.apex == *zone).ok_or_else(|| unknown_zone(zone))
    }

    /// Where a name server with this address listens. Behind NAT, a node might not reach its own public address.
    fn listening(&self, state: &ClusterState, ip: IpAddr) -> SocketAddr {
        let own = state.nodes().get(&self.cluster.status().node);
        let listens = self.server.get().map(DnsServer::local_addrs).unwrap_or_default();
        let is_own = own.is_some_and(|node| node.spec.public_addresses.contains(&ip));
        let behind = listens.iter().find(|at| at.is_ipv4() == ip.is_ipv4());
        match behind.filter(|_| is_own && listens.iter().all(|at| at.ip() != ip)) {
            Some(at) => *at,
            None => SocketAddr::new(ip, PORT),
        }
    }

    /// The name servers of the zone above `zone`, unless the caller has chosen one.
    async fn parents(
        &self,
        zone: &HostName,
        chosen: Option<SocketAddr>,
    ) -> Result<Vec<SocketAddr>, QueryError> {
        if let Some(server) = chosen {
            return Ok(vec![server]);
        }
        let found = Resolvers::new(self.resolvers.clone()).parent_servers(zone).await;
        found.map_err(|error| QueryError::UnknownParents(Box::new(error)))
    }

    /// Lets the leader query the parent of a zone, so that `status` agrees with a check.
    async fn refresh_leader(&self, zone: &HostName) {
        let Some(leader) = self.cluster.leader() else { return };
        if leader == self.peers.node() {
            return self.refresh.run(zone).await;
        }
        let Ok(body) = serde_json::to_vec(&AdminRequest::RefreshDelegation(zone.clone())) else { return };
        if let Err(error) = self.peers.request(leader, Service::Admin, body.into(), REFRESH_TIMEOUT).await {
            debug!(%zone, %error, "the leader has not refreshed the delegation; the status follows later");
        }
    }

    fn keyring(&self) -> Result<Arc<Keyring>, ApiFailure> {
        require_keys(self.keyring.as_ref()).map(Keys::now)
    }
}

/// The CNAME records that can replace a delegation of the zone. None if the name of the zone is not published, or is
/// within the cluster's zone.
fn alias(state: &ClusterState, zone: &HostName) -> Option<Alias> {
    let published = state.resource_at(zone).is_some_and(|resource| resource.enabled);
    let target = state.settings()?.control_host.clone();
    let challenge = challenge_names(state, zone).into_iter().nth(1)?;
    (published && !target.is_within(zone)).then_some(Alias { target, challenge })
}

/// Names the paused connections that lead the visitors of a zone to the cluster.
fn paused_connections(state: &ClusterState, zone: &HostName) -> Option<String> {
    let mut paused = state.paused_connections();
    paused.retain(|connection| match connection {
        PausedConnection::FloatingAddress(_) => true,
        PausedConnection::DnsProvider(own) => zone.is_within(own),
        PausedConnection::Bucket(_) => false,
    });
    (!paused.is_empty()).then(|| {
        format!(
            "before you change any record, resume {} with `pangolinctl resume`",
            PausedConnection::in_words(&paused)
        )
    })
}

fn unknown_zone(zone: &HostName) -> ApiFailure {
    ApiFailure::new(Code::NotFound, format!("{zone} is not a zone of this cluster"))
}

fn invalid(error: &DnsError) -> ApiFailure {
    ApiFailure::invalid(error.to_string())
}

fn internal(error: impl std::fmt::Display) -> ApiFailure {
    ApiFailure::internal(error.to_string())
}

/// Replaces a failed check if the leader knows more: the names lead to a proxy of the cluster, or only resolvers can be queried.
fn with_leader_findings(
    checked: Checked,
    state: &ClusterState,
    answers: &ParentAnswers,
    zone: &HostName,
) -> Checked {
    let delegations = Delegations::new(state, answers);
    let found = delegations.compare(zone);
    if checked.bad.is_empty() || checked.uses_addresses || found.state != DelegationState::Direct {
        return checked;
    }
    let good = match answers.iter().find(|(name, seen)| seen.is_proxied() && name.is_within(zone)) {
        Some((name, _)) => {
            format!("{name} reaches the cluster through a proxy; `pangolinctl status` lists names that don't")
        }
        None if checked.has_parent_error && delegations.uses_addresses(zone) => {
            format!(
                "this node can't query the DNS provider's servers, but the leader has found that {}",
                found.cause
            )
        }
        None => return checked,
    };
    Checked { good: vec![good], bad: Vec::new(), uses_addresses: true, ..checked }
}

impl DnsPort for Zones {
    fn read_value(&self, zone: &HostName, kind: RecordKind, value: &str) -> Result<RecordData, ApiFailure> {
        pangolin_dns::read_value(zone, kind, value).map_err(|error| invalid(&error))
    }

    fn value_warnings(&self, zone: &HostName, kind: RecordKind, value: &str) -> Vec<String> {
        pangolin_dns::value_warnings(zone, kind, value)
    }

    fn read_zone(&self, zone: &HostName, text: &str) -> Result<ZoneRecords, ApiFailure> {
        let Imported { sets, skipped, invalid: wrong, warnings } =
            pangolin_dns::read_zone(zone, text).map_err(|error| invalid(&error))?;
        Ok(ZoneRecords { sets, skipped, invalid: wrong, warnings })
    }

    fn print_zone(&self, zone: &HostName) -> Result<String, ApiFailure> {
        print_zone(&self.plan(zone)?).map_err(internal)
    }

    fn ask(
        &self,
        name: &str,
        kind: Option<RecordKind>,
        client: Option<IpAddr>,
    ) -> Result<DnsReply, ApiFailure> {
        let server = self.server.get().ok_or_else(|| {
            ApiFailure::new(
                Code::Conflict,
                "this node does not answer DNS queries: it is a witness, or still starting",
            )
            .hint("Use a data node.")
        })?;
        let client = client.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let shown = server.inspect(name, kind, client).map_err(|error| invalid(&error))?;
        let [answer, authority, additional] = shown.sections;
        Ok(DnsReply { rcode: shown.rcode, authoritative: shown.authoritative, answer, authority, additional })
    }

    fn check(
        &self,
        zone: HostName,
        parent: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<ZoneCheck, ApiFailure>> {
        Box::pin(async move {
            let state = self.for_advice(&self.cluster.state());
            if state.is_practice_copy() {
                return Err(ApiFailure::new(
                    Code::Conflict,
                    "this cluster is a practice copy, which needs no DNS records",
                )
                .hint("Leave the records as they are. To check them, use the original cluster."));
            }
            let zones = dns_of(&state).zones;
            let plan = zones.iter().find(|known| known.apex == zone).ok_or_else(|| unknown_zone(&zone))?;
            let paused = paused_connections(&state, &zone);
            if state.provider_above(&zone).is_some_and(|connection| connection.is_paused()) {
                // The records will change, so advice about them would be outdated.
                return Ok(ZoneCheck {
                    good: Vec::new(),
                    bad: Vec::from_iter(paused),
                    enter: Vec::new(),
                    uses_addresses: true,
                    address_records: Vec::new(),
                    has_provider: true,
                    is_alias: false,
                    unchecked: Vec::new(),
                    has_only_blocked_ports: false,
                });
            }
            let alias = alias(&state, &zone);
            let listed =
                state.provider_above(&zone).filter(|one| one.has_failover()).map(|one| &one.progress.nodes);
            let resting = state
                .nodes()
                .values()
                .filter(|node| !node.in_service() || listed.is_some_and(|all| !all.contains(&node.id)));
            let mut resting: Vec<_> = resting.flat_map(|node| node.spec.public_addresses.clone()).collect();
            resting.extend(state.topology().withdrawn_addresses());
            let check = async {
                let parents = self.parents(&zone, parent).await;
                let floating = state.expected_floating();
                let listening = |ip| self.listening(&state, ip);
                check_zone(plan, &zones, &resting, &floating, alias.as_ref(), parents, listening).await
            };
            // The leader does not query a server that the caller has chosen.
            let refresh = async {
                if parent.is_none() {
                    self.refresh_leader(&zone).await;
                }
            };
            let (checked, ()) = tokio::join!(check, refresh);
            let checked = match parent {
                None => with_leader_findings(checked, &state, &self.parent_answers(), &zone),
                Some(_) => checked,
            };
            let Checked { good, mut bad, enter, uses_addresses, address_records, is_alias, .. } = checked;
            if let Some(paused) = paused {
                bad.insert(0, paused);
            }
            for moved in new_addresses(&state, &self.reports.snapshot(), clock::steady()) {
                if moved.evidence == Evidence::OnlyDns && !bad.is_empty() {
                    let old = moved.old;
                    let new = moved.new;
                    bad.push(format!("the router might now have {new}: enter records with {old} only if it does not; see `pangolinctl status`"));
                }
            }
            Ok(ZoneCheck {
                good,
                bad,
                enter,
                uses_addresses,
                address_records,
                has_provider: listed.is_some(),
                is_alias,
                unchecked: Vec::new(),
                has_only_blocked_ports: false,
            })
        })
    }

    fn ask_parent(
        &self,
        zone: HostName,
        parent: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<ParentRecords, ApiFailure>> {
        Box::pin(async move {
            let plan = self.plan(&zone)?;
            let cannot = |why: QueryError| {
                ApiFailure::new(Code::Conflict, format!("can't query the parent zone of {zone}: {why}"))
            };
            let parents = self.parents(&zone, parent).await.map_err(cannot)?;
            ask_parent(&plan, &parents).await.map_err(cannot)
        })
    }

    fn for_advice(&self, state: &ClusterState) -> ClusterState {
        with_new_addresses(state, &new_addresses(state, &self.reports.snapshot(), clock::steady()))
    }

    fn resolve<'a>(&'a self, name: &'a HostName) -> BoxFuture<'a, BTreeSet<IpAddr>> {
        let lookup = async move {
            if self.resolvers.is_empty() {
                // This includes /etc/hosts.
                tokio::net::lookup_host((name.as_str(), 0))
                    .await
                    .into_iter()
                    .flatten()
                    .map(|at| at.ip())
                    .collect()
            } else {
                Resolvers::new(self.resolvers.clone()).addresses(name).await.unwrap_or_default()
            }
        };
        Box::pin(async move { tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_default() })
    }

    fn parent_answers(&self) -> ParentAnswers {
        self.reports.snapshot().delegations(clock::steady())
    }

    fn new_zone_key(&self, zone: &HostName) -> Result<NewKey, ApiFailure> {
        let (private, public) = new_zone_key().map_err(internal)?;
        let sealed = self.keyring()?.seal(&private, &seal::zone_key(zone)).map_err(internal)?;
        Ok(NewKey { shown: public, sealed })
    }

    fn delegation_signer(&self, zone: &HostName, public: &[u8]) -> String {
        delegation_signer(zone, public)
    }

    fn new_transfer_key(&self, name: &HostName, request: RequestId) -> Result<NewKey, ApiFailure> {
        let keyring = self.keyring()?;
        // Derived from the ID of the request, so that a repeated request returns the same secret.
        let secret = keyring.derive_one(&format!("transfer key|{request}")).to_vec();
        let sealed = keyring.seal(&secret, &seal::transfer_key(name)).map_err(internal)?;
        Ok(NewKey { shown: secret, sealed })
    }
}
