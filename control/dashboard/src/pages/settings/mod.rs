//! Settings of the cluster and of organisations.

mod branding;
mod cluster;
mod control_host;
mod failover;
mod orgs;
mod services;
mod status_pages;

use maud::{Html, html};
use pangolin_core::model::ServiceKind::{Postgres, Valkey};
use pangolin_wire::{AlertChannel, HeartbeatStatus};

use super::nodes::problems;
use crate::{
    components::{action_link, title},
    content::{Content, Shown},
    context::PageContext,
    navigation, operations,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/settings", orgs::list);
    routes.form("/settings/all/{object}", super::all_settings::form);
    routes.page("/settings/orgs/{org}", orgs::show);
    routes.form("/settings/orgs/{org}/rename", orgs::rename);
    routes.form("/settings/orgs/{org}/limits", orgs::limits);
    routes.page("/settings/alerts", alerts);
    status_pages::routes(routes);
    routes.page("/settings/postgres", |ctx| services::show(ctx, Postgres));
    routes.form("/settings/postgres/connect", |ctx| services::connect(ctx, Postgres));
    routes.form("/settings/postgres/disconnect", |ctx| services::disconnect(ctx, Postgres));
    routes.form("/settings/postgres/retention", services::retention);
    routes.page("/settings/valkey", |ctx| services::show(ctx, Valkey));
    routes.form("/settings/valkey/connect", |ctx| services::connect(ctx, Valkey));
    routes.form("/settings/valkey/disconnect", |ctx| services::disconnect(ctx, Valkey));
    routes.form("/settings/switchover/{database}/{node}", failover::switchover);
    routes.page("/settings/branding", branding::show);
    routes.form("/settings/branding/edit", branding::edit);
    routes.page("/settings/cluster", cluster::show);
    routes.form("/settings/cluster/autopilot", cluster::autopilot);
    routes.form("/settings/cluster/nearest", cluster::nearest);
    control_host::routes(routes);
}

async fn alerts(ctx: PageContext) -> Shown {
    let content = html! {
        .filters { p.soft { "A channel gets an alert when a problem starts, and when it ends." } }
        (operations::whole_table::<AlertChannel>(&ctx).await?)
        (operations::section::<HeartbeatStatus>(&ctx).await?)
    };
    Ok(tab(&ctx, "Alerts", &["alert"], operations::buttons::<AlertChannel>(&ctx), content).await)
}

/// Returns a tab with the problems of these kinds. Only administrators of the cluster see the buttons.
async fn tab(ctx: &PageContext, name: &str, kinds: &[&str], buttons: Html, content: Html) -> Content {
    let problems = problems(ctx, |problem| {
        let is_of_database = |kind: &&str| problem.id.starts_with(&format!("database:{kind}:"));
        kinds.contains(&problem.kind.as_str()) || kinds.iter().any(is_of_database)
    })
    .await;
    let summary = if ctx.sees_cluster() {
        "These settings apply to all nodes."
    } else {
        "Your organisations, and their limits."
    };
    let main = html! {
        (title("Settings", summary, html! { @if ctx.can_change(None) { .row #live-actions { (buttons) } } }))
        (navigation::SETTINGS.show(ctx))
        (problems)
        (content)
    };
    Content::new(name, main)
}

/// A link to a form, for administrators of the cluster. `object` completes its name for screen readers.
fn action(ctx: &PageContext, label: &str, object: &str, address: &str) -> Html {
    html! { @if ctx.can_change(None) { (action_link(address, label, object)) " " } }
}
