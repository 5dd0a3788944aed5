//! One-time links: their recipient sets a password, and so gets an account or comes back to it.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::{Response, StatusCode};
use pangolin_core::{
    ClusterState,
    access::sign_in::applications_of,
    model::{
        access::{AccountChange, AccountLink, read_access_key},
        record::User,
    },
    state::members::VERIFY_PREFIX,
    values::{typed::mail_address, without_layout_controls},
};
use pangolin_identity::password::LENGTH_MIN;
use pangolin_languages::tr;

use super::{
    AccountPages, ChangeFailure, FIRST_RUN, HOME, SET_PASSWORD,
    launcher::listed,
    request::{Destination, PageRequest},
    sentences::{name_problem, sentence},
    session::has_rights,
    unavailable,
};
use crate::{
    clock,
    gate::response::html,
    templates::{
        setup::{ChoosePassword, Welcome},
        visitor::Message,
    },
};

/// Most applications in an invitation.
const APPLICATIONS_SHOWN: usize = 10;

/// Returns the ID and the link with this text, if it is still valid.
fn find(state: &ClusterState, text: &str) -> Option<(String, AccountLink)> {
    let (id, secret) = read_access_key(text)?;
    let link = state.accounts().links.get(id)?;
    verify_slices_are_equal(&link.secret.0, &secret.0).ok()?;
    (link.until > clock::now()).then(|| (id.to_owned(), link.clone()))
}

/// Returns the user for whom the link with this path was created, if it is still valid.
pub(super) fn recipient<'a>(state: &'a ClusterState, path: &str) -> Option<&'a User> {
    let (_, link) = find(state, path.strip_prefix(SET_PASSWORD)?)?;
    state.users().get(&link.user?)
}

fn invalid_link() -> Response<String> {
    let text = tr!(
        "It was already used, has expired, or is incomplete. If you have already chosen a password, sign in. \
         Otherwise, ask an administrator for a new link."
    );
    let page =
        Message { title: tr!("This link is not valid"), text, sign_in: Some("/"), ..Message::default() };
    html(StatusCode::NOT_FOUND, page.page())
}

impl AccountPages {
    /// Shows the form of a link, or sets the password.
    pub(super) async fn set_password(&self, request: &PageRequest, is_post: bool) -> Response<String> {
        let text = request.path.strip_prefix(SET_PASSWORD).unwrap_or_default();
        let Some((id, AccountLink { user, until, .. })) = self.cluster.find(|state| find(state, text)).await
        else {
            return invalid_link();
        };
        let state = self.cluster.effective_state();
        let known = user.and_then(|user| state.users().get(&user));
        if let Some(user) = known
            && id.starts_with(VERIFY_PREFIX)
        {
            return self.confirm_address(request, id, user, is_post).await;
        }
        let welcome = known.filter(|user| state.is_unused(user.id)).and_then(|user| {
            let sender = state.authentication().creator_of_link(&id).and_then(|id| state.users().get(&id));
            Some(Welcome {
                sender: sender.map(|sender| without_layout_controls(&sender.name)),
                place: state.orgs().get(user.memberships.keys().next()?)?.name.clone(),
                applications: listed(&state, request, applications_of(&state, user).take(APPLICATIONS_SHOWN)),
                until,
            })
        });
        let form = |error: Option<&str>| {
            let email = known.map(|user| user.email.as_str());
            let entered = (request.form.get("name"), request.form.get("email"));
            let page = ChoosePassword {
                email,
                welcome: welcome.as_ref(),
                entered,
                action: &request.path,
                password_min: LENGTH_MIN,
                error,
            };
            html(if error.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK }, page.page())
        };
        if !is_post {
            return form(None);
        }
        let password = match self.hash_new_password(request).await {
            Ok(hash) => hash,
            Err(failure) => return failure.show(|error| form(Some(error))),
        };
        let email = request.form.get("email").trim().to_lowercase();
        if known.is_none() {
            if mail_address(&email).is_err() {
                return form(Some(tr!("This email address is invalid.")));
            }
            if let Some(problem) = name_problem(request.form.get("name")) {
                return form(Some(&problem));
            }
        }
        let administrator =
            known.is_none().then(|| (email.clone(), request.form.get("name").trim().to_owned()));
        let change = AccountChange::LinkUsed { id, administrator, password };
        let revision = match self.change(user, "used a one-time link", change).await {
            Ok(revision) => revision,
            // The form was sent twice, and the other request has used the link.
            Err(ChangeFailure::Refused(_)) if find(&self.cluster.effective_state(), text).is_none() => {
                return invalid_link();
            }
            Err(ChangeFailure::Refused(refusal)) => return form(Some(&sentence(&refusal))),
            Err(ChangeFailure::Unavailable) => return unavailable(),
        };
        let state = self.cluster.effective_state();
        let user = known.map(|user| user.id).or_else(|| state.user_with_email(&email).map(|user| user.id));
        let Some(user) = user else { return self.ask_password(request, None, None) };
        let dashboard = Destination::dashboard(&state, if known.is_none() { FIRST_RUN } else { HOME });
        self.after_password(request, user, revision, dashboard.filter(|_| has_rights(&state, user)).as_ref())
            .await
    }
}
