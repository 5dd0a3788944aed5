//! Creates personal tokens on the account page.

use std::time::Duration;

use http::{Response, StatusCode};
use pangolin_core::{
    Body, ResourceId,
    model::access::{PeopleChange, PersonalToken, read_access_key},
};
use pangolin_languages::tr;
use pangolin_wire::random_personal_token;

use super::{
    ACCOUNT, AccountPages,
    request::{Login, PageRequest},
    settings::Failure,
};
use crate::{
    gate::response::html,
    templates::own_account::{self, TOKEN_DAYS},
};

impl AccountPages {
    /// Creates a token, and shows it once.
    pub(super) async fn show_new_token(&self, request: &PageRequest, login: &Login) -> Response<String> {
        match self.create_token(request, login).await {
            Ok(text) => html(StatusCode::OK, own_account::new_token(&text, ACCOUNT)),
            Err(failure) => self.show_after(request, login, std::future::ready(Err(failure))).await,
        }
    }

    async fn create_token(&self, request: &PageRequest, login: &Login) -> Result<String, Failure> {
        let factors = self.need_proof(login)?.factors;
        let days = request.form.get("days").parse().ok().filter(|days| TOKEN_DAYS.contains(days));
        let days = days.ok_or_else(|| Failure::text(tr!("Choose how long the token works.")))?;
        let resource: Option<ResourceId> = match request.form.get("resource") {
            "" => None,
            id => Some(id.parse().map_err(|_| Failure::text(tr!("Choose an application.")))?),
        };
        Failure::check_name(request.form.get("name"))?;
        let text = random_personal_token();
        let (id, secret) = read_access_key(&text).ok_or(Failure::Unavailable)?;
        let created = self.cluster.corrected_clock();
        let token = PersonalToken {
            user: login.user.id,
            name: request.form.get("name").to_owned(),
            secret,
            created,
            until: Some(created + Duration::from_secs(days * 86_400)),
            resource,
            factors,
            by_administrator: false,
        };
        let body = Body::People(Box::new(PeopleChange::TokenCreated { id: id.to_owned(), token }));
        self.change_own(request, login, "created a personal token", body).await?;
        Ok(text)
    }
}
