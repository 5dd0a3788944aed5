//! Lets users change their own display name, and stores the first and last names from identity providers.

use pangolin_core::{
    Body, ClusterState, UserId,
    model::{Batch, Key, Spec, UserSpec, access::CredentialId},
};
use pangolin_identity::oidc::Claims;
use pangolin_languages::tr;

use super::{
    AccountPages, new_request,
    request::{Login, PageRequest},
    settings::Failure,
};

/// Returns whether a user chooses their own name. An identity provider would replace it at the next sign-in.
pub(super) fn can_rename(state: &ClusterState, user: UserId) -> bool {
    !state.credentials_of(user).iter().any(|known| matches!(known.id, CredentialId::Provider(..)))
}

impl AccountPages {
    /// Stores the first and last name that a provider has sent. The sign-in continues if this fails, and the next one repeats it.
    pub(super) async fn store_name_parts(&self, user: UserId, claims: &Claims) {
        let state = self.cluster.effective_state();
        let key = Key::User(user);
        let Some(before) = state.get::<UserSpec>(&key) else { return };
        let mut spec = Spec::from(UserSpec {
            given_name: claims.given_name().map(str::to_owned).or_else(|| before.given_name.clone()),
            family_name: claims.family_name().map(str::to_owned).or_else(|| before.family_name.clone()),
            ..before.clone()
        });
        let is_valid = spec.prepare(&key, state.spec(&key)).is_ok();
        if is_valid && state.spec(&key) != Some(&spec) {
            let mut batch = Batch::default();
            batch.put(&state, key, &spec);
            let _ = self
                .commit(None, "the identity provider has sent a name", None, Body::Batch(Box::new(batch)))
                .await;
        }
    }

    pub(super) async fn change_name(
        &self,
        request: &PageRequest,
        login: &Login,
    ) -> Result<&'static str, Failure> {
        let state = self.cluster.effective_state();
        let key = Key::User(login.user.id);
        let Some(before) = state.get::<UserSpec>(&key).filter(|_| can_rename(&state, login.user.id)) else {
            return Err(Failure::text(tr!("You can't change your name here. Ask an administrator.")));
        };
        Failure::check_name(request.form.get("name"))?;
        let mut spec = Spec::from(UserSpec { name: request.form.get("name").to_owned(), ..before.clone() });
        let checked = spec.prepare(&key, state.spec(&key));
        checked.map_err(|error| Failure::Text(tr!("Your name was not changed: {error}.", error)))?;
        if state.spec(&key) != Some(&spec) {
            let mut batch = Batch::default();
            batch.put(&state, key, &spec);
            let body = Body::Batch(Box::new(batch));
            self.commit(Some(login.user.id), "changed the name", Some(new_request()), body).await?;
        }
        Ok(tr!("Your name was changed."))
    }
}
