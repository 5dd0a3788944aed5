//! The list of people, and the unused one-time links.

use maud::{Html, html};
use pangolin_core::values::sort;
use pangolin_wire::{
    Failure, NamedMembership, RoleSummary, UserSummary, UserSummaryList,
    endpoints::{Endpoint as _, GetAccountLinks, GetRoleSummaries, GetUserSummaries, UserSummariesQuery},
};

use super::{heading, members, person, roles};
use crate::{
    api::unreadable,
    components::{PAGE_SIZE, Tone, face, offset, pager, picks, search, section, state, time},
    content::{Content, Shown},
    context::PageContext,
    operations,
    routes::Routes,
    table::{Row, SORT, sort_menu, sortable_table},
    text,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/people", show);
}

/// Returns the number of users that match a query.
pub(super) async fn count(ctx: &PageContext, query: UserSummariesQuery) -> Result<usize, Failure> {
    let query = UserSummariesQuery { limit: Some(1), ..query };
    Ok(ctx.get_with(GetUserSummaries, query).await?.pagination.total)
}

/// Returns the filter for one of the links above the list.
fn only(kind: &str) -> UserSummariesQuery {
    UserSummariesQuery {
        administrator: (kind == "administrators").then_some(true),
        suspended: (kind == "suspended").then_some(true),
        ..UserSummariesQuery::default()
    }
}

async fn show(ctx: PageContext) -> Shown {
    let query = UserSummariesQuery {
        search: ctx.filter("q"),
        role: ctx.query.get("role").parse().ok(),
        limit: Some(PAGE_SIZE),
        offset: Some(offset(&ctx)),
        ..only(ctx.query.get("only"))
    };
    let list = match ctx.filter(SORT) {
        Some(order) => Box::pin(sorted_page(&ctx, query, &order)).await?,
        None => ctx.get_with(GetUserSummaries, query).await?,
    };
    let roles = ctx.get(GetRoleSummaries).await?.roles;
    let all = count(&ctx, only("")).await?;
    let mut choices = vec![(format!("All {}", text::number(all)), "")];
    for (name, kind) in [("Cluster administrators", "administrators"), ("Suspended", "suspended")] {
        choices.push((format!("{name} {}", text::number(count(&ctx, only(kind)).await?)), kind));
    }
    let summary = match ctx.sees_cluster() {
        true => format!("{} an account.", text::count(all, "person has", "people have")),
        false if !members::own_orgs(&ctx).is_empty() => format!("{}.", text::count(all, "member", "members")),
        false => format!(
            "{}. Administrators of the cluster add people, and assign their roles.",
            text::count(all, "member", "members")
        ),
    };
    let button = members::invite_buttons(&ctx);
    let main = html! {
        (heading(&ctx, "People", summary, button))
        .filters {
            (picks(&ctx, "State", "only", &choices))
            (search(&ctx, "Part of a name or email", &["only"], html! { (role_filter(&ctx, &roles)) (sort_menu(&ctx, &columns(&ctx))) }))
        }
        (people(&ctx, &list.users, roles::has_several_orgs(&roles)))
        (pager(&ctx, list.pagination.total))
        (members::pending(&ctx, &roles).await?)
        @if ctx.sees_cluster() { (links(&ctx).await?) }
    };
    Ok(Content::new("People", main))
}

fn role_filter(ctx: &PageContext, roles: &[RoleSummary]) -> Html {
    let with_org = roles::has_several_orgs(roles);
    html! {
        select name="role" aria-label="Role" {
            option value="" { "All roles" }
            @for RoleSummary { role, .. } in roles {
                option value=(role.role_id) selected[ctx.query.get("role") == role.role_id.to_string()] {
                    @if with_org { (role.org_id) "/" } (role.name)
                }
            }
        }
    }
}

/// Returns the columns for the rights of the user, each with its order.
fn columns(ctx: &PageContext) -> Vec<(&'static str, &'static str)> {
    let mut columns = vec![("Person", "name"), ("State", "state"), ("Roles|wide", "roles")];
    if !members::own_orgs(ctx).is_empty() {
        columns.push(("Actions|actions", ""));
    } else if ctx.sees_cluster() {
        columns.extend([("Second factor", "factor"), ("Last sign-in|whole", "seen")]);
    }
    columns
}

/// Returns one page in another order than that of the API, for which it reads all pages.
async fn sorted_page(
    ctx: &PageContext,
    query: UserSummariesQuery,
    order: &str,
) -> Result<UserSummaryList, Failure> {
    let all = UserSummariesQuery { limit: None, offset: None, ..query };
    let (data, _) = ctx.get_whole(&GetUserSummaries.uri(&all)).await?;
    let mut list = GetUserSummaries::read_response(&data).map_err(unreadable)?;
    let value = |user: &UserSummary| match order.trim_start_matches('-') {
        "state" => if user.suspended {
            "suspended"
        } else if can_sign_in(user) {
            "active"
        } else {
            "invited"
        }
        .to_owned(),
        "roles" => all_roles(user, true).to_lowercase(),
        "factor" => Vec::from_iter(
            user.sign_in_methods.iter().flatten().map(String::as_str).filter(|method| *method != "password"),
        )
        .join(" "),
        "seen" => user.last_sign_in.as_ref().map(|last| last.at.to_string()).unwrap_or_default(),
        _ => String::new(),
    };
    let mut rows: Vec<_> = list.users.into_iter().map(|user| (value(&user), user)).collect();
    sort::by(&mut rows, |(one, first), (other, second)| {
        one.cmp(other).then_with(|| first.email.cmp(&second.email))
    });
    if order.starts_with('-') {
        rows.reverse();
    }
    let skipped = usize::try_from(offset(ctx)).unwrap_or(usize::MAX);
    list.users = rows.into_iter().skip(skipped).take(PAGE_SIZE as usize).map(|(_, user)| user).collect();
    Ok(list)
}

fn can_sign_in(user: &UserSummary) -> bool {
    user.sign_in_methods.as_ref().is_none_or(|methods| !methods.is_empty())
}

fn all_roles(user: &UserSummary, with_org: bool) -> String {
    let rights = person::cluster_right(user.administrator, user.viewer).map(str::to_owned);
    let roles = user.memberships.iter().map(|own| roles_text(own, with_org));
    Vec::from_iter(rights.into_iter().chain(roles)).join("; ")
}

fn people(ctx: &PageContext, users: &[UserSummary], with_org: bool) -> Html {
    let columns = columns(ctx);
    let row = |user: &UserSummary| {
        let cell = |(_, key): &(&str, &str)| match *key {
            "name" => html! { span.with { (face(&user.email)) span {
                @if ctx.sees_cluster() { a href=(person::path(user.user_id)) { (user.email) } } @else { (user.email) }
                @if ctx.caller.user_id == Some(user.user_id) { " " span.tag { "you" } }
                @if user.name != user.email { small { (user.name) } }
            } } },
            "state" => person::status(user.suspended, can_sign_in(user)),
            "roles" => html! { (all_roles(user, with_org)) },
            "factor" => second_factor(user),
            "seen" => html! { @if let Some(last) = &user.last_sign_in { (time(last.at)) } },
            _ => members::actions(ctx, user),
        };
        Row { group: None, cells: columns.iter().map(cell).collect() }
    };
    sortable_table(ctx, "people", &columns, users.iter().map(row).collect(), "No one matches this filter.")
}

fn roles_text(own: &NamedMembership, with_org: bool) -> String {
    let roles = if own.roles.is_empty() { "member".to_owned() } else { own.roles.join(", ") };
    if with_org { format!("{}: {roles}", own.org_id) } else { roles }
}

fn second_factor(user: &UserSummary) -> Html {
    let has = |kind: &str| user.sign_in_methods.iter().flatten().any(|method| method == kind);
    match (has("passkey"), has("authenticator"), has("provider")) {
        (true, ..) => state(Tone::Good, "passkey", None),
        (_, true, _) => state(Tone::Good, "authenticator app", None),
        (.., true) => html! { span.soft { "depends on the provider" } },
        _ => state(Tone::Waiting, "not set up", None),
    }
}

async fn links(ctx: &PageContext) -> Result<Html, Failure> {
    let mut links = ctx.get(GetAccountLinks).await?.links;
    sort::by_key(&mut links, |link| std::cmp::Reverse(link.expires_at));
    let more = links.len().saturating_sub(PAGE_SIZE as usize);
    let content = html! {
        (operations::table(ctx, links.iter().take(PAGE_SIZE as usize)))
        p.soft #live-more-links { @if more > 0 { "The pages of the people list " (text::number(more)) " older ones." } }
    };
    Ok(section("Open invitations", "links that set a password once, within 24 hours", content))
}
