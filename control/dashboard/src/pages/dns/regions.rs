//! The rules that assign networks of clients to regions.

use maud::html;
use pangolin_wire::{RegionRule, endpoints::GetRegions};

use super::heading;
use crate::{
    components::search,
    content::{Content, Shown},
    context::PageContext,
    operations,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/dns/regions", list);
}

async fn list(ctx: PageContext) -> Shown {
    let rules = ctx.get_all(GetRegions).await?.rules;
    let main = html! {
        (heading(&ctx, &operations::buttons::<RegionRule>(&ctx)))
        .filters {
            p.soft { "With the setting " a href="/settings/cluster" { "Nearest node" } " or the answer policy " code { "nearest" } ", clients get the nodes in their region." }
            (search(&ctx, "Network or region", &[], ""))
        }
        (operations::searched_table(&ctx, &rules))
    };
    Ok(Content::new("Regions", main))
}
