//! The authorization endpoint: sends a signed-in user back to the application with a code.

use std::time::Duration;

use form_urlencoded::Serializer;
use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState, Timestamp,
    access::{
        oidc::{OidcClient, TokenRefusal},
        principal,
    },
    model::access::{OIDC_CODE_LIFETIME, OidcSessionKey, RedirectAddress, RedirectKind, oidc_issuer},
    values::{OidcSessionId, cut},
};
use pangolin_edge::PageReader;
use pangolin_identity::oidc_tokens::{Code, IdTokenHint, ScopedCode, Signed as _};
use pangolin_languages::tr;
use pangolin_wire::random_bytes;

use super::{
    AUTHORIZE, CONTINUE, DESTINATION_MARK, Issuer,
    authorization_request::{AuthorizationRequest, STATE_MAX, field, uses_former_issuer, wants_form},
    bind_to_session,
    error::{ErrorCode, OAuthError},
    no_endpoint,
};
use crate::{
    accounts::{
        AccountPages, SIGN_IN, SIGN_OUT, message,
        request::{Destination, Login, PageRequest},
        session::with_field,
        unavailable,
    },
    audience::shown_application,
    clock,
    gate::response::{html, see_other},
    templates::{
        account,
        oidc::{Confirmation, form_post},
    },
};

/// Longest `login_hint` that the sign-in page shows: the longest email address.
const LOGIN_HINT_MAX: usize = 254;

/// How a request has arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::accounts) enum Arrival {
    Link,
    /// A form of the application. Browsers add no cookies to it.
    Form,
    /// The user has sent the form of the page that asks for a confirmation.
    Confirmed,
}

/// The client of a request, and the registered address at which it expects the response.
struct Recipient<'a> {
    client: OidcClient<'a>,
    address: RedirectAddress,
    /// The address as the request has written it.
    requested: &'a str,
    state: Option<&'a str>,
    issuer: String,
    /// Whether the browser posts the response, instead of adding it to the address.
    wants_form: bool,
}

impl Recipient<'_> {
    /// Sends the browser to the client. `iss` lets it detect a response of another provider (RFC 9207).
    fn respond(&self, fields: &[(&'static str, &str)]) -> Response<String> {
        let usual =
            self.state.map(|state| ("state", state)).into_iter().chain([("iss", self.issuer.as_str())]);
        let fields = fields.iter().copied().chain(usual).map(|(name, value)| (name, value.to_owned()));
        let fields: Vec<_> = fields.collect();
        if self.wants_form {
            return html(
                StatusCode::OK,
                form_post(self.client.resource.host.as_str(), self.requested, &fields),
            );
        }
        let query = Serializer::new(String::new()).extend_pairs(fields).finish();
        let separator = if self.requested.contains('?') { '&' } else { '?' };
        see_other(&format!("{}{separator}{query}", self.requested), None)
    }

    fn refuse(&self, error: &OAuthError) -> Response<String> {
        self.respond(&[("error", error.code.as_str()), ("error_description", &error.description)])
    }

    /// Returns all fields of a request.
    fn fields(&self, wanted: &AuthorizationRequest) -> Vec<(&'static str, String)> {
        let own =
            [("client_id", self.client.spec.client_id.clone()), ("redirect_uri", self.requested.to_owned())];
        own.into_iter().chain(wanted.fields()).collect()
    }

    fn path(&self, wanted: &AuthorizationRequest) -> String {
        format!("{AUTHORIZE}?{}", Serializer::new(String::new()).extend_pairs(self.fields(wanted)).finish())
    }

    /// Returns the destination with which the sign-in pages name the application, and come back to this request.
    fn destination(&self, wanted: &AuthorizationRequest) -> Destination {
        let host = self.client.resource.host.clone();
        let browser = DESTINATION_MARK.to_owned();
        Destination { host, path: self.path(wanted), browser, again: false, passes_ban: false }
    }
}

/// The page for a request that is not sent back. It helps the person who has set up the application.
fn misconfigured(reason: &str) -> Response<String> {
    let text = format!("{reason} {}", tr!("Ask an administrator to check its settings for OpenID Connect."));
    message(StatusCode::BAD_REQUEST, tr!("This application can't sign you in"), &text)
}

/// What a valid request of a signed-in user needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    SignIn,
    SecondFactor,
    NoAccess,
    /// The user has signed in again, and is still not the one whom the client expects.
    OtherUser,
    Confirmation,
    Code,
}

fn next_step(
    state: &ClusterState,
    to: &Recipient<'_>,
    wanted: &AuthorizationRequest,
    login: &Login,
    now: Timestamp,
) -> Step {
    let session = state.accounts().sessions.get(&(login.user.id, login.id));
    let is_too_old =
        |max_age| session.is_none_or(|own| now.since(own.created) >= Duration::from_secs(max_age));
    if wanted.prompt.wants_sign_in
        || wanted.replaces == Some(login.id)
        || wanted.max_age.is_some_and(is_too_old)
    {
        return Step::SignIn;
    }
    if wanted.subject.as_ref().is_some_and(|subject| *subject != state.oidc_subject(&login.user)) {
        return if wanted.replaces.is_some() { Step::OtherUser } else { Step::SignIn };
    }
    match to.client.check_sign_in(login.user.id, login.id, now) {
        Err(TokenRefusal::SessionEnded | TokenRefusal::SessionExpired) => Step::SignIn,
        Err(TokenRefusal::SecondFactor) => Step::SecondFactor,
        Err(TokenRefusal::NoPermission | TokenRefusal::NoClient | TokenRefusal::Disabled) => Step::NoAccess,
        // Any program on the device can claim such an address (RFC 8252 §8.6).
        Ok(_) if wanted.prompt.wants_confirmation || to.address.kind() != RedirectKind::Web => {
            Step::Confirmation
        }
        Ok(_) => Step::Code,
    }
}

impl AccountPages {
    /// Responds to a request for a code.
    pub(in crate::accounts) async fn authorize(
        &self,
        request: &PageRequest,
        arrival: Arrival,
    ) -> Response<String> {
        // The client, its address or the user's access might have been added at another node just now.
        self.cluster.catch_up(self.cluster.revision()).await;
        let state = self.cluster.effective_state();
        let (Some(issuer), Some(settings)) = (Issuer::of(&state, request), state.settings()) else {
            return no_endpoint();
        };
        let to = match self.recipient(&state, request, &issuer) {
            Ok(to) => to,
            Err(reason) => return misconfigured(&reason),
        };
        let mut wanted = match AuthorizationRequest::read(&request.form, to.client.spec.public_client) {
            Ok(wanted) => wanted,
            // Otherwise anyone could use this endpoint to redirect strangers (RFC 9700 §4.11.2).
            Err(error) if request.login.is_some() || request.form.get("prompt") == "none" => {
                return to.refuse(&error);
            }
            Err(error) => {
                return misconfigured(&tr!("Its request is invalid: {reason}.", reason = error.description));
            }
        };
        let hint = IdTokenHint::read(request.form.get("id_token_hint"), &state.oidc().keys);
        wanted.subject = hint.filter(|hint| hint.is_verified).map(|hint| hint.sub).or(wanted.subject);
        if issuer.is_former || arrival == Arrival::Form {
            wanted.uses_former_issuer |= issuer.is_former;
            return see_other(&request.address_at(&settings.control_host, &to.path(&wanted)), None);
        }
        match &request.login {
            Some(login) => {
                let step = match next_step(&state, &to, &wanted, login, clock::now()) {
                    Step::Confirmation if arrival == Arrival::Confirmed => Step::Code,
                    step => step,
                };
                self.take_step(request, login, &to, &wanted, step)
            }
            None if wanted.prompt.is_silent => {
                to.refuse(&ErrorCode::LoginRequired.because("nobody is signed in"))
            }
            None => go_to_sign_in(request, &to, &wanted),
        }
    }

    /// Finds the client and its address. The error is a sentence for a page, because no address is safe.
    fn recipient<'a>(
        &self,
        state: &'a ClusterState,
        request: &'a PageRequest,
        issuer: &Issuer,
    ) -> Result<Recipient<'a>, String> {
        let client = state.oidc_client_called(request.form.get("client_id"));
        let client = client.ok_or(tr!("Its client ID is unknown."))?;
        if !client.resource.enabled {
            return Err(tr!("This application is disabled.").to_owned());
        }
        let requested =
            field(&request.form, "redirect_uri").ok_or(tr!("It has sent no redirect address."))?;
        let Some(address) = client.spec.redirect(requested) else {
            let requested = cut(requested, 200);
            let reason =
                format!("{} has not registered the redirect address {requested}", client.resource.host);
            let topic = (client.resource.id, AUTHORIZE);
            self.records.sign_in_refused(topic, &client.spec.client_id, request.peer, &reason);
            return Err(tr!("The redirect address {address} is not registered for it.", address = requested));
        };
        if client.is_of_other_org(&address) {
            return Err(tr!(
                "The redirect address {address} belongs to another organisation.",
                address = requested
            ));
        }
        let wants_form = wants_form(&request.form);
        if wants_form && address.kind() == RedirectKind::App {
            let reason = "it has asked for response_mode=form_post, but an app can't receive a form";
            return Err(tr!("Its request is invalid: {reason}.", reason));
        }
        let former = state.setup().former_control_host().filter(|_| uses_former_issuer(&request.form));
        let issuer = former.map_or_else(|| issuer.url.clone(), |host| oidc_issuer(host, request.port()));
        let state = field(&request.form, "state").filter(|state| state.len() <= STATE_MAX);
        Ok(Recipient { client, address, requested, state, issuer, wants_form })
    }

    fn take_step(
        &self,
        request: &PageRequest,
        login: &Login,
        to: &Recipient<'_>,
        wanted: &AuthorizationRequest,
        step: Step,
    ) -> Response<String> {
        let resource = to.client.resource;
        let email = &login.user.email;
        if step == Step::NoAccess {
            let reason = format!("no access to {} with OpenID Connect", resource.host);
            self.records.sign_in_refused((resource.id, login.user.id), email, request.peer, &reason);
        }
        let state = self.cluster.effective_state();
        let shown_to = |reader| shown_application(&state, resource.id, &resource.host, reader);
        let destination = to.destination(wanted);
        let sign_out_fields = Destination::fields(Some(&destination));
        match (step, wanted.prompt.is_silent) {
            (Step::Code, _) => self.issue_code(request, login, to, wanted),
            (Step::OtherUser, _) | (Step::SignIn, true) => {
                to.refuse(&ErrorCode::LoginRequired.because("the expected user must sign in again"))
            }
            (Step::SecondFactor | Step::Confirmation, true) => {
                to.refuse(&ErrorCode::InteractionRequired.because("the user must confirm this sign-in"))
            }
            (Step::NoAccess, true) => to.refuse(&ErrorCode::AccessDenied.because(TokenRefusal::NoPermission)),
            (Step::SignIn, false) => go_to_sign_in(request, to, wanted),
            (Step::SecondFactor, false) => self.ask_second_factor(request, login, Some(&destination)),
            (Step::NoAccess, false) => {
                self.log_no_access(&state, request, login, resource);
                let page =
                    account::no_access(shown_to(PageReader::Stranger), email, SIGN_OUT, &sign_out_fields);
                html(StatusCode::FORBIDDEN, page)
            }
            (Step::Confirmation, false) => {
                let page = Confirmation {
                    application: shown_to(PageReader::Authorised),
                    email,
                    program: (to.address.kind() != RedirectKind::Web).then_some(to.requested),
                    action: CONTINUE,
                    fields: &to.fields(wanted),
                    sign_out: SIGN_OUT,
                    sign_out_fields: &sign_out_fields,
                };
                html(StatusCode::OK, page.page())
            }
        }
    }

    fn issue_code(
        &self,
        request: &PageRequest,
        login: &Login,
        to: &Recipient<'_>,
        wanted: &AuthorizationRequest,
    ) -> Response<String> {
        let resource = to.client.resource.id;
        let id = bind_to_session(OidcSessionId(random_bytes()), login.id);
        let code = Code {
            key: OidcSessionKey { user: login.user.id, resource, id },
            session: login.id,
            client_id: to.client.spec.client_id.clone(),
            redirect: principal::digest(to.requested),
            challenge: wanted.challenge.clone(),
            nonce: wanted.nonce.clone(),
            revision: self.cluster.revision(),
            until: self.cluster.log_time() + OIDC_CODE_LIFETIME,
        };
        let code = ScopedCode { code, scopes: Some(wanted.scopes) };
        let keys = self.oidc.keys.now();
        let Some(code) = keys.first().and_then(|key| code.write(key)) else {
            return unavailable();
        };
        self.log_oidc_sign_in(request, login, resource);
        to.respond(&[("code", &code)])
    }
}

/// Sends the browser to the sign-in page, from which it comes back with a new session.
fn go_to_sign_in(
    request: &PageRequest,
    to: &Recipient<'_>,
    wanted: &AuthorizationRequest,
) -> Response<String> {
    let current = request.login.as_ref().map(|login| login.id);
    let again = wanted.prompt.wants_sign_in || wanted.max_age.is_some();
    let destination = Destination { again, ..to.destination(&wanted.after_sign_in(current)) };
    let mut path = Destination::keep(Some(&destination), SIGN_IN);
    if current.is_some() {
        path = with_field(&path, "fresh", "1");
    }
    if let Some(hint) = field(&request.form, "login_hint").filter(|hint| hint.len() <= LOGIN_HINT_MAX) {
        path =
            with_field(&path, "email", &form_urlencoded::byte_serialize(hint.as_bytes()).collect::<String>());
    }
    see_other(&request.address(&path), None)
}
