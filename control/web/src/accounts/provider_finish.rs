//! The end of a sign-in at an identity provider: opens a session, or links the account at the provider to a user.

use http::{Response, StatusCode};
use pangolin_core::{
    Body, Object, Refusal, Revision, Slug, UserId,
    model::{
        ProviderSpec,
        access::{AccountRefusal, Confirmation, PeopleChange, SecondFactor},
        observation::SignInService,
    },
    values::SessionId,
};
use pangolin_identity::oidc::{Answer, Attempt, ClaimProblem, OidcClient, OidcError};
use pangolin_languages::tr;

use super::{
    ACCOUNT, AccountPages, ChangeFailure, message,
    provider::RETURN,
    request::{Destination, PageRequest},
    sentences::sentence,
    session::{ATTEMPTS, new_id},
    unavailable,
};
use crate::{clock, gate::response::see_other, providers, seal};

/// What happens after the provider has confirmed a person.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// A session is opened.
    SignIn(Option<&'a Destination>),
    /// The account at the provider is linked to this user, unless the user's credentials have changed after the revision.
    Link(UserId, Revision),
}

fn confirmation(id: &Slug, provider: &ProviderSpec, answer: &Answer) -> Result<Confirmation, ClaimProblem> {
    let claims = &answer.claims;
    Ok(Confirmation {
        provider: id.clone(),
        subject: claims.subject().to_owned(),
        email: providers::address(provider, claims).ok(),
        name: claims.name().unwrap_or_default().to_owned(),
        roles: providers::roles(provider, claims)?,
        id: new_id(),
        session: claims.session().map(str::to_owned),
    })
}

/// Returns what an administrator can do about a refused sign-in, for the events.
fn remedy(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Account(AccountRefusal::NoAccount(_)) => {
            "; run `user create`, or `provider set --create-accounts`"
        }
        Refusal::Account(AccountRefusal::OtherDomain { .. }) => {
            "; add the domain with `provider set --domain`"
        }
        Refusal::Account(AccountRefusal::OtherSubject(_)) => {
            "; see `user update --email` and `user credential remove`"
        }
        _ => "",
    }
}

impl AccountPages {
    /// Returns the signed-in user, if the session can add a credential.
    pub(super) fn user_who_can_link(&self, request: &PageRequest) -> Option<UserId> {
        let state = self.cluster.effective_state();
        let login = request.login.as_ref()?;
        let session = state.accounts().sessions.get(&(login.user.id, login.id))?;
        let is_proved = state.missing_proof(login.user.id, session, clock::now()).is_none();
        is_proved.then_some(login.user.id)
    }

    /// Returns the page for an attempt that has failed.
    pub(super) fn provider_failure(
        &self,
        request: &PageRequest,
        purpose: Purpose<'_>,
        text: &str,
    ) -> Response<String> {
        match purpose {
            Purpose::SignIn(destination) => self.ask_password(request, destination, Some(text)),
            Purpose::Link(..) => message(StatusCode::CONFLICT, tr!("The account was not linked"), text),
        }
    }

    /// Exchanges the code that the browser has brought, and uses the answer.
    pub(super) async fn finish_at_provider(
        &self,
        request: &PageRequest,
        id: &Slug,
        provider: &ProviderSpec,
        client: &OidcClient,
        attempt: &Attempt,
        purpose: Purpose<'_>,
    ) -> Response<String> {
        let refuse = |topic: &str, user: &str, reason: &str, text: &str| {
            self.records.sign_in_refused((id, topic), user, request.peer, &format!("{id}: {reason}"));
            self.provider_failure(request, purpose, text)
        };
        let error = request.form.get("error");
        if !error.is_empty() {
            let reason =
                format!("it has returned the error {error} {}", request.form.get("error_description"));
            self.providers.warn(id, "an identity provider has refused a sign-in", &reason);
            return refuse(
                "error",
                "a visitor",
                reason.trim(),
                &tr!("{name} did not sign you in.", name = provider.name),
            );
        }
        let redirect = request.address(&format!("{RETURN}{id}"));
        let answer = client.finish(attempt, &redirect, request.form.get("code").to_owned()).await;
        // Anyone can cause other errors, with an invented code.
        if matches!(answer, Ok(_) | Err(OidcError::Client(_) | OidcError::Unreachable(_))) {
            self.health.record(SignInService::Tokens(id.clone()), &answer);
        }
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => {
                self.providers.warn(id, "a sign-in at an identity provider has failed", &error.to_string());
                let text = tr!("Signing in with {name} has failed. Try again.", name = provider.name);
                return refuse("code", "a visitor", &error.to_string(), &text);
            }
        };
        let claims = &answer.claims;
        let gap = answer.gap.as_ref().map(|gap| format!(" ({gap})")).unwrap_or_default();
        let refuse_user = |reason: &str, text: &str| refuse(claims.subject(), claims.label(), reason, text);
        let confirmation = match confirmation(id, provider, &answer) {
            Ok(confirmation) => confirmation,
            Err(problem) => {
                return refuse_user(&problem.to_string(), &tr!("Not possible: {problem}.", problem));
            }
        };
        let confirmed = match purpose {
            Purpose::SignIn(_) => self.confirm(confirmation, answer.refresh_token.as_deref()).await,
            Purpose::Link(user, proved) => self.link(confirmation, user, proved).await,
        };
        let (user, session) = match confirmed {
            Ok(opened) => opened,
            Err(ChangeFailure::Refused(refusal)) => {
                let problem =
                    providers::address(provider, claims).err().map(|problem| format!("; {problem}"));
                let reason = format!("{refusal}{}{}{gap}", remedy(&refusal), problem.unwrap_or_default());
                return refuse_user(&reason, &sentence(&refusal));
            }
            Err(ChangeFailure::Unavailable) => return unavailable(),
        };
        self.store_name_parts(user, claims).await;
        let Purpose::SignIn(destination) = purpose else { return see_other(&request.address(ACCOUNT), None) };
        let missing = Vec::from_iter(providers::missing_claims(provider, claims)).join(", ");
        if !missing.is_empty() {
            let how = format!(
                "at {id} without the claim {missing}, so without its roles: if the user has any, let the provider send the \
                 claim, or add its scope with --scope{gap}"
            );
            self.records.signed_in(claims.label(), request.peer, &how);
        }
        let second_factor =
            (provider.second_factor || claims.has_second_factor()).then_some(SecondFactor::Provider);
        self.after_first_factor(request, user, session, second_factor, destination).await
    }

    /// Finds or creates the user. Returns the user, and the ID of the session that can be opened.
    async fn confirm(
        &self,
        confirmation: Confirmation,
        refresh_token: Option<&str>,
    ) -> Result<(UserId, SessionId), ChangeFailure> {
        let id = confirmation.id;
        let reason = format!("signed in with {}", confirmation.provider);

        let sealed =
            refresh_token.map(|token| self.keys.now().seal(token.as_bytes(), &seal::refresh_token(id)));
        let refresh_token = sealed.transpose().map_err(|_| ChangeFailure::Unavailable)?;
        let body =
            Body::People(Box::new(PeopleChange::Confirmed { confirmation, refresh_token, link_to: None }));
        let mut result = Err(ChangeFailure::Unavailable);
        for _ in 0..ATTEMPTS {
            result = self.commit(None, &reason, None, body.clone()).await;
            if !matches!(result, Err(ChangeFailure::Unavailable)) {
                break;
            }
        }
        match result? {
            (_, Some(Object::User(user))) => Ok((user, id)),
            _ => Err(ChangeFailure::Unavailable),
        }
    }

    /// Links the account at the provider. The user keeps the current session, so there is no refresh token to store.
    async fn link(
        &self,
        confirmation: Confirmation,
        user: UserId,
        proved: Revision,
    ) -> Result<(UserId, SessionId), ChangeFailure> {
        let id = confirmation.id;
        let reason = format!("linked an account at {}", confirmation.provider);
        let change = PeopleChange::Confirmed { confirmation, refresh_token: None, link_to: Some(user) };
        self.commit_proved(user, proved, &reason, None, Body::People(Box::new(change)))
            .await
            .map(|_| (user, id))
    }
}
