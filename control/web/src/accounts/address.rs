//! Lets a person whom an organisation has invited confirm their address by mail.
//!
//! The organisation has seen the invitation, so someone else might use the account. A link that is opened in a session of the account
//! shows that its user also owns the address. Only then do applications keep recognising the person.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use http::{Response, StatusCode};
use pangolin_core::{
    Body, ClusterState, UserId,
    access::oidc::application_sessions,
    model::{access::PeopleChange, record::User},
    state::members::VERIFY_PREFIX,
    values::listed,
};
use pangolin_identity::{mail::Mail, password::LENGTH_MIN};
use pangolin_languages::{
    mails::{self, MailText},
    tr, with_language,
};
use tracing::warn;

use super::{
    AccountPages, ChangeFailure, SIGN_IN, new_request,
    request::{Destination, Login, PageRequest},
    sentences::sentence,
    settings::Failure,
    unavailable,
};
use crate::{
    audience::mail_language,
    gate::{failures::Protected, response::html},
    mail,
    templates::setup::ConfirmAddress,
};

/// How long the page waits for the mail server.
const SEND_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns whether a user's address is unconfirmed, and the cluster can send a link to it.
pub(super) fn can_confirm(state: &ClusterState, user: UserId) -> bool {
    state.sign_in_methods().mail.is_some()
        && state.user_spec(user).is_some_and(|spec| spec.only_org.is_some())
}

impl AccountPages {
    /// Sends the link. The message has no text that an organisation can choose, such as the name.
    pub(super) async fn mail_confirmation(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let state = self.cluster.effective_state();
        let user = &login.user;
        if !can_confirm(&state, user.id) {
            return Err(Failure::text(tr!(
                "Your address is already confirmed, or the cluster can't send mail."
            )));
        }
        // The link replaces all credentials.
        self.need_proof(login)?;
        if self.passwords.count_mail(Protected::ResetLinks, request.peer).is_err() {
            return Err(Failure::text(tr!(
                "Your network has asked for too many links. Try again in 15 minutes."
            )));
        }
        if !self.mailed.admit(Instant::now(), user.id) {
            return Err(Failure::text(tr!(
                "You have just asked for a link. If it does not arrive, try again in 5 minutes."
            )));
        }
        let address = self.create_link(&state, user.id, VERIFY_PREFIX, "asked to confirm the address").await;
        let address = address.map_err(|_| Failure::Unavailable)?;
        let language = mail_language(&state, user.memberships.keys());
        let MailText { subject, text } = with_language(language, || mails::address_confirmation(&address));
        let mail = Mail { to: &user.email, subject: &subject, text };
        if let Err(error) = mail::send_once(&state, &self.keys.now(), &self.health, &mail, SEND_TIMEOUT).await
        {
            warn!(%error, "failed to send a link that confirms an address");
            return Err(Failure::text(tr!(
                "The link could not be sent. Try again in 5 minutes, or ask an administrator."
            )));
        }
        Ok(tr!("A link was sent to your address. Open it in this browser within an hour."))
    }

    /// Shows the form of a valid link, or confirms the address.
    pub(super) async fn confirm_address(
        &self,
        request: &PageRequest,
        link: String,
        user: &User,
        is_post: bool,
    ) -> Response<String> {
        let session = request.login.as_ref().filter(|login| login.user.id == user.id).map(|login| login.id);
        let state = self.cluster.effective_state();
        let sessions = application_sessions(&state, user.id);
        let remaining: BTreeSet<&str> =
            sessions.iter().filter(|own| !own.gets_logout).map(|own| own.host.as_str()).collect();
        let remaining = listed(remaining);
        let destination = Destination::dashboard(&state, &request.path);
        let sign_in = Destination::keep(destination.as_ref(), SIGN_IN) + "&fresh=1";
        let form = |error: Option<&str>| {
            let page = ConfirmAddress {
                email: &user.email,
                sign_in: session.is_none().then_some(&sign_in),
                remaining: remaining.as_deref(),
                action: &request.path,
                password_min: LENGTH_MIN,
                error,
            };
            html(if error.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK }, page.page())
        };
        if !is_post {
            return form(None);
        }
        // The session can have ended while the form was open, and the person has not agreed to become a new one.
        if session.is_none() && request.form.find("new").is_none() {
            return form(Some(tr!("You are no longer signed in.")));
        }
        let password = match self.hash_new_password(request).await {
            Ok(hash) => hash,
            Err(failure) => return failure.show(|error| form(Some(error))),
        };
        let body = Body::People(Box::new(PeopleChange::AddressConfirmed { link, password, session }));
        match self.commit(Some(user.id), "confirmed the address", Some(new_request()), body).await {
            Ok((revision, _)) => self.after_password(request, user.id, revision, None).await,
            Err(ChangeFailure::Refused(refusal)) => form(Some(&sentence(&refusal))),
            Err(ChangeFailure::Unavailable) => unavailable(),
        }
    }
}
