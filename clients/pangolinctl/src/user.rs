//! `pangolinctl user`.

use clap::Subcommand;
use pangolin_wire::{
    CreateAccountLink, CreateUser, CreatedAccountLink, SetMembership, UpdateUser, User, UserList,
    UserSessionList,
    endpoints::{
        DeleteOrgUser, DeleteSecondFactor, DeleteUser, DeleteUserSessions, GetOrgUsers, GetUser,
        GetUserSessions, GetUsers, PostOrgUser, PostUser, PutUser, PutUserLink,
    },
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell, or_dash, yes},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create a user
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
    /// List the sessions of a user, with the time and place of their last use
    Sessions {
        /// Id or e-mail address
        user: String,
    },
    /// End all sessions of a user
    SignOut {
        /// Id or e-mail address
        user: String,
    },
    /// Remove the second factor of a user who has lost the phone and the recovery codes
    ResetSecondFactor {
        /// Id or e-mail address
        user: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// List all users, or with --org the members of an organisation
    List,
    /// Show a user
    Show {
        /// Id or e-mail address
        user: String,
    },
    /// Change a user
    Update {
        /// Id or e-mail address
        user: String,
        /// New display name
        #[arg(long)]
        name: Option<String>,
        /// Whether the user is an administrator of the cluster
        #[arg(long, value_name = "true|false")]
        administrator: Option<bool>,
    },
    /// Add a user to an organisation, or replace the roles of a member
    Assign {
        /// Id or e-mail address
        user: String,
        /// Id or name of a role (can be repeated)
        #[arg(long = "role", value_name = "ROLE", required = true)]
        roles: Vec<String>,
    },
    /// Remove a user from an organisation
    Unassign {
        /// Id or e-mail address
        user: String,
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
            session.done(&session.send(PutUser, &CreateUser { email, name, administrator }).await?)
        }
        Verb::Invite { email, name, roles, mail } => invite(session, (email, name), roles, mail).await,
        Verb::Sessions { user } => {
            let id = names::user(session, &user).await?;
            session.show(&session.call(GetUserSessions(id)).await?, |list: UserSessionList| {
                let rows = list.sessions.iter().map(|known| {
                    let times = [known.created_at, known.expires_at].map(print::moment);
                    let [created, expires] = times;
                    let used = known.last_use.as_ref();
                    [
                        cell(&known.device),
                        cell(known.factors),
                        cell(created),
                        cell(expires),
                        cell(or_dash(used.map(|used| print::moment(used.at)))),
                        cell(or_dash(used.map(|used| used.address))),
                        cell(or_dash(used.map(|used| &used.host))),
                        cell(or_dash(used.map(|used| &used.node))),
                        cell(used.map_or(0, |used| used.open_connections)),
                    ]
                });
                let headings = [
                    "DEVICE",
                    "FACTORS",
                    "SIGNED IN",
                    "EXPIRES",
                    "LAST USED",
                    "FROM",
                    "HOST",
                    "NODE",
                    "OPEN",
                ];
                print::table(headings, rows)
            })
        }
        Verb::SignOut { user } => {
            let id = names::user(session, &user).await?;
            session.done(&session.call(DeleteUserSessions(id)).await?)
        }
        Verb::ResetSecondFactor { user, confirmation } => {
            let id = names::user(session, &user).await?;
            confirmation.ask(&format!("remove the second factor of {user}"))?;
            session.done(&session.call(DeleteSecondFactor(id)).await?)
        }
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
                    ]
                });
                print::table(["ID", "E-MAIL", "NAME", "ADMINISTRATOR", "ORGS"], rows)
            })
        }
        Verb::Show { user } => {
            let id = names::user(session, &user).await?;
            session.show(&session.call(GetUser(id)).await?, |user: User| {
                let of = |m: &pangolin_wire::Membership| {
                    format!("{} (roles {})", m.org_id, print::list(&m.role_ids))
                };
                print::pairs([
                    ("user", format!("{} (id {})", user.email, user.user_id)),
                    ("name", user.name),
                    ("administrator", yes(user.administrator).to_owned()),
                    ("member of", print::list(&user.memberships.iter().map(of).collect::<Vec<_>>())),
                    ("created", print::moment(user.created_at)),
                ])
            })
        }
        Verb::Update { user, name, administrator } => {
            let id = names::user(session, &user).await?;
            let update = UpdateUser { name, administrator };
            session.done(&session.send(PostUser(id), &update).await?)
        }
        Verb::Assign { user, roles } => {
            let (id, org) = (names::user(session, &user).await?, names::the_org(session).await?);
            let mut role_ids = Vec::with_capacity(roles.len());
            for role in roles {
                role_ids.push(names::role(session, &role).await?);
            }
            session.done(&session.send(PostOrgUser(org, id), &SetMembership { role_ids }).await?)
        }
        Verb::Unassign { user } => {
            let (id, org) = (names::user(session, &user).await?, names::the_org(session).await?);
            session.done(&session.call(DeleteOrgUser(org, id)).await?)
        }
        Verb::Delete { user, confirmation } => {
            let id = names::user(session, &user).await?;
            confirmation.ask(&format!("delete the user {user}"))?;
            session.done(&session.call(DeleteUser(id)).await?)
        }
    }
}

async fn invite(
    session: &Session,
    (email, name): (String, Option<String>),
    roles: Vec<String>,
    mail: bool,
) -> Result<(), Failure> {
    let users: Vec<User> = names::entries(session, GetUsers, "users").await?;
    let known = users.into_iter().find(|user| user.email.eq_ignore_ascii_case(email.trim()));
    let (user, is_new): (User, bool) = match known {
        Some(user) => (user, false),
        None => {
            let name = name.unwrap_or_else(|| email.clone());
            let request = CreateUser { email, name, administrator: false };
            (session.parse(&session.send(PutUser, &request).await?)?, true)
        }
    };
    if is_new || !roles.is_empty() {
        let mut role_ids = Vec::with_capacity(roles.len());
        for role in &roles {
            role_ids.push(names::role(session, role).await?);
        }
        // Without a role, new users are members like all others.
        match names::the_org(session).await {
            Ok(org) => {
                session.send(PostOrgUser(org, user.user_id), &SetMembership { role_ids }).await?;
            }
            Err(failure) if !roles.is_empty() => return Err(failure),
            Err(_) => session.warn([&format!(
                "{} is not a member of an organisation yet: pangolinctl --org ORG user assign {} --role ROLE",
                user.email, user.email
            )]),
        }
    }
    let request = CreateAccountLink { mail };
    let answer = session.send(PutUserLink(user.user_id), &request).await?;
    if mail || session.is_json() {
        return session.done(&answer);
    }
    // The link alone goes to stdout, so that it can be piped.
    let link: CreatedAccountLink = session.parse(&answer)?;
    print::line(&link.url)?;
    print::remark(&format!(
        "Send this link to {}. It works once, until {}, and is shown only once.",
        user.email,
        print::moment(link.expires_at)
    ));
    Ok(())
}
