//! The client for the DNS provider of a zone.

use std::collections::BTreeSet;

use pangolin_core::{
    HostName,
    decide::dns_provider::{ProviderError, ProviderRecords, RecordUpdate},
    model::{DnsApi, DnsProviderSpec, Key},
};
use pangolin_dns::UpdateClient;
use pangolin_dns_providers::{Api, Client, Settings};
use pangolin_web::seal;

use crate::node::keys::Keys;

/// A write directly follows a read of the same client.
pub(crate) enum ProviderClient {
    Dns(Box<UpdateClient>),
    Http(Box<Client>),
}

impl ProviderClient {
    pub(crate) fn new(zone: &HostName, spec: &DnsProviderSpec, keys: &Keys) -> Result<Self, ProviderError> {
        let purpose = seal::password(&Key::DnsProvider(zone.clone()));
        let token = spec.token.as_ref().map(|token| seal::open_text(&keys.now(), &token.0, &purpose));
        let token = token.transpose().map_err(ProviderError::Failed)?.unwrap_or_default();
        let api = match spec.provider {
            DnsApi::Rfc2136 => {
                let server = spec.server.as_deref().unwrap_or_default();
                return Ok(Self::Dns(Box::new(UpdateClient::new(server, &token, zone.clone())?)));
            }
            DnsApi::Cloudflare => Api::Cloudflare,
            DnsApi::Route53 => Api::Route53,
            DnsApi::Hetzner => Api::Hetzner,
            DnsApi::Desec => Api::Desec,
            DnsApi::Webhook => Api::Webhook,
        };
        let roots = spec.roots.iter().map(|root| root.0.clone()).collect();
        let settings = Settings {
            api,
            zone: zone.clone(),
            url: spec.url.clone(),
            token: token.trim().to_owned(),
            roots,
        };
        Ok(Self::Http(Box::new(Client::new(settings)?)))
    }

    pub(crate) async fn read(
        &mut self,
        names: &BTreeSet<HostName>,
    ) -> Result<ProviderRecords, ProviderError> {
        match self {
            Self::Dns(client) => client.read(names).await,
            Self::Http(client) => Box::pin(client.read(names)).await,
        }
    }

    pub(crate) async fn write(&mut self, update: &RecordUpdate) -> Result<(), ProviderError> {
        match self {
            Self::Dns(client) => client.write(update).await,
            Self::Http(client) => Box::pin(client.write(update)).await,
        }
    }
}
