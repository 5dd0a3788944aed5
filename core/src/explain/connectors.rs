//! Names the connectors of a site so that people can tell them apart.
//!
//! Spares usually share the address of one router, and their ports change with each connection. So the name of the host is preferred. The
//! state stores it with each secret, and the reports say which secrets are connected.

use std::net::IpAddr;

use super::problems::Situation;
use crate::{
    model::{cluster::tunnels::secret_id, observation::ConnectorSeen, record::Digest},
    state::ClusterState,
    values::SiteId,
};

/// Returns the words that follow "the connector" for a connected one, such as `on nas`.
#[must_use]
pub fn describe_connected(situation: &Situation, site: SiteId, connector: &ConnectorSeen) -> String {
    match secret_of(situation, site, connector) {
        Some(secret) => describe(&situation.state, site, secret, Some(connector.address.ip())),
        None => format!("at {}", connector.address),
    }
}

/// The oldest version of `pangolin-connector` with which all functions work: 0.7.
pub(super) const OLDEST_MINOR_VERSION: u32 = 7;

/// Returns the second number in the version of `pangolin-connector`. None for Newt, whose versions start with 1.
pub(super) fn own_minor_version(version: &str) -> Option<u32> {
    version.strip_prefix("0.")?.split('.').next()?.parse().ok()
}

pub(super) fn is_too_old(version: &str) -> bool {
    own_minor_version(version).is_some_and(|minor| minor < OLDEST_MINOR_VERSION)
}

/// Returns the secret of a connected connector. Reports contain it only for sites with spares.
pub(super) fn secret_of(situation: &Situation, site: SiteId, connector: &ConnectorSeen) -> Option<Digest> {
    let by_secret = situation.reports().filter_map(|(_, report)| report.connectors_by_secret.get(&site));
    let (id, _) = by_secret.flatten().find(|(_, seen)| seen.address == connector.address)?;
    situation.state.connector_secrets(site).into_iter().find(|secret| secret_id(secret) == *id)
}

/// Returns the words that follow "the connector" for the one with this secret. Unless the name of its host is unique in the site, they
/// contain its ID. `address` is its current one.
pub(super) fn describe(
    state: &ClusterState,
    site: SiteId,
    secret: Digest,
    address: Option<IpAddr>,
) -> String {
    let id = secret_id(&secret);
    if let Some(name) = host_name(state, site, secret) {
        let has_name = |other: &Digest| *other != secret && host_name(state, site, *other) == Some(name);
        return match state.connector_secrets(site).iter().any(has_name) {
            true => format!("{id} on {name}"),
            false => format!("on {name}"),
        };
    }
    match address
        .or_else(|| state.connectivity.connector_record(site, secret).map(|record| record.host.address))
    {
        Some(address) => format!("{id} at {address}"),
        None => id,
    }
}

/// Newt sends no name.
fn host_name(state: &ClusterState, site: SiteId, secret: Digest) -> Option<&str> {
    state
        .connectivity
        .connector_record(site, secret)
        .map(|record| record.host.name.as_str())
        .filter(|name| !name.is_empty())
}
