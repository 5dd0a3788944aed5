//! `pangolinctl user member`.

use clap::Subcommand;
use pangolin_wire::{
    AddMember, AddedMember, User,
    endpoints::{DeleteMember, GetOrgUsers, PutMember},
};

use crate::{confirm::Confirmation, failure::Failure, names, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Add a member, or change a member's roles. For a new account, print the link that sets its password
    Add {
        /// E-mail address
        email: String,
        /// Display name of a new account [default: the e-mail address]
        #[arg(long)]
        name: Option<String>,
        /// Id or name of a role (can be repeated). Replaces the other roles
        #[arg(long = "role", value_name = "ROLE")]
        roles: Vec<String>,
        /// Remove all roles of the member
        #[arg(long, conflicts_with = "roles")]
        no_roles: bool,
        /// Send the link by mail, instead of printing it
        #[arg(long)]
        mail: bool,
        /// Create no link, so that an unused one stays valid
        #[arg(long, conflicts_with = "mail")]
        no_link: bool,
    },
    /// Remove a member. An account that counts only in this organisation is deleted
    Remove {
        /// E-mail address
        email: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(super) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    let org = names::the_org(session).await?;
    match verb {
        Verb::Add { email, name, roles, no_roles, mail, no_link } => {
            let mut request = AddMember { email, name, role_ids: no_roles.then(Vec::new), mail, no_link };
            for role in roles {
                request.role_ids.get_or_insert_default().push(names::role(session, &role).await?);
            }
            let answer = session.send(PutMember(org), &request).await?;
            match session.parse::<AddedMember>(&answer)?.link.filter(|_| !session.is_json()) {
                Some(link) => super::print_link(&link, &request.email),
                None => session.done(&answer),
            }
        }
        Verb::Remove { email, confirmation } => {
            let members: Vec<User> = names::entries(session, GetOrgUsers(org.clone()), "users").await?;
            let member = members.iter().find(|user| user.email.eq_ignore_ascii_case(email.trim()));
            let member = member.ok_or_else(|| {
                Failure::new(format!("{email:?} is not a member of {org}")).code("not_found")
            })?;
            confirmation.ask(&format!("remove {email} from {org}"))?;
            session.done(&session.call(DeleteMember(org, member.user_id)).await?)
        }
    }
}
