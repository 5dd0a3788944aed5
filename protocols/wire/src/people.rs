//! What a person can sign in with, and has access to.

use pangolin_core::{HostName, ResourceId, Slug, UserId};
use serde::{Deserialize, Serialize};

use crate::{
    Moment,
    shape::{request, response},
};

response! {
    /// Details of a user in the response to `GET /user/{userId}`.
    UserAccount {
        /// The user's memberships, with the names of the roles.
        memberships: Vec<NamedMembership>,
        /// Everything with which the user can sign in or act.
        credentials: Vec<UserCredential>,
        /// The applications that the user can open after signing in, at most 1,000.
        applications: Vec<HostName>,
        /// Number of all these applications.
        application_count: u32,
        /// Number of open sessions.
        session_count: u32,
        /// The last sign-in since version 0.3.
        last_sign_in: Option<LastSignIn>,
    }

    /// A user's roles in one organisation.
    NamedMembership {
        /// The organisation.
        org_id: Slug,
        /// Names of the roles.
        roles: Vec<String>,
        /// Whether the membership ends with the roles or the account from an identity provider.
        from_provider: bool,
    }

    /// A credential of a user, without its secret.
    UserCredential {
        /// ID, for removing it.
        credential_id: String,
        /// `password`, `authenticator`, `passkey`, `provider`, `token`, `key` (an API key), `link` (an unused one-time link)
        /// or `device`. Later versions can add kinds.
        kind: String,
        /// What tells it apart, such as the name of a token or of a provider.
        name: String,
        /// Creation time, if it is known.
        created_at: Option<Moment>,
        /// Time of expiry.
        expires_at: Option<Moment>,
    }

    /// A sign-in.
    LastSignIn {
        /// Its time.
        at: Moment,
        /// `a password`, `a passkey`, or the name of an identity provider.
        with: String,
    }

    /// Response to `PUT /user/{userId}/token`.
    CreatedPersonalToken {
        /// ID, for removing it.
        credential_id: String,
        /// The token. It is shown only once.
        token: String,
        /// Time of expiry.
        expires_at: Option<Moment>,
    }

    /// An unused one-time link, without its secret.
    AccountLinkInfo {
        /// ID.
        link_id: String,
        /// The user who chooses a password with it; none if it creates an administrator.
        user_id: Option<UserId>,
        /// Email address of this user.
        email: Option<String>,
        /// Time of expiry.
        expires_at: Moment,
    }

    /// Response to `GET /account-links`.
    AccountLinkList {
        /// The links.
        links: Vec<AccountLinkInfo>,
    }
}

request! {
    /// Request body of `PUT /user/{userId}/token`.
    CreatePersonalToken {
        /// Name that describes which program the token is for.
        name: String,
        /// The only resource that accepts it. Default: all to which the user has access.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        resource_id: Option<ResourceId>,
        /// Lifetime in seconds; 0 = unlimited. Default: 90 days.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lifetime_seconds: Option<u64>,
    }
}
