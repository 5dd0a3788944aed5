//! Users, and their membership in organisations.

use pangolin_core::{
    Object, UserId,
    model::{Key, UserSpec},
    record,
};
use pangolin_wire::{
    CreateUser, Membership, SetMembership, UpdateUser, User, UserList,
    endpoints::{DeleteOrgUser, DeleteUser, GetOrgUsers, GetUser, GetUsers, PostOrgUser, PostUser, PutUser},
};

use crate::{
    call::{AppliedChange, Call},
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    settings::assign,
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
    let CreateUser { email, name, administrator } = call.body()?;
    let spec = UserSpec { email, name, administrator, ..UserSpec::default() };
    let changed = call.create_object(|id| Key::User(UserId(id)), spec.into()).await?;
    let id = changed.created(|object| match object {
        Object::User(id) => Some(*id),
        _ => None,
    })?;
    let user = render(call.view_of(&changed).user(id)?);
    Ok(ApiResponse::new(changed.revision, format!("user {} created with id {id}", user.email), user))
}

async fn list(call: CallTo<GetUsers>) -> Reply<GetUsers> {
    let (users, pagination) = call.list(call.state.users().values(), |user| user.id, render)?;
    Ok(ApiResponse::new(call.state.revision(), "users", UserList { users, pagination }))
}

/// The members of an organisation. Their memberships in other organisations are not shown.
async fn members(call: CallTo<GetOrgUsers>) -> Reply<GetOrgUsers> {
    let GetOrgUsers(org) = call.path();
    let members = call.state.users().values().filter(|user| user.memberships.contains_key(&org));
    let render = |user| {
        let mut user = render(user);
        user.memberships.retain(|membership| membership.org_id == org);
        user
    };
    let (users, pagination) = call.list(members, |user| user.id, render)?;
    Ok(ApiResponse::new(call.state.revision(), format!("users of org {org}"), UserList { users, pagination }))
}

async fn show(call: CallTo<GetUser>) -> Reply<GetUser> {
    let GetUser(id) = call.path();
    Ok(ApiResponse::new(call.state.revision(), format!("user {id}"), render(call.view().user(id)?)))
}

async fn update(call: CallTo<PostUser>) -> Reply<PostUser> {
    let PostUser(id) = call.path();
    let UpdateUser { name, administrator } = call.body()?;
    if name.is_none() && administrator.is_none() {
        return Err(ApiFailure::invalid("nothing to change: set name or administrator"));
    }
    call.view().user(id)?;
    let change = |user: &mut UserSpec| {
        assign(&mut user.name, &name);
        assign(&mut user.administrator, &administrator);
    };
    let changed = call.set(Key::User(id), change).await?;
    respond(&call, &changed, id, "updated")
}

async fn remove(call: CallTo<DeleteUser>) -> Reply<DeleteUser> {
    let DeleteUser(id) = call.path();
    let changed = call.delete(Key::User(id)).await?;
    Ok(ApiResponse::without_data(changed.revision, format!("user {id} deleted")))
}

async fn set_roles(call: CallTo<PostOrgUser>) -> Reply<PostOrgUser> {
    let PostOrgUser(org, user) = call.path();
    let SetMembership { role_ids } = call.body()?;
    let change =
        |user: &mut UserSpec| drop(user.memberships.insert(org.clone(), role_ids.iter().copied().collect()));
    let changed = call.set(Key::User(user), change).await?;
    respond(&call, &changed, user, "updated")
}

async fn remove_member(call: CallTo<DeleteOrgUser>) -> Reply<DeleteOrgUser> {
    let DeleteOrgUser(org, user) = call.path();
    call.check_removal(|view| view.org(&org).map(drop))?;
    let message = format!("user {user} removed from org {org}");
    let changed =
        call.set(Key::User(user), |user: &mut UserSpec| drop(user.memberships.remove(&org))).await?;
    let warning = crate::widening::of_former_member(&changed.state, &org, user);
    Ok(ApiResponse::without_data(changed.revision, message).with_warnings(warning))
}

fn respond(
    call: &Call,
    changed: &AppliedChange,
    id: UserId,
    done: &str,
) -> Result<ApiResponse<User>, ApiFailure> {
    let user = render(call.view_of(changed).user(id)?);
    Ok(ApiResponse::new(changed.revision, format!("user {id} {done}"), user))
}

fn render(user: &record::User) -> User {
    let memberships = user.memberships.iter();
    let memberships = memberships
        .map(|(org, roles)| Membership { org_id: org.clone(), role_ids: roles.iter().copied().collect() });
    User {
        user_id: user.id,
        email: user.email.clone(),
        name: user.name.clone(),
        administrator: user.administrator,
        memberships: memberships.collect(),
        created_at: user.created_at.into(),
    }
}
