//! What the API needs from the node for identity providers and mail.

use futures_util::future::BoxFuture;
use pangolin_core::{
    Slug,
    access::identity::{IdentityProvider, MailServer},
    cluster::keyring::SealedPlace,
    record::Sealed,
};

use crate::failure::ApiFailure;

/// Encrypts secrets, and contacts identity providers and the mail server.
pub trait IdentityPort: Send + Sync {
    /// Encrypts a secret for its place in the state.
    ///
    /// # Errors
    /// This node has no keys.
    fn encrypt(&self, place: &SealedPlace, secret: &str) -> Result<Sealed, ApiFailure>;

    /// Reads the configuration of a provider.
    ///
    /// # Errors
    /// The provider can't be reached, or is another one.
    fn check_provider<'a>(
        &'a self,
        id: &'a Slug,
        provider: &'a IdentityProvider,
    ) -> BoxFuture<'a, Result<(), ApiFailure>>;

    /// Sends a message through this server.
    ///
    /// # Errors
    /// The server can't be reached, or refuses the message.
    fn send_mail<'a>(
        &'a self,
        server: &'a MailServer,
        to: &'a str,
        subject: &'a str,
        text: String,
    ) -> BoxFuture<'a, Result<(), ApiFailure>>;
}
