//! TLS to Postgres, with the options of libpq that tokio-postgres lacks.

use pangolin_http::tls::{Verifier, config_with_verifier};
use pangolin_peer::keys::has_only_common_name;
use rustls::{
    ClientConfig, RootCertStore,
    client::{verify_server_cert_signed_by_trust_anchor, verify_server_name},
    crypto::aws_lc_rs::default_provider,
    pki_types::CertificateDer,
    server::ParsedCertificate,
};
use tokio_postgres::config::{SslMode, SslNegotiation};

use super::PostgresConfig;
use crate::UrlError;

/// The options about TLS in a connection string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TlsOptions {
    /// `sslmode=verify-ca`: a certificate from the operator's own authorities can have any name.
    pub(super) ignores_name: bool,
    /// An option needs TLS, also for a server on this host.
    pub(super) is_required: bool,
}

impl TlsOptions {
    /// Returns the options, and the connection string without them.
    pub(super) fn take(url: &str) -> Result<(Self, String), UrlError> {
        let mut options = Self::default();
        let mut url = url.to_owned();
        if take_option(&mut url, "sslmode", "verify-ca") {
            options = Self { ignores_name: true, is_required: true };
        }
        options.is_required |= take_option(&mut url, "sslmode", "verify-full");
        options.is_required |= take_option(&mut url, "sslrootcert", "system");
        if url.contains("sslrootcert") {
            return Err(UrlError::RootCertificate);
        }
        Ok((options, url))
    }
}

/// Removes an option with this value from a URL or from a list of `name=value`. Returns whether it was there.
fn take_option(url: &mut String, name: &str, value: &str) -> bool {
    let found = url.match_indices(name).find_map(|(start, _)| {
        let rest = url[start + name.len()..].trim_start().strip_prefix('=')?.trim_start();
        let rest = rest.strip_prefix(value).or_else(|| rest.strip_prefix(&format!("'{value}'")))?;
        let is_whole = (start == 0 || url[..start].ends_with(['?', '&', ' ']))
            && (rest.is_empty() || rest.starts_with(['&', ' ']));
        is_whole.then(|| start..url.len() - rest.strip_prefix('&').unwrap_or(rest).len())
    });
    found.map(|range| url.replace_range(range, "")).is_some()
}

fn store(certificates: &[CertificateDer<'static>]) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.iter().cloned());
    store
}

/// Returns the settings of the TLS client. It accepts a certificate
///
/// - with the name of the host, from any trusted authority;
/// - from the operator's own authorities, with this name as its common name, or with any name for `verify-ca`;
/// - that is itself among the operator's own certificates.
pub(super) fn client_config(config: &PostgresConfig) -> Result<ClientConfig, String> {
    let PostgresConfig { server, credentials, tls, .. } = config;
    let mut all = Vec::new();
    let mut own = Vec::new();
    if server.get_ssl_mode() != SslMode::Disable {
        all.extend(credentials.authorities()?.into_iter().map(CertificateDer::from));
        own.extend(credentials.own_authorities()?.into_iter().map(CertificateDer::from));
    }
    let all_roots = store(&all);
    let own_roots = store(&own);
    let ignores_name = tls.ignores_name;
    let algorithms = default_provider().signature_verification_algorithms.all;
    let verifier = Verifier::new(move |certificate, intermediates, name, now| {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let is_from = |roots: &RootCertStore| {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)
        };
        if (ignores_name || has_only_common_name(certificate, &name.to_str())) && is_from(&own_roots).is_ok()
        {
            return Ok(());
        }
        is_from(&all_roots)?;
        verify_server_name(&parsed, name)
    });
    let mut client = config_with_verifier(verifier.or_pinned(own)).map_err(|error| error.to_string())?;
    // Only direct TLS needs it, and some proxies refuse protocols that they don't know.
    if server.get_ssl_negotiation() == SslNegotiation::Direct {
        client.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(client)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_options_are_taken() {
        for (url, ignores_name, is_required, rest) in [
            ("postgres://db/a?sslmode=verify-ca", true, true, "postgres://db/a?"),
            (
                "postgres://db/a?sslrootcert=system&sslmode=verify-full&port=1",
                false,
                true,
                "postgres://db/a?port=1",
            ),
            ("sslmode = 'verify-ca' host=db", true, true, " host=db"),
            ("host=db dbname=sslmode=verify-ca", false, false, "host=db dbname=sslmode=verify-ca"),
            ("host=db sslmode=verify-cat", false, false, "host=db sslmode=verify-cat"),
        ] {
            assert_eq!(
                TlsOptions::take(url).ok(),
                Some((TlsOptions { ignores_name, is_required }, rest.to_owned()))
            );
        }
    }
}
