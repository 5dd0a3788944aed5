//! The second factor in a form of the dashboard. It replaces a recent sign-in, and does not extend the session.
//!
//! Only the node that has checked it remembers it. Another node asks again.

use std::{collections::HashMap, net::IpAddr};

use pangolin_core::{
    Body, InvalidValue, Refusal, Timestamp, UserId, model::access::PeopleChange,
    state::credential_list::RECENT_SIGN_IN, values::SessionId,
};
use parking_lot::Mutex;

use super::{
    AccountPages, ChangeFailure, request::PageRequest, sentences::sentence, settings::Failure,
    sign_in::control_host,
};
use crate::{clock, form::Form};

/// Until when each session is confirmed.
pub(super) type Confirmations = Mutex<HashMap<(UserId, SessionId), Timestamp>>;

/// Why a session was not confirmed. The text is a sentence for the user.
#[derive(Debug, thiserror::Error)]
pub enum ConfirmationError {
    /// The user has no second factor that can confirm a session.
    #[error("Sign in again.")]
    NoFactor,
    /// The code is wrong or used, or there were too many attempts.
    #[error(transparent)]
    Code(InvalidValue),
    /// The signature of the passkey is not valid for this user.
    #[error("This passkey was not accepted. Try again.")]
    Passkey,
    /// The cluster refused to record the use of the factor.
    #[error("{}", sentence(.0))]
    Refused(Refusal),
    /// Too many attempts are waiting at this node.
    #[error("This server is busy. Try again in a few seconds.")]
    Busy,
    /// The use of the factor can't be recorded now.
    #[error("The cluster has no leader. Try again.")]
    NoLeader,
}

/// The second factors of a user.
pub struct Factors {
    /// Whether there is an authenticator app.
    pub has_codes: bool,
    /// The challenge, if there is a passkey.
    pub challenge: Option<String>,
}

impl AccountPages {
    /// Returns how a user can confirm a session. `None`: only by signing in again.
    pub fn factors(&self, user: UserId) -> Option<Factors> {
        let state = self.cluster.effective_state();
        let mut passkeys = state.sign_in_methods().passkeys.iter();
        let has_passkey = passkeys
            .any(|(id, key)| key.user == user && state.setup().passkey_host(id) == control_host(&state));
        let has_codes = state.authentication().has_authenticator(user);
        let challenge = self.challenge(user).filter(|_| has_passkey);
        (has_codes || challenge.is_some()).then_some(Factors { has_codes, challenge })
    }

    /// Returns whether a session was confirmed recently.
    pub fn is_confirmed(&self, user: UserId, session: SessionId) -> bool {
        self.confirmations.lock().get(&(user, session)).is_some_and(|until| *until > clock::now())
    }

    /// Checks the field `code` of a form, or the signature of a passkey.
    ///
    /// # Errors
    /// The factor is not accepted, or its use can't be stored.
    pub async fn confirm_session(
        &self,
        user: UserId,
        session: SessionId,
        form: Form,
        authority: String,
        peer: IpAddr,
    ) -> Result<(), ConfirmationError> {
        let state = self.cluster.effective_state();
        let request = PageRequest::of_form(form, authority, peer);
        self.factors(user).ok_or(ConfirmationError::NoFactor)?;
        let (factor, proved) = if request.form.find("code").is_some() {
            let factor =
                self.second_factor(&state, user, &request).await.map_err(|failure| match failure {
                    Failure::Text(error) => ConfirmationError::Code(InvalidValue::new(error)),
                    Failure::Busy => ConfirmationError::Busy,
                    Failure::Unavailable => ConfirmationError::NoLeader,
                })?;
            (factor, state.revision())
        } else {
            let signed = self.verify_passkey(&request).filter(|(owner, ..)| *owner == user);
            let signed = signed
                .and_then(|(_, challenge, factor)| Some((factor, self.answered(&challenge, user)?.revision)));
            signed.ok_or(ConfirmationError::Passkey)?
        };
        let body = Body::People(Box::new(PeopleChange::FactorUsed(user, session, factor)));
        self.commit_proved(user, proved, "confirmed a session", None, body).await.map_err(|failure| {
            match failure {
                ChangeFailure::Refused(refusal) => ConfirmationError::Refused(refusal),
                ChangeFailure::Unavailable => ConfirmationError::NoLeader,
            }
        })?;
        let mut confirmations = self.confirmations.lock();
        let now = clock::now();
        confirmations.retain(|_, until| *until > now);
        confirmations.insert((user, session), now + RECENT_SIGN_IN);
        Ok(())
    }
}
