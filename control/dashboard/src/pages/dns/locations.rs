//! The location databases of the cluster. Their files are too large for a form, so the page shows the command.

use maud::{Markup, html};
use pangolin_wire::{
    LocationDatabase, bytes_text,
    endpoints::{DeleteLocationDatabase, GetLocationDatabases},
};

use super::heading;
use crate::{
    components::{Tone, copy, section, state, table},
    content::{Content, PageError, Shown},
    context::PageContext,
    form::{ChangeForm, Prepared},
    routes::Routes,
    text,
};

const LOCATIONS: &str = "/dns/locations";
const TITLE: &str = "Location databases";

pub(super) fn routes(routes: &mut Routes) {
    routes.page(LOCATIONS, list);
    routes.form("/dns/locations/{kind}/remove", remove);
}

fn copies(database: &LocationDatabase) -> Markup {
    if database.nodes.is_empty() {
        state(Tone::Bad, "on no running node", None)
    } else if database.missing_nodes.is_empty() {
        state(Tone::Good, "on all nodes", None)
    } else {
        state(Tone::Partial, &format!("missing on {}", database.missing_nodes.join(", ")), None)
    }
}

async fn list(ctx: PageContext) -> Shown {
    let databases = ctx.get(GetLocationDatabases).await?.databases;
    let can_change = ctx.can_change(None);
    let rows = databases.iter().map(|database| {
        let kinds = database.kinds.join(", ");
        let remove = html! { @if let Some(kind) = database.kinds.first().filter(|_| can_change) {
            a href={ (LOCATIONS) "/" (text::segment(kind)) "/remove" } { "Remove" span.hidden { " " (kinds) } }
        } };
        [
            html! { (kinds) },
            html! { (database.database_type) },
            html! { (database.build_date()) },
            html! { (bytes_text(database.size)) },
            copies(database),
            remove,
        ]
    });
    let headings = ["Kind", "Type", "Built", "Size", "Nodes", "Actions|actions"];
    let adding = html! {
        p { "Download a database of MaxMind, DB-IP or IPinfo in the format MMDB. Then run this on one node:" }
        (copy("sudo pangolinctl location-database add FILE"))
        p.soft { "The other nodes copy the file. It replaces the database of the same kind." }
    };
    let main = html! {
        (heading(&ctx, &html! {}))
        p.soft {
            "Rules about countries and AS numbers need these databases, and so does the setting “Nearest node”. "
            "Files in the configuration of a host take precedence there, and are not listed."
        }
        (table("locations", headings, rows, "The cluster has no location databases."))
        @if can_change { (section("Add or update a database", html! {}, adding)) }
    };
    Ok(Content::new(TITLE, main))
}

async fn remove(ctx: PageContext) -> Prepared {
    let kind: String = ctx.parameter("kind")?;
    let databases = ctx.get(GetLocationDatabases).await?.databases;
    let database =
        databases.iter().find(|database| database.kinds.contains(&kind)).ok_or(PageError::NotFound)?;
    let title = format!("Remove the {} database", database.kinds.join(" and "));
    Ok(ChangeForm::new(title, &DeleteLocationDatabase(kind.clone()))
        .below("DNS", "/dns")
        .below(TITLE, LOCATIONS)
        .warning("Rules that need this database can then refuse all visitors from the internet.")
        .consequence("All nodes delete the file. To use it again, you must upload it again.")
        .dangerous()
        .button("Remove the database")
        .notice("Database removed")
        .command(move |command| command.run("location-database remove").word(&kind)))
}
