//! `leave` for the only node of a cluster while it is not running. Renames its state, and never deletes it.

use std::path::PathBuf;

use pangolin_core::model::ClusterCreated;

use super::{
    MembershipError,
    recover::{read_log, recovery_from},
};
use crate::node::{config::Config, state_dir::StateDir};

/// The only node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastNode {
    /// The name of the cluster.
    pub cluster: String,
    /// The name of the node.
    pub name: String,
}

impl LastNode {
    /// The node that `init` has prepared. No other one can join until it has created the cluster.
    fn first(created: &ClusterCreated) -> Self {
        Self { cluster: created.name.to_string(), name: created.spec.name.to_string() }
    }
}

/// Returns the node of this host if it is the only one of its cluster. Changes nothing.
///
/// # Errors
/// There is no node, it is running, or its cluster has other nodes, which must take part in the change.
pub async fn last_node(config: &Config) -> Result<LastNode, MembershipError> {
    let state_dir = StateDir::new(&config.state_dir);
    let member = state_dir.load()?;
    if let Some(created) = &member.bootstrap
        && !state_dir.has_begun()?
    {
        return Ok(LastNode::first(created));
    }
    let survey = read_log(&state_dir, &member).await?;
    if let Some(created) = &member.bootstrap
        && survey.state.cluster().is_none()
        && survey.voters.iter().eq([&created.node])
    {
        // The node was stopped during its first start. A log whose files were deleted has no voters.
        return Ok(LastNode::first(created));
    }
    let found = recovery_from(survey, member.identity.node)?;
    if found.others.is_empty() {
        return Ok(LastNode { cluster: found.cluster, name: found.name });
    }
    Err(MembershipError::Recovery(format!(
        "the cluster {} has other nodes ({}): start this one and run `pangolinctl leave` again, or run `pangolinctl node \
         remove {}` on another one",
        found.cluster,
        found.others.join(", "),
        found.name
    )))
}

/// Renames the state of a node that [`last_node`] has returned. Returns the new path.
///
/// # Errors
/// The files can't be renamed.
pub fn leave_alone(config: &Config) -> Result<PathBuf, MembershipError> {
    Ok(StateDir::new(&config.state_dir).retire()?)
}

#[cfg(test)]
mod tests {
    use pangolin_core::{NodeId, state::ClusterState};
    use pangolin_raft::offline::{self, Founding};

    use super::*;
    use crate::cluster::membership::a_host;

    #[tokio::test]
    async fn a_node_that_was_never_started_can_leave() {
        let (_dir, config) = a_host();
        let last = last_node(&config).await.expect("the only node");
        assert_eq!((&*last.cluster, &*last.name), ("lab", "n1"));
        let aside = leave_alone(&config).expect("moved");
        assert!(aside.join("identity.json").exists());
        StateDir::new(&config.state_dir).need_empty().expect("the directory is empty");
        last_node(&config).await.expect_err("there is no node");
    }

    #[tokio::test]
    async fn a_first_node_whose_log_was_emptied_does_not_count_as_the_only_one() {
        let (_dir, config) = a_host();
        std::fs::create_dir_all(config.state_dir.join("raft/log")).expect("created");
        StateDir::new(&config.state_dir).note_begun().expect("noted");
        last_node(&config).await.expect_err("other nodes might have joined");
    }

    #[tokio::test]
    async fn a_node_that_was_stopped_before_it_created_its_cluster_can_leave() {
        let (_dir, config) = a_host();
        let empty = Founding { node: NodeId(1), term: 1, state: ClusterState::default() };
        offline::found(&config.state_dir, empty).await.expect("a log");
        StateDir::new(&config.state_dir).note_begun().expect("noted");
        let last = last_node(&config).await.expect("the only node");
        assert_eq!((&*last.cluster, &*last.name), ("lab", "n1"));
    }
}
