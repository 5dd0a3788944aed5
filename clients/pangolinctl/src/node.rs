//! `pangolinctl node`.

use std::time::Duration;

use clap::Subcommand;
use pangolin_core::model::record::AdminState;
use pangolin_wire::{
    ClientResponse, Node, NodeList, ReplaceNode, SetCapacity, UpdateNode,
    endpoints::{
        DeleteNode, GetNode, GetNodes, PostNode, PostNodeCapacity, PostNodePromote, PutNodeReplacement,
    },
};

use crate::{
    args::{Rest, duration},
    confirm::Confirmation,
    delegation::NodeRecords,
    failure::Failure,
    names,
    print::{self, cell, list, or_dash, state},
    session::Session,
    token, usage, what_if,
};

#[derive(Debug, Subcommand)]
#[command(after_help = "Examples:
  pangolinctl node list          all nodes
  pangolinctl node drain n2      move its traffic to other nodes, before maintenance
  pangolinctl node undrain n2    return it to service
  pangolinctl node replace n2    print the line for a host that replaces it

A node is a host of the cluster. To add one, use `pangolinctl token create`.")]
pub(crate) enum Verb {
    /// List the nodes
    List,
    /// Show a node
    Show {
        /// Id or name
        node: String,
    },
    /// Drain a node: move its sites and clients to other nodes, for example before maintenance
    Drain {
        /// Id or name
        node: String,
    },
    /// Return a drained node to service
    Undrain {
        /// Id or name
        node: String,
    },
    /// Set how many sites use a node as their home node
    #[command(group = clap::ArgGroup::new("what").required(true).multiple(true).args(["weight", "sites"]))]
    Capacity {
        /// Id or name
        node: String,
        /// Share of the sites, relative to the weights of the other nodes: 1 to 256 [initially: 1]
        #[arg(long)]
        weight: Option<u16>,
        /// Maximum number of sites while other nodes have free capacity; 0 = no limit
        #[arg(long)]
        sites: Option<u32>,
    },
    /// Create a join token for a host that replaces a node. The old node leaves when the new one votes
    Replace {
        /// Id or name of the node to replace
        node: String,
        /// Lifetime of the token, at most 7d
        #[arg(long, default_value = "1h", value_parser = duration, value_name = "TIME")]
        ttl: Duration,
    },
    /// Remove a node from the cluster permanently, even if it is down. Fails if the other nodes would lose their
    /// majority
    Remove {
        /// Id or name
        node: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Change the public addresses of the node on this host, and restart it (runs `pangolind set-address`)
    #[command(disable_help_flag = true)]
    SetAddress(Rest),
    /// Make a learner a voter now, even if the number of voters becomes even
    Promote {
        /// Id or name
        node: String,
    },
}

pub(crate) async fn run(session: &Session, verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::List => session.show(&session.call(GetNodes).await?, |nodes: NodeList| {
            let rows = nodes.nodes.iter().map(|node| {
                [
                    cell(node.node_id),
                    cell(&node.name),
                    cell(print::word(node.role)),
                    state(
                        print::word(node.verdict),
                        node.verdict == pangolin_core::model::record::NodeHealth::Up,
                    ),
                    cell(print::word(node.admin)),
                    cell(node.peer_address),
                    cell(list(&node.public_addresses)),
                    cell(&node.version),
                ]
            });
            print::table(["ID", "NODE", "ROLE", "VERDICT", "ADMIN", "PEERS", "PUBLIC", "VERSION"], rows)
        }),
        Verb::Show { node } => {
            let id = names::node(session, &node).await?;
            let [cpu, memory, disk, clock] = usage::load_lines(session, id).await;
            session.show(&session.call(GetNode(id)).await?, |node: Node| {
                print::pairs([
                    ("node", format!("{} (id {})", node.name, node.node_id)),
                    ("role", print::word(node.role)),
                    (
                        "verdict",
                        format!(
                            "{} since {} ({})",
                            print::word(node.verdict),
                            print::moment(node.verdict_at),
                            node.verdict_cause
                        ),
                    ),
                    (
                        "wanted",
                        format!(
                            "{} since {} ({})",
                            print::word(node.admin),
                            print::moment(node.admin_at),
                            node.admin_cause
                        ),
                    ),
                    ("peers", node.peer_address.to_string()),
                    ("public", list(&node.public_addresses)),
                    ("https", node.https_port.to_string()),
                    ("tunnels", format!("{} (inside: {})", node.tunnel_endpoint, node.tunnel_address)),
                    ("region", or_dash(node.region)),
                    ("weight", node.weight.to_string()),
                    (
                        "capacity",
                        node.capacity
                            .map_or("any number of sites".to_owned(), |limit| format!("{limit} sites")),
                    ),
                    ("version", node.version),
                    ("CPU", cpu),
                    ("memory", memory),
                    ("disk", disk),
                    ("clock", clock),
                    ("joined", print::moment(node.admitted_at)),
                ])
            })
        }
        // `main` has started pangolind for it.
        Verb::SetAddress(_) => Ok(()),
        Verb::Drain { node } => set(session, &node, AdminState::Drained).await,
        Verb::Undrain { node } => set(session, &node, AdminState::Active).await,
        Verb::Capacity { node, weight, sites } => {
            let id = names::node(session, &node).await?;
            let request = SetCapacity { weight, capacity: sites };
            session.done(&session.send(PostNodeCapacity(id), &request).await?)
        }
        Verb::Replace { node, ttl } => {
            let id = names::node(session, &node).await?;
            let request = ReplaceNode { lifetime_seconds: Some(ttl.as_secs()) };
            let answer = session.send(PutNodeReplacement(id), &request).await?;
            token::print(session, &answer, &format!("Node {node} leaves when the new node votes."))?;
            NodeRecords::of(session, Some(id)).await.print_replaced();
            Ok(())
        }
        Verb::Remove { node, confirmation } => {
            let id = names::node(session, &node).await?;
            what_if::before_removal(session, id).await;
            if let Some(loss) = Box::pin(crate::database::loss_by_removal(session, id)).await {
                if !confirmation.is_possible() {
                    let failure = Failure::new(format!("not confirmed: nothing was changed. {loss}"));
                    return Err(failure.code("not_confirmed").hint("To confirm, add --yes."));
                }
                session.warn([&loss]);
            }
            confirmation.ask(&format!("remove the node {node} from the cluster"))?;
            let records = NodeRecords::of(session, Some(id)).await;
            let mut answer = session.call(DeleteNode(id)).await?;
            answer.message = format!("node {node} has left the cluster");
            session.done(&answer).inspect(|()| records.print_removed())
        }
        Verb::Promote { node } => {
            let id = names::node(session, &node).await?;
            done(session, session.call(PostNodePromote(id)).await?, &node, "is a voter")
        }
    }
}

async fn set(session: &Session, node: &str, admin: AdminState) -> Result<(), Failure> {
    let id = names::node(session, node).await?;
    let forecast = if admin == AdminState::Drained { what_if::after_stop(session, id).await } else { None };
    let result = if admin == AdminState::Active { "is in service" } else { "is draining" };
    done(session, session.send(PostNode(id), &UpdateNode { admin }).await?, node, result)?;
    if let Some(text) = forecast {
        print::remark(&text);
    }
    Ok(())
}

/// Prints the result of a change. It names the node as the user did.
fn done(session: &Session, mut answer: ClientResponse, node: &str, result: &str) -> Result<(), Failure> {
    answer.message = format!("node {node} {result}");
    session.done(&answer)
}
