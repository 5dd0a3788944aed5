//! Authenticates the client of a request to the token and revocation endpoints.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use pangolin_core::{ClusterState, access::oidc::OidcClient};

use super::{
    TOKEN,
    authorization_request::{check_unique_fields, field},
    error::{ErrorCode, OAuthError},
};
use crate::{
    accounts::{AccountPages, request::PageRequest},
    form::Form,
};

/// The ID and the secret that a client has sent. A public client has no secret.
#[derive(PartialEq, Eq)]
pub(super) struct ClientCredentials {
    id: String,
    secret: String,
}

/// Returns the credentials in an `Authorization` field, if it has this scheme.
pub(super) fn with_scheme<'a>(authorization: &'a str, scheme: &str) -> Option<&'a str> {
    let (own, credentials) = authorization.split_once(' ')?;
    own.eq_ignore_ascii_case(scheme).then(|| credentials.trim())
}

impl ClientCredentials {
    /// Reads them from the field `Authorization` or from the form. Some clients use both, which must agree.
    pub(super) fn read(authorization: &str, form: &Form) -> Result<Self, OAuthError> {
        let id = field(form, "client_id");
        let secret = field(form, "client_secret");
        let Some(encoded) = with_scheme(authorization, "Basic") else {
            let id = id.ok_or_else(|| ErrorCode::InvalidClient.because("the client ID is missing"))?;
            return Ok(Self { id: id.to_owned(), secret: secret.unwrap_or_default().to_owned() });
        };
        let basic = Self::of_basic(encoded);
        let basic =
            basic.ok_or_else(|| ErrorCode::InvalidClient.because("the Basic credentials are malformed"))?;
        match id.is_none_or(|id| id == basic.id) && secret.is_none_or(|secret| secret == basic.secret) {
            true => Ok(basic),
            false => {
                Err(ErrorCode::InvalidRequest.because("the request has two different client IDs or secrets"))
            }
        }
    }

    /// Clients encode both parts like the values of a form (RFC 6749 §2.3.1), some even the hyphen.
    fn of_basic(encoded: &str) -> Option<Self> {
        let text = String::from_utf8(BASE64_STANDARD.decode(encoded).ok()?).ok()?;
        let decode =
            |part: &str| Form::read(format!("a={}", part.replace('&', "%26")).as_bytes()).get("a").to_owned();
        text.split_once(':').map(|(id, secret)| Self { id: decode(id), secret: decode(secret) })
    }
}

impl AccountPages {
    pub(super) fn authenticate_client<'a>(
        &self,
        state: &'a ClusterState,
        request: &PageRequest,
    ) -> Result<OidcClient<'a>, OAuthError> {
        check_unique_fields(&request.form)?;
        let sent = ClientCredentials::read(&request.authorization, &request.form)?;
        let client = state.oidc_client_called(&sent.id);
        let client = client.ok_or_else(|| ErrorCode::InvalidClient.because("the client ID is unknown"))?;
        if client.spec.accepts_secret(&sent.secret) {
            return Ok(client);
        }
        let fault = match (&client.spec.secret, sent.secret.is_empty()) {
            (None, _) => "the client has no secret yet: an administrator must create one",
            (Some(_), true) => "the client secret is missing",
            (Some(_), false) => "the client secret is wrong",
        };
        let reason = format!("OpenID Connect of {}: {fault}", client.resource.host);
        self.records.sign_in_refused(
            (client.resource.id, TOKEN),
            &client.spec.client_id,
            request.peer,
            &reason,
        );
        Err(ErrorCode::InvalidClient.because(fault))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_come_from_the_header_or_the_form() {
        for (basic, form, expected) in [
            (Some("home-1:s"), "", Ok("home-1 s")),
            (Some("home%2D1:s"), "client_id=home-1&client_secret=s", Ok("home-1 s")),
            (Some("home-1:"), "", Ok("home-1 ")),
            (Some("home-1:s&t"), "", Ok("home-1 s&t")),
            (None, "client_id=home-1&client_secret=s", Ok("home-1 s")),
            (None, "client_id=home-1", Ok("home-1 ")),
            (Some("home-1:s"), "client_id=home-2", Err(ErrorCode::InvalidRequest)),
            (Some("home-1"), "", Err(ErrorCode::InvalidClient)),
            (None, "client_secret=s", Err(ErrorCode::InvalidClient)),
        ] {
            let header =
                basic.map(|basic| format!("basic {}", BASE64_STANDARD.encode(basic))).unwrap_or_default();
            let found = ClientCredentials::read(&header, &Form::read(form.as_bytes()));
            let found = found.map(|sent| format!("{} {}", sent.id, sent.secret)).map_err(|error| error.code);
            assert_eq!(found, expected.map(str::to_owned), "{basic:?} {form}");
        }
    }
}
