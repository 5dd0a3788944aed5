//! Accounts of users: one-time links, second factors, and requirements of organisations.

use std::time::Duration;

use pangolin_core::{
    Body, ClusterState, RequestId, Revision, Slug, UserId,
    access::ways_in::Withdrawal,
    model::{
        Key,
        access::{AccountChange, AccountLink, read_access_key},
        problems::{Page, Remedy},
        record::User,
    },
    values::{ClientId, listed, shell_word, without_layout_controls},
};
use pangolin_languages::{
    Language,
    mails::{self, Inviter},
    with_language,
};
use pangolin_wire::{
    Code, CreateAccountLink, CreatedAccountLink, OrgSignIn, Update as _,
    endpoints::{
        DeleteSecondFactor, GetOrgSignIn, PostOrgSignIn, PutAdministratorLink, PutUserLink, SecondFactorQuery,
    },
    random_bytes, random_id, random_secret,
};

use super::{
    person, site,
    ways_in::{self, Occasion},
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    routes::access_warnings::blocked_by_second_factor,
    warning::Warning,
    write::{AppliedChange, Change},
};

/// Lifetime of a one-time link: a day is enough to read a message, and short enough for one that is forgotten.
const LINK_LIFETIME: Duration = Duration::from_secs(86_400);

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create_administrator_link);
    routes.add(create_link);
    routes.add(remove_second_factor);
    routes.add(show_rules);
    routes.add(set_rules);
}

async fn create_administrator_link(call: CallTo<PutAdministratorLink>) -> Reply<PutAdministratorLink> {
    let (revision, link) = link(&call, None, "").await?;
    Ok(ApiResponse::new(revision, "link for a new administrator created".to_owned(), link))
}

async fn create_link(call: CallTo<PutUserLink>) -> Reply<PutUserLink> {
    let PutUserLink(id) = call.path();
    let CreateAccountLink { mail } = call.body()?;
    let user = call.view().user(id)?;
    let state = &call.state;
    let email = &user.email;
    if state.is_suspended(id) {
        let failure = ApiFailure::new(Code::Conflict, format!("{email} is suspended"));
        return Err(failure.remedy(Remedy::new(
            "let the person sign in again",
            format!("user resume {}", shell_word(email)),
            Page::ResumePerson { user: id },
        )));
    }
    let (revision, link) = link(&call, Some(id), "").await?;
    let at_provider = (!state.allows_local_credentials(id))
        .then(|| person::outlasts_provider("password from this link", id, email));
    let remaining =
        ways_in::warnings(Withdrawal { before: state, after: state, user: id, org: None }, Occasion::SignOut);
    let remaining = remaining.into_iter().map(|warning| warning.after("with a new password, "));
    let warning = at_provider.into_iter().chain(remaining);
    if !mail {
        return Ok(
            ApiResponse::new(revision, format!("link for {email} created"), link).with_warnings(warning)
        );
    }
    send_invitation(&call, user, None, &link).await?;
    Ok(ApiResponse::new(revision, format!("link sent to {email}"), link).with_warnings(warning))
}

/// Returns the language of a mail: that of the first of these organisations that has one.
pub(super) fn mail_language<'a>(
    call: &Call,
    orgs: impl IntoIterator<Item = &'a Slug>,
) -> Option<&'static Language> {
    let state = &call.state;
    if !state.cluster_spec()?.translate_pages {
        return None;
    }
    orgs.into_iter().find_map(|org| Language::find(state.org_spec(org)?.language.as_ref()?))
}

/// Mails a link.
pub(super) async fn send_invitation(
    call: &Call,
    user: &User,
    org: Option<&Slug>,
    link: &CreatedAccountLink,
) -> Result<(), ApiFailure> {
    let language = match org {
        Some(org) => mail_language(call, [org]),
        None => mail_language(call, user.memberships.keys()),
    };
    let state = &call.state;
    let administrator = state.person_of(&call.actor()).and_then(|id| state.users().get(&id));
    let administrator = administrator.map(|sender| without_layout_controls(&sender.name));
    let recipient = without_layout_controls(&user.name);

    let inviter = match org {
        Some(org) => Inviter::Organisation { org: org.as_str(), sender: call.email() },
        None => Inviter::Administrator { sender: administrator.as_deref(), recipient: &recipient },
    };
    let until = link.expires_at.to_string().replace('T', " ");
    let until = format!("{} UTC", until.get(..16).unwrap_or(&until));
    let mail =
        with_language(language, || mails::invitation(inviter, &site::endpoint(state), &link.url, &until));
    super::mail::send(call, &user.email, &mail.subject, mail.text).await
}

/// Creates a link whose ID starts with a prefix.
pub(super) async fn link(
    call: &Call,
    user: Option<UserId>,
    prefix: &str,
) -> Result<(Revision, CreatedAccountLink), ApiFailure> {
    let text = format!("{prefix}{}.{}", &random_id()[prefix.len()..], random_secret());
    let (id, secret) = read_access_key(&text).ok_or_else(|| ApiFailure::internal("invalid secret"))?;
    let until = call.app.cluster.corrected_clock() + LINK_LIFETIME;
    let until = call.key_expiry().map_or(until, |end| end.min(until));
    let change = AccountChange::LinkCreated { id: id.to_owned(), link: AccountLink { user, secret, until } };
    // A repeated request creates another link, because the secret of the first one is not stored.
    let request = RequestId { client: ClientId(random_bytes()), serial: 0 };
    let changed = call.write_as(request, Change::Command(Body::Account(Box::new(change)))).await?;
    let url = format!("{}/set-password/{text}", site::endpoint(&changed.state));
    Ok((changed.revision, CreatedAccountLink { url, expires_at: until.into() }))
}

async fn remove_second_factor(call: CallTo<DeleteSecondFactor>) -> Reply<DeleteSecondFactor> {
    let DeleteSecondFactor(user) = call.path();
    let email = &call.view().user(user)?.email;
    let change = AccountChange::SecondFactorSet { user, factor: None, session: None };
    let SecondFactorQuery { keep_tokens } = call.query()?;
    let changed = write(&call, change).await?;
    let (ended, changed) = if keep_tokens == Some(true) {
        (Vec::new(), changed)
    } else {
        person::remove_portable_credentials(&call, user, changed).await?
    };
    let ended = listed(ended).map(|all| format!(". Ended: {all}")).unwrap_or_default();
    let before = call.state.credentials_of(user);
    let after = changed.state.credentials_of(user);
    let passkeys = before.iter().filter(|own| own.id.kind() == "passkey" && !after.contains(own)).count();
    let had_authenticator = before.iter().any(|own| own.id.kind() == "authenticator");
    let message = match (had_authenticator, passkeys) {
        (false, 0) => format!("{email} has no second factor, and is signed out{ended}"),
        (true, 0) => format!("second factor of {email} removed{ended}"),
        _ => format!("second factor of {email} removed, with the passkeys ({passkeys}){ended}"),
    };
    let withdrawal = Withdrawal { before: &call.state, after: &changed.state, user, org: None };
    let warning = ways_in::warnings(withdrawal, Occasion::LostPhone);
    Ok(ApiResponse::without_data(changed.revision, message).with_warnings(warning))
}

async fn write(call: &Call, change: AccountChange) -> Result<AppliedChange, ApiFailure> {
    call.write_command(Body::Account(Box::new(change))).await
}

async fn show_rules(call: CallTo<GetOrgSignIn>) -> Reply<GetOrgSignIn> {
    let GetOrgSignIn(org) = call.path();
    let message = format!("sign-in requirements of {org}");
    let warnings = blocked_methods(&call.state, &org);
    Ok(ApiResponse::new(call.state.revision(), message, render(&call.state, &org)).with_warnings(warnings))
}

pub(super) fn blocked_methods(state: &ClusterState, org: &Slug) -> Vec<Warning> {
    state.resources_of(org).filter_map(|resource| blocked_by_second_factor(state, resource)).collect()
}

async fn set_rules(call: CallTo<PostOrgSignIn>) -> Reply<PostOrgSignIn> {
    let PostOrgSignIn(org) = call.path();
    let changed = call.patch(&Key::Org(org.clone()), &call.body()?.into_patch()?).await?;
    let message = format!("sign-in requirements of {org} changed");
    Ok(ApiResponse::new(changed.revision, message, render(&changed.state, &org)))
}

fn render(state: &ClusterState, org: &Slug) -> OrgSignIn {
    let rules = state.org_spec(org).cloned().unwrap_or_default();
    OrgSignIn {
        org_id: org.clone(),
        second_factor: rules.second_factor,
        session_limit_seconds: rules.session_limit_seconds,
    }
}
