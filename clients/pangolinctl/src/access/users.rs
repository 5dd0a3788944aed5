//! The users of a resource in options and in output.

use pangolin_core::ResourceId;
use pangolin_wire::{
    ResourceAccess, SetSignIn, SignInAccess, User,
    endpoints::{GetAccess, GetUser},
};

use crate::{failure::Failure, names, session::Session};

/// The users that options name.
pub(super) struct NamedUsers<'a> {
    pub(super) members: bool,
    pub(super) users: &'a [String],
    pub(super) roles: &'a [String],
    pub(super) second_factor: Option<bool>,
    /// Whether `second_factor` alone admits the administrators to a resource without users. Otherwise, that is an error.
    pub(super) can_be_only_administrators: bool,
}

impl NamedUsers<'_> {
    /// Returns the users for a request; none if they do not change.
    pub(super) async fn request(
        &self,
        session: &Session,
        id: ResourceId,
    ) -> Result<Option<SetSignIn>, Failure> {
        let second_factor = self.second_factor;
        let names_users = self.members || !self.users.is_empty() || !self.roles.is_empty();
        if !names_users && second_factor.is_none() {
            return Ok(None);
        }
        let current: ResourceAccess = session.parse(&session.call(GetAccess(id)).await?)?;
        if !names_users && (current.sign_in.is_some() || !self.can_be_only_administrators) {
            let option = if second_factor == Some(true) { "--second-factor" } else { "--no-second-factor" };
            let no_users =
                || Failure::usage(format!("{option} needs users: add --sign-in, --user or --role"));
            let SignInAccess { members, users, role_ids, .. } = current.sign_in.ok_or_else(no_users)?;
            return Ok(Some(SetSignIn { members, users, role_ids, second_factor }));
        }
        let mut sign_in = SetSignIn { members: self.members, second_factor, ..SetSignIn::default() };
        for user in self.users {
            // Administrators of an organisation can't read users, but they can name members by address.
            if user.contains('@') {
                sign_in.users.push(user.trim().to_owned());
                continue;
            }
            let id = names::user(session, user).await?;
            let user: User = session.parse_exact(&session.call(GetUser(id)).await?)?;
            sign_in.users.push(user.email);
        }
        for role in self.roles {
            sign_in.role_ids.push(names::role(session, role).await?);
        }
        Ok(Some(sign_in))
    }
}

/// Returns the members, roles and users that a new list has replaced. It omits those that `after` admits as members or by a role.
pub(super) fn replaced(before: &SignInAccess, after: &SignInAccess) -> Vec<String> {
    let members = (before.members && !after.members).then(|| "all members of the organisation".to_owned());
    let roles = before.roles.iter().filter(|role| !after.members && !after.roles.contains(role));
    let users =
        before.users.iter().filter(|user| !after.users.contains(user) && !after.people.names.contains(user));
    members.into_iter().chain(roles.map(|role| format!("role {role}"))).chain(users.cloned()).collect()
}

/// The users with access, as a text.
pub(super) fn describe(sign_in: &SignInAccess) -> String {
    let SignInAccess { members, users, roles, second_factor, .. } = sign_in;
    let roles = roles.iter().map(|role| format!("role {role}"));
    let members = members.then(|| "all members of the organisation".to_owned());
    let mut listed: Vec<String> = members.into_iter().chain(roles).chain(users.iter().cloned()).collect();
    if listed.is_empty() {
        listed.push("administrators".to_owned());
    }
    if *second_factor {
        listed.push("with a second factor".to_owned());
    }
    listed.join(", ")
}

#[test]
fn a_new_list_names_only_those_who_lose_access() {
    let texts = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let list = |members: bool, roles: &str, users: &str, people: &str| SignInAccess {
        members,
        users: texts(users),
        role_ids: Vec::new(),
        roles: texts(roles),
        people: people.split_whitespace().collect(),
        second_factor: false,
    };
    let before = list(false, "editors", "ada bob", "ada bob eve");
    for (after, expected) in [
        (list(false, "editors", "ada bob joe", "ada bob eve joe"), ""),
        (list(false, "", "ada", "ada"), "role editors, bob"),
        (list(false, "editors", "", "ada eve"), "bob"),
        (list(true, "", "", "ada eve"), "bob"),
    ] {
        assert_eq!(replaced(&before, &after).join(", "), expected);
    }
    assert_eq!(replaced(&list(true, "", "", "ada"), &before), ["all members of the organisation"]);
}
