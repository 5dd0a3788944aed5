//! The settings of a client, and their checks.

use std::{fmt, net::IpAddr};

use http::Uri;
use pangolin_core::{HostName, decide::dns_provider::ProviderError};

use crate::Result;

/// The API of a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Cloudflare, with an API token.
    Cloudflare,
    /// Amazon Route 53, with `KEY_ID:SECRET` as the token.
    Route53,
    /// The Cloud API of Hetzner.
    Hetzner,
    /// deSEC.
    Desec,
    /// A program on this host with the webhook protocol of external-dns.
    Webhook,
}

impl Api {
    /// Returns the origin and the path of the provider's own URL.
    pub(crate) fn default_url(self) -> (&'static str, &'static str) {
        match self {
            Self::Cloudflare => ("https://api.cloudflare.com", "/client/v4"),
            Self::Route53 => ("https://route53.amazonaws.com", "/2013-04-01"),
            Self::Hetzner => ("https://api.hetzner.cloud", "/v1"),
            Self::Desec => ("https://desec.io", "/api/v1"),
            Self::Webhook => ("http://127.0.0.1:8888", ""),
        }
    }
}

/// The settings of a client.
#[derive(Clone)]
pub struct Settings {
    /// The API of the provider.
    pub api: Api,
    /// The cluster's zone. The provider's zone has this name, or one above it.
    pub zone: HostName,
    /// Replaces the provider's own URL. Without a path, the usual path of the API applies.
    pub url: Option<String>,
    /// The secret. It can be empty for a webhook.
    pub token: String,
    /// Trusted certificates (DER), in addition to those of the system.
    pub roots: Vec<Vec<u8>>,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings").field("api", &self.api).field("zone", &self.zone).finish_non_exhaustive()
    }
}

impl Settings {
    /// Returns the origin and the path of the API. Errors omit the URL, which might contain a password.
    pub(crate) fn checked_url(&self) -> Result<(String, String)> {
        let invalid = |advice| ProviderError::Failed(format!("invalid URL of the provider: {advice}"));
        let (default_origin, default_path) = self.api.default_url();
        let text = self.url.as_deref().unwrap_or(default_origin);
        let url: Uri = text.parse().unwrap_or_default();
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (url.scheme_str(), url.authority()) else {
            return Err(invalid("use the form https://HOST/PATH"));
        };
        if text.contains(['@', '?', '#']) {
            return Err(invalid("remove the user, query or fragment"));
        }
        if authority.host() != authority.as_str() && authority.port_u16().unwrap_or(0) == 0 {
            return Err(invalid("use a port from 1 to 65535"));
        }
        let host = authority.host().trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        if !is_loopback && self.api == Api::Webhook {
            return Err(invalid("a webhook must use a loopback address, such as 127.0.0.1"));
        }
        if !is_loopback && scheme == "http" {
            return Err(invalid("use https://, or a loopback address"));
        }
        let path = Some(url.path().trim_end_matches('/')).filter(|path| !path.is_empty());
        Ok((format!("{scheme}://{authority}"), path.unwrap_or(default_path).to_owned()))
    }

    /// Returns the token without surrounding white space.
    pub(crate) fn checked_token(&self) -> Result<&str> {
        let invalid = |advice| Err(ProviderError::Failed(format!("invalid token: {advice}")));
        let token = self.token.trim();
        if token.is_empty() && self.api != Api::Webhook {
            return invalid("it is empty");
        }
        // An error message would escape these characters, so the token could not be found and removed.
        if token.contains(|c: char| !c.is_ascii_graphic() || c == '"' || c == '\\') {
            return invalid("use one line of ASCII, without spaces, quotes and backslashes");
        }
        let is_pair = token.split_once(':').is_some_and(|(id, secret)| !id.is_empty() && !secret.is_empty());
        if self.api == Api::Route53 && !is_pair {
            return invalid("use the form KEY_ID:SECRET");
        }
        Ok(token)
    }
}
