//! The pages and forms, one file or folder for each subject.

mod access;
mod all_settings;
pub(super) mod backups;
mod bans;
pub(super) mod certificates;
pub(super) mod deadlines;
pub(super) mod dns;
pub(super) mod events;
mod manual;
pub(super) mod nodes;
pub(crate) mod overview;
pub(super) mod people;
pub(super) mod requests;
pub(crate) mod resources;
mod search;
pub(super) mod settings;
pub(super) mod setup;
pub(super) mod sites;
pub(super) mod why;

use super::routes::Routes;

pub(super) fn all() -> Routes {
    let mut routes = Routes::default();
    access::routes(&mut routes);
    backups::routes(&mut routes);
    bans::routes(&mut routes);
    certificates::routes(&mut routes);
    deadlines::routes(&mut routes);
    dns::routes(&mut routes);
    events::routes(&mut routes);
    manual::routes(&mut routes);
    nodes::routes(&mut routes);
    overview::routes(&mut routes);
    people::routes(&mut routes);
    requests::routes(&mut routes);
    resources::routes(&mut routes);
    search::routes(&mut routes);
    settings::routes(&mut routes);
    setup::routes(&mut routes);
    sites::routes(&mut routes);
    why::routes(&mut routes);
    super::operations::add_other_forms(&mut routes);
    routes
}
