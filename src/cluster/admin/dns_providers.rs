//! The requests to a DNS provider with which a connection begins and ends.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use pangolin_api::ApiFailure;
use pangolin_core::{
    HostName, NodeId,
    decide::dns_provider::{ProviderError, ProviderRecords},
    model::DnsProviderSpec,
    state::Connection,
};
use pangolin_peer::{Handler, Service};
use pangolin_wire::Code;
use tokio::time::timeout;

use super::{backend::ApiBackend, keyring::require_keys, services::data_nodes};
use crate::{cluster::dns_provider::ProviderClient, node::keys::Keys};

/// Longest time for the requests of one node.
const TIMEOUT: Duration = Duration::from_secs(20);

async fn in_time<T>(requests: impl Future<Output = Result<T, ProviderError>>) -> Result<T, ProviderError> {
    let late = || ProviderError::Failed(format!("there was no answer within {} s", TIMEOUT.as_secs()));
    timeout(TIMEOUT, requests).await.map_err(|_| late())?
}

/// Tests the access to a provider for other nodes.
pub struct ProviderTester(pub Keys);

impl Handler for ProviderTester {
    fn request(&self, _: NodeId, body: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        Box::pin(async move {
            let (zone, spec): (HostName, DnsProviderSpec) =
                serde_json::from_slice(&body).map_err(|error| error.to_string())?;
            let read =
                async { ProviderClient::new(&zone, &spec, &self.0)?.read(&[zone.clone()].into()).await };
            Ok(in_time(read).await.err().map(|error| error.to_string()).unwrap_or_default().into())
        })
    }
}

impl ApiBackend {
    /// Reads the records, and tests the access from the other data nodes. Also returns a warning for each that does not respond.
    pub(super) async fn read_everywhere(
        &self,
        connection: Connection<'_>,
    ) -> Result<(ProviderRecords, Vec<String>), ApiFailure> {
        let Connection { state, zone, spec, .. } = connection;
        let refuse = |node: NodeId, reason: &str| {
            let text = format!(
                "{} can't use the DNS provider: {reason}; nothing was changed",
                state.node_name(node)
            );
            ApiFailure::new(Code::Conflict, text)
        };
        let client = ProviderClient::new(zone, spec, require_keys(self.keyring.as_ref())?);
        let mut client = client.map_err(|error| ApiFailure::invalid(error.to_string()))?;
        let found = in_time(client.read(&connection.names()))
            .await
            .map_err(|error| refuse(self.ctx.node, &error.to_string()))?;
        // A key for certificates can write the marker, and would only fail in the first failover.
        if let ProviderClient::Dns(client) = &client {
            let addresses = connection.intend_to_leave(state.time());
            let sets = addresses.wanted().map(|(name, kind, _)| (name.clone(), *kind)).collect();
            in_time(client.test_permission(&sets))
                .await
                .map_err(|error| refuse(self.ctx.node, &error.to_string()))?;
        }
        let body = Bytes::from(
            serde_json::to_vec(&(zone, spec)).map_err(|error| ApiFailure::internal(error.to_string()))?,
        );
        let others: Vec<NodeId> =
            data_nodes(state).map(|node| node.id).filter(|id| *id != self.ctx.node).collect();
        let limit = TIMEOUT + Duration::from_secs(1);
        let tests: Vec<_> = others
            .iter()
            .map(|node| self.ctx.peers.request(*node, Service::DnsProvider, body.clone(), limit))
            .collect();
        let mut warnings = Vec::new();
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

    /// Writes the wanted values a last time, and deletes the marker.
    pub(super) async fn write_without_marker(&self, connection: Connection<'_>) -> Result<(), ProviderError> {
        let keys =
            self.keyring.as_ref().ok_or_else(|| ProviderError::Failed("a witness has no keys".to_owned()))?;
        let mut client = ProviderClient::new(connection.zone, connection.spec, keys)?;
        let requests = async {
            // The last request of the leader can still be on its way.
            for _ in 0..2 {
                let found = client.read(&connection.names()).await?;
                let comparison = connection.compare(&found);
                let update = connection
                    .update_without_marker(&found, comparison.changes)
                    .filter(|_| !comparison.is_claimed);
                match client.write(&update.ok_or(ProviderError::Claimed)?).await {
                    Err(ProviderError::Changed) => {}
                    result => return result,
                }
            }
            Err(ProviderError::Changed)
        };
        in_time(requests).await
    }
}
