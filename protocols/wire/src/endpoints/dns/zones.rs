//! The row of a zone, and the forms for DNSSEC.

use std::net::SocketAddr;

use pangolin_core::{HostName, model::cluster::rollover::KeptKey};

use crate::{
    Zone,
    operations::{Cell, Described, Field, Form, Row, Subject},
};

impl Described for Zone {
    fn subject() -> Subject {
        Subject {
            noun: "zone",
            key: Some(Field::text("zone", "The zone", "ZONE").argument().parsed(str::parse::<HostName>)),
            pages: &[("DNS", "/dns")],
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(&self.zone)
            .cell("Zone", self.zone.as_str())
            .cell("Org", self.org_id.as_ref())
            .cell("Serial", self.serial)
            .cell("Names", self.names as u64)
            .cell("Signed", self.delegation_signer.is_some())
            .cell("Secondaries", Cell::list(self.secondaries.iter().map(|server| server.address)))
            .cell("Delegation", self.delegation.as_ref().map(|delegation| &delegation.state))
    }
}

/// Returns a form below the page of a zone.
pub(super) fn form(Zone { zone, .. }: &Zone, title: impl Into<String>, notice: &str) -> Form {
    Form::new(title, notice).below(zone.as_str(), format!("/dns/{zone}"))
}

/// Returns the fields for a parent zone that the node can't query: another server, or a flag that skips the check.
pub(super) fn parent_check(flag: &'static str, option: &str, hint: &'static str) -> [Field; 2] {
    [
        // Pages offer it only to administrators of the cluster.
        Field::text("server", "Name server of the parent zone to ask", "ADDRESS:PORT")
            .parsed(str::parse::<SocketAddr>)
            .if_empty("found by the node's resolver")
            .only_in_command(),
        Field::flag(flag, "Skip the check of the parent zone")
            .option(option)
            .hint(hint)
            .conflicts_with(&["server"])
            .advanced(),
    ]
}

pub(super) fn start_signing(zone: &Zone) -> Form {
    form(zone, format!("Sign {}", zone.zone), "Zone signed. Add its DS record to the parent zone")
        .consequence("The cluster creates a key, and every node signs its answers.")
        .consequence("Resolvers check the signatures after you add the DS record to the parent zone. The next page shows it.")
        .consequence("A signed zone can't have secondaries.")
}

pub(super) fn stop_signing(zone: &Zone) -> Form {
    form(zone, format!("Stop signing {}", zone.zone), "The zone is no longer signed")
        .dangerous()
        .consequence("First remove the DS record from the parent zone. The node checks this, and changes nothing while the record exists.")
        .consequence("Resolvers might have cached the record. In this case, the page shows when you can send the form again.")
        .warning("The key of the zone is deleted.")
}

pub(super) fn start_rollover(zone: &Zone) -> Form {
    form(
        zone,
        format!("Replace the key of {}", zone.zone),
        "Rollover started. Add the new DS record to the parent zone",
    )
    .consequence("The cluster creates the next key, and signs with both keys. All answers stay valid.")
    .consequence(
        "You then add the new DS record to the parent zone, and finish the rollover. There is no deadline.",
    )
    .button("Start the rollover")
}

pub(super) fn end_rollover(zone: &Zone, kept: KeptKey) -> Form {
    let (verb, stays, goes) = match kept {
        KeptKey::Next => ("Finish", "new", "old"),
        KeptKey::Current => ("Cancel", "old", "new"),
    };
    let notice = format!("Rollover ended. Remove the {goes} DS record from the parent zone");
    form(zone, format!("{verb} the rollover of {}", zone.zone), &notice)
        .fixed("kept", kept)
        .consequence(format!("The node checks that the parent zone has had the {stays} DS record for long enough. If not, it changes nothing."))
        .consequence(format!("The {goes} key is deleted. You can then remove its DS record from the parent zone."))
        .button(format!("{verb} the rollover"))
}
