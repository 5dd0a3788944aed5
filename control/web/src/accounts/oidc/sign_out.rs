//! The endpoint at which an application signs a user out of the cluster, and so out of the applications in this browser.

use form_urlencoded::Serializer;
use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState, UserId,
    model::access::{AccountChange, REDIRECT_ADDRESS_MAX, Session},
    values::{OidcSessionId, SessionId},
};
use pangolin_identity::oidc_tokens::IdTokenHint;
use pangolin_languages::tr;

use super::{
    CONFIRM_LOGOUT, Issuer, LOGOUT,
    authorization_request::{STATE_MAX, field},
    authorize::Arrival,
    bind_to_session, no_endpoint,
};
use crate::{
    accounts::{
        AccountPages, SIGN_IN, message,
        request::PageRequest,
        session::{SIGNED_OUT, applications_without_logout, cannot_sign_out, with_field},
    },
    cookies,
    form::Form,
    gate::response::{html, see_other},
    templates::account,
};

/// Maximum length of `id_token_hint`, in bytes. It must fit into an address.
const HINT_MAX: usize = 12 * 1024;
/// The fields of a request, and their limits.
const FIELDS: [(&str, usize); 4] = [
    ("id_token_hint", HINT_MAX),
    ("client_id", 100),
    ("post_logout_redirect_uri", REDIRECT_ADDRESS_MAX),
    ("state", STATE_MAX),
];

/// Returns the fields that the next step needs, or the sentence for one that is too long.
fn kept_fields(form: &Form) -> Result<Vec<(&'static str, String)>, String> {
    let sent = FIELDS.into_iter().filter_map(|(name, limit)| Some((name, limit, field(form, name)?)));
    sent.map(|(name, limit, value)| match value.len() <= limit {
        true => Ok((name, value.to_owned())),
        false => Err(tr!("The parameter {name} is longer than {limit} bytes, the limit.", name, limit)),
    })
    .collect()
}

/// Returns the registered address at which the application expects the browser.
fn return_address(state: &ClusterState, form: &Form, hint: Option<&IdTokenHint>) -> Option<String> {
    let client_id = field(form, "client_id").or(hint.map(|hint| hint.aud.as_str()))?;
    let client =
        state.oidc_client_called(client_id).filter(|_| hint.is_none_or(|hint| hint.aud == client_id))?;
    let address = field(form, "post_logout_redirect_uri")?;
    client.spec.logout_redirect(address)?;
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    Some(
        field(form, "state")
            .map_or_else(|| address.to_owned(), |own| with_field(address, "state", &encode(own))),
    )
}

/// Returns the session at the cluster for which a verified ID token was issued, while that lasts.
fn hinted_session(state: &ClusterState, hint: &IdTokenHint) -> Option<(UserId, SessionId)> {
    let id = hint.sid.parse().ok().filter(|_| hint.is_verified)?;
    let (key, known) = state.oidc().sessions.iter().find(|(key, _)| key.id == id)?;
    Some((key.user, known.session))
}

/// Returns whether a verified ID token was issued for a session. This needs no record, because some applications revoke their
/// tokens before they sign out, such as `mod_auth_openidc`.
fn was_issued_for(hint: &IdTokenHint, session: SessionId) -> bool {
    hint.is_verified && hint.sid.parse::<OidcSessionId>().is_ok_and(|id| bind_to_session(id, session) == id)
}

impl AccountPages {
    /// Responds to the request of an application to sign out. Any page can link to this one, so the user must confirm it,
    /// unless the application shows an ID token of this session.
    pub(in crate::accounts) async fn oidc_sign_out(
        &self,
        request: &PageRequest,
        arrival: Arrival,
    ) -> Response<String> {
        // Another node might have issued the ID token just now.
        self.cluster.catch_up(self.cluster.revision()).await;
        let state = self.cluster.effective_state();
        let (Some(issuer), Some(settings)) = (Issuer::of(&state, request), state.settings()) else {
            return no_endpoint();
        };
        let fields = match kept_fields(&request.form) {
            Ok(fields) => fields,
            Err(text) => {
                return message(StatusCode::BAD_REQUEST, tr!("This application can't sign you out"), &text);
            }
        };
        if issuer.is_former || arrival == Arrival::Form {
            let path = format!("{LOGOUT}?{}", Serializer::new(String::new()).extend_pairs(&fields).finish());
            return see_other(&request.address_at(&settings.control_host, &path), None);
        }
        let hint = IdTokenHint::read(request.form.get("id_token_hint"), &state.oidc().keys);
        let hinted = hint.as_ref().and_then(|hint| hinted_session(&state, hint));
        let mut sessions = self.sessions_to_end(request);
        let own = self.session_of_browser(request);
        if let Some((user, id)) = own
            && hinted != own
            && !hint.as_ref().is_some_and(|hint| was_issued_for(hint, id))
            && arrival != Arrival::Confirmed
        {
            let email = state.users().get(&user).map_or("", |user| &user.email);
            let remaining = applications_without_logout(&state, &sessions);
            return html(StatusCode::OK, account::sign_out(email, &remaining, CONFIRM_LOGOUT, &fields));
        }
        // No browser has a cookie for a session from before a change of the control host.
        let has_no_cookie = |key: &(UserId, SessionId)| {
            state
                .accounts()
                .sessions
                .get(key)
                .is_some_and(|session| session.secret == Session::WITHOUT_COOKIE)
        };
        let earlier = hinted.filter(|key| has_no_cookie(key) && !sessions.contains(key));
        sessions.extend(earlier);
        let mut revision = state.revision();
        for (user, id) in sessions {
            match self
                .change(Some(user), "signed out", AccountChange::SessionsEnded { user, id: Some(id) })
                .await
            {
                Ok(ended) => revision = ended,
                Err(_) => return cannot_sign_out(),
            }
        }
        let own_page = || request.address(&with_field(SIGN_IN, SIGNED_OUT, &revision.to_string()));
        let next = return_address(&state, &request.form, hint.as_ref()).unwrap_or_else(own_page);
        // A request without the cookie might come from a frame, while the browser has one.
        let cookie = own.map(|_| cookies::write(cookies::LOGIN, "", Some(0)));
        see_other(&next, cookie.as_deref())
    }
}
