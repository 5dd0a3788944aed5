//! The rules that assign networks of clients to regions.

use pangolin_core::values::typed;

use crate::{
    RegionRule,
    operations::{Cell, Described, Field, Form, Row, Subject},
};

impl Described for RegionRule {
    fn subject() -> Subject {
        Subject {
            noun: "region rule",
            title: "Regions",
            key: Some(network()),
            pages: &[("DNS", "/dns"), ("Regions", "/dns/regions")],
            empty: "There are no rules. The nodes use their location databases, if they have any.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(self.network).cell("Network", Cell::text(self.network)).cell("Region", &self.region)
    }
}

fn network() -> Field {
    let field = Field::text("network", "Network of the clients", "NETWORK").argument().parsed(typed::network);
    field.example("203.0.113.0/24").help("Network such as 203.0.113.0/24")
}

pub(super) fn fields() -> [Field; 2] {
    let region = Field::text("region", "Region", "REGION").argument().parsed(typed::short_name);
    [
        network().hint("If several rules match a client, the longest prefix is used."),
        region.example("eu").hint("As in the setting `node.region` of the nodes."),
    ]
}

pub(super) fn assign() -> Form {
    Form::new("Assign a network", "Network assigned")
        .consequence("These clients get the nodes of the region, or all nodes if none of them is available.")
        .consequence("This replaces an existing rule for the same network.")
        .button("Assign the network")
}

pub(super) fn remove(rule: &RegionRule) -> Form {
    Form::removal(rule).button("Remove the rule").consequence(format!(
        "These clients leave the region {}. Other rules or the location databases apply to them.",
        rule.region
    ))
}
