//! The row and the fields of a resource.

use pangolin_core::{HostName, Slug, model::traffic::Balancing, values::typed::host_name};
use serde_json::{Value, json};

use crate::{
    AccessMode, Resource,
    operations::{Described, Field, Row, Subject, text_of},
};

impl Described for Resource {
    fn subject() -> Subject {
        Subject { noun: "resource", key: Some(resource()), ..Subject::default() }
    }

    fn row(&self) -> Row {
        // The names are one word, so that the table keeps its columns.
        let hosts = std::iter::once(&self.full_domain).chain(&self.aliases).map(HostName::as_str);
        let targets = self.network_addresses.clone().unwrap_or_else(|| self.target_ids.len().to_string());
        Row::new(self.resource_id)
            .cell("ID", self.resource_id.0)
            .cell("Host", Vec::from_iter(hosts).join(","))
            .cell("Resource", &self.nice_id)
            .cell("Name", &self.name)
            .cell("Enabled", self.enabled)
            .cell("Targets", targets)
            .cell("Access", text_of(&json!(self.access)))
    }
}

/// Returns the argument that names a resource.
pub(crate) fn resource() -> Field {
    Field::reference("resourceId", "resource", "RESOURCE")
        .label("Id, host, short name or ORG/SHORT-NAME of the resource")
}

/// Returns an argument for a full host name.
pub(crate) fn host(name: &'static str, label: &'static str) -> Field {
    Field::text(name, label, "HOST").argument().parsed(host_name)
}

/// Returns the option for the short name.
pub(crate) fn nice_id(label: &'static str) -> Field {
    Field::text("niceId", label, "NICE_ID").parsed(str::parse::<Slug>)
}

pub(super) fn creation_fields() -> [Field; 5] {
    let states = [(true, "Published"), (false, "Not published yet")];
    [
        host("fullDomain", "Full host name, in a domain of the organisation"),
        Field::text("name", "Display name", "NAME").if_empty("the host name"),
        nice_id("Short name").if_empty("created from the display name"),
        Field::choice("enabled", "Whether the resource is published", "true|false", &states).if_empty("true"),
        Field::flag("public", "Admit everyone on the internet, without a sign-in").unsent(),
    ]
}

pub(super) fn set_access(values: &mut Value) {
    if values["public"] == true {
        values["access"] = json!(AccessMode::Public);
    }
}

pub(super) fn balancing() -> Field {
    let methods = [
        (Balancing::RoundRobin, "In turn, by weight"),
        (Balancing::LeastConnections, "The least busy target"),
        (Balancing::Cookie, "The same target for each browser"),
        (Balancing::Address, "The same target for each client address"),
    ];
    Field::choice("balancing", "How a target is chosen", "BALANCING", &methods).argument()
}
