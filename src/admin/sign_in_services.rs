//! Secrets and connections for identity providers and the mail server.

use std::time::Duration;

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, IdentityPort};
use pangolin_core::{
    Slug,
    access::identity::{IdentityProvider, MailServer},
    cluster::keyring::SealedPlace,
    record::Sealed,
};
use pangolin_identity::{mail::Mail, oidc::OidcClient};
use pangolin_pages::{accounts::settings_of, mail};
use pangolin_wire::Code;
use tokio::time::timeout;

use super::{backend::ApiBackend, keyring::require_keys};
use crate::seal;

/// How long a service can take to respond: less than a client of the API waits.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Waits for the result of a request to another service.
async fn within<T>(request: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let timed_out = || Err(format!("there was no response within {} s", RESPONSE_TIMEOUT.as_secs()));
    timeout(RESPONSE_TIMEOUT, request).await.unwrap_or_else(|_| timed_out())
}

impl IdentityPort for ApiBackend {
    fn encrypt(&self, place: &SealedPlace, secret: &str) -> Result<Sealed, ApiFailure> {
        let keyring = require_keys(self.keyring.as_ref())?.now();
        let internal = |reason: String| ApiFailure::internal(reason);
        let aad =
            seal::place(&self.ctx.cluster.state(), place).ok_or_else(|| internal("unknown place".into()))?;
        keyring.seal(secret.as_bytes(), &aad).map_err(|error| internal(error.to_string()))
    }

    fn check_provider<'a>(
        &'a self,
        id: &'a Slug,
        provider: &'a IdentityProvider,
    ) -> BoxFuture<'a, Result<(), ApiFailure>> {
        Box::pin(async move {
            let keyring = require_keys(self.keyring.as_ref())?.now();
            let checked = async {
                let client = OidcClient::new(settings_of(&keyring, id, provider)?)
                    .map_err(|error| error.to_string())?;
                client.check().await.map_err(|error| error.to_string())
            };
            within(checked).await.map_err(|reason| {
                ApiFailure::new(Code::Conflict, format!("the identity provider {id} can't be used: {reason}"))
                    .hint("Check the issuer. Its configuration must be at ISSUER/.well-known/openid-configuration.")
            })
        })
    }

    fn send_mail<'a>(
        &'a self,
        server: &'a MailServer,
        to: &'a str,
        subject: &'a str,
        text: String,
    ) -> BoxFuture<'a, Result<(), ApiFailure>> {
        Box::pin(async move {
            let keyring = require_keys(self.keyring.as_ref())?.now();
            let state = self.ctx.cluster.state();
            let mail = Mail { to, subject, text };
            let sent = within(mail::send(&state, &keyring, server, &mail)).await;
            sent.map_err(|reason| {
                ApiFailure::new(Code::Conflict, format!("the mail was not sent: {reason}"))
                    .hint("Check the settings with `pangolinctl mail show`, and try `pangolinctl mail test ADDRESS`.")
            })
        })
    }
}
