//! The requests to a DNS provider with which a connection begins and ends, and the test of the token of a floating address.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use pangolin_api::{ApiFailure, DnsProviderPort};
use pangolin_core::{
    HostName, NodeId,
    decide::dns_provider::{ProviderError, ProviderRecords, SCRATCH_LABEL, Trial},
    model::{DnsProviderSpec, record::RecordKind},
    state::Connection,
};
use pangolin_dns_providers::{Api, FloatingIpClient, Permission, ProviderClient, Settings, TRIAL_TIMEOUT};
use pangolin_peer::{Handler, Refusal, Service};
use pangolin_wire::Code;
use serde_json::json;
use tokio::time::{Instant, timeout};

use super::{backend::ApiBackend, dns_trials::run_trial, keyring::require_keys, services::data_nodes};
use crate::cluster::leader::{LeaderTasks, dns_providers::open_token};

/// Longest time for the reads of one node.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest time for the last write. Hetzner needs seconds for each set, and `pangolinctl` 0.5 waits for 90 s.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(80);
/// Longest time for the test of the token of a floating address: less than a client of the API waits.
const FLOATING_TEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Additional time for a request to another node.
const PEER_MARGIN: Duration = Duration::from_secs(1);

pub(super) async fn in_time<T>(
    limit: Duration,
    requests: impl Future<Output = Result<T, ProviderError>>,
) -> Result<T, ProviderError> {
    let late = || ProviderError::Failed(format!("there was no answer within {} s", limit.as_secs()));
    timeout(limit, requests).await.map_err(|_| late())?
}

/// A slow test is no refusal, because a provider's limit for writes can delay it for minutes.
async fn test_permission(
    client: &mut ProviderClient,
    sets: &BTreeSet<(HostName, RecordKind)>,
) -> Result<Permission, ProviderError> {
    let late = ProviderError::Failed(format!("there was no answer within {} s", READ_TIMEOUT.as_secs()));
    timeout(READ_TIMEOUT, client.test_permission(sets)).await.unwrap_or(Ok(Permission::NotTested(late)))
}

pub(super) fn token(
    tasks: &LeaderTasks,
    zone: &HostName,
    spec: &DnsProviderSpec,
) -> Result<String, ProviderError> {
    let keys =
        tasks.keyring.as_ref().ok_or_else(|| ProviderError::Failed("a witness has no keys".to_owned()))?;
    open_token(zone, spec, keys)
}

fn client(
    tasks: &LeaderTasks,
    zone: &HostName,
    spec: &DnsProviderSpec,
) -> Result<ProviderClient, ProviderError> {
    ProviderClient::new(zone, spec, &token(tasks, zone, spec)?, &tasks.dns_accounts)
}

/// Returns the body of a request to another node.
fn peer_request(connection: Connection<'_>) -> Bytes {
    json!([connection.zone, connection.spec]).to_string().into()
}

fn parse_peer_request(body: &[u8]) -> serde_json::Result<(HostName, DnsProviderSpec)> {
    serde_json::from_slice(body)
}

/// Reads, and waits once if the provider asks for a pause.
async fn read_patiently(
    client: &mut ProviderClient,
    names: &BTreeSet<HostName>,
) -> Result<ProviderRecords, ProviderError> {
    let reads = async {
        match client.read(names).await {
            Err(ProviderError::RateLimited(Some(pause))) if pause < READ_TIMEOUT => {
                tokio::time::sleep(pause).await
            }
            result => return result,
        }
        client.read(names).await
    };
    in_time(READ_TIMEOUT, reads).await
}

/// Tests the access to a provider for other nodes.
pub struct ProviderTester(pub Arc<LeaderTasks>);

impl Handler for ProviderTester {
    fn request(&self, _: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let (zone, spec) = parse_peer_request(&body).map_err(Refusal::because)?;
            let read =
                async { read_patiently(&mut client(&self.0, &zone, &spec)?, &[zone.clone()].into()).await };
            Ok(read.await.err().map(|error| error.to_string()).unwrap_or_default().into())
        })
    }
}

/// Tries a provider for the node that has received `connect`.
pub struct TrialHandler(pub Arc<LeaderTasks>);

impl Handler for TrialHandler {
    fn request(&self, _: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, Refusal>> {
        Box::pin(async move {
            let (zone, spec) = parse_peer_request(&body).map_err(Refusal::because)?;
            Ok(json!(run_trial(self.0.clone(), zone, spec).await).to_string().into())
        })
    }
}

impl DnsProviderPort for ApiBackend {
    fn read_dns_provider<'a>(
        &'a self,
        connection: Connection<'a>,
        replace: &'a BTreeSet<HostName>,
    ) -> BoxFuture<'a, Result<(ProviderRecords, Vec<String>), ApiFailure>> {
        Box::pin(self.read_everywhere(connection, replace))
    }

    fn try_dns_provider<'a>(&'a self, connection: Connection<'a>) -> BoxFuture<'a, Trial> {
        Box::pin(self.try_on_leader(connection))
    }

    fn leave_dns_provider<'a>(
        &'a self,
        connection: Connection<'a>,
    ) -> BoxFuture<'a, Result<(), ProviderError>> {
        Box::pin(async move {
            let mut client = client(&self.leader_tasks, connection.zone, connection.spec)?;
            in_time(LEAVE_TIMEOUT, Box::pin(client.leave(connection))).await
        })
    }

    fn test_floating_token(
        &self,
        address: IpAddr,
        url: Option<String>,
        token: String,
    ) -> BoxFuture<'_, Result<Option<String>, ProviderError>> {
        Box::pin(async move {
            let zone = self.ctx.cluster.state().settings().map(|settings| settings.zone.clone());
            let zone = zone.ok_or_else(|| ProviderError::Failed("there is no cluster yet".to_owned()))?;
            let settings = Settings { api: Api::Hetzner, zone, url, token, roots: Vec::new() };
            let test = Box::pin(FloatingIpClient::test_permission(&settings, address));
            Ok(in_time(FLOATING_TEST_TIMEOUT, test).await?.warning())
        })
    }
}

impl ApiBackend {
    /// Reads the records, and tests the permission to write and the access from the other data nodes. Also returns a warning for each
    /// test without a result.
    async fn read_everywhere(
        &self,
        connection: Connection<'_>,
        replace: &BTreeSet<HostName>,
    ) -> Result<(ProviderRecords, Vec<String>), ApiFailure> {
        let Connection { state, zone, spec, .. } = connection;
        let refuse = |node: NodeId, reason: &str| {
            let text = format!(
                "{} can't use the DNS provider: {reason}; nothing was changed",
                state.node_name(node)
            );
            ApiFailure::new(Code::Conflict, text)
        };
        let refuse_here = |error: ProviderError| match &error {
            ProviderError::RateLimited(Some(pause)) => {
                refuse(self.ctx.node, &error.to_string()).hint(format!("Try again in {} s.", pause.as_secs()))
            }
            _ => refuse(self.ctx.node, &error.to_string()),
        };
        require_keys(self.keyring.as_ref())?;
        let client = client(&self.leader_tasks, zone, spec);
        let mut client = client.map_err(|error| ApiFailure::invalid(error.to_string()))?;
        let found = read_patiently(&mut client, &connection.names()).await.map_err(refuse_here)?;
        // A key that only reads, or only writes proofs for certificates, would otherwise fail in the first failover.
        let addresses = connection.intend_to_leave(state.time());
        let sets = addresses.wanted().map(|(name, kind, _)| (name.clone(), *kind));
        let marker = connection.marker_name().map(|name| (name, RecordKind::Txt));
        let sets: BTreeSet<_> = sets.chain(marker).collect();
        let permission = test_permission(&mut client, &sets).await.map_err(|error| match error {
            ProviderError::Refused(_) => refuse_here(error).hint(format!(
                "The token must be able to change the A, AAAA and TXT records of {zone} and the names below it."
            )),
            _ => refuse_here(error),
        })?;
        let mut warnings = Vec::from_iter(permission.warning());
        let is_replaced =
            |(name, kind): &&(HostName, RecordKind)| *kind == RecordKind::Cname && replace.contains(name);
        let aliases: BTreeSet<_> = found.keys().filter(is_replaced).cloned().collect();
        if !aliases.is_empty() {
            let hint = "To replace an alias, allow the key to change CNAME records too, or delete the alias yourself.";
            let permission = test_permission(&mut client, &aliases).await;
            warnings.extend(permission.map_err(|error| refuse_here(error).hint(hint))?.warning());
            warnings.dedup();
        }
        let body = peer_request(connection);
        let others: Vec<NodeId> =
            data_nodes(state).map(|node| node.id).filter(|id| *id != self.ctx.node).collect();
        let limit = READ_TIMEOUT + PEER_MARGIN;
        let tests: Vec<_> = others
            .iter()
            .map(|node| self.ctx.peers.request(*node, Service::DnsProvider, body.clone(), limit))
            .collect();
        for (node, result) in others.iter().zip(join_all(tests).await) {
            match result {
                Ok(error) if error.is_empty() => {}
                Ok(error) => return Err(refuse(*node, &String::from_utf8_lossy(&error))),
                Err(reason) => warnings
                    .push(format!("the access was not tested from {}: {reason}", state.node_name(*node))),
            }
        }
        Ok((found, warnings))
    }

    /// Lets the leader try the provider, because it counts the requests of the account. If the leader is older or fails, this node does
    /// it, which also removes the records of an interrupted trial.
    async fn try_on_leader(&self, connection: Connection<'_>) -> Trial {
        let leader = self.ctx.cluster.status().leader;
        if let Some(leader) = leader.filter(|node| *node != self.ctx.node && !self.ctx.is_witness(*node)) {
            let start = Instant::now();
            let limit = TRIAL_TIMEOUT + PEER_MARGIN;
            let reply =
                self.ctx.peers.request(leader, Service::DnsTrial, peer_request(connection), limit).await;
            if let Some(trial) = reply.ok().and_then(|body| serde_json::from_slice(&body).ok()) {
                return trial;
            }
            if start.elapsed() >= TRIAL_TIMEOUT {
                let leftover = connection.zone.child(SCRATCH_LABEL).ok();
                return Trial { leftover, ..Trial::skipped("the leader has not finished it".to_owned()) };
            }
        }
        run_trial(self.leader_tasks.clone(), connection.zone.clone(), connection.spec.clone()).await
    }
}
