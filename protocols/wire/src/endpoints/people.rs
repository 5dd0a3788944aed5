//! Suspension of users, their credentials, and one-time links.

use pangolin_core::UserId;

use super::declaration::endpoints;
use crate::{AccountLinkList, CreatePersonalToken, CreatedPersonalToken, User};

endpoints! {
    /// Suspend a user.
    /// All sessions, open connections, personal tokens and API keys of the user end, and so do the links and keys that the
    /// user has created. No credential works until the user is resumed.
    PostUserSuspend(user: UserId) = POST "/user/{userId}/suspend"
        { permission: Administrator, response: 200 User, has_deadline: true }
    /// Let a suspended user sign in again.
    PostUserResume(user: UserId) = POST "/user/{userId}/resume"
        { permission: Administrator, response: 200 User, recent_sign_in: true, has_deadline: true }
    /// Remove a credential of a user.
    /// If people can sign in with it, all sessions of the user end.
    DeleteUserCredential(user: UserId, credential: String) = DELETE "/user/{userId}/credential/{credentialId}"
        { permission: Administrator, response: 200 (), recent_sign_in: true }
    /// Create a personal token, with which programs act as the user at applications.
    PutUserToken(user: UserId) = PUT "/user/{userId}/token" {
        permission: Administrator, body: CreatePersonalToken, response: 201 CreatedPersonalToken,
        recent_sign_in: true
    }
    /// List the unused one-time links.
    GetAccountLinks = GET "/account-links" { permission: Administrator, response: 200 AccountLinkList }
    /// Delete a one-time link.
    DeleteAccountLink(link: String) = DELETE "/account-link/{linkId}" { permission: Administrator, response: 200 () }
}
