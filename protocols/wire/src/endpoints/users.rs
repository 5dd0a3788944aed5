//! Users, roles, API keys, identity providers and the mail server.

use pangolin_core::{Slug, UserId};

use super::{PageQuery, SecondFactorQuery, declaration::endpoints, people::user};
use crate::{
    AddMember, AddedMember, CreateAccountLink, CreateUser, CreatedAccountLink, OrgSignIn, PendingMemberList,
    SetMembership, SetOrgSignIn, SignOutEveryone, UpdateUser, User, UserCredential, UserList,
    UserSessionList,
    operations::{Ask, Field},
};

endpoints! {
    /// Create a user.
    PutUser = PUT "/user"
        { permission: Administrator, body: CreateUser, response: 201 User, recent_sign_in: true }
    /// List the users of the cluster.
    GetUsers = GET "/users" { permission: Administrator, query: PageQuery, response: 200 UserList }
    /// Get a user.
    GetUser(user: UserId) = GET "/user/{userId}" { permission: Administrator, response: 200 User }
    => "user credential list" of UserCredential
        .about("List the credentials of a user, without their secrets")
        .fields([user()])
        .lists(|user| user.account.map(|account| account.credentials).unwrap_or_default());

    /// Change a user.
    PostUser(user: UserId) = POST "/user/{userId}" {
        permission: Administrator, body: UpdateUser, response: 200 User, recent_sign_in: true,
        has_deadline: true
    }
    => "user update".fields([user()]).updates().temporary();

    /// Delete a user.
    DeleteUser(user: UserId) = DELETE "/user/{userId}" { permission: Administrator, response: 200 (), has_preview: true }
    /// Create a one-time link with which a user chooses a password.
    PutUserLink(user: UserId) = PUT "/user/{userId}/link" {
        permission: Administrator, body: CreateAccountLink, response: 201 CreatedAccountLink, optional_body: true,
        recent_sign_in: true
    }
    /// Create a one-time link that creates an administrator.
    PutAdministratorLink = PUT "/administrator-link"
        { permission: Administrator, response: 201 CreatedAccountLink, recent_sign_in: true }
    /// List the sessions of a user.
    GetUserSessions(user: UserId) = GET "/user/{userId}/sessions"
        { permission: Administrator, response: 200 UserSessionList }
    /// End all sessions of a user.
    DeleteUserSessions(user: UserId) = DELETE "/user/{userId}/sessions"
        { permission: Administrator, response: 200 () }
    /// End one session of a user, at the cluster or at an application.
    DeleteUserSession(user: UserId, session: String) = DELETE "/user/{userId}/session/{sessionId}"
        { permission: Administrator, response: 200 () }
    /// Remove the authenticator app, the passkeys, the personal tokens and the VPN profiles of a user who has lost a phone.
    DeleteSecondFactor(user: UserId) = DELETE "/user/{userId}/second-factor"
        { permission: Administrator, query: SecondFactorQuery, response: 200 (), recent_sign_in: true }
    => "user reset-second-factor"
        .fields([user(), Field::flag("keepTokens", "Keep the personal tokens and VPN profiles")])
        .asks_with("keepTokens", Ask::Always, "remove the second factor and the passkeys of {userId}")
        .asks(Ask::Always, "remove the second factor and the passkeys of {userId}, with all personal tokens and VPN profiles");

    /// Sign everyone out of the cluster or of an organisation: users, guests, and visitors with a PIN, a password or a link.
    PostSignOutEveryone = POST "/sign-out-everyone" { permission: AnyKey, body: SignOutEveryone, response: 200 () }
    /// List the members of an organisation.
    GetOrgUsers(org: Slug) = GET "/org/{orgId}/users" { permission: Owner, query: PageQuery, response: 200 UserList }
    /// Add a user to an organisation, or replace the user's roles there.
    PostOrgUser(org: Slug, user: UserId) = POST "/org/{orgId}/user/{userId}" {
        permission: Administrator, body: SetMembership, response: 200 User, recent_sign_in: true,
        has_deadline: true
    }
    /// Remove a user from an organisation.
    DeleteOrgUser(org: Slug, user: UserId) = DELETE "/org/{orgId}/user/{userId}"
        { permission: Administrator, response: 200 (), has_deadline: true }
    => "user unassign".fields([user()]).temporary();

    /// Add a member, or change a member's roles. A new account gets a link, and counts only in this organisation.
    /// An existing account must accept first, unless the caller administers the cluster.
    /// This needs the setting `orgInvitations` of the cluster.
    PutMember(org: Slug) = PUT "/org/{orgId}/member"
        { permission: Owner, body: AddMember, response: 200 AddedMember, recent_sign_in: true, has_deadline: true }
    /// List the people who have not yet accepted the invitation of an organisation.
    GetPendingMembers(org: Slug) = GET "/org/{orgId}/pending-members"
        { permission: Owner, query: PageQuery, response: 200 PendingMemberList }
    /// Remove a member, or withdraw the invitation of a pending one. An account that counts only in this organisation is deleted.
    /// This needs the setting `orgInvitations` of the cluster.
    DeleteMember(org: Slug, user: UserId) = DELETE "/org/{orgId}/member/{userId}" { permission: Owner, response: 200 () }
    /// Get the sign-in requirements of an organisation.
    GetOrgSignIn(org: Slug) = GET "/org/{orgId}/sign-in" { permission: Owner, response: 200 OrgSignIn }
    /// Change sign-in requirements of an organisation.
    PostOrgSignIn(org: Slug) = POST "/org/{orgId}/sign-in"
        { permission: Owner, body: SetOrgSignIn, response: 200 OrgSignIn, recent_sign_in: true, has_deadline: true }
}
