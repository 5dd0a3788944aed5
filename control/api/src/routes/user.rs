//! Users, and their membership in organisations.

use pangolin_core::{
    Actor, ClusterState, Object, Slug, UserId,
    access::ways_in::{Withdrawal, remove_grants},
    model::{
        Key, UserSpec,
        problems::{Page, Remedy},
        record,
    },
    state::rights::{Right, Rights},
    values::{shell_word, without_layout_controls},
};
use pangolin_wire::{
    CreateUser, Membership, SetMembership, User, UserList,
    endpoints::{DeleteOrgUser, DeleteUser, GetOrgUsers, GetUser, GetUsers, PostOrgUser, PostUser, PutUser},
};
use serde_json::Value;

use super::{
    person,
    ways_in::{self, Occasion},
};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::batch_for,
    warning::{self, Warning},
    write::AppliedChange,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(create);
    routes.add(list);
    routes.add(show);
    routes.add(update);
    routes.add(remove);
    routes.add(members);
    routes.add(set_roles);
    routes.add(remove_member);
}

async fn create(call: CallTo<PutUser>) -> Reply<PutUser> {
    let CreateUser { email, name, administrator, settings } = call.body()?;
    let mut spec = UserSpec { email, name, administrator, ..UserSpec::default() };
    settings.iter().try_for_each(|patch| call.patch_spec(&mut spec, &patch.to_json()))?;
    let changed = call.create_object(|id| Key::User(UserId(id)), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::User(id) => Some(*id),
        _ => None,
    })?;
    let user = render(&changed.state, call.view_of(&changed).user(id)?);
    Ok(ApiResponse::new(changed.revision, format!("user {} created with id {id}", user.email), user))
}

async fn list(call: CallTo<GetUsers>) -> Reply<GetUsers> {
    let (users, pagination) =
        call.list(call.state.users().values(), |user| user.id, |user| render(&call.state, user))?;
    Ok(ApiResponse::new(call.state.revision(), "users", UserList { users, pagination }))
}

/// The members of an organisation. Their memberships in other organisations are not shown.
async fn members(call: CallTo<GetOrgUsers>) -> Reply<GetOrgUsers> {
    let GetOrgUsers(org) = call.path();
    let is_found = super::pangolin::search(&call);
    let members = call
        .state
        .users()
        .values()
        .filter(|user| user.memberships.contains_key(&org) && is_found(&[&user.name, &user.email]));
    let render = |user| {
        let mut user = render(&call.state, user);
        user.memberships.retain(|membership| membership.org_id == org);
        user
    };
    let (users, pagination) = call.list(members, |user| user.id, render)?;
    Ok(ApiResponse::new(call.state.revision(), format!("users of org {org}"), UserList { users, pagination }))
}

async fn show(call: CallTo<GetUser>) -> Reply<GetUser> {
    let GetUser(id) = call.path();
    let known = call.view().user(id)?;
    let settings = call.view().settings(&Key::User(id)).ok();
    let user =
        User { account: Some(person::account(&call.state, known)), settings, ..render(&call.state, known) };
    Ok(ApiResponse::new(call.state.revision(), format!("user {id}"), user))
}

async fn update(call: CallTo<PostUser>) -> Reply<PostUser> {
    let PostUser(id) = call.path();
    respond(&call, &call.patch_with(&Key::User(id), call.body()?).await?, id, "updated")
}

/// Returns the warnings about a patch of a user.
pub(super) fn warnings(
    before: &ClusterState,
    state: &ClusterState,
    id: UserId,
    patch: &Value,
) -> Vec<Warning> {
    let Some((old, UserSpec { email, memberships, .. })) = before.user_spec(id).zip(state.user_spec(id))
    else {
        return Vec::new();
    };
    let has_link = state.grants().accounts.get(&id).is_some_and(|record| !record.links.is_empty());
    let local = match patch["localCredentials"].as_bool() {
        Some(true) if has_link => {
            Some(person::outlasts_provider("password, passkey or token that they add", id, email))
        }
        Some(false) if has_link && state.authentication().has_password(id) => Some(Warning::new(
            format!("{email} still has a password, and so can have passkeys and tokens"),
            Remedy::new(
                "remove it",
                format!("user credential remove {} password", shell_word(email)),
                Page::Person { user: id },
            ),
        )),
        _ => person::lost_local_credentials(before, state, id).map(Warning::from),
    };
    let is_confirmed =
        old.only_org.is_some() && patch.get("onlyOrg") == Some(&Value::Null) && !state.is_unused(id);
    let confirmed = is_confirmed.then(|| {
        format!("all passkeys, tokens and other credentials of {email} now count in every organisation, also if someone else has added them")
    });
    let reset = (!before.is_unused(id) && state.is_unused(id) && old.only_org.is_some()).then(|| {
        let link = Remedy::new(
            "create a new link",
            format!("user invite {}", shell_word(email)),
            Page::PasswordLink { user: id },
        );
        Warning::new(
            format!("all credentials of {email} have ended, because someone else might have added them"),
            link,
        )
    });
    let left: Vec<Option<&Slug>> = if patch["suspended"] == true {
        vec![None]
    } else {
        old.memberships.keys().filter(|org| !memberships.contains_key(org)).map(Some).collect()
    };
    let remaining = left.into_iter().flat_map(|org| after_departure(before, state, id, org));
    local
        .into_iter()
        .chain(warning::plain(person::ended_tokens_of_others(before, state, id)))
        .chain(warning::plain(confirmed))
        .chain(reset)
        .chain(remaining)
        .chain(after_demotion(before, state, id))
        .collect()
}

/// Names the secrets that a former administrator has seen. A later departure no longer shows that the person was one.
fn after_demotion(before: &ClusterState, after: &ClusterState, user: UserId) -> Vec<Warning> {
    let Some(spec) = after.user_spec(user).filter(|spec| !spec.suspended) else { return Vec::new() };
    let has_lost = |org: Option<&Slug>| {
        let administers = |state: &ClusterState| {
            Rights::of(state, &Actor::User(user)).within(org) == Some(Right::Administer)
        };
        administers(before) && !administers(after)
    };
    let warnings = |org| ways_in::warnings(Withdrawal { before, after, user, org }, Occasion::Demotion);
    if has_lost(None) {
        return warnings(None);
    }
    spec.memberships.keys().map(Some).filter(|org| has_lost(*org)).flat_map(warnings).collect()
}

async fn remove(call: CallTo<DeleteUser>) -> Reply<DeleteUser> {
    let DeleteUser(id) = call.path();
    let changed = call.delete(Key::User(id)).await?;
    let email = call.state.users().get(&id).map_or("", |user| user.email.as_str());
    let mut providers = changed.state.sign_in_methods().providers.iter();
    let creator = providers.find(|(_, provider)| provider.org.is_some() && provider.confirms_address(email));

    let warning = creator.map(|(provider, _)| {
        let text = format!(
            "{email} gets a new account by signing in with {provider}. To prevent this, disable the account there, or add \
             the person again and suspend them"
        );
        Warning::new(text, Remedy::new("add the person", format!("user create {}", shell_word(email)), Page::InvitePerson))
    });
    let remaining = after_departure(&call.state, &changed.state, id, None);
    let ended = person::ended_tokens_of_others(&call.state, &changed.state, id);
    Ok(ApiResponse::without_data(changed.revision, format!("{} deleted", call.name(&Key::User(id))))
        .with_warnings(warning.into_iter().chain(remaining).chain(warning::plain(ended))))
}

async fn set_roles(call: CallTo<PostOrgUser>) -> Reply<PostOrgUser> {
    let PostOrgUser(org, user) = call.path();
    let SetMembership { role_ids } = call.body()?;
    let change =
        |user: &mut UserSpec| drop(user.memberships.insert(org.clone(), role_ids.iter().copied().collect()));
    let changed = call.set(Key::User(user), change).await?;
    let known = call.state.users().get(&user);
    let earlier = known.and_then(|known| known.memberships.get(&org)).into_iter().flatten();
    let lost = earlier.filter(|id| !role_ids.contains(id)).filter_map(|id| call.state.roles().get(id));
    let lost: Vec<&str> = lost.map(|role| role.name.as_str()).collect();
    let warning = known
        .filter(|_| !lost.is_empty())
        .map(|known| format!("{} no longer has these roles: {}", known.email, lost.join(", ")));
    let remaining = after_demotion(&call.state, &changed.state, user);
    Ok(respond(&call, &changed, user, "updated")?.with_warnings(warning::plain(warning).chain(remaining)))
}

/// Names what still lets a person in who has left the cluster, or one organisation.
pub(super) fn after_departure(
    before: &ClusterState,
    after: &ClusterState,
    user: UserId,
    org: Option<&Slug>,
) -> Vec<Warning> {
    ways_in::warnings(Withdrawal { before, after, user, org }, Occasion::Departure)
}

async fn remove_member(call: CallTo<DeleteOrgUser>) -> Reply<DeleteOrgUser> {
    let DeleteOrgUser(org, user) = call.path();
    call.check_removal(|view| view.org(&org).map(drop))?;
    let message = format!("{} removed from org {org}", call.name(&Key::User(user)));
    let key = Key::User(user);
    let edit = |state: &ClusterState| {
        let mut spec = state.user_spec(user).cloned().ok_or_else(|| ApiFailure::missing(&key))?;
        let was_member = spec.memberships.remove(&org).is_some();
        let mut batch = batch_for(state, &key, Some(spec.into()))?;
        // Applications can also name a person who is no member, for example after an old manifest.
        if !was_member {
            remove_grants(&mut batch, state, user, &[&org].into());
        }
        Ok(batch)
    };
    let changed = call.write(&key, edit).await?;
    let warning = after_departure(&call.state, &changed.state, user, Some(&org));
    Ok(ApiResponse::without_data(changed.revision, message).with_warnings(warning))
}

fn respond(
    call: &Call,
    changed: &AppliedChange,
    id: UserId,
    done: &str,
) -> Result<ApiResponse<User>, ApiFailure> {
    let view = call.view_of(changed);
    let user = User { settings: view.settings(&Key::User(id)).ok(), ..render(view.state, view.user(id)?) };
    Ok(ApiResponse::new(changed.revision, format!("user {} {done}", user.email), user))
}

pub(super) fn render(state: &ClusterState, user: &record::User) -> User {
    let has = |flag: fn(&UserSpec) -> bool| state.user_spec(user.id).is_some_and(flag);
    let memberships = user.memberships.iter();
    let memberships = memberships
        .map(|(org, roles)| Membership { org_id: org.clone(), role_ids: roles.iter().copied().collect() });
    User {
        user_id: user.id,
        email: user.email.clone(),
        name: without_layout_controls(&user.name),
        administrator: user.administrator,
        memberships: memberships.collect(),
        created_at: user.created_at.into(),
        viewer: has(|spec| spec.viewer),
        suspended: has(|spec| spec.suspended),
        local_credentials: has(|spec| spec.local_credentials),
        account: None,
        settings: None,
    }
}
