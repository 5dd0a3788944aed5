//! Roles.

use pangolin_core::{RoleId, Slug, model::Kind};

use super::{PageQuery, declaration::endpoints};
use crate::{
    CreateRole, Role, RoleDetails, RoleList, UpdateRole,
    operations::{Ask, Cell, Described, Field, Form, Row, Subject},
};

endpoints! {
    /// Create a role.
    PutRole(org: Slug) = PUT "/org/{orgId}/role"
        { permission: Owner, body: CreateRole, response: 201 Role, recent_sign_in: true }
    => "role create" of Role
        .group("Manage the roles of an organisation")
        .group_examples("Examples:
  pangolinctl role list              all roles
  pangolinctl role create editors    add a role
  pangolinctl role show editors      its users and applications

A role is a group of users. `pangolinctl access set wiki --role editors` admits them to wiki.")
        .fields([
            Field::text("name", "Name", "NAME").argument().example("staff")
                .hint("Applications receive it in the header `Remote-Role`."),
            Field::flag("viewers", "Its people can read the organisation in the dashboard and the API")
                .hint("They see sites, applications, members and requests, but no secrets. They need a second factor."),
        ])
        .form("/roles/new", || {
            Form::new("Create a role", "Role created")
                .consequence("The role opens nothing until you select it on the Access tab of an application.")
                .button("Create the role")
                .next("/roles/{roleId}")
        });

    /// List the roles of an organisation.
    GetRoles(org: Slug) = GET "/org/{orgId}/roles" { permission: Owner, query: PageQuery, response: 200 RoleList }
    => "role list" of Role.lists(|list| list.roles);

    /// Show a role, with its users and applications.
    GetRole(role: RoleId) = GET "/role/{roleId}" { permission: Owner, response: 200 RoleDetails }
    => "role show" of RoleDetails.shows(|details| details);

    /// Change a role.
    PostRole(role: RoleId) = POST "/role/{roleId}"
        { permission: Owner, body: UpdateRole, response: 200 Role, recent_sign_in: true, has_deadline: true }
    => "role update" of Role.updates();

    /// Delete a role, and remove it from all users.
    DeleteRole(role: RoleId) = DELETE "/role/{roleId}" { permission: Owner, response: 200 (), has_preview: true }
    => "role delete" of RoleDetails
        .asks(Ask::Always, "delete the role {roleId}")
        .form_for("Remove", "/roles/{roleId}/remove", removal);
}

impl Described for Role {
    fn subject() -> Subject {
        Subject {
            noun: "role",
            key: Some(Field::reference("roleId", "role", "ROLE")),
            pages: &[("Roles", "/roles")],
            settings: Some(Kind::Role),
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(self.role_id)
            .named(&self.name)
            .of_org(&self.org_id)
            .cell("ID", self.role_id.0)
            .cell("Role", &self.name)
            .fact("Org", &self.org_id)
            .cell("Administrators", self.is_admin)
            .cell("Viewers", self.viewers)
    }
}

impl Described for RoleDetails {
    fn subject() -> Subject {
        Role::subject()
    }

    fn row(&self) -> Row {
        (self.role.row())
            .fact("Users", Cell::text(&self.users))
            .fact("Suspended", Cell::text(&self.suspended_users))
            .fact("Applications", Cell::text(&self.resources))
    }
}

fn removal(RoleDetails { role, users, resources, .. }: &RoleDetails) -> Form {
    let form = Form::new(format!("Remove the role {}", role.name), format!("Role {} removed", role.name))
        .below(&role.name, format!("/roles/{}", role.role_id))
        .dangerous()
        .button("Remove the role")
        .next("/roles");
    let form = if users.names.is_empty() {
        form.consequence("No active person has this role.")
    } else {
        form.warning(format!("These people lose the role, and stay members of {}: {users}.", role.org_id))
    };
    if resources.names.is_empty() {
        form
    } else {
        form.consequence(format!("It no longer opens {resources}."))
    }
}
