//! Sends mail through the server that the operator has configured for the cluster.

use std::time::Duration;

use pangolin_core::{
    ClusterState,
    model::{Key, MailOAuth, MailSpec, access::MailEncryption, observation::SignInService},
};
use pangolin_identity::mail::{Encryption, Mail, MailServer, OAuth, Outgoing};
use pangolin_peer::keys::Keyring;
use tokio::{sync::Semaphore, time::sleep};

use crate::{health::SignInHealth, seal};

/// Timeout for an attempt for which nobody waits. Some servers delay their greeting.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pauses after temporary failures, in seconds. Codes for guests are valid for only 10 minutes.
const PAUSES: [u64; 4] = [2, 20, 90, 300];
/// Maximum number of messages that a node is sending or repeating.
const PENDING_MAX: usize = 200;

static PENDING: Semaphore = Semaphore::const_new(PENDING_MAX);

/// Sends a message, and repeats this after temporary failures. It can take minutes.
///
/// # Errors
/// The last attempt has failed.
pub async fn send(
    state: &ClusterState,
    keyring: &Keyring,
    health: &SignInHealth,
    mail: &Mail<'_>,
) -> Result<(), String> {
    let _permit = PENDING.try_acquire().map_err(|_| format!("{PENDING_MAX} messages are already waiting"))?;
    let outgoing = prepare(state, keyring, mail)?;
    let mut pauses = PAUSES.into_iter();
    loop {
        let sent = outgoing.send(ATTEMPT_TIMEOUT).await;
        health.record(SignInService::Mail, &sent);
        match (sent, pauses.next()) {
            (Err(error), Some(pause)) if error.is_temporary => sleep(Duration::from_secs(pause)).await,
            (sent, _) => return sent.map_err(|error| error.reason),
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
) -> Result<(), String> {
    let sent = prepare(state, keyring, mail)?.send(limit).await;
    health.record(SignInService::Mail, &sent);
    sent.map_err(|error| error.reason)
}

/// Prepares a message for the mail server of the cluster.
///
/// # Errors
/// There is no mail server, its secrets can't be decrypted, or an address is invalid.
pub fn prepare(state: &ClusterState, keyring: &Keyring, mail: &Mail<'_>) -> Result<Outgoing, String> {
    let spec: &MailSpec = state.get(&Key::Mail).ok_or("the cluster has no mail server")?;
    let credentials = spec.credentials.as_ref().map(|account| {
        seal::open_text(keyring, &account.password.0, seal::MAIL_SERVER)
            .map(|password| (account.user.clone(), password))
    });
    let oauth = spec.oauth.clone().map(|MailOAuth { token_url, client_id, scope, refresh_token }| {
        let token =
            refresh_token.map(|token| seal::open_text(keyring, &token.0, &seal::password(&Key::Mail)));
        token.transpose().map(|refresh_token| OAuth { token_url, client_id, scope, refresh_token })
    });
    let server = MailServer {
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
    };
    Outgoing::new(server, mail)
}
