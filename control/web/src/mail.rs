//! Sends mail through the server that the operator has configured for the cluster.

use pangolin_core::{
    ClusterState,
    access::identity::{MailEncryption, MailServer},
};
use pangolin_identity::mail::{self, Encryption, Mail};
use pangolin_peer::keys::Keyring;

use crate::seal;

/// Sends a message.
///
/// # Errors
/// The password can't be decrypted, or the server does not accept the message.
pub async fn send(
    state: &ClusterState,
    keyring: &Keyring,
    server: &MailServer,
    mail: &Mail<'_>,
) -> Result<(), String> {
    let credentials = server.credentials.as_ref().map(|(user, password)| {
        let password = keyring.open(password, seal::MAIL_SERVER)?;
        Ok((user.clone(), String::from_utf8_lossy(&password).into_owned()))
    });
    let credentials =
        credentials.transpose().map_err(|error: pangolin_peer::keys::KeyringError| error.to_string())?;
    let server = mail::MailServer {
        host: server.host.clone(),
        port: server.port,
        encryption: match server.encryption {
            MailEncryption::Tls => Encryption::Tls,
            MailEncryption::StartTls => Encryption::StartTls,
            MailEncryption::None => Encryption::None,
        },
        credentials,
        roots: server.roots.clone(),
        from: server.from.clone(),
        hello: state.settings().map(|settings| settings.control_host.to_string()).unwrap_or_default(),
    };
    mail::send(&server, mail).await
}
