//! What the API needs from the node for requests to DNS providers.

use std::{collections::BTreeSet, net::IpAddr};

use futures_util::future::BoxFuture;
use pangolin_core::{
    HostName,
    decide::dns_provider::{ProviderError, ProviderRecords, Trial},
    state::Connection,
};

use crate::failure::ApiFailure;

/// Sends requests to DNS providers. Floating addresses at Hetzner use the same API.
pub trait DnsProviderPort {
    /// Reads the records at a DNS provider, and tests the access from every data node. Also returns warnings.
    fn read_dns_provider<'a>(
        &'a self,
        connection: Connection<'a>,
        replace: &'a BTreeSet<HostName>,
    ) -> BoxFuture<'a, Result<(ProviderRecords, Vec<String>), ApiFailure>>;

    /// Lets the leader try a DNS provider on a scratch name.
    fn try_dns_provider<'a>(&'a self, connection: Connection<'a>) -> BoxFuture<'a, Trial>;

    /// Writes the wanted values at a DNS provider a last time, and deletes the marker.
    fn leave_dns_provider<'a>(
        &'a self,
        connection: Connection<'a>,
    ) -> BoxFuture<'a, Result<(), ProviderError>>;

    /// Tests whether a token of Hetzner can move a floating address. Returns a warning if only its reads were tested.
    fn test_floating_token(
        &self,
        address: IpAddr,
        url: Option<String>,
        token: String,
    ) -> BoxFuture<'_, Result<Option<String>, ProviderError>>;
}
