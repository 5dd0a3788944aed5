//! Roles of organisations.

use maud::html;
use pangolin_core::{Slug, model::Key};
use pangolin_wire::{
    Role, RoleDetails, RoleSummary, Setting,
    endpoints::{GetRole, GetRoleSummaries},
};

use super::{action, heading, linked_names, resource_search};
use crate::{
    components::{crumbs, pager, primary_link, search, search_in, section, table, title},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Prepared, Stored},
    pages::resources::readable_orgs,
    routes::Routes,
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/roles", list);
    routes.page("/roles/{id}", show);
    routes.form("/roles/{id}/edit", edit);
}

pub(super) fn has_several_orgs(roles: &[RoleSummary]) -> bool {
    roles.first().map(|first| &first.role.org_id) != roles.last().map(|last| &last.role.org_id)
}

/// Says what a role allows, such as "opens 3 resources".
pub(super) fn effect(RoleSummary { role, resource_count, .. }: &RoleSummary) -> String {
    let right = match (role.is_admin, role.viewers) {
        (true, _) => "administers the organisation, ",
        (_, true) => "reads its settings, ",
        _ => "",
    };
    format!("{right}opens {}", text::count(resource_count, "application", "applications"))
}

fn right(role: &Role) -> &'static str {
    match (role.is_admin, role.viewers) {
        (true, _) => "read and change",
        (_, true) => "read only",
        _ => "no access",
    }
}

fn path(role: &Role) -> String {
    format!("/roles/{}", role.role_id)
}

/// Returns the organisations whose objects the user can change.
pub(super) async fn changeable_orgs(ctx: &PageContext) -> Result<Vec<Slug>, PageError> {
    let orgs = readable_orgs(ctx).await?.into_iter();
    Ok(orgs.filter(|org| ctx.can_change(Some(org)) || !ctx.can_change_anything()).collect())
}

async fn list(ctx: PageContext) -> Shown {
    let all = ctx.get(GetRoleSummaries).await?.roles;
    let (roles, total) = search_in(&ctx, all, |one| format!("{}/{}", one.role.org_id, one.role.name));
    let rows = roles.iter().map(|RoleSummary { role, user_count, resource_count }| {
        let can_change = ctx.can_change(Some(&role.org_id));
        let name = format!("{}/{}", role.org_id, role.name);
        [
            html! { a href=(path(role)) { (role.name) } },
            html! { (role.org_id) },
            html! { a href={ "/people?role=" (role.role_id) } { (text::count(user_count, "person", "people")) } },
            html! { (text::count(resource_count, "application", "applications")) },
            html! { (right(role)) },
            html! { @if !role.is_admin {
                (action(can_change, &format!("{}/edit", path(role)), "Edit", &name))
                (action(can_change, &format!("{}/remove", path(role)), "Remove", &name))
            } },
        ]
    });
    let button = html! { @if ctx.can_change_anything() { (primary_link("/roles/new", "Create a role")) } };
    let columns = ["Role", "Organisation", "Assigned to", "Opens", "Dashboard and API", "Actions|actions"];
    let main = html! {
        (heading(&ctx, "Roles", "A role is a group of people. Applications give access to roles on their Access tab.", button))
        .filters { (search(&ctx, "Part of a name", &[], "")) }
        (table("roles", columns, rows, "No role was found."))
        (pager(&ctx, total))
    };
    Ok(Content::new("Roles", main))
}

async fn show(ctx: PageContext) -> Shown {
    let RoleDetails { role, users, suspended_users, resources } =
        ctx.get(GetRole(ctx.parameter("id")?)).await?;
    let buttons = html! {
        @if ctx.can_change(Some(&role.org_id)) && !role.is_admin {
            a.button href={ (path(&role)) "/edit" } { "Edit" }
            a.button.danger href={ (path(&role)) "/remove" } { "Remove" }
        }
    };
    let person = |email: &str| text::address("/people", &[("q", email)]);
    let people = html! { #live-people {
        (linked_names(&users, person, "No one. Administrators of the cluster assign roles on the page of a person."))
        @if !suspended_users.names.is_empty() {
            h3.section.thin { "Suspended" }
            (linked_names(&suspended_users, person, ""))
        }
    } };
    let opened = linked_names(&resources, resource_search, "Nothing yet.");
    let main = html! {
        (crumbs(&[("Roles", "/roles")]))
        (title(&role.name, format!("Role in {}. Dashboard and API: {}.", role.org_id, right(&role)), buttons))
        .half {
            (section("People", html! { a href={ "/people?role=" (role.role_id) } { "Show as a list" } }, people))
            (section("Opens", html! { a href={ "/access?org=" (role.org_id) } { "Choose applications" } }, html! { #live-resources { (opened) } }))
        }
    };
    Ok(Content::new(role.name, main))
}

async fn edit(ctx: PageContext) -> Prepared {
    let RoleDetails { role, users, .. } = ctx.get(GetRole(ctx.parameter("id")?)).await?;
    let stored = Stored::read(&ctx, Key::Role(role.role_id)).await?;
    Ok(ChangeForm::new(format!("Edit the role {}", role.name), &stored.endpoint)
        .below("Roles", "/roles")
        .below(&role.name, path(&role))
        .settings(&stored, Setting::is_main)
        .consequence(format!(
            "This applies to {} in {}.",
            text::count(users.names.len() + users.more, "person", "people"),
            role.org_id
        ))
        .button("Save the role")
        .notice("Role saved"))
}
