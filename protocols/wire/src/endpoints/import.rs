//! Moving from another installation.

use pangolin_core::{HostName, values::typed::host_name};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::declaration::endpoints;
use crate::{
    ControlAliases, ImportUser, ImportedUser, UpdateControlAliases,
    operations::{Cell, Described, Field, Form, Row, Subject},
};

endpoints! {
    /// Create a user with the password hash and the authenticator app of another system.
    ///
    /// A user who exists is not changed.
    PutImportedUser = PUT "/import/user" {
        permission: Administrator, body: ImportUser, response: 200 ImportedUser, secret_body: true, recent_sign_in: true
    }
    /// List the additional names of the control host.
    GetControlAliases = GET "/control-aliases" { permission: Administrator, response: 200 ControlAliases }
    => "control-alias list" of ControlAlias
        .group("Manage additional names of the control host")
        .lists(|list| list.aliases.into_iter().map(ControlAlias).collect());

    /// Add or remove additional names of the control host.
    PostControlAliases = POST "/control-aliases"
        { permission: Administrator, body: UpdateControlAliases, response: 200 ControlAliases }
    => "control-alias add" of ControlAlias
        .about("Accept connectors and API keys under another name")
        .fields([
            Field::text("add", "Host name", "HOST").argument().parsed(|text| host_name(text).map(|name| [name]))
                .hint("It must be in a domain of the cluster."),
        ])
        .form("/settings/cluster/add-alias", || {
            Form::new("Add an alias of the control host", "Alias added")
                .consequence("Connectors and API keys can use this name. Browsers are redirected to the control host.")
                .button("Add the alias")
        });
    => "control-alias remove" of ControlAlias
        .about("Remove a name. Connectors that use it can no longer connect")
        .with_key()
        .completes(|values| values["remove"] = json!([values["name"]]))
        .form_for("Remove", "/settings/cluster/remove-alias", |alias| {
            Form::removal(alias).fixed("remove", [alias]).warning("Connectors that use this name can no longer connect.")
        });
}

/// An additional name of the control host.
#[derive(Serialize, Deserialize)]
struct ControlAlias(HostName);

impl Described for ControlAlias {
    fn subject() -> Subject {
        let key = Field::text("name", "Host name", "HOST").argument().parsed(host_name).unsent();
        Subject { noun: "alias", key: Some(key), pages: super::cluster::PAGES, ..Subject::default() }
    }

    fn row(&self) -> Row {
        Row::new(&self.0).cell("Name", Cell::code(&self.0))
    }
}
