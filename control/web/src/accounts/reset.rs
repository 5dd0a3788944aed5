//! Sends people who forgot their password a link for a new one.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use http::{Response, StatusCode};
use pangolin_core::{
    Body, ClusterState, Timestamp, UserId,
    model::access::{AccountChange, AccountLink, read_access_key},
    state::members::{RESET_PREFIX, VERIFY_PREFIX},
};
use pangolin_host::task;
use pangolin_identity::mail::Mail;
use pangolin_languages::{
    Language, in_language,
    mails::{self, MailText},
    tr, with_language,
};
use pangolin_wire::{random_id, random_secret};
use parking_lot::Mutex;
use tracing::warn;

use super::{AccountPages, RESET, SET_PASSWORD, message, request::PageRequest};
use crate::{
    audience::mail_language,
    clock,
    gate::{
        failures::Protected,
        response::{html, retry_after},
    },
    mail,
    templates::{account::ResetPassword, minute},
};

/// Shortest time between two messages for an account, so that nobody gets many.
const MAILED_AGAIN: Duration = Duration::from_secs(5 * 60);
/// Lifetime of a link.
const LINK_LIFETIME: Duration = Duration::from_secs(3600);

/// The users who got a message recently, with the time.
#[derive(Default)]
pub(super) struct Mailed(Mutex<HashMap<UserId, Instant>>);

impl Mailed {
    /// Returns whether a user can get a message now, and then starts the pause.
    pub(super) fn admit(&self, now: Instant, user: UserId) -> bool {
        let mut mailed = self.0.lock();
        mailed.retain(|_, at| now.saturating_duration_since(*at) < MAILED_AGAIN);
        !mailed.contains_key(&user) && mailed.insert(user, now).is_none()
    }
}

/// Returns the end of the user's unused invitation.
fn invited_until(state: &ClusterState, user: UserId) -> Option<Timestamp> {
    let links = state.accounts().links.iter();
    let is_invitation = |id: &str| !id.starts_with(RESET_PREFIX) && !id.starts_with(VERIFY_PREFIX);
    let invitations = links.filter(|(id, link)| link.user == Some(user) && is_invitation(id));
    invitations.map(|(_, link)| link.until).find(|until| *until > clock::now())
}

impl AccountPages {
    /// Asks for the email address, or sends the link.
    pub(super) fn reset(self: &Arc<Self>, request: &PageRequest, is_post: bool) -> Response<String> {
        if !is_post {
            return html(StatusCode::OK, ResetPassword { action: RESET }.page());
        }
        if let Err(wait) = self.passwords.count_mail(Protected::ResetLinks, request.peer) {
            let text = tr!("Your network has asked for too many links. Try again in 15 minutes.");
            return retry_after(message(StatusCode::TOO_MANY_REQUESTS, tr!("No link was sent"), text), wait);
        }
        // Neither the page nor its delay must reveal which addresses have an account.
        let pages = Arc::clone(self);
        let email = request.form.get("email").to_owned();
        let language = Language::current();
        task::spawn(async move {
            if let Err(reason) = in_language(language, pages.mail_link(&email)).await {
                warn!(reason, "failed to send a link for a new password");
            }
        });
        let text = tr!(
            "If there is an account with this address that can have a password, a link was sent to it. It works once, within an hour."
        );
        message(StatusCode::OK, tr!("Check your mail"), text)
    }

    async fn mail_link(&self, email: &str) -> Result<(), String> {
        let state = self.cluster.effective_state();
        let found = state.user_with_email(email).zip(state.sign_in_methods().mail.as_ref());
        let Some((user, _)) = found.filter(|(user, _)| {
            state.allows_reset_by_mail(user.id) && self.mailed.admit(Instant::now(), user.id)
        }) else {
            return Ok(());
        };
        // A user has only one link, so a new one would let anyone end an invitation.
        let invited_until = invited_until(&state, user.id);
        let language = mail_language(&state, user.memberships.keys());
        let MailText { subject, text } = match invited_until {
            Some(until) => with_language(language, || mails::invitation_reminder(&user.name, &minute(until))),
            None => {
                let address =
                    self.create_link(&state, user.id, RESET_PREFIX, "asked for a new password").await?;
                with_language(language, || mails::new_password(&user.name, &address))
            }
        };
        let mail = Mail { to: &user.email, subject: &subject, text };
        mail::send(&state, &self.keys.now(), &self.health, &mail).await.map_err(|error| error.to_string())
    }

    /// Creates a link, and returns its address. No part of the address comes from the request, which anyone can send.
    pub(super) async fn create_link(
        &self,
        state: &ClusterState,
        user: UserId,
        prefix: &str,
        reason: &str,
    ) -> Result<String, &'static str> {
        let found = state.settings().zip(state.nodes().get(&self.cluster.status().node));
        let (settings, node) = found.ok_or("this node is not a member of a cluster")?;
        let text = format!("{prefix}{}.{}", &random_id()[prefix.len()..], random_secret());
        let (id, secret) = read_access_key(&text).ok_or("invalid secret")?;
        let until = self.cluster.corrected_clock() + LINK_LIFETIME;
        let link = AccountLink { user: Some(user), secret, until };
        let body = Body::Account(Box::new(AccountChange::LinkCreated { id: id.to_owned(), link }));
        // Without a request ID: the cluster remembers a limited number, and those of operators must not be displaced.
        let created = self.commit(None, reason, None, body).await;
        created.map_err(|_| "the link was not created")?;
        let port = match node.spec.https_port {
            443 => String::new(),
            port => format!(":{port}"),
        };
        Ok(format!("https://{}{port}{SET_PASSWORD}{text}", settings.control_host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_to_others_do_not_end_the_pause() {
        let mailed = Mailed::default();
        let now = Instant::now();
        assert!((0..1000).all(|user| mailed.admit(now, UserId(user))));
        assert!(!mailed.admit(now + MAILED_AGAIN / 2, UserId(0)));
        assert!(mailed.admit(now + MAILED_AGAIN, UserId(0)));
    }
}
