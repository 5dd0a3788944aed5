//! `pangolinctl role`.

use clap::Subcommand;
use pangolin_wire::{
    CreateRole, Role, RoleList,
    endpoints::{DeleteRole, GetRole, GetRoles, PutRole},
};

use crate::{
    confirm::Confirmation,
    failure::Failure,
    names,
    print::{self, cell, yes},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Create a role
    Create {
        /// Name
        name: String,
    },
    /// List the roles
    List,
    /// Show a role
    Show {
        /// Id or name
        role: String,
    },
    /// Delete a role and remove it from all users
    Delete {
        /// Id or name
        role: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Create { name } => {
            let org = names::the_org(session).await?;
            session.done(&session.send(PutRole(org), &CreateRole { name }).await?)
        }
        Verb::List => {
            let org = names::the_org(session).await?;
            session.show(&session.call(GetRoles(org)).await?, |roles: RoleList| {
                let rows = roles
                    .roles
                    .iter()
                    .map(|role| [cell(role.role_id), cell(&role.name), cell(yes(role.is_admin))]);
                print::table(["ID", "ROLE", "ADMINISTRATORS"], rows)
            })
        }
        Verb::Show { role } => {
            let id = names::role(session, &role).await?;
            session.show(&session.call(GetRole(id)).await?, |role: Role| {
                print::pairs([
                    ("role", format!("{} (id {})", role.name, role.role_id)),
                    ("org", role.org_id.to_string()),
                    ("administrators", yes(role.is_admin).to_owned()),
                ])
            })
        }
        Verb::Delete { role, confirmation } => {
            let id = names::role(session, &role).await?;
            confirmation.ask(&format!("delete the role {role}"))?;
            session.done(&session.call(DeleteRole(id)).await?)
        }
    }
}
