//! Nodes.

use pangolin_core::NodeId;

use super::{JournalQuery, PageQuery, declaration::endpoints};
use crate::{
    CreatedToken, JournalPage, Node, NodeConditionList, NodeList, PublishService, PublishedService,
    ReplaceNode, SetCapacity, UpdateNode,
};

endpoints! {
    /// List the nodes.
    GetNodes = GET "/nodes" { permission: Administrator, query: PageQuery, response: 200 NodeList }
    /// List the nodes with their roles, reports and sites, without waiting for a leader.
    GetNodeConditions = GET "/nodes/conditions" { permission: Administrator, response: 200 NodeConditionList }
    /// Get a node.
    GetNode(node: NodeId) = GET "/node/{nodeId}" { permission: Administrator, response: 200 Node }
    /// Drain a node, or return it to service.
    PostNode(node: NodeId) = POST "/node/{nodeId}"
        { permission: Administrator, body: UpdateNode, response: 200 Node, waits_for_postgres: false }
    /// Remove a node from the cluster permanently.
    DeleteNode(node: NodeId) = DELETE "/node/{nodeId}"
        { permission: Administrator, response: 200 (), waits_for_postgres: false, recent_sign_in: true }
    /// Promote a node to a voter.
    PostNodePromote(node: NodeId) = POST "/node/{nodeId}/promote"
        { permission: Administrator, response: 200 (), waits_for_postgres: false }
    /// Create a join token for a host that replaces a node.
    /// The node leaves when the new one votes.
    PutNodeReplacement(node: NodeId) = PUT "/node/{nodeId}/replacement" {
        permission: Administrator, body: ReplaceNode, response: 201 CreatedToken, optional_body: true,
        waits_for_postgres: false, recent_sign_in: true
    }
    /// Change the weight or the capacity of a node.
    PostNodeCapacity(node: NodeId) = POST "/node/{nodeId}/capacity"
        { permission: Administrator, body: SetCapacity, response: 200 Node, has_deadline: true }
    /// Read the journal of the node that responds.
    GetJournal = GET "/node/journal" { permission: Administrator, query: JournalQuery, response: 200 JournalPage }
    /// Read the journal of any node.
    GetNodeJournal(node: NodeId) = GET "/node/{nodeId}/journal"
        { permission: Administrator, query: JournalQuery, response: 200 JournalPage }
    /// Allow a site to lead to a service on the host of this node.
    PutNodeService = PUT "/node/service"
        { permission: Operator, body: PublishService, response: 200 PublishedService, waits_for_postgres: false }
}
