//! The row and the fields of an open port.

use pangolin_core::{
    model::{
        PortName,
        traffic::{PortKind, ProxyProtocol},
    },
    values::typed::network,
};
use serde_json::{Value, json};

use super::resource;
use crate::{
    Port, admit_seconds,
    operations::{Cell, Described, Field, Row, Subject, text_of},
};

pub(super) const ABOUT_OPEN: &str = "\
Open a port on every node for a resource, or replace the rules of an open port

`25565/tcp` and `53/udp` forward to the resource's targets with the method tcp or udp. `tls` forwards TLS connections for the \
resource's name to its targets with the method tcp, without decrypting them. Ports below 1024 need CAP_NET_BIND_SERVICE, which \
the systemd unit grants. A port that another program uses on a node is refused.

A new port needs --public, --allow, --admit or --private. An open one keeps its networks unless you name others.";

impl Described for Port {
    fn subject() -> Subject {
        Subject { noun: "open port", ..Subject::default() }
    }

    fn row(&self) -> Row {
        let ways = [self.private.then_some("VPN only"), self.admit_seconds.map(|_| "admitted networks")];
        let ways = ways.into_iter().flatten().map(str::to_owned);
        Row::new(&self.port)
            .cell("Port", &self.port)
            .cell("Resource", self.full_domain.as_str())
            .cell("Proxy", text_of(&json!(self.proxy_protocol)))
            .cell("Allow", Cell::list(ways.chain(self.allow.iter().map(ToString::to_string))))
            .cell("Deny", Cell::list(&self.deny))
            .cell("Connections", format!("{} ({} per source)", self.connections, self.per_source))
            .cell("Idle", format!("{} s", self.idle_seconds))
    }
}

/// Returns the fields that name a port.
pub(super) fn selection() -> [Field; 2] {
    let port = Field::text("port", "Port, such as 25565/tcp, 53/udp or tls", "PORT").argument();
    [port.parsed(|text| text.parse::<PortKind>().map(PortName)), resource().option("resource")]
}

pub(super) fn rules() -> [Field; 9] {
    let versions = [(ProxyProtocol::V1, "Text header"), (ProxyProtocol::V2, "Binary header")];
    let networks = |name, label| Field::text(name, label, "NETWORK").list().parsed(network);
    let limit = |name, label| Field::number(name, label).parsed(str::parse::<u32>);
    [
        Field::choice("proxyProtocol", "Version of the PROXY protocol", "VERSION", &versions).hint(
            "It sends client addresses to the targets. For UDP use v2, which adds a header to each datagram.",
        ),
        Field::flag("public", "Let everyone on the internet connect")
            .conflicts_with(&["allow", "admitSeconds"]),
        networks("allow", "Allow only clients from this network"),
        Field::seconds(
            "admitSeconds",
            "Let users with access to the resource admit their network for this time",
            "admit",
        )
        .hint("For example 12h. Others then need --allow.")
        .parsed(admit_seconds),
        networks("deny", "Reject clients from this network"),
        Field::flag("noDeny", "Remove all denied networks").conflicts_with(&["deny"]).unsent(),
        limit("connections", "Maximum number of connections or UDP flows on each node").if_empty("1000"),
        limit("perSource", "Maximum number of connections from one IPv4 address or IPv6 /64 network")
            .if_empty("100"),
        Field::seconds("idleSeconds", "Close idle connections after this time, such as 600 or 10m", "idle")
            .hint("For UDP 90 seconds at most.")
            .value_name("SECONDS")
            .if_empty("3600, for UDP 60"),
    ]
}

/// Applies `--no-deny` and `--no-admit`.
pub(super) fn remove_rules(values: &mut Value) {
    if values["noDeny"] == true {
        values["deny"] = json!([]);
    }
    if values["noAdmit"] == true {
        values["admitSeconds"] = Value::Null;
    }
}
