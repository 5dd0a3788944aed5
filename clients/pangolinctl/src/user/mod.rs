//! `pangolinctl user`.

mod credentials;
mod member;
mod sessions;
mod sign_out;

use clap::Subcommand;
use pangolin_core::values::shell_word;
use pangolin_wire::{
    CreateAccountLink, CreateUser, CreatedAccountLink, SetMembership, User, UserList,
    endpoints::{
        DeleteUser, DeleteUserSession, DeleteUserSessions, GetOrgUsers, GetUser, GetUserSessions, GetUsers,
        PostOrgUser, PutUser, PutUserLink,
    },
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell, yes},
    session::Session,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl user list                                     all users
  pangolinctl user invite ada@example.com                   print a link that sets up the account
  pangolinctl user assign ada@example.com --role editors    replace the roles of a user
  pangolinctl user suspend ada@example.com                  lock a user out, until `user resume`")]
pub(crate) enum Verb {
    /// Create a user without a password. To add a person who signs in with one, use `user invite`
    Create {
        /// E-mail address
        email: String,
        /// Display name [default: the e-mail address]
        #[arg(long)]
        name: Option<String>,
        /// Make the user an administrator of the cluster
        #[arg(long)]
        administrator: bool,
    },
    /// Create a one-time link with which a user sets a password, and print it. A new user is created
    Invite {
        /// E-mail address
        email: String,
        /// Display name of a new user [default: the e-mail address]
        #[arg(long)]
        name: Option<String>,
        /// Id or name of a role that the user gets (can be repeated). Replaces other roles in the same organisation
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Send the link to the user by mail, instead of printing it
        #[arg(long)]
        mail: bool,
    },
    /// Add and remove members as an administrator of an organisation, if the cluster allows it
    #[command(subcommand)]
    Member(member::Verb),
    /// List the sessions of a user with their last use, and those at applications
    Sessions {
        /// Id or e-mail address
        user: String,
    },
    /// End all sessions of a user, also those at applications
    SignOut {
        /// Id or e-mail address
        user: String,
        /// End only the session with this ID, which `user sessions` shows
        #[arg(long, value_name = "ID")]
        session: Option<String>,
    },
    /// Sign everyone out, of the whole cluster with --cluster or of an organisation with --org
    ///
    /// This ends the sessions of users, their sessions at applications, and the visits with a PIN, a password, a share link or a
    /// guest's code. Passwords, links, tokens and keys stay valid, so replace those first.
    SignOutEveryone {
        /// Sign everyone out of all organisations and of the dashboard
        #[arg(long)]
        cluster: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List and remove the credentials of a user: password, authenticator app, passkeys, provider links, tokens
    #[command(subcommand)]
    Credential(credentials::Credential),
    /// Create personal tokens, with which programs such as git act as a user
    #[command(subcommand)]
    Token(credentials::Token),
    /// List all users, or with --org the members of an organisation
    List,
    /// Show a user, with applications, credentials and the last sign-in
    Show {
        /// Id or e-mail address
        user: String,
    },
    /// Add a user to an organisation, or replace the roles of a member
    #[command(arg = crate::pending::option())]
    Assign {
        /// Id or e-mail address
        user: String,
        /// Id or name of a role (can be repeated)
        #[arg(long = "role", value_name = "ROLE", required_unless_present = "no_roles")]
        roles: Vec<String>,
        /// Make the user a member without roles
        #[arg(long, conflicts_with = "roles")]
        no_roles: bool,
    },
    /// Delete a user
    Delete {
        /// Id or e-mail address
        user: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { email, name, administrator } => {
            let name = name.unwrap_or_else(|| email.clone());
            let steps = next_steps(&email, administrator);
            let request = CreateUser { email, name, administrator, settings: None };
            session.done(&session.send(PutUser, &request).await?)?;
            if !session.is_json() {
                print::remark(&steps);
            }
            Ok(())
        }
        Verb::Invite { email, name, roles, mail } => invite(session, email, name, roles, mail).await,
        Verb::Sessions { user } => {
            let id = names::user(session, &user).await?;
            session.show(&session.call(GetUserSessions(id)).await?, sessions::describe)
        }
        Verb::SignOut { user, session: one } => {
            let id = names::user(session, &user).await?;
            session.done(&match one {
                Some(one) => session.call(DeleteUserSession(id, one)).await?,
                None => session.call(DeleteUserSessions(id)).await?,
            })
        }
        Verb::SignOutEveryone { cluster, confirmation } => {
            sign_out::run(session, cluster, &confirmation).await
        }
        Verb::Member(verb) => member::run(session, verb).await,
        Verb::Credential(credentials::Credential::Remove(declared)) => declared.call.run(session).await,
        Verb::Token(verb) => credentials::token(session, verb).await,
        Verb::List => {
            let answer = match &session.org {
                Some(org) => session.call(GetOrgUsers(org.clone())).await?,
                None => session.call(GetUsers).await?,
            };
            session.show(&answer, |users: UserList| {
                let rows = users.users.iter().map(|user| {
                    let orgs: Vec<_> = user.memberships.iter().map(|m| &m.org_id).collect();
                    [
                        cell(user.user_id),
                        cell(&user.email),
                        cell(&user.name),
                        cell(yes(user.administrator)),
                        cell(print::list(&orgs)),
                        cell(yes(user.suspended)),
                    ]
                });
                print::table(["ID", "E-MAIL", "NAME", "ADMINISTRATOR", "ORGS", "SUSPENDED"], rows)
            })
        }
        Verb::Show { user } => {
            let id = names::user(session, &user).await?;
            session.show(&session.call(GetUser(id)).await?, credentials::describe)
        }
        Verb::Assign { user, roles, no_roles: _ } => {
            let id = names::user(session, &user).await?;
            let org = names::the_org(session).await?;
            let mut role_ids = Vec::with_capacity(roles.len());
            for role in roles {
                role_ids.push(names::role(session, &role).await?);
            }
            session.done(&session.send(PostOrgUser(org, id), &SetMembership { role_ids }).await?)
        }
        Verb::Delete { user, confirmation } => {
            let id = names::user(session, &user).await?;
            confirmation.explain(session, &DeleteUser(id)).await;
            confirmation.ask_to_withdraw(&format!("delete the user {user}"))?;
            session.done(&session.call(DeleteUser(id)).await?)
        }
    }
}

/// Returns the commands without which a new user can't sign in, or has no access.
fn next_steps(email: &str, is_administrator: bool) -> String {
    let email = shell_word(email);
    let mut text = format!("For a link that sets the password, run `pangolinctl user invite {email}`.");
    if !is_administrator {
        text += &format!(
            "\nTo make the user a member of an organisation, run `pangolinctl user assign {email} --no-roles`."
        );
    }
    text
}

async fn invite(
    session: &Session,
    email: String,
    name: Option<String>,
    roles: Vec<String>,
    mail: bool,
) -> Result<(), Failure> {
    let users: Vec<User> = names::entries(session, GetUsers, "users").await?;
    let known = users.into_iter().find(|user| user.email.eq_ignore_ascii_case(email.trim()));
    // A mistyped role must not leave a user behind.
    let mut role_ids = Vec::with_capacity(roles.len());
    for role in &roles {
        role_ids.push(names::role(session, role).await?);
    }
    let org = names::the_org(session).await;
    let org = if roles.is_empty() { org.ok() } else { Some(org?) };
    let (user, is_new): (User, bool) = match known {
        Some(user) => {
            let ignored = name.filter(|name| *name != user.name);
            session.warn(&ignored.map(|_| {
                format!("{} exists already, and keeps the name: change it with `user update`", user.email)
            }));
            (user, false)
        }
        None => {
            let name = name.unwrap_or_else(|| email.clone());
            let request = CreateUser { email, name, administrator: false, settings: None };
            (session.parse(&session.send(PutUser, &request).await?)?, true)
        }
    };
    let inviting = async {
        // Without a role, new users are members like all others.
        if let Some(org) = org.clone().filter(|_| is_new || !(roles.is_empty() || user.suspended)) {
            session.send(PostOrgUser(org, user.user_id), &SetMembership { role_ids }).await?;
        }
        session.send(PutUserLink(user.user_id), &CreateAccountLink { mail }).await
    };
    let answer = match inviting.await {
        Ok(answer) => answer,
        // After an unknown outcome, the link might be on its way.
        Err(failure)
            if is_new
                && (failure.is_temporary() || session.call(DeleteUser(user.user_id)).await.is_err()) =>
        {
            return Err(
                failure.and_hint(&format!("The user {} was created: repeat the command.", user.email))
            );
        }
        Err(failure) => return Err(failure),
    };
    if is_new && org.is_none() {
        session.warn([&format!(
            "{} is not a member of an organisation yet: pangolinctl --org ORG user assign {} --role ROLE",
            user.email,
            shell_word(&user.email)
        )]);
    }
    if mail || session.is_json() {
        return session.done(&answer);
    }
    print_link(&session.parse(&answer)?, &user.email)
}

/// The link alone goes to stdout, so that it can be piped.
fn print_link(link: &CreatedAccountLink, email: &str) -> Result<(), Failure> {
    print::line(&link.url)?;
    print::remark(&format!(
        "Send this link to {email}. It works once, until {}, and is shown only once.",
        print::moment(link.expires_at)
    ));
    Ok(())
}
