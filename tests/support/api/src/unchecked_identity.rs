//! The one-node cluster of these tests contacts no identity provider and no mail server: `tests/cases/providers.rs` does.

use futures_util::future::BoxFuture;
use pangolin_api::{ApiFailure, IdentityPort, ProviderTest};
use pangolin_core::{
    Slug,
    model::{MailSpec, ProviderSpec, access::OidcKey, cluster::keyring::SealedPlace, record::Sealed},
    samples,
};
use pangolin_identity::oidc_tokens::NewKey;
use pangolin_wire::Code;

pub(crate) struct UncheckedIdentity;

impl IdentityPort for UncheckedIdentity {
    fn encrypt(&self, _: &SealedPlace, secret: &str) -> Result<Sealed, ApiFailure> {
        Ok(Sealed { kek: 1, wrapped_key: vec![], content: secret.bytes().rev().collect() })
    }

    fn decrypt(&self, _: &SealedPlace, sealed: &Sealed) -> Result<String, ApiFailure> {
        Ok(sealed.content.iter().rev().copied().map(char::from).collect())
    }

    fn create_oidc_key(&self) -> BoxFuture<'_, Result<OidcKey, ApiFailure>> {
        Box::pin(async {
            let key = tokio::task::spawn_blocking(NewKey::generate).await.expect("no panic").expect("a key");
            Ok(key.stored(samples::sealed()))
        })
    }

    fn check_provider<'a>(
        &'a self,
        _: &'a Slug,
        _: &'a ProviderSpec,
    ) -> BoxFuture<'a, Result<ProviderTest, ApiFailure>> {
        Box::pin(async {
            Ok(ProviderTest {
                can_end_sessions: true,
                client_error: None,
                is_unreachable: false,
                is_secret_untested: false,
            })
        })
    }

    fn check_mail_server<'a>(&'a self, _: &'a MailSpec) -> BoxFuture<'a, Result<(), ApiFailure>> {
        Box::pin(async { Ok(()) })
    }

    fn send_mail<'a>(&'a self, _: &'a str, _: &'a str, _: String) -> BoxFuture<'a, Result<(), ApiFailure>> {
        Box::pin(async { Err(ApiFailure::new(Code::Conflict, "there is no mail server in this test")) })
    }
}
