//! Sends mail through the server that the operator has configured for the cluster.

use std::time::Duration;

use pangolin_core::{
    ClusterState,
    model::{Key, MailOAuth, MailSpec, access::MailEncryption, observation::SignInService},
};
use pangolin_host::refusals::{Limit, LimitRefusal};
use pangolin_identity::mail::{ComposeError, Encryption, Mail, MailError, MailServer, OAuth, Outgoing};
use pangolin_peer::keys::{Keyring, KeyringError};
use tokio::{sync::Semaphore, time::sleep};

use crate::{health::SignInHealth, seal};

/// Timeout for an attempt for which nobody waits. Some servers delay their greeting.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pauses after temporary failures, in seconds. Codes for guests are valid for only 10 minutes.
const PAUSES: [u64; 4] = [2, 20, 90, 300];
/// Maximum number of messages that a node is sending or repeating.
const PENDING_MAX: usize = 200;

static PENDING: Semaphore = Semaphore::const_new(PENDING_MAX);

/// Why the cluster has not sent a message.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// Too many messages are being sent or repeated.
    #[error("{PENDING_MAX} messages are already waiting")]
    Busy,
    /// The operator has configured no server.
    #[error("the cluster has no mail server")]
    NoServer,
    /// The password or the refresh token can't be decrypted.
    #[error(transparent)]
    Secret(#[from] KeyringError),
    /// The message is invalid.
    #[error(transparent)]
    Message(ComposeError),
    /// The server can't be reached, or does not accept the message.
    #[error(transparent)]
    Server(MailError),
}

/// Sends a message, and repeats this after temporary failures. It can take minutes.
///
/// # Errors
/// The last attempt has failed.
pub async fn send(
    state: &ClusterState,
    keyring: &Keyring,
    health: &SignInHealth,
    mail: &Mail<'_>,
) -> Result<(), DeliveryError> {
    let Ok(_permit) = PENDING.try_acquire() else {
        LimitRefusal::at(Limit::WaitingMails).value(PENDING_MAX).record();
        return Err(DeliveryError::Busy);
    };
    let outgoing = prepare(state, keyring, mail)?;
    let mut pauses = PAUSES.into_iter();
    loop {
        let sent = outgoing.send(ATTEMPT_TIMEOUT).await;
        health.record(SignInService::Mail, &sent);
        match (sent, pauses.next()) {
            (Err(error), Some(pause)) if error.is_temporary => sleep(Duration::from_secs(pause)).await,
            (sent, _) => return sent.map_err(DeliveryError::Server),
        }
    }
}

/// Makes one attempt within `limit`, for an operator who waits for the result.
///
/// # Errors
/// The attempt has failed.
pub async fn send_once(
    state: &ClusterState,
    keyring: &Keyring,
    health: &SignInHealth,
    mail: &Mail<'_>,
    limit: Duration,
) -> Result<(), DeliveryError> {
    let sent = prepare(state, keyring, mail)?.send(limit).await;
    health.record(SignInService::Mail, &sent);
    sent.map_err(DeliveryError::Server)
}

/// Prepares a message for the mail server of the cluster.
///
/// # Errors
/// There is no mail server, its secrets can't be decrypted, or an address is invalid.
pub fn prepare(state: &ClusterState, keyring: &Keyring, mail: &Mail<'_>) -> Result<Outgoing, DeliveryError> {
    let spec: &MailSpec = state.get(&Key::Mail).ok_or(DeliveryError::NoServer)?;
    Outgoing::new(server(state, keyring, spec)?, mail).map_err(DeliveryError::Message)
}

/// Tests the settings of a mail server within `limit`, without sending a message.
///
/// # Errors
/// Its secrets can't be decrypted, or it does not accept them or the sender.
pub async fn test(
    state: &ClusterState,
    keyring: &Keyring,
    spec: &MailSpec,
    limit: Duration,
) -> Result<(), DeliveryError> {
    server(state, keyring, spec)?.test(limit).await.map_err(DeliveryError::Server)
}

/// Returns the settings with their decrypted secrets.
fn server(state: &ClusterState, keyring: &Keyring, spec: &MailSpec) -> Result<MailServer, KeyringError> {
    let credentials = spec.credentials.as_ref().map(|account| {
        seal::open_text(keyring, &account.password.0, seal::MAIL_SERVER)
            .map(|password| (account.user.clone(), password))
    });
    let oauth = spec.oauth.clone().map(|MailOAuth { token_url, client_id, scope, refresh_token }| {
        let token =
            refresh_token.map(|token| seal::open_text(keyring, &token.0, &seal::password(&Key::Mail)));
        token.transpose().map(|refresh_token| OAuth { token_url, client_id, scope, refresh_token })
    });
    Ok(MailServer {
        host: spec.host.clone(),
        port: spec.port,
        encryption: match spec.encryption {
            MailEncryption::Tls => Encryption::Tls,
            MailEncryption::StartTls => Encryption::StartTls,
            MailEncryption::None => Encryption::None,
        },
        credentials: credentials.transpose()?,
        oauth: oauth.transpose()?,
        roots: spec.roots.iter().map(|root| root.0.clone()).collect(),
        from: spec.from.clone(),
        hello: state.settings().map(|settings| settings.control_host.to_string()).unwrap_or_default(),
    })
}
