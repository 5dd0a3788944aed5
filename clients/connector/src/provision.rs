//! Credentials for an invitation or a provisioning key: requested once and stored in a file.

use std::{
    fs, io,
    net::IpAddr,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use pangolin_core::{InvitationText, values::pem};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use crate::{
    dial::Tls,
    endpoint::{ControlServer, Endpoint, retry_delay},
    key::{Secret, SecretFileError, read_secret, write_secret},
    learned,
    options::{OptionsError, with_suffix},
    proxy::Proxies,
    sign_in::{NewCredentials, SignInError, issuer, provision},
};

/// The cluster rejected the request.
#[derive(Debug, thiserror::Error)]
pub enum ProvisionError {
    /// The cluster rejected the invitation or the key.
    #[error("the cluster rejected the request for credentials: {0}")]
    Refused(String),
    /// The credentials can't be stored.
    #[error("cannot store the credentials: {0}")]
    Store(#[from] SecretFileError),
}

/// The stored credentials of a site.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Credentials {
    pub(crate) id: String,
    pub(crate) secret: Secret,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) invited: Option<InvitationDetails>,
}

/// Details of the cluster from an invitation.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InvitationDetails {
    /// SHA-256 of the invitation's secret, in base64url.
    invitation: String,
    /// Endpoints of the cluster.
    pub(crate) endpoint: Vec<String>,
    /// Name for endpoints that are IP addresses.
    pub(crate) server_name: String,
    /// Certificate of the cluster's internal issuer (PEM).
    issuer: String,
}

impl Credentials {
    /// Reads the credentials from a file; none if it does not exist.
    pub(crate) fn read(path: &Path) -> Result<Option<Self>, SecretFileError> {
        match read_secret(path) {
            Ok(text) => serde_json::from_str(&text)
                .map(Some)
                .map_err(|_| SecretFileError::Credentials { path: path.to_owned() }),
            Err(SecretFileError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn write(&self, path: &Path) -> Result<(), SecretFileError> {
        let io = |source| SecretFileError::Io { path: path.to_owned(), source };
        let text = serde_json::to_string(self).map_err(|error| io(error.into()))?;
        write_secret(path, &text).map_err(io)
    }

    /// Whether they belong to this invitation.
    fn belong_to(&self, invitation: &InvitationText) -> bool {
        self.invited.as_ref().is_some_and(|invited| invited.invitation == digest_text(invitation))
    }
}

impl InvitationDetails {
    /// The issuer of the cluster's internal certificates.
    pub(crate) fn issuer(&self) -> Option<CertificateDer<'static>> {
        certificate(&self.issuer)
    }
}

fn certificate(pem: &str) -> Option<CertificateDer<'static>> {
    pem::certificates(pem.as_bytes()).ok()?.into_iter().next().map(CertificateDer::from)
}

fn digest_text(invitation: &InvitationText) -> String {
    URL_SAFE_NO_PAD.encode(invitation.secret_digest().0)
}

/// See [`crate::fuzz`].
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(bytes: &[u8]) {
    if let Ok(Credentials { invited: Some(invited), .. }) = serde_json::from_slice(bytes) {
        let _ = invited.issuer();
    }
}

/// Exchanges an invitation or a provisioning key for credentials.
pub struct Provisioning {
    pub(crate) key: Secret,
    pub(crate) name: Option<String>,
    pub(crate) servers: Vec<ControlServer>,
    pub(crate) ca_files: Vec<PathBuf>,
    pub(crate) tls: Tls,
    pub(crate) proxies: Proxies,
    pub(crate) file: PathBuf,
    /// File with the connector's WireGuard key. New credentials might belong to another site, which needs another key.
    pub(crate) key_file: Option<PathBuf>,
    pub(crate) invitation: Option<InvitationText>,
}

impl Provisioning {
    /// Prepares the exchange of an invitation. The cluster's certificate must be issued by a public authority, by one
    /// in `ca_files`, or by the issuer from the invitation. None if `file` already contains the credentials of this
    /// invitation.
    ///
    /// # Errors
    /// [`OptionsError`] if a file can't be read.
    pub fn invited(
        invitation: InvitationText,
        ca_files: Vec<PathBuf>,
        file: &Path,
        key_file: Option<PathBuf>,
        proxies: Proxies,
    ) -> Result<Option<Self>, OptionsError> {
        if Credentials::read(file)?.is_some_and(|known| known.belong_to(&invitation)) {
            return Ok(None);
        }
        Ok(Some(Self {
            key: Secret::from(invitation.to_string()),
            name: None,
            servers: servers(&invitation),
            tls: Tls::with_trusted(&ca_files, None)?,
            ca_files,
            proxies,
            file: file.to_owned(),
            key_file,
            invitation: Some(invitation),
        }))
    }

    /// Requests credentials from the cluster and stores them. If no server responds, it tries again.
    ///
    /// # Errors
    /// [`ProvisionError`] if the key is invalid or the file can't be written.
    pub async fn run(&self) -> Result<(), ProvisionError> {
        // Store the secret first. If the response is lost, this connector can repeat the request and gets the same
        // response. Other connectors can't.
        let pending = with_suffix(&self.file, "pending");
        let learned = with_suffix(&self.file, learned::SUFFIX);
        if let Some(directory) = self.file.parent() {
            let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(directory);
            created.map_err(|source| SecretFileError::Io { path: directory.to_owned(), source })?;
        }
        let secret = pending_secret(&pending)?;
        let proxied: Vec<_> = self.servers.iter().filter_map(|server| self.proxies.through(server)).collect();
        let mut failed = 0;
        loop {
            for server in self.servers.iter().chain(&proxied) {
                match self.request(server, &secret).await {
                    Ok(credentials) => {
                        credentials.write(&self.file)?;
                        // Files that can't be deleted do no harm: they would only be used again.
                        for file in
                            [Some(&pending), Some(&learned), self.key_file.as_ref()].into_iter().flatten()
                        {
                            let _ = fs::remove_file(file);
                        }
                        let file = self.file.display();
                        tracing::info!(endpoint = %server, id = credentials.id, %file, "received the site's credentials");
                        return Ok(());
                    }
                    Err(SignInError::Refused { status, message, is_from_node })
                        if status.is_client_error() && (is_from_node || proxied.is_empty()) =>
                    {
                        return Err(ProvisionError::Refused(message));
                    }
                    // Another address, or the proxy, might be the only way from this network.
                    Err(error @ SignInError::Unreachable(_)) if failed == 0 => {
                        tracing::info!(endpoint = %server, %error, "failed to get credentials, trying the next address");
                    }
                    Err(error @ SignInError::Unreachable(_)) if server.proxy.is_none() => {
                        let (_, port) = server.host_port();
                        tracing::warn!(
                            endpoint = %server,
                            %error,
                            "failed to get credentials, trying again; check that TCP port {port} of the nodes is open"
                        );
                    }
                    Err(error) => {
                        tracing::warn!(endpoint = %server, %error, "failed to get credentials, trying again")
                    }
                }
            }
            tokio::time::sleep(retry_delay(failed, rand::random())).await;
            failed = failed.saturating_add(1);
        }
    }

    async fn request(&self, server: &ControlServer, secret: &Secret) -> Result<Credentials, SignInError> {
        let Some(invitation) = &self.invitation else {
            let new = provision(server, &self.tls, &self.key, self.name.as_deref(), secret).await?;
            return Ok(Credentials { id: new.newt_id, secret: new.secret, invited: None });
        };
        let invalid_response = |reason: &str| SignInError::InvalidResponse(reason.to_owned());
        // If the server has a public certificate, it does not send the internal issuer.
        let known = issuer(server, &self.tls, invitation).await?;
        let tls =
            Tls::with_trusted(&self.ca_files, known).map_err(|error| invalid_response(&error.to_string()))?;
        let NewCredentials { newt_id: id, secret, issuer } =
            provision(server, &tls, &self.key, None, secret).await?;
        let issuer = issuer.unwrap_or_default();
        if !certificate(&issuer).is_some_and(|certificate| invitation.is_issuer(&certificate)) {
            return Err(invalid_response("it does not contain the issuer from the invitation"));
        }
        let invited = InvitationDetails {
            invitation: digest_text(invitation),
            endpoint: endpoints(invitation),
            server_name: invitation.control_host.to_string(),
            issuer,
        };
        Ok(Credentials { id, secret, invited: Some(invited) })
    }
}

/// Returns the secret for credentials that this connector has not received yet.
fn pending_secret(path: &Path) -> Result<Secret, SecretFileError> {
    match read_secret(path) {
        Ok(secret) => Ok(Secret::from(secret)),
        Err(SecretFileError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            let secret = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
            write_secret(path, &secret)
                .map_err(|source| SecretFileError::Io { path: path.to_owned(), source })?;
            Ok(Secret::from(secret))
        }
        Err(error) => Err(error),
    }
}

/// Returns the endpoints of the cluster. The addresses come first, because a new zone might not be delegated yet.
fn endpoints(invitation: &InvitationText) -> Vec<String> {
    let at = |host: String| Endpoint { tls: true, host, port: invitation.port }.to_string();
    let addresses = invitation.addresses.iter().map(IpAddr::to_string);
    addresses.chain([invitation.control_host.to_string()]).map(at).collect()
}

fn servers(invitation: &InvitationText) -> Vec<ControlServer> {
    let endpoints = endpoints(invitation).into_iter().filter_map(|endpoint| endpoint.parse().ok());
    endpoints
        .map(|endpoint| ControlServer::configured(endpoint, Some(invitation.control_host.as_str())))
        .collect()
}
