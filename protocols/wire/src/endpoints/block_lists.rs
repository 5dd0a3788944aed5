//! Block lists.

use std::time::Duration;

use pangolin_core::{
    Slug,
    access::bans::{BLOCK_LIST_SIZE_MAX, read_block_list},
};

use super::declaration::endpoints;
use crate::{
    AddBlockList, BlockListInfo, BlockListOverview,
    operations::{Ask, Cell, Described, Field, Form, Need, Row, State, Subject, Tone},
    time_text,
};

/// Largest body with a list. JSON needs two bytes for a line end or a quotation mark.
const LIST_BODY_MAX: usize = 2 * BLOCK_LIST_SIZE_MAX;
/// Time for the download, and for the copies of the other nodes.
const ADD_TIMEOUT: Duration = Duration::from_secs(90);

endpoints! {
    /// List the block lists, and the state of their copies.
    GetBlockLists = GET "/block-lists" { permission: Administrator, response: 200 BlockListOverview }
    => "ban block-list list" of BlockListInfo.lists(|all| all.block_lists);

    /// Add or replace a block list. Its networks are banned at the resources of all organisations.
    /// The node downloads a URL first. The response waits until the running nodes have copied the list.
    PutBlockList = PUT "/block-list" {
        permission: Administrator, body: AddBlockList, response: 200 BlockListInfo, body_max: LIST_BODY_MAX,
        secret_body: true, recent_sign_in: true
    }
    => "ban block-list add" of BlockListInfo
        .about("Ban the networks of a list on all nodes. It replaces the list with the same name")
        .examples("Examples:
  pangolinctl ban block-list add drop https://www.spamhaus.org/drop/drop_v4.json --interval 1d
  pangolinctl ban block-list add mine networks.txt")
        .fields([
            Field::text("name", "Name", "NAME").argument().example("drop")
                .hint("Banned visitors can read it. A list with the same name is replaced."),
            Field::secret("url", "URL").example("url.txt")
                .help("File with a URL that contains a secret, instead of SOURCE (- reads standard input)").hint(
                "The nodes download it regularly. It must begin with https://, is stored encrypted, and is never shown again."),
            Field::file("content", "Or a file", networks).example("networks.txt")
                .argument().value_name("SOURCE").need(Need::Optional).conflicts_with(&["url"])
                .help("An https:// URL, which the nodes download regularly, or a file (- reads standard input)")
                .hint("One address or network on each line, with comments after # or ;."),
            Field::seconds("intervalSeconds", "Time between two downloads", "interval").if_empty("6h").advanced(),
            Field::roots(),
        ])
        .slow(ADD_TIMEOUT)
        .form("/bans/new-list", || list_form("Add a block list"))
        .form_for("Replace", "/bans/new-list", |list| list_form(&format!("Replace the block list {}", list.name)));

    /// Remove a block list. Its bans end.
    DeleteBlockList(name: Slug) = DELETE "/block-list/{name}"
        { permission: Administrator, response: 200 (), recent_sign_in: true }
    => "ban block-list remove" of BlockListInfo
        .asks(Ask::Always, "remove the block list {name}, and end its bans")
        .form_for("Remove", "/bans/remove-list", |list| {
            Form::removal(list).warning("Its networks are no longer refused, unless another ban applies to them.")
        });
}

impl Described for BlockListInfo {
    fn subject() -> Subject {
        Subject {
            noun: "block list",
            title: "Block lists",
            key: Some(Field::text("name", "Name of the list", "NAME").argument().parsed(str::parse::<Slug>)),
            pages: &[("Bans", "/bans")],
            empty: "None. All nodes can refuse the networks of a public list, such as that of Spamhaus or FireHOL.",
            ignores_org: true,
            ..Subject::default()
        }
    }

    fn row(&self) -> Row {
        let state = match &self.error {
            Some(error) => State::failing(error),
            None if self.missing_nodes.is_empty() => State::new(Tone::Good, "works"),
            None => State::new(Tone::Waiting, "incomplete")
                .because(format!("missing on {}", self.missing_nodes.join(", "))),
        };
        let source = match self.server.as_ref().zip(self.interval_seconds) {
            Some((server, seconds)) => {
                Cell::text(server).note(format!("every {}", time_text(u64::from(seconds) * 1000)))
            }
            None => "a file".into(),
        };
        Row::new(&self.name)
            .cell("Name", &self.name)
            .cell("State", state)
            .cell("Networks", self.networks)
            .cell("Source", source.classes("wide"))
            .cell("Read", self.read_at)
    }
}

fn list_form(title: &str) -> Form {
    // A file can replace a URL, and has no interval.
    Form::new(title, "Block list saved").unfilled().button("Save the list").consequence(
        "The networks of the list are refused at the applications and public ports of all organisations. People can still \
         sign in, and your exemptions apply.",
    )
}

/// Returns the networks of a file, one on each line.
fn networks(bytes: &[u8]) -> Result<String, String> {
    let networks = read_block_list(bytes).map_err(|error| format!("this is no block list: {error}"))?;
    Ok(networks.iter().map(|(network, ())| format!("{network}\n")).collect())
}
