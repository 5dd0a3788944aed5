//! Pangolin's routes for the roles, users and guests of a resource.

use std::collections::BTreeSet;

use pangolin_core::{
    Object, ResourceId, RoleId, UserId,
    model::{AccessSpec, UsersSpec},
};
use pangolin_wire::{
    Code, ResourceGuest, ResourceGuestList, ResourceUser, ResourceUserList, RoleList, SetAccess, SetSignIn,
    endpoints::{
        GetResourceGuests, GetResourceRoles, GetResourceUsers, Parameter, PostResourceGuestAdd,
        PostResourceGuestRemove, PostResourceGuests, PostResourceRoleAdd, PostResourceRoleRemove,
        PostResourceRoles, PostResourceUserAdd, PostResourceUserRemove, PostResourceUsers,
    },
};

use super::methods::{AccessReply, NO_GUEST, change};
use crate::{
    call::Call,
    call_to::{CallTo, Reply},
    failure::ApiFailure,
    response::ApiResponse,
    route_table::Routes,
    routes::role,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.add(list_roles);
    routes.add(set_roles);
    routes.add(add_role);
    routes.add(remove_role);
    routes.add(list_users);
    routes.add(set_users);
    routes.add(add_user);
    routes.add(remove_user);
    routes.add(list_guests);
    routes.add(set_guests);
    routes.add(add_guest);
    routes.add(remove_guest);
}

async fn list_roles(call: CallTo<GetResourceRoles>) -> Reply<GetResourceRoles> {
    let GetResourceRoles(id) = call.path();
    let org = &call.view().resource(id)?.org;
    let named = call.state.access_of(id).sign_in.as_ref();
    let roles = call.state.roles().values().filter(|role| {
        role.org == *org
            && (role.administrators
                || named.is_some_and(|named| named.members || named.roles.contains(&role.id)))
    });
    let (roles, pagination) = call.list(roles, |role| role.id, |role| role::render(&call.state, role))?;
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("roles of resource {id}"),
        RoleList { roles, pagination },
    ))
}

async fn set_roles(call: CallTo<PostResourceRoles>) -> Reply<PostResourceRoles> {
    let PostResourceRoles(id) = call.path();
    let roles: BTreeSet<RoleId> = call.body()?.role_ids.into_iter().collect();
    roles.iter().try_for_each(|role| check_role(&call, id, *role))?;
    let edit = |named: &mut UsersSpec| {
        (named.members, named.roles) = (false, roles.clone());
        Ok(())
    };
    change_users(&call, id, edit).await
}

async fn add_role(call: CallTo<PostResourceRoleAdd>) -> Reply<PostResourceRoleAdd> {
    let PostResourceRoleAdd(id) = call.path();
    let role = call.body()?.role_id;
    check_role(&call, id, role)?;
    let edit = |named: &mut UsersSpec| {
        named.roles.insert(role);
        Ok(())
    };
    change_users(&call, id, edit).await
}

async fn remove_role(call: CallTo<PostResourceRoleRemove>) -> Reply<PostResourceRoleRemove> {
    let PostResourceRoleRemove(id) = call.path();
    let role = call.body()?.role_id;
    let edit = |named: &mut UsersSpec| match named.members {
        true => Err(conflict("all members have access: set the complete list of roles instead")),
        false => named.roles.remove(&role).then_some(()).ok_or_else(|| not_named(&format!("role {role}"))),
    };
    change_users(&call, id, edit).await
}

async fn list_users(call: CallTo<GetResourceUsers>) -> Reply<GetResourceUsers> {
    let GetResourceUsers(id) = call.path();
    let named = call.state.access_of(id).sign_in.iter().flat_map(|named| &named.users);
    let users = named.filter_map(|user| call.state.users().get(user)).map(|user| ResourceUser {
        user_id: user.id.to_string(),
        email: user.email.clone(),
        username: user.email.clone(),
    });
    let users = ResourceUserList { users: users.collect() };
    Ok(ApiResponse::new(call.state.revision(), format!("users of resource {id}"), users))
}

async fn set_users(call: CallTo<PostResourceUsers>) -> Reply<PostResourceUsers> {
    let PostResourceUsers(id) = call.path();
    let texts = call.body()?.user_ids;
    let users = texts.iter().map(|text| find_user(&call, id, text)).collect::<Result<BTreeSet<_>, _>>()?;
    let edit = |named: &mut UsersSpec| {
        named.users.clone_from(&users);
        Ok(())
    };
    change_users(&call, id, edit).await
}

async fn add_user(call: CallTo<PostResourceUserAdd>) -> Reply<PostResourceUserAdd> {
    let PostResourceUserAdd(id) = call.path();
    let user = find_user(&call, id, &call.body()?.user_id)?;
    let edit = |named: &mut UsersSpec| {
        named.users.insert(user);
        Ok(())
    };
    change_users(&call, id, edit).await
}

async fn remove_user(call: CallTo<PostResourceUserRemove>) -> Reply<PostResourceUserRemove> {
    let user: UserId = Parameter::parse("userId", &call.body()?.user_id)?;
    let edit = |named: &mut UsersSpec| {
        named.users.remove(&user).then_some(()).ok_or_else(|| not_named(&format!("user {user}")))
    };
    change_users(&call, call.path().0, edit).await
}

async fn list_guests(call: CallTo<GetResourceGuests>) -> Reply<GetResourceGuests> {
    let GetResourceGuests(id) = call.path();
    let guests = call.state.access_of(id).guests.iter().filter(|guest| *guest != NO_GUEST);
    let whitelist = guests.map(|email| ResourceGuest { email: email.clone() }).collect();
    Ok(ApiResponse::new(
        call.state.revision(),
        format!("guests of resource {id}"),
        ResourceGuestList { whitelist },
    ))
}

async fn set_guests(call: CallTo<PostResourceGuests>) -> Reply<PostResourceGuests> {
    let emails = call.body()?.emails;
    let edit = |guests: &mut BTreeSet<String>| {
        *guests = emails.iter().cloned().collect();
        Ok(())
    };
    change_guests(&call, call.path().0, edit).await
}

async fn add_guest(call: CallTo<PostResourceGuestAdd>) -> Reply<PostResourceGuestAdd> {
    let email = call.body()?.email;
    let edit = |guests: &mut BTreeSet<String>| {
        guests.insert(email.clone());
        Ok(())
    };
    change_guests(&call, call.path().0, edit).await
}

async fn remove_guest(call: CallTo<PostResourceGuestRemove>) -> Reply<PostResourceGuestRemove> {
    let email = call.body()?.email.trim().to_lowercase();
    let edit = |guests: &mut BTreeSet<String>| {
        guests.remove(&email).then_some(()).ok_or_else(|| not_named(&format!("guest {email:?}")))
    };
    change_guests(&call, call.path().0, edit).await
}

/// Changes the users and roles. While `sso` is off, Pangolin stores them without an effect, which is not possible here.
async fn change_users(
    call: &Call,
    id: ResourceId,
    edit: impl Fn(&mut UsersSpec) -> Result<(), ApiFailure> + Sync,
) -> AccessReply {
    let edit = |access: &mut AccessSpec| {
        let mut unused = UsersSpec::default();
        edit(access.sign_in.as_mut().unwrap_or(&mut unused))?;
        let is_stored = unused == UsersSpec::default();
        is_stored
            .then_some(())
            .ok_or_else(|| conflict("accounts give no access to the resource: set sso to true first"))
    };
    let named = SetAccess { sign_in: Some(Some(SetSignIn::default())), ..SetAccess::default() };
    change(call, id, &named, edit).await
}

async fn change_guests(
    call: &Call,
    id: ResourceId,
    edit: impl Fn(&mut BTreeSet<String>) -> Result<(), ApiFailure> + Sync,
) -> AccessReply {
    let edit = |access: &mut AccessSpec| {
        if access.guests.is_empty() {
            return Err(ApiFailure::invalid(
                "the resource has no guest list: set emailWhitelistEnabled to true first",
            ));
        }
        access.guests.remove(NO_GUEST);
        edit(&mut access.guests)?;
        if access.guests.is_empty() {
            access.guests.insert(NO_GUEST.to_owned());
        }
        Ok(())
    };
    change(call, id, &SetAccess { guests: Some(BTreeSet::new()), ..SetAccess::default() }, edit).await
}

fn check_role(call: &Call, resource: ResourceId, id: RoleId) -> Result<(), ApiFailure> {
    let role = call.view().role(id)?;
    if role.org != call.view().resource(resource)?.org {
        return Err(ApiFailure::not_found(&Object::Role(id)));
    }
    match role.administrators {
        true => Err(ApiFailure::invalid(format!(
            "role {} is that of the administrators, who always have access",
            role.name
        ))),
        false => Ok(()),
    }
}

/// Finds a member of the organisation, or a user whom the resource already names. Administrators of the cluster can name all.
fn find_user(call: &Call, resource: ResourceId, text: &str) -> Result<UserId, ApiFailure> {
    let id: UserId = Parameter::parse("userId", text)?;
    let org = &call.view().resource(resource)?.org;
    let is_known = call.view().user(id).is_ok()
        || call.state.users().get(&id).is_some_and(|user| user.memberships.contains_key(org))
        || call.state.access_of(resource).sign_in.as_ref().is_some_and(|named| named.users.contains(&id));
    is_known.then_some(id).ok_or_else(|| ApiFailure::not_found(&Object::User(id)))
}

fn conflict(message: &str) -> ApiFailure {
    ApiFailure::new(Code::Conflict, message)
}

fn not_named(what: &str) -> ApiFailure {
    ApiFailure::new(Code::NotFound, format!("the resource does not name the {what}"))
}
