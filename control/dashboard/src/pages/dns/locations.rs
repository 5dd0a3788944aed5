//! The location databases of the cluster.

use maud::html;
use pangolin_wire::LocationDatabase;

use super::{heading, location_upload};
use crate::{
    content::{Content, Shown},
    context::PageContext,
    operations,
    routes::Routes,
};

pub(super) fn routes(routes: &mut Routes) {
    routes.page("/dns/locations", list);
    routes.form("/dns/locations/upload", location_upload::form);
}

async fn list(ctx: PageContext) -> Shown {
    let table = operations::whole_table::<LocationDatabase>(&ctx).await?;
    let main = html! {
        (heading(&ctx, &operations::buttons::<LocationDatabase>(&ctx)))
        p.soft {
            "Rules about countries and AS numbers need these databases, and so does the setting “Nearest node”. "
            "Files in the configuration of a host take precedence there, and are not listed."
        }
        (table)
    };
    Ok(Content::new("Location databases", main))
}
