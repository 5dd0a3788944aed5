//! Collects requests and usage from all nodes and from Postgres, limited to what the caller can read.

pub(crate) mod bans;
pub(crate) mod explanation;
pub(crate) mod messages;
pub(crate) mod positions;
pub(crate) mod preview;
pub(crate) mod requests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use messages::{TrafficQuery, TrafficReply};
use pangolin_core::{
    NodeId, ResourceId, Slug, Timestamp,
    model::{
        Key,
        record::{Node, NodeRole},
        request_log::Visitor,
    },
};
use pangolin_storage::{
    StorageError,
    postgres::{Head, Postgres},
};
use pangolin_wire::{HistoryRange, Moment};
use tokio::{sync::Semaphore, time::timeout};

use crate::{TrafficError, call::Call, failure::ApiFailure, routes::now};

/// How long a search in Postgres can take. Postgres ends it after 4 s, the nodes can take 3 s, and clients wait 10 s.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(4500);
/// Searches must leave connections for writing.
static SEARCHES: Semaphore = Semaphore::const_new(2);

/// The replies of nodes, and the names of the others with the reasons.
pub(crate) type Replies<T> = (Vec<(NodeId, T)>, BTreeMap<String, String>);

/// Whether a node carries traffic.
pub(crate) fn has_edge(node: &Node) -> bool {
    node.spec.role == NodeRole::Data
}

/// Parses the parameter `since`: a time, or a number of seconds before now.
pub(crate) fn since(text: &str) -> Result<Timestamp, ApiFailure> {
    let seconds = text.parse().map(|seconds| now() - Duration::from_secs(seconds));
    seconds.or_else(|_| text.parse().map(|Moment(at)| at)).map_err(|_| {
        ApiFailure::invalid(format!(
            "invalid since {text:?}: use a number of seconds, or a time such as 2026-11-21T06:49:05Z"
        ))
        .field("since")
    })
}

impl Call {
    /// Sends a query to each node for which there is one, all at the same time.
    pub(crate) async fn ask_nodes<T>(
        &self,
        query: impl Fn(&Node) -> Option<TrafficQuery>,
        expected: fn(TrafficReply) -> Option<T>,
    ) -> Replies<T> {
        let mut nodes = Vec::new();
        let mut requests = Vec::new();
        for node in self.state.nodes().values() {
            if let Some(query) = query(node) {
                nodes.push(node.id);
                requests.push(self.app.node.traffic(node.id, query));
            }
        }
        let mut replies = Vec::new();
        let mut unavailable = BTreeMap::new();
        for (node, reply) in nodes.into_iter().zip(join_all(requests).await) {
            match reply.and_then(|reply| expected(reply).ok_or(TrafficError::UnexpectedResponse)) {
                Ok(reply) => replies.push((node, reply)),
                Err(error) => {
                    let name = self.node_name(node);
                    let reason = match error {
                        // Errors of connections contain the ID of the node.
                        TrafficError::Peer(error) => {
                            error.to_string().replacen(&format!("node {node}"), &format!("node {name}"), 1)
                        }
                        other => other.to_string(),
                    };
                    unavailable.insert(name, self.without_addresses(reason));
                }
            }
        }
        (replies, unavailable)
    }

    /// Returns the name of a node, or its ID if it was removed.
    pub(crate) fn node_name(&self, node: NodeId) -> String {
        self.state.name_of(&Key::Node(node)).unwrap_or_else(|| node.to_string())
    }

    /// Returns a visitor in words.
    pub(crate) fn visitor_name(&self, visitor: &Visitor) -> String {
        match visitor {
            Visitor::User(name) => name.to_string(),
            Visitor::Address(address) => address.to_string(),
            Visitor::Key(id) => self.view().access_key(id).map_or_else(
                |_| format!("deleted link or token {id}"),
                |key| {
                    let kind = if key.kind.is_token() { "access token" } else { "share link" };
                    format!(
                        "{kind} {}",
                        if key.name.is_empty() || key.name == kind { &**id } else { &key.name }
                    )
                },
            ),
        }
    }

    /// Errors of nodes and of the database can contain their addresses, which organisations must not see.
    pub(crate) fn without_addresses(&self, error: String) -> String {
        if self.principal.can_read_cluster() { error } else { "it is not available".to_owned() }
    }

    /// Returns the resources that a query selects among those that the caller can read. None: all requests, also those to
    /// deleted resources and to unpublished names. Only callers with rights for the cluster can select a deleted resource,
    /// because its organisation is not known.
    pub(crate) fn selected_resources(
        &self,
        org: Option<&Slug>,
        resource: Option<ResourceId>,
    ) -> Result<Option<BTreeSet<ResourceId>>, ApiFailure> {
        let view = self.view();
        if let Some(org) = org {
            view.org(org)?;
        }
        let is_selected = |owner: &Slug| view.can_access(owner) && org.is_none_or(|org| org == owner);
        Ok(match resource {
            Some(id) if org.is_none() && self.principal.can_read_cluster() => Some([id].into()),
            Some(id) => Some(is_selected(&view.resource(id)?.org).then_some(id).into_iter().collect()),
            None if org.is_none() && self.principal.can_read_cluster() => None,
            None => {
                let selected = self.state.resources().values().filter(|resource| is_selected(&resource.org));
                Some(selected.map(|resource| resource.id).collect())
            }
        })
    }

    /// Returns the database of the cluster, and what identifies its data there.
    pub(crate) fn database(&self) -> Option<(Postgres, Head)> {
        self.app.node.postgres().zip(Head::of(&self.state))
    }

    /// Runs a search in Postgres, which also returns the time of the oldest row. Adds that, or the error, to `range`.
    pub(crate) async fn search_database<T>(
        &self,
        range: &mut HistoryRange,
        search: impl Future<Output = Result<(T, Option<Timestamp>), StorageError>>,
    ) -> Option<T> {
        let search = Box::pin(async {
            let _permit = SEARCHES.acquire().await;
            search.await
        });
        range.postgres_error = Some(match timeout(SEARCH_TIMEOUT, search).await {
            Ok(Ok((found, oldest))) => {
                range.uses_postgres = true;
                range.complete_since = range.complete_since.into_iter().chain(oldest.map(Moment)).min();
                return Some(found);
            }
            Ok(Err(error)) => self.without_addresses(error.to_string()),
            Err(_) => format!("no response within {} s", SEARCH_TIMEOUT.as_secs()),
        });
        None
    }
}
