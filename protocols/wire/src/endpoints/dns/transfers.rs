//! Secondary name servers, and the keys with which they transfer zones.

use pangolin_core::{HostName, values::typed};
use serde::{Deserialize, Serialize};

use super::zones;
use crate::{
    Zone,
    operations::{Described, Field, Form, Need, Row, Subject},
};

/// An entry of [`crate::TransferKeyList`].
#[derive(Debug, Serialize, Deserialize)]
pub struct TransferKeyName(pub HostName);

impl Described for TransferKeyName {
    fn subject() -> Subject {
        Subject {
            noun: "transfer key",
            title: "Transfer keys",
            key: Some(key_name()),
            pages: &[("DNS", "/dns"), ("Transfer keys", "/dns/transfer-keys")],
            empty: "There are no transfer keys.",
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        Row::new(&self.0).cell("Key", self.0.as_str())
    }
}

pub(super) fn key_name() -> Field {
    Field::text("name", "Name", "NAME")
        .argument()
        .help("Name of the key; both servers must use the same name")
        .example("transfer.example.com")
        .parsed(super::any_name)
}

pub(super) fn address() -> Field {
    let field =
        Field::text("address", "Address of the server", "ADDRESS").argument().example("198.51.100.53");
    field
        .help("IP address of the server, which receives notifications (NOTIFY). Add the port if it is not 53")
        .hint("An IP address. Add the port if it is not 53.")
        .parsed(|text| typed::server(text, 53))
}

pub(super) fn key_of_secondary() -> Field {
    let field = Field::text("key", "Name of the transfer key that the server uses", "KEY");
    field.need(Need::Always).parsed(str::parse::<HostName>)
}

pub(super) fn add_secondary(zone: &Zone) -> Form {
    zones::form(zone, "Add a secondary", "Secondary added")
        .consequence(format!(
            "The server can read all records of {}, and the nodes notify it of changes.",
            zone.zone
        ))
        .consequence("Resolvers use it after you add an NS record for it, here and in the parent zone.")
        .consequence("Certificate orders wait until it returns their records.")
        .button("Add the secondary")
}
