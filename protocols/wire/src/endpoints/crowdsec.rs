//! The connection to CrowdSec.

use pangolin_core::values::credentials::Service;

use super::declaration::endpoints;
use crate::{
    CrowdSecStatus, SetCrowdSec,
    operations::{Ask, Cell, Described, Field, Form, Need, Row, State, Subject, Tone},
};

endpoints! {
    /// Show the connection to CrowdSec, and the state of its decisions.
    GetCrowdSec = GET "/crowdsec" { permission: Administrator, response: 200 CrowdSecStatus }
    => "ban source show" of CrowdSecStatus
        .group("Manage the connection to CrowdSec, whose decisions become bans")
        .shows(|status| status);

    /// Connect the cluster to CrowdSec, or replace all settings of the connection.
    /// The data nodes try the key first, and at least one must succeed.
    PutCrowdSec = PUT "/crowdsec" {
        permission: Administrator, body: SetCrowdSec, response: 200 CrowdSecStatus, secret_body: true,
        recent_sign_in: true
    }
    => "ban source crowdsec" of CrowdSecStatus
        .about("Enforce the decisions of CrowdSec on all nodes, or replace the settings of the connection")
        .examples("Example:
  cscli bouncers add pangolin -o raw | pangolinctl ban source crowdsec http://127.0.0.1:8080 --bouncer-key-file -")
        .fields(connection_fields())
        .prints(|message, _| format!("{message}. To see its state: pangolinctl ban source show"))
        .form("/bans/crowdsec/edit", || connection_form("Connect CrowdSec"))
        .form_for("Edit", "/bans/crowdsec/edit", |_| connection_form("Edit the connection to CrowdSec"));

    /// Remove the connection to CrowdSec. All its bans end.
    DeleteCrowdSec = DELETE "/crowdsec" { permission: Administrator, response: 200 (), recent_sign_in: true }
    => "ban source remove" of CrowdSecStatus
        .about("Remove the connection to CrowdSec, and end its bans")
        .asks(Ask::ToDelete, "remove the connection to CrowdSec, and end its bans")
        .form_for("Remove", "/bans/crowdsec/remove", |status| {
            let url = status.url.as_deref().unwrap_or_default();
            Form::removal(status).warning(format!("The addresses that CrowdSec at {url} has banned are no longer refused."))
        });
}

impl Described for CrowdSecStatus {
    fn subject() -> Subject {
        Subject {
            noun: "connection to CrowdSec",
            title: "CrowdSec",
            pages: &[("Bans", "/bans")],
            empty: "Not connected. If you run CrowdSec, all nodes can refuse the addresses that it bans.",
            ignores_org: true,
            ..Subject::default()
        }
    }

    fn exists(&self) -> bool {
        self.url.is_some()
    }

    fn row(&self) -> Row {
        let state = match &self.error {
            Some(error) => State::failing(error),
            None if self.omitted > 0 => State::new(Tone::Warning, "incomplete"),
            None if self.last_success_at.is_some() => State::new(Tone::Good, "works"),
            None => State::new(Tone::Waiting, "not read yet"),
        };
        let mut networks = Cell::from(self.networks);
        if self.omitted > 0 {
            networks = networks.note(format!("{} more decisions are beyond the limit", self.omitted));
        }
        Row::default()
            .cell("State", state)
            .cell("Local API", self.url.as_ref())
            .cell("Banned networks", networks)
            .cell("Last success", self.last_success_at)
            .cell("Read by", self.node.as_ref())
    }
}

fn connection_fields() -> [Field; 3] {
    [
        Field::text("url", "URL of the Local API", "URL")
            .argument()
            .example("http://127.0.0.1:8080")
            .hint("At least one data node must reach it."),
        Field::token("key", "Key of a bouncer", |_| Service::CROWDSEC)
            .option("bouncer-key-file")
            .need(Need::Always)
            .example("key.txt")
            .if_empty("ask for it in a terminal")
            .hint(
                "Create one with `cscli bouncers add pangolin`, and use it for nothing else. It is stored encrypted, and \
                 never shown again.",
            ),
        Field::roots().hint(
            "In PEM. Only if the system doesn't trust the certificate of the Local API. Each change needs them again.",
        ),
    ]
}

fn connection_form(title: &str) -> Form {
    Form::new(title, "Connection to CrowdSec saved").button("Test and save").consequence(
        "The nodes try the key first. Then the bans of CrowdSec apply to the applications and public ports of all \
         organisations. People can still sign in.",
    )
}
