//! The endpoints of the API. Each is declared once, as a type. The routing and the permission checks of the server,
//! the calls of `pangolinctl` and the OpenAPI document use these declarations.
//!
//! To add a route:
//!
//! 1. Declare it in the file for its subject. The fields of the type are the parameters of the path, in the same order.
//!    The first line of the comment is the summary in the OpenAPI document. `query` (see [`Query`]), `body` and the
//!    [`Options`] at the end are optional. Body and response can be any types with `Serialize`, `Deserialize` and
//!    `JsonSchema`.
//!    ```text
//!    /// Import a zone file.
//!    PostZoneImport(zone: HostName) = POST "/dns/zone/{zone}/import"
//!        { permission: Owner, body: ImportRecords, response: 200 ImportedRecords, body_max: 2 * ZONE_FILE_MAX }
//!    ```
//!    To give it a command, a table and forms, continue with `=>`: see [`crate::operations`].
//! 2. Write its handler in `control/api/src/routes`, and add it with `routes.add(import)`:
//!    `async fn import(call: CallTo<PostZoneImport>) -> Reply<PostZoneImport>`. It reads the request with `call.path()`,
//!    `call.query()` and `call.body()`.
//! 3. Add its case to `control/api/tests/rest/permissions.rs`, and if it writes, to `openings/requests.rs` next to it.
//! 4. Update `docs/openapi.json`: `PANGOLIN_UPDATE_OPENAPI=1 cargo test --workspace --test rest openapi`.

mod access;
mod access_report;
mod alerts;
mod api_keys;
mod backups;
mod bans;
mod block_lists;
mod catalog;
mod certificates;
mod cluster;
mod connectors;
mod crowdsec;
mod databases;
mod deadlines;
mod declaration;
mod devices;
mod dns;
mod domains;
mod floating;
mod identity;
mod import;
mod keyring;
mod known_applications;
mod locations;
mod manifests;
mod nodes;
mod oidc;
mod org_rules;
mod orgs;
mod pages;
mod pangolin;
mod parameter;
mod people;
mod problems;
mod provisioning_keys;
mod proxies;
mod queries;
mod resources;
mod roles;
mod services;
mod settings;
mod site_status;
mod summaries;
mod tokens;
mod usage;
mod users;
mod vpn;
mod what_if;

pub use declaration::{Declaration, Endpoint, Options, Permission};
pub use parameter::{Parameter, ParameterError, ParameterInfo, Query};
pub use queries::*;

/// Exports the endpoints of these modules, and collects their operations.
macro_rules! subjects {
    ($($module:ident,)*) => {
        $(pub use $module::*;)*

        pub(crate) fn all_operations() -> Vec<crate::operations::Operation> {
            [$($module::operations),*].iter().flat_map(|declare| declare()).collect()
        }
    };
}

subjects! {
    access,
    access_report,
    alerts,
    api_keys,
    backups,
    bans,
    block_lists,
    catalog,
    certificates,
    cluster,
    connectors,
    crowdsec,
    databases,
    deadlines,
    devices,
    dns,
    domains,
    floating,
    identity,
    import,
    keyring,
    known_applications,
    locations,
    manifests,
    nodes,
    oidc,
    org_rules,
    orgs,
    pages,
    pangolin,
    people,
    problems,
    provisioning_keys,
    proxies,
    resources,
    roles,
    services,
    settings,
    site_status,
    summaries,
    tokens,
    usage,
    users,
    vpn,
    what_if,
}
