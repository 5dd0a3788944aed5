//! Floating addresses.

use std::net::IpAddr;

use pangolin_core::values::credentials::Service;

use super::{declaration::endpoints, parameter::query};
use crate::{
    AddFloatingAddress, FloatingAddress, FloatingAddressList, MoveFloatingAddress,
    operations::{Ask, Cell, Described, Field, Form, Need, Row, State, Subject, Tone},
};

query! {
    /// Options for removing a floating address.
    #[derive(Default)]
    RemoveFloatingQuery {
        /// Stop serving it immediately, although resolvers still have it.
        "now" now: Option<bool>,
    }
}

endpoints! {
    /// List the floating addresses, with their holders and problems.
    GetFloatingAddresses = GET "/floating-addresses" { permission: Administrator, response: 200 FloatingAddressList }
    => "floating list" of FloatingAddress.lists(|all| all.addresses);

    /// Add a floating address, or replace its token.
    /// It is first moved to every node in service. Its state is `testing` until that has worked.
    PutFloatingAddress(address: IpAddr) = PUT "/floating-address/{address}" {
        permission: Administrator, body: AddFloatingAddress, response: 200 FloatingAddress, secret_body: true,
        recent_sign_in: true
    }
    => "floating add" of FloatingAddress
        .about("Add an address, after a test that moves it to every node. For a known address, replace its token")
        .fields(new_address_fields())
        .form("/floating/new", || {
            Form::new("Add a floating address", "Floating address added")
                .consequence("The cluster first moves the address to every node. The list of nodes shows what is missing \
                              for that.")
                .consequence("After this test, the cluster's DNS records lead to it.")
                .button("Add the address")
        });

    /// Move a floating address to another node. Its open connections end.
    PostFloatingMove(address: IpAddr) = POST "/floating-address/{address}/move"
        { permission: Administrator, body: MoveFloatingAddress, response: 200 FloatingAddress }
    => "floating move" of FloatingAddress
        .fields([Field::reference("nodeId", "node", "NODE").help("The new holder: id or name")])
        .form_for("Move", "/floating/move", |known| {
            Form::new(format!("Move {}", known.address), "Floating address moved")
                .warning("Open connections to this address end. If you use it now, reload this page afterwards.")
                .button("Move the address")
        });

    /// Let the nodes of a restored cluster claim a floating address again.
    PostFloatingResume(address: IpAddr) = POST "/floating-address/{address}/resume"
        { permission: Administrator, response: 200 FloatingAddress }
    => "floating resume" of FloatingAddress
        .form_for("Resume", "/floating/resume", |known| {
            Form::new(format!("Resume {}", known.address), "Floating address resumed")
                .warning("If the cluster from which this one was restored still runs, both claim the address.")
                .consequence("The cluster tests the address at every node, and then uses it again.")
                .button("Resume the address")
        });

    /// Remove a floating address.
    /// It leaves DNS immediately, and keeps working until resolvers have forgotten it.
    DeleteFloatingAddress(address: IpAddr) = DELETE "/floating-address/{address}"
        { permission: Administrator, query: RemoveFloatingQuery, response: 200 () }
    => "floating remove" of FloatingAddress
        .about("Remove an address. It keeps working until resolvers have forgotten it")
        .fields([Field::flag("now", "Stop serving it immediately").only_in_command()])
        .asks(Ask::ToDelete, "remove the floating address {address}")
        .form_for("Remove", "/floating/remove", |known| {
            Form::removal(known)
                .warning("If you have entered DNS records with this address yourself, replace them first.")
                .consequence("The cluster's DNS records lead to the other floating addresses, or to the nodes.")
                .consequence("The address keeps working for some minutes, until resolvers have forgotten it.")
                .button("Remove the address")
        });
}

impl Described for FloatingAddress {
    fn subject() -> Subject {
        Subject {
            noun: "floating address",
            key: Some(address()),
            pages: &[("Nodes", "/nodes")],
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let reason = (!self.problems.is_empty()).then(|| self.problems.join("; "));
        Row::new(self.address)
            .cell("Floating address", Cell::code(self.address))
            .cell("Driver", &self.driver)
            .cell("State", State { reason, ..State::new(self.tone(), &self.state) })
            .cell("Node", self.node.as_ref())
            .cell("Since", self.since)
    }
}

impl FloatingAddress {
    /// Returns how urgent its state is.
    #[must_use]
    pub fn tone(&self) -> Tone {
        match self.state.as_str() {
            "active" if self.problems.is_empty() => Tone::Good,
            "failed" => Tone::Bad,
            "paused" => Tone::Off,
            _ if self.problems.is_empty() => Tone::Waiting,
            _ => Tone::Warning,
        }
    }
}

fn address() -> Field {
    let field = Field::text("address", "Floating address", "ADDRESS").argument();
    field.parsed(|text| text.parse::<IpAddr>().map_err(|_| "enter an address such as 192.0.2.50"))
}

fn new_address_fields() -> [Field; 4] {
    let drivers = [
        ("link", "The nodes share a network"),
        ("hetzner", "A Floating IP of Hetzner Cloud"),
        ("command", "A program on each node moves it"),
    ];
    [
        address().example("192.0.2.50").hint("An IPv4 or IPv6 address that no host has yet."),
        Field::choice("driver", "How does it move?", "DRIVER", &drivers)
            .need(Need::Always)
            .help("How it moves. For command, floating.command of each node names the program"),
        Field::token("token", "API token of Hetzner", |_| Service::HETZNER_CLOUD)
            .when("driver", &["hetzner"])
            .example("token.txt")
            .hint("It must be able to write."),
        Field::text("url", "Address of Hetzner's API, if it is not the usual one", "URL").only_in_command(),
    ]
}
