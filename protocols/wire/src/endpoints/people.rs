//! Suspension of users, their credentials, and one-time links.

use pangolin_core::UserId;

use super::declaration::endpoints;
use crate::{
    AccountLinkInfo, AccountLinkList, CreatePersonalToken, CreatedPersonalToken, User, UserCredential,
    operations::{Ask, Cell, Described, Field, Form, Row, Subject},
};

endpoints! {
    /// Suspend a user.
    /// All sessions, open connections, personal tokens and API keys of the user end, and so do the links and keys that the
    /// user has created. No credential works until the user is resumed.
    PostUserSuspend(user: UserId) = POST "/user/{userId}/suspend"
        { permission: Administrator, response: 200 User, has_deadline: true }
    => "user suspend"
        .about("Lock a user out: end all sessions, connections, tokens and API keys, and refuse every sign-in\n\n\
                The sessions, tokens and keys don't return when the suspension ends.")
        .fields([user()])
        .temporary();

    /// Let a suspended user sign in again.
    PostUserResume(user: UserId) = POST "/user/{userId}/resume"
        { permission: Administrator, response: 200 User, recent_sign_in: true, has_deadline: true }
    => "user resume".fields([user()]).temporary();

    /// Remove a credential of a user.
    /// If people can sign in with it, all sessions of the user end.
    DeleteUserCredential(user: UserId, credential: String) = DELETE "/user/{userId}/credential/{credentialId}"
        { permission: Administrator, response: 200 (), recent_sign_in: true }
    => "user credential remove"
        .about("Remove a credential. If people can sign in with it, all sessions of the user end")
        .fields([user(), Field::text("credentialId", "Id of the credential, as `user show` prints it", "ID").argument()])
        .asks(Ask::ToWithdraw, "remove {credentialId} of {userId}");

    /// Create a personal token, with which programs act as the user at applications.
    PutUserToken(user: UserId) = PUT "/user/{userId}/token" {
        permission: Administrator, body: CreatePersonalToken, response: 201 CreatedPersonalToken,
        recent_sign_in: true
    }
    /// List the unused one-time links.
    GetAccountLinks = GET "/account-links" { permission: Administrator, response: 200 AccountLinkList }
    => "user link list" of AccountLinkInfo
        .about("List the unused one-time links, without their secrets")
        .group("List and delete one-time links")
        .lists(|all| all.links);

    /// Delete a one-time link.
    DeleteAccountLink(link: String) = DELETE "/account-link/{linkId}" { permission: Administrator, response: 200 () }
    => "user link delete" of AccountLinkInfo
        .form_for("Revoke", "/people/links/{linkId}/revoke", |link| {
            Form::new(format!("Revoke {}", link.row().name), "Link revoked")
                .dangerous()
                .consequence("The link stops working. No account is removed or changed.")
                .button("Revoke the link")
        });
}

/// Returns the argument that names a user.
pub(super) fn user() -> Field {
    Field::reference("userId", "user", "USER").label("Id or e-mail address")
}

impl Described for UserCredential {
    fn subject() -> Subject {
        Subject { noun: "credential", ..Subject::default() }
    }

    fn row(&self) -> Row {
        Row::new(&self.credential_id)
            .cell("Credential", &self.credential_id)
            .cell("Name", &self.name)
            .cell("Created", self.created_at)
            .cell("Expires", self.expires_at)
    }
}

impl Described for AccountLinkInfo {
    fn subject() -> Subject {
        Subject {
            noun: "unused link",
            title: "Links",
            key: Some(Field::text("linkId", "Id of the link", "ID").argument()),
            pages: &[("People", "/people")],
            empty: "There are no unused links.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let name = self.email.as_deref().unwrap_or("a new administrator");
        let link = self.user_id.map(|id| format!("/people/{id}"));
        Row::new(&self.link_id)
            .named(format!("the link for {name}"))
            .in_terminals("ID", &self.link_id)
            .cell("For", Cell { link, ..name.into() })
            .cell("Expires", self.expires_at)
    }
}
